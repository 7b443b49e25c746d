//! `ferromq topic describe` and `ferromq topic purge`.

use std::time::Duration;

use admin::Admin;
use admin::topics::contents::TopicDescription;
use protocol::name::EVENT_RULES_TOPIC;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::common::{Common, Output};
use crate::events::archive;
use crate::events::server::Server;
use crate::failure::Failure;
use crate::terminal::{notice, report};
use crate::time;

/// The most groups that the plan of a purge names.
const GROUPS_MAX: usize = 10;
const PROXY_TIMEOUT: Duration = Duration::from_secs(5);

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
    action += &archives_clause(admin, common, topic).await;
    if !common.confirm(&action)? {
        return Ok(Output::dry_run(&action));
    }
    let (count, outcome) = plan.apply().await;
    let change = format!("removed {} from {topic}", messages(count));
    report(outcome).inspect_err(|_| notice(&change))?;
    Ok(Output::Change(change))
}

/// Continues the question before a topic is emptied with the archives that have their events in it. With `--yes` there
/// is no question, so it prints a warning.
pub(super) async fn archives_clause(admin: &Admin, common: &Common, topic: &str) -> String {
    let names = archives(admin, common, topic).await;
    let noun = match names.len() {
        0 => return String::new(),
        1 => "archive",
        _ => "archives",
    };
    let action = format!("empty the {noun} `{}`", names.join("`, `"));
    if common.yes && !common.dry_run {
        notice(&format!("warning: this change will {action}"));
    }
    format!(", and {action}")
}

/// Only a proxy knows the archives, and topics must be manageable without one.
async fn archives(admin: &Admin, common: &Common, topic: &str) -> Vec<String> {
    if !matches!(admin.cluster().route_if_any(EVENT_RULES_TOPIC).await, Ok(Some(_))) {
        return Vec::new();
    }
    let (admin, target, topic) = (admin.clone(), common.target.clone(), topic.to_owned());
    let (runtime, (sender, receiver)) = (Handle::current(), oneshot::channel());
    // Requests to a proxy block, and the process must be able to end while one still waits.
    std::thread::spawn(move || {
        let proxy = runtime.block_on(Server::discovered(&admin, &target, None)).ok().flatten();
        // The receiver is gone after the timeout.
        let _ = sender.send(proxy.and_then(|it| archive::stored_in(&it, &topic).ok()));
    });
    let Ok(answer) = tokio::time::timeout(PROXY_TIMEOUT, receiver).await else {
        notice(
            "warning: no proxy answered, so it is unknown whether an archive has its events in this topic",
        );
        return Vec::new();
    };
    answer.ok().flatten().unwrap_or_default()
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
