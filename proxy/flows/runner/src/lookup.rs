//! Copies of compacted topics in memory, for the step `lookup`. All flows of a proxy share one copy of a topic.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use backend::{Failed, PullResult};
use bytes::Bytes;
use futures_util::future::try_join_all;
use parking_lot::{Mutex, RwLock};
use protocol::attributes::KEY_PARTITIONER;
use protocol::kafka::records::key_text;
use protocol::properties::{self, name};
use remoting::clock;
use remoting::process::Shutdown;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;
use worker::{Queue, offsets, topics};

use crate::lookup_keys::Kinds;
use crate::source::{self, Cluster};

/// Limit (Flow steps): Keys and values of one `lookup` topic, in each proxy. Flows that use a
/// larger topic wait.
const TABLE_BYTES_MAX: usize = 256 << 20;
/// The memory that a key needs besides its text and its value.
const ENTRY_OVERHEAD: usize = 120;
const POLLING: Duration = Duration::from_secs(60);
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Tables(Mutex<HashMap<String, Weak<Table>>>);

/// The values of one topic. They are kept up to date until this value is dropped.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) state: watch::Receiver<State>,
    _following: DropGuard,
}

#[derive(Debug, Clone)]
pub(crate) enum State {
    Loading,
    Ready(Arc<RwLock<Values>>),
    Unavailable(String),
}

#[derive(Debug, Default)]
pub(crate) struct Values {
    by_key: HashMap<String, Newest>,
    /// The kinds of the keys that have a value.
    pub(crate) kinds: Kinds,
    /// Kafka's producers choose the partition, so a key can be in several. A deletion must then be remembered.
    has_scattered_keys: bool,
    bytes: usize,
    /// The offset of the next message of each queue.
    next: HashMap<Queue, i64>,
    /// The values include all messages that were stored before this moment.
    pub(crate) current_at: Option<Instant>,
}

/// The newest message of a key.
#[derive(Debug)]
struct Newest {
    /// The body, and the event type or tag, which can select its schema. A deletion has none.
    value: Option<(Bytes, Box<str>)>,
    queue_id: i32,
    /// The store time and the log position, which order the messages of different queues.
    stored: (i64, i64),
}

impl Newest {
    fn bytes(&self, key: &str) -> usize {
        let value = self.value.as_ref().map_or(0, |(body, kind)| body.len() + kind.len());
        key.len() + value + ENTRY_OVERHEAD
    }
}

impl Tables {
    /// Returns the copy of a topic. A new copy is loaded by a task on `runtime`.
    pub(crate) fn open(&self, topic: &str, cluster: &Cluster, runtime: &Handle) -> Arc<Table> {
        let mut tables = self.0.lock();
        if let Some(table) = tables.get(topic).and_then(Weak::upgrade) {
            return table;
        }
        let (sender, state) = watch::channel(State::Loading);
        let stop = Shutdown::new();
        let following = follow(topic.to_owned(), cluster.clone(), sender);
        runtime.spawn(stop.clone().run_until_cancelled_owned(following));
        let table = Arc::new(Table { state, _following: stop.drop_guard() });
        tables.retain(|_, table| table.strong_count() > 0);
        tables.insert(topic.to_owned(), Arc::downgrade(&table));
        table
    }
}

/// After any failure the topic is loaded again from its beginning, and lookups wait meanwhile. They never see values that
/// precede the failure, or a part of the topic.
async fn follow(topic: String, cluster: Cluster, state: watch::Sender<State>) {
    loop {
        let Err(failed) = load_and_follow(&topic, &cluster, &state).await else { continue };
        state.send_replace(State::Unavailable(failed.to_string()));
        tokio::time::sleep(RELOAD_PAUSE).await;
    }
}

async fn load_and_follow(
    topic: &str,
    cluster: &Cluster,
    state: &watch::Sender<State>,
) -> worker::Result<()> {
    let backend = cluster.backend().map_err(|failed| failed.to_string())?;
    let config = backend.topic(topic).await.map_err(|failed| failed.to_string())?;
    let has_scattered_keys = config.is_some_and(|it| it.attributes.contains_key(KEY_PARTITIONER));

    let values = Arc::new(RwLock::new(Values { has_scattered_keys, ..Values::default() }));
    let queues = catch_up(topic, cluster, &values).await?;
    state.send_replace(State::Ready(values.clone()));
    try_join_all(queues.iter().map(|queue| read(cluster, queue, None, &values))).await?;
    Ok(())
}

