//! The tables that show who has consumed a message: `ferromq message track`, and `message find` without a topic.

use admin::key_history::KeyHistory;
use admin::locate::Position;
use admin::trace::{GroupTrace, State};
use admin::{Admin, Partial};
use protocol::body::{HeldMessage, HeldState};
use serde_json::{Value, json};

use super::common::Output;
use crate::failure::Failure;
use crate::output::Table;

pub(super) async fn track(admin: &Admin, topic: &str, id: &str) -> Result<Output, Failure> {
    let Partial { value, warnings, .. } = Box::pin(admin.track_message(topic, id)).await?;
    let columns = match value.iter().any(|group| !group.deliveries.is_empty()) {
        true => "group state delivered attempt client user outcome | ended reason",
        false => "group state | reason",
    };
    let rows = Vec::from_iter(value.iter().flat_map(|group| rows(&padded(json!({})), group)));
    Ok(Output::Table(Table::of(columns, &rows), warnings))
}

/// One row for each delivery of each message with the key, or for each group if the topic records none.
pub(super) async fn of_key(admin: &Admin, key: &str, limit: i32) -> Result<Output, Failure> {
    let history = Box::pin(admin.key_history(key, limit.max(1) as usize)).await?;
    let Partial { value: KeyHistory { stored, held }, warnings, errors } = history;
    if stored.is_empty() && held.is_empty() {
        if let Some(error) = errors.into_iter().next() {
            return Err(error.into());
        }
        let reasons =
            [vec![format!("no topic has a message with the key or id `{key}`")], warnings];
        return Err(Failure::NotFound(reasons.concat().join("; ")));
    }

    let mut all = Vec::from_iter(held.iter().map(of_held));
    for (message, groups) in &stored {
        let position =
            Position { broker: &message.broker, queue: message.queue, offset: message.offset };
        let mut row = padded(json!(message));
        row["position"] = json!(position.to_string());
        row["state"] = json!("stored");
        all.extend(groups.is_empty().then(|| row.clone()));
        all.extend(groups.iter().flat_map(|group| rows(&row, group)));
    }
    all.sort_by_key(|row| row["storedMs"].as_i64());

    let columns = match all.iter().any(|row| !row["outcome"].is_null()) {
        true => {
            "stored topic id sender group state delivered attempt client user outcome | ended due position reason"
        }
        false => {
            "stored topic id sender group state | delivered attempt client user outcome ended due position reason"
        }
    };
    Ok(Output::Table(Table::of(columns, &all), warnings))
}

/// Adds the fields that only some rows have.
fn padded(mut row: Value) -> Value {
    let fields = "group deliveredMs attempt client user outcome endedMs dueMs position reason";
    for field in fields.split(' ') {
        row[field] = row[field].take();
    }
    row
}

fn of_held(message: &HeldMessage) -> Value {
    let mut row = padded(json!(message));
    row["state"] = json!(match message.state {
        HeldState::Delayed => "delayed",
        HeldState::Cancelled => "recalled",
        HeldState::Open => "uncommitted",
        HeldState::RolledBack => "rolled-back",
        HeldState::Discarded => "discarded",
        HeldState::Delivered | HeldState::Ended => "ended",
    });
    row["reason"] = json!(admin::held::describe(message));
    row
}

/// The rows of a group, each with the fields of `message`.
fn rows(message: &Value, trace: &GroupTrace) -> Vec<Value> {
    let mut row = message.clone();
    row["group"] = json!(trace.group);
    row["reason"] = json!(trace.detail);
    // Scripts rely on the names that RocketMQ has for the first four states.
    row["state"] = json!(match trace.state {
        State::Consumed => "consumed",
        State::Filtered => "consumed-but-filtered",
        State::Waiting => "not-consume-yet",
        State::Broadcast => "consume-broadcasting",
        State::InFlight => "in-flight",
        State::Passed => "passed",
        State::Retrying => "retrying",
        State::Dead => "dead",
        State::Purged => "purged",
        State::Unknown => "unknown",
    });

    let mut rows = Vec::from_iter(trace.deliveries.is_empty().then(|| row.clone()));
    for delivery in &trace.deliveries {
        row["deliveredMs"] = json!(delivery.at_ms);
        row["attempt"] = json!(delivery.attempt);
        row["client"] = json!(delivery.client);
        row["user"] = json!(delivery.user);
        row["outcome"] = json!(delivery.outcome);
        row["endedMs"] = json!(delivery.outcome_ms);
        rows.push(row.clone());
    }
    rows
}
