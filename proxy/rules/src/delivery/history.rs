//! The delivery history: an entry for each attempt, stored in a topic and looked up by event id.

use std::collections::HashSet;
use std::time::Duration;

pub(crate) use api_types::deliveries::{HistoryEntry, Outcome};
use backend::{Backend, Entry, Failed};
use connector::{CompiledTarget, SinkError};
use events::event::Event;
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::query::QueryMessage;
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::Notify;
use tracing::debug;
use worker::topics;

use super::job::Job;
use super::stored::StoredDelivery;

pub(crate) const TOPIC: &str = protocol::internal::EVENT_HISTORY_TOPIC;
/// The maximum number of entries that wait to be written. Further entries are dropped.
const WAITING_MAX: usize = 100_000;
/// The limits of one message: the number of entries, and the total size of their keys.
const ENTRIES_MAX: usize = 200;
const KEYS_BYTES_MAX: usize = 12 * 1024;
const KEY_CHARS_MAX: usize = 256;
/// The room for the JSON of most entries.
const USUAL_ENTRY_BYTES: usize = 320;
/// Entries are collected for this long before they are written together.
const FLUSH_DELAY: Duration = Duration::from_millis(100);
/// The maximum number of messages that a query returns from one broker.
const FOUND_MAX: i32 = 64;

/// Describes an attempt that has just ended. A failed attempt must already be counted in
/// `job.failures`.
pub(super) fn attempt_entry(
    target: &CompiledTarget,
    job: &Job,
    outcome: Outcome,
    started_ms: i64,
    error: Option<&SinkError>,
) -> HistoryEntry {
    HistoryEntry {
        event: job.event.id.clone(),
        source: Some(job.event.source.clone()),
        bus: target.bus.clone(),
        rule: target.rule.clone(),
        target: target.target.name.clone(),
        delivery: job.id.clone(),
        attempt: job.failures + u32::from(outcome == Outcome::Delivered),
        outcome,
        at_ms: started_ms,
        took_ms: clock::now_ms() - started_ms,
        status: error.and_then(|error| error.status),
        error: error.map(|error| error.message.clone()).unwrap_or_default(),
        replay: job.replay.clone(),
    }
}

/// Describes a delivery that has become a dead letter without an attempt.
pub(super) fn dead_letter_entry(letter: &StoredDelivery, event: &Event) -> HistoryEntry {
    HistoryEntry {
        event: event.id.clone(),
        source: Some(event.source.clone()),
        bus: letter.bus.clone(),
        rule: letter.rule.clone(),
        target: letter.target.clone(),
        delivery: letter.id.clone(),
        attempt: letter.failures,
        outcome: Outcome::Dead,
        at_ms: clock::now_ms(),
        took_ms: 0,
        status: None,
        error: letter.error.clone().unwrap_or_default(),
        replay: letter.replay.clone(),
    }
}

/// Buffers entries until they are written to the history topic.
#[derive(Debug, Default)]
pub(crate) struct History {
    waiting: Mutex<Vec<HistoryEntry>>,
    has_entries: Notify,
}

impl History {
    pub(crate) fn add(&self, entry: HistoryEntry) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push(entry);
        }
        if waiting.len() == 1 {
            self.has_entries.notify_one();
        }
    }

    /// Writes the buffered entries periodically, and once more at shutdown.
    pub(crate) async fn run(&self, backend: &Backend, shutdown: Shutdown) {
        loop {
            tokio::select! {
                () = self.has_entries.notified() => {}
                () = shutdown.cancelled() => {}
            }

            if !shutdown.is_cancelled() {
                tokio::time::sleep(FLUSH_DELAY).await;
            }

            let entries = std::mem::take(&mut *self.waiting.lock());
            if let Err(failed) = write(backend, &entries).await {
                debug!(
                    %failed,
                    entries = entries.len(),
                    "cannot write the delivery history; the entries are dropped"
                );
            }
            if shutdown.is_cancelled() {
                return;
            }
        }
    }
}