/// Applies the messages that the topic has now, and returns its queues.
pub(crate) async fn catch_up(
    topic: &str,
    cluster: &Cluster,
    values: &RwLock<Values>,
) -> worker::Result<Vec<Queue>> {
    let started = clock::instant();
    let backend = &cluster.backend().map_err(|it| it.to_string())?;
    let route = backend.route(topic).await.map_err(|failed| failed.to_string())?;
    let queues = topics::queues(topic, &*route.ok_or("the topic does not exist")?);
    if queues.is_empty() {
        return Err("the topic has no readable queue".into());
    }
    let reading = queues.iter().map(|queue| async move {
        let end = offsets::max(backend, queue).await.map_err(|failed| failed.to_string())?;
        read(cluster, queue, Some(end), values).await
    });
    try_join_all(reading.collect::<Vec<_>>()).await?;
    let mut values = values.write();
    values.current_at = values.current_at.max(Some(started));
    Ok(queues)
}

/// Applies the messages of a queue before offset `end`. Without `end`, it follows the queue indefinitely. Concurrent calls
/// for the same queue are safe.
async fn read(
    cluster: &Cluster,
    queue: &Queue,
    end: Option<i64>,
    values: &RwLock<Values>,
) -> worker::Result<()> {
    let polling = if end.is_some() { Duration::ZERO } else { POLLING };
    loop {
        let offset = values.read().next.get(queue).copied().unwrap_or(0);
        if end.is_some_and(|end| offset >= end) {
            return Ok(());
        }
        let pulled = cluster.pull(queue, offset, 1024, None, polling).await;
        let (records, next_offset) = match pulled.map_err(|failed: Failed| failed.to_string())? {
            PullResult::Found { records, next_offset } => (records, next_offset),
            PullResult::Nothing { next_offset } if next_offset <= offset && end.is_some() => {
                return Ok(());
            }
            PullResult::Moved { next_offset } if next_offset <= offset => {
                return Err("the topic was truncated".into());
            }
            PullResult::Nothing { next_offset } | PullResult::Moved { next_offset } => {
                (Bytes::new(), next_offset)
            }
        };
        values.write().apply(queue, &records, next_offset)?;
    }
}

impl Values {
    /// The value of a key, with the event type or tag of its message.
    pub(crate) fn get(&self, key: &str) -> Option<&(Bytes, Box<str>)> {
        self.newest(key)?.value.as_ref()
    }

    /// Of several forms of one key, the one that was written last.
    pub(crate) fn newest_form(&self, forms: Vec<String>) -> Option<String> {
        forms.into_iter().max_by_key(|form| self.newest(form).map(|newest| newest.stored))
    }

    fn newest(&self, key: &str) -> Option<&Newest> {
        // The key of a Kafka record is stored in another form if it is long or not plain text.
        self.by_key.get(key).or_else(|| self.by_key.get(&*key_text(key.as_bytes())))
    }

    fn apply(&mut self, queue: &Queue, records: &Bytes, next_offset: i64) -> worker::Result<()> {
        let first = self.next.get(queue).copied().unwrap_or(0);
        for record in topics::decode(records).filter(|record| record.queue_offset >= first) {
            let Some(key) = properties::get_str(record.properties, name::KEYS) else { continue };
            let body = source::body(&record, records)?;
            let is_deletion = protocol::kafka::is_plain_tombstone(&body, record.properties);
            let kind = registry::type_of_message(record.properties);
            // A slice would keep the whole response in memory.
            let value = (!is_deletion).then(|| (Bytes::copy_from_slice(&body), kind.into()));
            let stored = (record.store_timestamp, record.physical_offset);
            self.set(key, Newest { value, queue_id: record.queue_id, stored });
        }
        self.next.insert(queue.clone(), first.max(next_offset));
        if self.bytes > TABLE_BYTES_MAX {
            let limit = TABLE_BYTES_MAX >> 20;
            return Err(format!(
                "its keys and values need more than {limit} MiB; use a `call` step"
            )
            .into());
        }
        Ok(())
    }

    fn set(&mut self, key: &str, new: Newest) {
        if let Some(old) = self.by_key.get(key) {
            if old.queue_id != new.queue_id && old.stored > new.stored {
                return;
            }
            self.bytes -= old.bytes(key);
            if old.value.is_some() {
                self.kinds.remove(key);
            }
        }
        if new.value.is_some() {
            self.kinds.add(key);
        }

        if new.value.is_none() && !self.has_scattered_keys {
            self.by_key.remove(key);
            return;
        }
        self.bytes += new.bytes(key);
        self.by_key.insert(key.to_owned(), new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_message_of_a_key_decides_whichever_queue_is_read_first() {
        let message = |queue_id, position, body: Option<&'static str>| Newest {
            value: body.map(|body| (body.into(), "".into())),
            queue_id,
            stored: (7, position),
        };
        for newest in [Some("new"), None] {
            for is_reversed in [false, true] {
                let mut messages = [message(0, 1, Some("old")), message(1, 2, newest)];
                if is_reversed {
                    messages.reverse();
                }

                let mut values = Values { has_scattered_keys: true, ..Values::default() };
                messages.into_iter().for_each(|message| values.set("New York", message));
                let found = values.get("New York").map(|(body, _)| &body[..]);
                assert_eq!(found, newest.map(str::as_bytes));
            }
        }
    }
}
