//! Reports the readers that a master will abandon, and the unread messages that it has deleted.

use std::collections::BTreeMap;

use protocol::duration;
use serde::Deserialize;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::text::counted;

/// An entry of the lists in a broker's statistics.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Entry {
    reader: String,
    description: String,
    topic: String,
    messages: i64,
    idle_ms: i64,
    remaining_ms: i64,
}

pub(super) fn of_broker(broker: &str, runtime: &BTreeMap<String, String>) -> Vec<Finding> {
    let idle = list(runtime, "idleReaders").into_iter().map(|entry| idle(broker, &entry));
    let lost = list(runtime, "deletedUnread").into_iter().map(|entry| lost(broker, &entry));
    idle.chain(lost).collect()
}

fn list(runtime: &BTreeMap<String, String>, key: &str) -> Vec<Entry> {
    runtime.get(key).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn idle(broker: &str, entry: &Entry) -> Finding {
    let Entry { reader, description, topic, messages, idle_ms, remaining_ms } = entry;
    let outlook = match remaining_ms {
        0 => "it is abandoned, so the broker no longer keeps them".to_owned(),
        _ => format!("in {} it will be abandoned, and they can expire", rounded(*remaining_ms)),
    };
    let message = format!(
        "{description} has {} in {topic}, and has been idle for {}; {outlook}",
        counted(*messages, "unread message"),
        rounded(*idle_ms),
    );
    let advice = "start or resume the reader, raise `readerIdleTimeoutMs`, or give the topic a retention; delete the reader if it is no longer needed";

    let values = json!({
        "reader": reader, "topic": topic, "lag": messages, "idleMs": idle_ms, "remainingMs": remaining_ms,
    });
    Finding::warning(format!("reader {reader} on {broker}"), message, advice)
        .coded(Code::ReaderIdle, values)
}

fn lost(broker: &str, entry: &Entry) -> Finding {
    let Entry { reader, topic, messages, .. } = entry;
    let message = format!(
        "retention or a purge has deleted {} of {topic}",
        counted(*messages, "unread message")
    );
    let advice = "restore the messages from a backup if they are needed, and give the topic a longer retention; delete the reader if it is no longer needed";

    let values = json!({"reader": reader, "topic": topic, "count": messages});
    Finding::warning(format!("reader {reader} on {broker}"), message, advice)
        .coded(Code::UnreadMessagesDeleted, values)
}

/// Rounds up to hours from a day on, and otherwise to seconds.
fn rounded(time_ms: i64) -> String {
    let unit_ms = if time_ms >= 86_400_000 { 3_600_000 } else { 1000 };
    duration::text((time_ms + unit_ms - 1) / unit_ms * unit_ms)
}