async fn write(backend: &Backend, entries: &[HistoryEntry]) -> Result<(), Failed> {
    if entries.is_empty() {
        return Ok(());
    }
    let route = topics::ensure(backend, TOPIC, 4).await?;

    let mut rest = entries;
    while !rest.is_empty() {
        let mut keys = HashSet::with_capacity(ENTRIES_MAX);
        let mut bytes = 0;
        let mut body = Vec::with_capacity(rest.len().min(ENTRIES_MAX) * USUAL_ENTRY_BYTES);
        let mut count = 0;
        for entry in rest.iter().take(ENTRIES_MAX) {
            let key = key(&entry.event);
            if !keys.contains(key) {
                bytes += key.len() + 1;
                if bytes > KEYS_BYTES_MAX && count > 0 {
                    break;
                }
                keys.insert(key);
            }

            serde_json::to_writer(&mut body, entry)
                .map_err(|error| Failed::Unreadable(error.to_string()))?;
            body.push(b'\n');
            count += 1;
        }
        rest = &rest[count..];

        let mut stored = Vec::new();
        properties::append(&mut stored, name::KEYS, Vec::from_iter(keys).join(" ").as_bytes());
        let entry = Entry { body: body.into(), properties: stored, reconsume_times: 0 };
        for outcome in topics::store(backend, TOPIC, &route, vec![(None, entry)]).await {
            outcome?;
        }
    }
    Ok(())
}

/// The index key for an event id: its first word, up to 256 characters. Brokers split keys at
/// spaces.
pub(crate) fn key(id: &str) -> &str {
    let word = id.split_whitespace().next().unwrap_or_default();
    if word.len() <= KEY_CHARS_MAX {
        return word;
    }
    word.char_indices().nth(KEY_CHARS_MAX).map_or(word, |(end, _)| &word[..end])
}

/// Returns the history entries of an event on a bus, oldest first. An id is unique only within its
/// source.
pub(crate) async fn of(
    backend: &Backend,
    bus: &str,
    event: &Event,
) -> Result<Vec<HistoryEntry>, Failed> {
    let is_own = |entry: &HistoryEntry| {
        (entry.bus == bus && entry.event == event.id)
            && entry.source.as_ref().is_none_or(|source| *source == event.source)
    };

    let mut entries = Vec::new();
    find(backend, TOPIC, &event.id, |record| {
        let found = record.body.split(|byte| *byte == b'\n');
        let found = found.filter_map(|entry| serde_json::from_slice::<HistoryEntry>(entry).ok());
        entries.extend(found.filter(is_own));
    })
    .await?;
    entries.sort_by_key(|entry| entry.at_ms);
    Ok(entries)
}

/// Calls `each` for the records of a topic that are indexed under this event id.
pub(crate) async fn find(
    backend: &Backend,
    topic: &str,
    id: &str,
    mut each: impl FnMut(&Record<'_>),
) -> Result<(), Failed> {
    let Some(route) = backend.route(topic).await? else { return Ok(()) };
    for holder in &route.brokers {
        let header = QueryMessage {
            topic: topic.to_owned(),
            key: key(id).to_owned(),
            max_num: FOUND_MAX,
            begin_timestamp: 0,
            end_timestamp: clock::now_ms() + 60_000,
            index_type: None,
            last_key: None,
        };

        let command = Command::request(RequestCode::QueryMessage.to_wire(), &header);
        let reply = match backend.command(&holder.broker, command).await {
            Ok(reply) => reply,
            Err(Failed::Refused { code, .. }) if code == ReplyCode::QueryNotFound.to_wire() => {
                continue;
            }
            Err(failed) => return Err(failed),
        };

        let mut rest = &reply.body[..];
        while let Ok((record, bytes)) = Record::decode(rest) {
            each(&record);
            rest = &rest[bytes..];
        }
    }
    Ok(())
}
