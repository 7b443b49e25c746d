//! Stores configuration as JSON values with keys and revisions, in a topic with one queue. The last
//! accepted record of a key holds its value, and that record's offset is its revision.
//!
//! Every change names the revision that it replaces. A FerroMQ broker rejects a change with an
//! outdated revision, and never deletes the last record of a key
//! (`docs/develop/compacted-topics.md`). Other brokers store the change, and all proxies then
//! ignore it, because they apply the same records in the same order. On those brokers, old values
//! are rewritten before retention deletes them.

mod table;

use std::sync::Arc;
use std::time::Duration;

use backend::route::Route;
use backend::{Backend, Failed, PullResult, SendRequest};
use json::Exact;
use parking_lot::Mutex;
use protocol::header::pull::PullMessage;
use protocol::header::send::ReadKey;
use protocol::header::topic::{CreateTopic, DeleteTopic};
use protocol::reply::ReplyCode;
use remoting::clock;
use tokio::sync::Semaphore;
use tracing::{debug, warn};

use crate::topics::{self, Queue};
use crate::truncation::first_replaced;
pub use table::Versioned;
use table::{Change, Table};

const PULL_BATCH: i32 = 32;
/// How long a writer waits to read its own change.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time, a caller no longer waits for the read of another, whose broker may be frozen.
const TURN_WAIT_MAX: Duration = Duration::from_millis(100);
const CREATION_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often the store looks for values to rewrite.
const RENEW_PERIOD: Duration = Duration::from_secs(3600);
/// The age at which a value is rewritten. It is well below the usual retention of brokers.
const RENEW_AFTER_MS: i64 = 12 * 3_600_000;

/// The topics and the consumer group that a [`ConfigStore`] uses.
#[derive(Debug, Clone, Copy)]
pub struct ConfigNames {
    /// The topic with the records. The first write creates it on one broker.
    pub topic: &'static str,
    /// An empty topic on all other brokers. While the broker with the records is down, this marker
    /// keeps a new proxy from creating a second, empty store.
    pub marker_topic: &'static str,
    /// The prefix of a temporary topic that tests whether the broker compares revisions.
    pub probe_prefix: &'static str,
    /// The consumer group for pulls. No offset is committed.
    pub group: &'static str,
}

/// The error of [`ConfigStore::put`].
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    #[error("another writer changed the same configuration key concurrently")]
    Conflict,
    /// The request failed, so the change may or may not have been stored.
    #[error(transparent)]
    Failed(#[from] Failed),
}

/// A key-value store with compare-and-set, shared by all proxies. Lookups use a local copy, which
/// `read`, `read_all` and `put` bring up to date.
#[derive(Debug)]
pub struct ConfigStore {
    backend: Arc<Backend>,
    names: ConfigNames,
    table: Mutex<Table>,
    /// Held by the caller that reads to the end of the topic for the others.
    turn: Semaphore,
    /// Held by the caller that creates the topic.
    creation: Semaphore,
}

impl ConfigStore {
    pub fn new(backend: Arc<Backend>, names: ConfigNames) -> Self {
        Self {
            backend,
            names,
            table: Mutex::default(),
            turn: Semaphore::new(1),
            creation: Semaphore::new(1),
        }
    }

    pub fn get(&self, key: &str) -> Option<Versioned> {
        self.table.lock().entries.get(key).cloned()
    }

    /// Returns the values whose keys start with `prefix`, ordered by key.
    pub fn under(&self, prefix: &str) -> Vec<Exact> {
        self.table.lock().under(prefix).cloned().collect()
    }

    /// Like [`ConfigStore::under`], with the part of each key that follows `prefix`.
    pub fn entries_under(&self, prefix: &str) -> Vec<(String, Exact)> {
        let table = self.table.lock();
        table.entries_under(prefix).map(|(rest, value)| (rest.to_owned(), value.clone())).collect()
    }

    /// Returns the first result of `select` for the values whose keys start with `prefix`.
    pub fn find<T>(&self, prefix: &str, select: impl FnMut(&Exact) -> Option<T>) -> Option<T> {
        self.table.lock().under(prefix).find_map(select)
    }

    /// Counts the keys that start with `prefix`.
    pub fn count(&self, prefix: &str) -> usize {
        self.table.lock().under(prefix).count()
    }

    /// Whether [`ConfigStore::changes`] would return anything.
    pub fn has_changes(&self) -> bool {
        let table = self.table.lock();
        table.is_loaded && !table.changed.is_empty()
    }

