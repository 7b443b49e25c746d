//! `ferromq topic list --size`, `describe` and `purge`.

use std::time::Duration;

use admin::Admin;
use admin::hazard::listed;
use admin::topics::TopicSummary;
use admin::topics::contents::TopicDescription;
use serde_json::json;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::terminal::{notice, report};
use crate::time;

pub(super) async fn with_sizes(admin: &Admin, topics: &[TopicSummary]) -> Result<Output, Failure> {
    let (figures, mut rows) = (admin.figures().await?, Vec::new());
    for topic in topics {
        let (mut row, found) = (json!(topic), figures.topic(&topic.name));
        row["messages"] = json!(found.and_then(|it| it.messages));
        row["bytes"] = json!(found.and_then(|it| it.bytes));
        row["estimated"] = json!(found.is_some_and(|it| it.bytes_estimated));
        rows.push(row);
    }
    let columns = "name kind queues access messages bytes estimated | brokers";
    Ok(Output::partial(columns, &rows, &figures.missing))
}

pub(super) async fn describe(admin: &Admin, topic: &str) -> Result<Output, Failure> {
    let answers = admin.describe_topic(topic).await?;
    let mut rows = Vec::new();
    for (master, found) in &answers.found {
        let mut row = json!(found);
        row["broker"] = json!(master.name);
        row["retention"] = json!(retention(found));
        rows.push(row);
    }
    let columns = "broker kind queues access messages bytes retention lastStored attributes estimated \
                   | readQueues compacted retentionMs tieredRetentionMs";
    Ok(Output::partial(columns, &rows, &answers.missing))
}

fn retention(topic: &TopicDescription) -> Option<String> {
    if topic.compacted {
        return Some("last message of each key".to_owned());
    }
    let text = |ms: i64| time::duration_text(Duration::from_millis(ms.unsigned_abs()));
    if protocol::attributes::is_unlimited(&topic.attributes) {
        return Some("unlimited".to_owned());
    }
    let local = text(topic.retention_ms?);
    Some(match topic.tiered_retention_ms {
        Some(ms) => format!("{local} on disk, {} in the object store", text(ms)),
        None if topic.attributes.contains_key("reserve.time") => {
            format!("{local} (reserve.time needs tiered storage)")
        }
        None => local,
    })
}

pub(super) async fn purge(admin: &Admin, common: &Common, topic: &str) -> Result<Output, Failure> {
    let plan = admin.plan_purge_topic(topic).await?;
    let mut action = format!("remove {} from the topic {topic}", messages(plan.messages));
    let unread = plan.unread.iter().map(|(group, count)| format!("{count} by {group}"));
    let unread: Vec<_> = unread.collect();
    if !unread.is_empty() {
        action += &format!(" (not yet consumed: {})", listed(&unread, ", "));
    }
    let popped = plan.unacknowledged.iter().map(|(group, count)| format!("{count} of {group}"));
    let popped: Vec<_> = popped.collect();
    if !popped.is_empty() {
        action += &format!(", with the retries of popped messages ({})", listed(&popped, ", "));
    }
    if !common.guard(Some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    let (count, outcome) = plan.apply().await;
    let change = format!("removed {} from {topic}", messages(count));
    report(outcome).inspect_err(|_| notice(&change))?;
    Ok(Output::Change(change))
}

fn messages(count: i64) -> String {
    format!("{count} message{}", if count == 1 { "" } else { "s" })
}
