//! The stored events, delivery attempts and dead letters of buses, decoded for SQL.

use bytes::Bytes;
use events::event::Event;
use protocol::properties;
use protocol::record::Record;

use crate::bus::stored::read_event;
use crate::delivery::history::{self, HistoryEntry, Outcome};
use crate::delivery::stored::{STATUS, StoredDelivery, WHY};
use crate::names;

/// The topic with the delivery attempts of all buses.
pub const HISTORY_TOPIC: &str = history::TOPIC;

/// One delivery attempt. For a dead letter, it is the last attempt.
#[derive(Debug, Clone)]
pub struct DeliveryRecord {
    pub event_id: String,
    /// The source in a history entry. A dead letter has its whole event.
    pub event_source: Option<String>,
    pub bus: String,
    pub rule: String,
    pub target: String,
    pub delivery: String,
    pub attempt: u32,
    pub outcome: &'static str,
    pub status: Option<u16>,
    pub error: Option<String>,
    /// The reason why the delivery of a dead letter was abandoned.
    pub reason: Option<String>,
    pub at_ms: Option<i64>,
    pub took_ms: Option<i64>,
    pub replay: Option<String>,
}

pub fn dead_letter_topic(bus: &str) -> String {
    names::dead_letter_topic(bus)
}

/// The key under which [`HISTORY_TOPIC`] indexes the attempts for an event.
pub fn history_key(event_id: &str) -> &str {
    history::key(event_id)
}

/// Decodes the event in `record`, which must borrow its body from `buffer`.
pub fn event(record: &Record<'_>, buffer: &Bytes) -> Option<Event> {
    read_event(record.topic, record, buffer).ok()
}

/// Decodes a message of [`HISTORY_TOPIC`]. A damaged entry is `None`.
pub fn attempts(body: &[u8]) -> impl Iterator<Item = Option<DeliveryRecord>> {
    body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(|line| {
        let entry: HistoryEntry = serde_json::from_slice(line).ok()?;
        Some(DeliveryRecord {
            event_id: entry.event,
            event_source: entry.source,
            bus: entry.bus,
            rule: entry.rule,
            target: entry.target,
            delivery: entry.delivery,
            attempt: entry.attempt,
            outcome: match entry.outcome {
                Outcome::Delivered => "delivered",
                Outcome::Failed => "failed",
                Outcome::Postponed => "postponed",
                Outcome::Dead => "dead",
            },
            status: entry.status,
            error: Some(entry.error).filter(|error| !error.is_empty()),
            reason: None,
            at_ms: Some(entry.at_ms),
            took_ms: Some(entry.took_ms),
            replay: entry.replay,
        })
    })
}

/// Decodes the delivery of a dead letter from the properties of its message.
pub fn dead_letter(stored: &[u8], event_id: &str) -> Option<DeliveryRecord> {
    let delivery = StoredDelivery::read(stored)?;
    Some(DeliveryRecord {
        event_id: event_id.to_owned(),
        event_source: None,
        bus: delivery.bus,
        rule: delivery.rule,
        target: delivery.target,
        delivery: delivery.id,
        attempt: delivery.failures,
        outcome: "dead",
        status: properties::get_number(stored, STATUS),
        error: delivery.error,
        reason: properties::get_str(stored, WHY).map(str::to_owned),
        at_ms: None,
        took_ms: None,
        replay: delivery.replay,
    })
}