    /// Returns the keys that changed since the last call, with their current values; `None` means
    /// deleted. Returns nothing until the topic has been read to its end, so that callers never act
    /// on a partial configuration.
    pub fn changes(&self) -> Vec<(String, Option<Exact>)> {
        let mut table = self.table.lock();
        if !table.is_loaded {
            return Vec::new();
        }

        let mut keys = std::mem::take(&mut table.changed);
        keys.sort_unstable();
        keys.dedup();
        let value = |key: &String| table.entries.get(key).map(|entry| entry.value.clone());
        keys.iter().map(|key| (key.clone(), value(key))).collect()
    }

    /// Whether the topic exists. Does not create it.
    pub async fn exists(&self) -> Result<bool, Failed> {
        Ok(self.backend.route(self.names.topic).await?.is_some())
    }

    /// Sets a key, or deletes it if `value` is `None`, provided that its revision is still
    /// `expected` (`None` for a new key). Returns the new revision. After a success or a conflict,
    /// the local copy is up to date.
    pub async fn put(
        &self,
        key: &str,
        value: Option<Exact>,
        expected: Option<i64>,
    ) -> Result<i64, PutError> {
        self.put_for(None, key, value, expected).await
    }

    /// Like [`Self::put`]. A new key belongs to `cluster`, and an existing key keeps its cluster.
    pub async fn put_for(
        &self,
        cluster: Option<&str>,
        key: &str,
        value: Option<Exact>,
        expected: Option<i64>,
    ) -> Result<i64, PutError> {
        let stored = self.table.lock().entries.get(key).map(|entry| entry.cluster.clone());
        let cluster = stored.unwrap_or_else(|| cluster.map(str::to_owned));
        let change =
            Change { key: key.to_owned(), after: expected, renewed: false, cluster, value };
        self.write(&change).await
    }

    /// The cluster of a key, if it is another one at the same nameservers. The keys of a cluster
    /// that was renamed, removed or restored elsewhere therefore stay usable.
    pub fn other_cluster(&self, key: &str) -> Option<String> {
        let cluster = self.table.lock().entries.get(key)?.cluster.clone()?;
        self.backend.other_clusters().take(&cluster)
    }

    /// Reads to the end of the topic. Concurrent callers share a read that begins after their calls.
    pub async fn read_all(&self) -> Result<(), Failed> {
        let earlier = self.table.lock().reads_begun;
        let _turn = tokio::time::timeout(TURN_WAIT_MAX, self.turn.acquire()).await;
        let number = {
            let mut table = self.table.lock();
            if table.last_complete_read > earlier {
                return Ok(());
            }
            table.reads_begun += 1;
            table.reads_begun
        };

        while self.read(Duration::ZERO).await? {}
        let mut table = self.table.lock();
        table.last_complete_read = table.last_complete_read.max(number);
        Ok(())
    }

    /// Reads the next records, and waits up to `polling` if there are none. Returns false at the
    /// end of the topic.
    pub async fn read(&self, polling: Duration) -> Result<bool, Failed> {
        let ConfigNames { topic, group, .. } = self.names;
        let Some(route) = self.backend.route(topic).await? else { return Ok(false) };
        let broker = holder_in(&route)?;
        let (holder, from) = self.table.lock().position_on(broker);

        let request = PullMessage::everything(group, topic, 0, from, PULL_BATCH);
        let pulled = topics::pull(&self.backend, broker, request, polling).await;
        let pulled = pulled.inspect_err(|_| self.table.lock().has_failed = true)?;
        if !self.table.lock().switch(holder.as_ref(), broker) {
            return Ok(true);
        }

        let has_failed = std::mem::take(&mut self.table.lock().has_failed);
        if has_failed || !matches!(pulled, PullResult::Nothing { .. }) {
            let checked = Box::pin(self.check_truncation(broker)).await;
            checked.inspect_err(|_| self.table.lock().has_failed = true)?;
        }

        let compacted = matches!(pulled, PullResult::Found { .. }) && self.is_compacted().await?;
        let mut table = self.table.lock();
        if table.next < from || table.is_elsewhere(broker) {
            // The local copy was reset during the pull, so applying this response would leave a
            // gap.
            return Ok(true);
        }

        match pulled {
            PullResult::Found { records, next_offset } => {
                table.compacted = compacted;
                table.holder = Some(broker.clone());
                for record in topics::decode(&records) {
                    if let Err(error) = table.apply_record(&record) {
                        let offset = record.queue_offset;
                        warn!(topic, offset, %error, "skipping an unreadable configuration record");
                    }
                }
                table.next = table.next.max(next_offset);
                Ok(true)
            }
            PullResult::Nothing { next_offset } => {
                table.next = table.next.max(next_offset);
                table.is_loaded |= next_offset <= from;
                Ok(next_offset > from)
            }
            PullResult::Moved { next_offset } => {
                // Retention deleted the oldest records, or the topic was deleted and created again.
                if table.next == from {
                    table.next = next_offset;
                }
                Ok(from != next_offset)
            }
        }
    }

