//! Finds the pending messages and the recalls that have a key.

use std::collections::HashSet;

use broker_state::error::unreadable;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::Refusal;
use store::{KeyKind, KeyQuery};
use timer::Entry;

use super::entry;
use super::recall::Sent;
use crate::broker::Broker;

/// The maximum number of records with one key that a recall reads, and that a cancellation reads at a time.
const CANCELLED_MAX: usize = 64;

/// Some records of the timer queue that have one topic and key.
#[derive(Debug, Default)]
pub struct Page {
    /// The messages that are not delivered, the newest first. They may have been recalled.
    pub sends: Vec<Sent>,
    /// The index entry of each of `sends`.
    entries: Vec<Entry>,
    pub recalls: HashSet<Sent>,
    /// The log position at which to continue, if there may be more.
    pub rest: Option<u64>,
}

impl Page {
    /// Frees the space of a send that has been recalled.
    pub fn discard(&self, broker: &Broker, sent: &Sent) {
        if let Some(at) = self.sends.iter().position(|it| it == sent) {
            broker.timers.discard(&broker.store, &self.entries[at]);
        }
    }
}

pub fn recalls_of(broker: &Broker, topic: &str, id: &str) -> Result<HashSet<Sent>, Refusal> {
    let mut recalls = HashSet::new();
    let mut rest = Some(u64::MAX);
    while let Some(before) = rest {
        let page = waiting(broker, topic, id, KeyKind::Unique, before)?;
        recalls.extend(page.recalls);
        rest = page.rest;
    }
    Ok(recalls)
}

/// Reads the newest records of a topic with this key before a log position.
pub fn waiting(
    broker: &Broker,
    topic: &str,
    key: &str,
    kind: KeyKind,
    before: u64,
) -> Result<Page, Refusal> {
    let query = KeyQuery {
        topic: name::TIMER_TOPIC,
        key,
        kind,
        begin_ms: 0,
        end_ms: i64::MAX,
        max: CANCELLED_MAX,
    };
    let (records, rest) = broker.store.query_before(&query, before).map_err(unreadable)?;
    let progress = broker.state.timers.lock().clone();
    let now_ms = broker.timers.now_ms();
    let mut page = Page { rest, ..Page::default() };
    for bytes in &records {
        let Ok((record, _)) = Record::decode(bytes) else { continue };
        let position = record.physical_offset.cast_unsigned();
        let Some(entry) = entry(&record, position, bytes.len() as u32) else { continue };
        let is_of_topic =
            properties::get_str(record.properties, property::REAL_TOPIC) == Some(topic);
        if !is_of_topic || broker.deletions.cancels(&record) {
            continue;
        }

        let is_pending = !progress.is_done(&entry);
        if entry.is_recall() {
            // A recall that has left the index before its due time does not stop a message that returns to it.
            if is_pending || entry.due_ms <= now_ms {
                page.recalls.insert(Sent::recalled_by(&record, entry.due_ms));
            }
            continue;
        }
        let sent = Sent::of(&record, entry.due_ms);
        if is_pending && !page.sends.contains(&sent) {
            page.sends.push(sent);
            page.entries.push(entry);
        }
    }
    Ok(page)
}
