//! `ferromq topic describe` and `ferromq topic purge`.

use std::time::Duration;

use admin::Admin;
use admin::topics::contents::TopicDescription;
use serde_json::json;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::terminal::{notice, report};
use crate::time;

/// The most groups that the plan of a purge names.
const GROUPS_MAX: usize = 10;

pub(super) async fn describe(admin: &Admin, topic: &str) -> Result<Output, Failure> {
    let answers = admin.describe_topic(topic).await?;
    let mut rows = Vec::new();
    for (master, found) in &answers.found {
        let mut row = json!(found);
        row["broker"] = json!(master.name);
        row["retention"] = json!(retention(found));
        rows.push(row);
    }
    let columns = "broker kind queues access messages bytes retention lastStored attributes \
                   | readQueues compacted estimated retentionMs tieredRetentionMs";
    Ok(Output::partial(columns, &rows, &answers.missing))
}

fn retention(topic: &TopicDescription) -> Option<String> {
    if topic.compacted {
        return Some("last message of each key".to_owned());
    }
    let text = |ms: i64| time::duration_text(Duration::from_millis(ms.unsigned_abs()));
    let local = text(topic.retention_ms?);
    Some(match topic.tiered_retention_ms {
        Some(ms) => format!("{local} on disk, {} in the object store", text(ms)),
        None => local,
    })
}

pub(super) async fn purge(admin: &Admin, common: &Common, topic: &str) -> Result<Output, Failure> {
    let plan = admin.plan_purge_topic(topic).await?;
    let mut action = format!("remove {} from the topic {topic}", messages(plan.messages));
    let unread = plan.unread.iter().map(|(group, count)| format!("{count} by {group}"));
    let mut unread: Vec<_> = unread.take(GROUPS_MAX).collect();
    if plan.unread.len() > GROUPS_MAX {
        unread.push(format!("others by {} more groups", plan.unread.len() - GROUPS_MAX));
    }
    if !unread.is_empty() {
        action += &format!(" (not yet consumed: {})", unread.join(", "));
    }
    if !common.confirm(&action)? {
        return Ok(Output::dry_run(&action));
    }
    let (count, outcome) = plan.apply().await;
    let change = format!("removed {} from {topic}", messages(count));
    report(outcome).inspect_err(|_| notice(&change))?;
    Ok(Output::Change(change))
}

fn messages(count: i64) -> String {
    format!("{count} message{}", if count == 1 { "" } else { "s" })
}

/// Describes the loss that the deletion of a system topic causes; `None` for an ordinary topic.
pub(super) async fn system_warning(admin: &Admin, topic: &str) -> Result<Option<String>, Failure> {
    use protocol::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};

    if !admin::figures::is_system_topic(&admin.cluster().info().await?, topic) {
        return Ok(None);
    }
    let loss = match topic {
        _ if topic.starts_with(DEAD_LETTER_PREFIX) => "the dead letters of a group",
        _ if topic.starts_with(RETRY_PREFIX) => "the messages that a group has yet to retry",
        _ if topic.starts_with("EVENTBRIDGE_ARCHIVE") => {
            "the events or the checkpoints of an archive"
        }
        _ if topic.starts_with("EVENTBRIDGE_") => "rules, deliveries or dead letters of events",
        _ if protocol::flows::is_of_flows(topic) => "definitions, state or dead letters of flows",
        _ if protocol::mirrors::is_of_mirrors(topic) => "checkpoints or held messages of mirrors",
        _ => "data that the brokers or their clients depend on",
    };
    Ok(Some(format!("warning: {topic} is a system topic; deleting it discards {loss}")))
}