    /// Rewrites old values every hour, so that brokers without compaction do not delete them. Never
    /// returns. Every proxy that uses the store should run this.
    pub async fn renew_periodically(&self) {
        loop {
            tokio::time::sleep(RENEW_PERIOD).await;
            let renewals = self.table.lock().renewals(clock::now_ms() - RENEW_AFTER_MS);
            for change in renewals {
                // A conflict is harmless, because the other writer has stored a fresh record.
                if let Err(PutError::Failed(failed)) = self.write(&change).await {
                    debug!(
                        topic = self.names.topic,
                        %failed,
                        "cannot rewrite old configuration records"
                    );
                    break;
                }
            }
        }
    }

    async fn write(&self, change: &Change) -> Result<i64, PutError> {
        let route = match self.backend.route(self.names.topic).await? {
            Some(route) => route,
            None => self.create_topic().await?,
        };
        let broker = holder_in(&route)?;
        if self.table.lock().is_elsewhere(broker) {
            // The topic has moved, so the expected revision is an offset on another broker.
            self.read_all().await?;
            return Err(PutError::Conflict);
        }

        let compacted = self.is_compacted().await?;
        let newest = self.table.lock().newest;
        let offset = match self.send(broker, self.names.topic, change, compacted).await {
            Err(failed) if is_revision_mismatch(&failed) => {
                // Load the other writer's change, so that the caller can retry with the current
                // revision.
                self.read_all().await?;
                Box::pin(self.check_conflict(broker, change, newest)).await?;
                return Err(PutError::Conflict);
            }
            outcome => outcome?,
        };

        let reading = async {
            self.read_all().await?;
            while self.table.lock().next <= offset {
                self.read_all().await?;
            }
            Ok::<_, Failed>(())
        };
        let read = tokio::time::timeout(READ_BACK_TIMEOUT, reading).await;
        read.map_err(|_| {
            topics::unavailable("the configuration change was written but cannot be read back yet")
        })??;

        if self.table.lock().rejected.contains(&offset) {
            return Err(PutError::Conflict);
        }
        Box::pin(self.create_markers(broker)).await;
        Ok(offset)
    }

    /// Appends a change to a topic and returns its offset.
    async fn send(
        &self,
        broker: &str,
        topic: &str,
        change: &Change,
        compacted: bool,
    ) -> Result<i64, Failed> {
        let messages = &[change.encode(compacted)];
        let born_ms = clock::now_ms();
        let outgoing = SendRequest { topic, queue_id: 0, sys_flag: 0, born_ms, messages };
        let stored = self.backend.send(broker, outgoing).await?;
        Ok(stored.first().map_or(-1, |stored| stored.queue_offset))
    }

    /// Creates the empty marker topic on all brokers except `holder`, which stores the records.
    /// Each broker gets one attempt, so that an unresponsive broker does not delay every change.
    async fn create_markers(&self, holder: &str) {
        let topic = self.names.marker_topic;
        let request = CreateTopic::plain(topic, 1);
        for broker in &self.backend.brokers().await.unwrap_or_default() {
            let is_new = broker != holder && self.table.lock().marked.insert(broker.clone());
            if is_new && let Err(failed) = self.backend.ask(broker, &request, Vec::new()).await {
                warn!(
                    %broker,
                    %failed,
                    topic,
                    "cannot create the marker topic, which records that another broker stores the \
                     configuration"
                );
            }
        }
    }

    /// Resets the local copy if the broker now has different records at offsets that were already
    /// read.
    async fn check_truncation(&self, broker: &str) -> Result<(), Failed> {
        let ConfigNames { topic, group, .. } = self.names;
        let newest = self.table.lock().newest;
        let Some((last, newest_ms)) = newest else { return Ok(()) };
        let queue = Queue { topic: topic.to_owned(), broker: broker.to_owned(), id: 0 };
        let replaced = first_replaced(&self.backend, group, &queue, last + 1, newest_ms).await?;

        let mut table = self.table.lock();
        if let Some(offset) = replaced
            && table.newest == newest
        {
            warn!(
                topic,
                offset,
                "the broker has lost configuration changes; reloading the configuration from its \
                 topic"
            );
            table.reset();
        }
        Ok(())
    }

    /// Reloads the local copy if no record after `newest` explains a conflict. The broker has then
    /// lost the revision that the copy has, and every further attempt would fail too.
    async fn check_conflict(
        &self,
        broker: &str,
        change: &Change,
        newest: Option<(i64, i64)>,
    ) -> Result<(), Failed> {
        let topic = self.names.topic;
        let key = &change.key;
        let is_unexplained = || {
            let table = self.table.lock();
            table.newest == newest
                && table.entries.get(key).map(|entry| entry.revision) == change.after
        };

        // The response waits until the replicas have confirmed another writer's record, which a
        // pull then returns.
        let request = ReadKey {
            broker_name: Some(broker.to_owned()),
            topic: topic.to_owned(),
            key: key.clone(),
        };

        if is_unexplained() && self.backend.ask(broker, &request, Vec::new()).await.is_ok() {
            self.read_all().await?;
            if is_unexplained() {
                warn!(
                    topic,
                    "the broker has lost a revision; reloading the configuration from its topic"
                );
                self.table.lock().reset();
                self.read_all().await?;
            }
        }
        Ok(())
    }

    async fn is_compacted(&self) -> Result<bool, Failed> {
        let topic = self.backend.topic(self.names.topic).await?;
        Ok(topic.is_some_and(|topic| topic.is_compacted()))
    }

    /// For a topic without a route: fails if it exists on a broker that is down. Returns the route
    /// if another proxy has just created the topic.
    pub async fn check_absence(&self) -> Result<Option<Arc<Route>>, Failed> {
        let backend = &self.backend;
        let ConfigNames { topic, marker_topic, .. } = self.names;
        let holder = self.table.lock().holder.clone();
        let brokers = backend.brokers().await?;

        if let Some(holder) = holder.filter(|holder| !brokers.contains(holder)) {
            let remark = format!("the broker `{holder}`, which stores the configuration, is down");
            return Err(topics::unavailable(&remark));
        }

        if backend.route(marker_topic).await?.is_some() {
            return backend.route(topic).await?.map(Some).ok_or_else(|| {
                topics::unavailable(&format!(
                    "the broker that stores the configuration is down; if that broker's data is \
                     lost permanently, delete the topic `{marker_topic}`"
                ))
            });
        }
        Ok(None)
    }

    /// Creates the topic on the own cluster's first broker by name that is not drained. The topic
    /// is compacted if that broker compares revisions.
    async fn create_topic(&self) -> Result<Arc<Route>, Failed> {
        // Each of many concurrent first writes would otherwise create and delete a topic to probe the broker.
        let _turn = tokio::time::timeout(CREATION_WAIT_MAX, self.creation.acquire()).await;
        if let Some(route) = self.backend.route(self.names.topic).await? {
            return Ok(route);
        }

        // Only one broker's copy of the topic is read, so creating a second copy would hide the
        // records of one of the two.
        if let Some(route) = self.check_absence().await? {
            return Ok(route);
        }

        let backend = &self.backend;
        let topic = self.names.topic;
        let brokers = backend.own_brokers().await?;
        let drained = topics::drained(backend, &brokers).await;
        let broker = brokers.iter().min_by_key(|broker| (drained.contains(broker), *broker));
        let broker = broker.ok_or_else(topics::no_broker)?;

        let compares = self.compares_revisions(broker).await?;
        let request = if compares { compacted_topic(topic) } else { CreateTopic::plain(topic, 1) };
        let created = backend.ask(broker, &request, Vec::new()).await;
        // A rejected request is no error if another proxy has created the topic first.
        topics::wait_for_route(backend, topic).await.map_err(|error| created.err().unwrap_or(error))
    }

    /// Tests with a temporary topic whether a broker rejects changes that have an outdated
    /// revision.
    async fn compares_revisions(&self, broker: &str) -> Result<bool, Failed> {
        // The name is random because proxies may probe concurrently, and a compacted topic cannot
        // be created twice.
        let probe = format!("{}_{:08X}", self.names.probe_prefix, rand::random::<u32>());
        match self.backend.ask(broker, &compacted_topic(&probe), Vec::new()).await {
            Ok(_) => {}
            Err(Failed::Refused { code, .. })
                if code != ReplyCode::ServiceNotAvailable.to_wire() =>
            {
                return Ok(false);
            }
            // Return a temporary failure, so that it does not decide whether the topic is
            // compacted.
            Err(failed) => return Err(failed),
        }

        // The key does not exist, so only a broker that ignores revisions accepts this change.
        let change = Change { key: "x".to_owned(), after: Some(0), ..Change::default() };
        let sent = self.send(broker, &probe, &change, true).await;
        self.backend.ask(broker, &DeleteTopic { topic: probe }, Vec::new()).await?;
        Ok(sent.is_err_and(|failed| is_revision_mismatch(&failed)))
    }
}

/// The broker that stores the records. While the topic moves, it is on two brokers and readable on
/// at most one.
fn holder_in(route: &Route) -> Result<&String, Failed> {
    Ok(&route.readable_first().next().ok_or_else(topics::no_broker)?.broker)
}

fn compacted_topic(topic: &str) -> CreateTopic {
    let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
    CreateTopic { attributes, ..CreateTopic::plain(topic, 1) }
}

fn is_revision_mismatch(failed: &Failed) -> bool {
    failed.has_code(ReplyCode::PreconditionFailed)
}
