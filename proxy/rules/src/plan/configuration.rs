//! This proxy's copy of the configuration: the stored records, and the plan that is compiled from
//! them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use api::{Error, Result, owners, version};
use backend::{Backend, Failed};
use connector::{CompiledTarget, Connector, written};
use events::rule::{Bus, Connection, Destination, Progress, Replay, Rule, Target};
use events::secrets::HasSecrets as _;
use events::standby::{self, Handover};
use json::Exact;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use registry::name::Owner;
use registry::{Formats, Registry};
use remoting::clock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use tracing::{debug, warn};
use worker::{ConfigStore, PutError, Versioned};

use crate::archives::definition::CompiledArchive;
use crate::migration;
use crate::names::CONFIG;
use crate::plan::Plan;
use crate::plan::compiled::CompiledRule;
use crate::plan::keys::{CLAIM, key};
use crate::plan::sealing::Sealing;
use crate::plan::standby::Sources;
use crate::plan::validator::SchemaValidator;
use crate::plan::vault::Vault;

/// Timeout of one long poll for configuration changes.
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between checks for the configuration topic, while that topic does not exist.
const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before the next read after a read of the records has failed.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Events and requests wait this long for the newest records, and then use the cached ones.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time for which the promotion of a mirror can stop readers.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of attempts to write a record that other requests change concurrently. The
/// limit is high because a client may save all targets of one rule in parallel.
pub(crate) const WRITE_ATTEMPTS_MAX: usize = 128;
/// The value of `Configuration::enforces_topics` that is neither false nor true.
const UNKNOWN: u8 = 2;

/// The stored records of one kind, by name.
pub type Snapshot = BTreeMap<String, Arc<serde_json::Value>>;

/// Receives changes of targets. The methods are called while the plan is locked for writing, so a
/// caller that holds [`Configuration::plan`] never sees the plan and the observer disagree. They
/// must not lock the plan.
pub(crate) trait TargetObserver: Send + Sync {
    /// A target was created, or its rule or API destination was changed.
    fn target_saved(&self, target: &Arc<CompiledTarget>);
    /// A target or its rule was deleted.
    fn target_removed(&self, target: &CompiledTarget);
}

impl fmt::Debug for dyn TargetObserver + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("TargetObserver")
    }
}

/// Adds the formats that another crate declares to the registry.
pub(crate) trait FormatSource: Send + Sync {
    fn declared(self: Arc<Self>) -> Option<Arc<Formats>>;
}

/// The buses, rules, schemas, connections, API destinations and replays that this proxy has read.
#[derive(Debug)]
pub(crate) struct Configuration {
    /// The target types that rules may use.
    pub(crate) connectors: &'static [Connector],
    /// The records as they are stored, with sealed secrets.
    pub(crate) records: ConfigStore,
    pub(crate) sealing: Sealing,
    pub(crate) backend: Arc<Backend>,
    enforces_topics: AtomicU8,
    /// The number of refused messages for each topic with an enforced subject.
    pub(crate) rejections: Mutex<BTreeMap<String, u64>>,
    plan: RwLock<Plan>,
    observer: Arc<dyn TargetObserver>,
    pub(crate) format_source: OnceLock<Weak<dyn FormatSource>>,
    /// Wakes the task that assigns readers when the plan changes or the topic of a bus is created.
    pub(crate) changed: Notify,
    /// The plan's sources of mirrors. It also changes with every change of the plan while a
    /// takeover is unfinished.
    pub(crate) sources: watch::Sender<Sources>,
    /// The kinds of records that belong to other crates, each with its snapshot once it is watched.
    other_kinds: Mutex<BTreeMap<&'static str, Option<watch::Sender<Snapshot>>>>,
    /// Counts the changed records, except the times at which schedules fired.
    pub(crate) changes: AtomicU64,
    /// All changes written before this time have been read. The lock lets concurrent callers share
    /// one read.
    read_until: tokio::sync::Mutex<Option<Instant>>,
    /// Whether the configuration topic has been read to its end, or is known not to exist.
    is_loaded: AtomicBool,
    /// Whether the last configuration read failed. Until a read succeeds, `catch_up` returns
    /// without waiting for the broker.
    is_failing: AtomicBool,
    /// Whether the plan has only the registry and the buses, because no rules run in this process.
    pub(crate) has_only_schemas: AtomicBool,
}

impl Configuration {
    pub(crate) fn new(
        backend: Arc<Backend>,
        connectors: &'static [Connector],
        vault: Vault,
        observer: Arc<dyn TargetObserver>,
    ) -> Self {
        Self {
            connectors,
            records: ConfigStore::new(backend.clone(), CONFIG),
            sealing: Sealing::new(vault, backend.clone()),
            backend,
            enforces_topics: AtomicU8::new(UNKNOWN),
            rejections: Mutex::default(),
            plan: RwLock::new(Plan::new(connectors)),
            observer,
            format_source: OnceLock::new(),
            changed: Notify::new(),
            sources: watch::Sender::default(),
            other_kinds: Mutex::default(),
            changes: AtomicU64::new(0),
            read_until: tokio::sync::Mutex::default(),
            is_loaded: AtomicBool::new(false),
            is_failing: AtomicBool::new(false),
            has_only_schemas: AtomicBool::new(false),
        }
    }

    /// The compiled plan. Configuration changes are blocked while the guard is held, so do not hold
    /// it across `.await`.
    pub(crate) fn plan(&self) -> RwLockReadGuard<'_, Plan> {
        self.plan.read()
    }

    /// See [`Plan::expect_retries`].
    pub(crate) fn expect_retries(&self) {
        self.plan.write().expect_retries();
        self.changed.notify_one();
    }

    /// The schema registry. A change copies it while the result is held, so do not keep it for
    /// long.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        self.plan().registry.clone()
    }

    /// The revision of a record, and a registry that is at least as new.
    pub(crate) fn registry_at(&self, key: &str) -> (Arc<Registry>, Option<i64>) {
        let revision = self.records.get(key).map(|record| record.revision);
        self.apply_changes();
        (self.registry(), revision)
    }

    /// The registry with the formats of the catalogue. The caller must not hold the plan.
    pub(crate) fn formats(&self) -> Arc<Formats> {
        let source = self.format_source.get().and_then(Weak::upgrade);
        source
            .and_then(FormatSource::declared)
            .unwrap_or_else(|| Arc::new(Formats::new(self.registry(), HashMap::new())))
    }

    /// The validator for the events of a bus; `None` if the bus has no enforced schema.
    pub(crate) fn validator(&self, bus: &str) -> Option<SchemaValidator> {
        let is_enforced = self.plan().registry.enforces(Owner::Bus(bus));
        if !is_enforced {
            return None;
        }
        Some(SchemaValidator::new(&self.bus(bus).ok()?, &self.formats()))
    }

    pub(crate) fn bus(&self, name: &str) -> Result<Bus> {
        self.plan().bus(name).ok_or_else(|| Error::not_found(format!("there is no bus `{name}`")))
    }

    pub(crate) fn rule(&self, bus: &str, name: &str) -> Result<Arc<CompiledRule>> {
        self.bus(bus)?;
        self.plan().rule(bus, name).ok_or_else(|| no_rule(bus, name))
    }

    /// Prepares a rule that a user has written for compiling and storing. See
    /// [`written::interpret`].
    pub(crate) fn interpreted(&self, mut rule: Rule) -> Result<Rule> {
        for target in &mut rule.targets {
            self.interpret_target(&rule.bus, &rule.name, target)?;
        }
        Ok(rule)
    }

    pub(crate) fn interpret_target(
        &self,
        bus: &str,
        rule: &str,
        target: &mut Target,
    ) -> Result<()> {
        let stored = self.plan().rule(bus, rule);
        let mut known = stored.iter().flat_map(|compiled| &compiled.rule.targets);
        if let Some(known) = known.find(|known| known.name == target.name) {
            migration::check_target(self.connectors, known, target)
                .map_err(|error| error.of("rule", rule))?;
        }

        written::interpret(self.connectors, target);
        Ok(())
    }

    /// A stored rule as users write it, with its secrets masked.
    pub(crate) fn as_written(&self, rule: &Rule) -> Rule {
        let mut rule = rule.masked();
        for target in &mut rule.targets {
            written::as_written(self.connectors, target);
        }
        rule
    }

    /// A connection with its secrets masked.
    pub(crate) fn connection(&self, name: &str) -> Result<Connection> {
        self.plan().connection(name).map(|connection| connection.shown()).map_err(Error::not_found)
    }

    pub(crate) fn destination(&self, name: &str) -> Result<Destination> {
        let found = self.plan().destination(name).cloned();
        found.ok_or_else(|| Error::not_found(format!("there is no API destination `{name}`")))
    }

    pub(crate) fn replay(&self, bus: &str, name: &str) -> Result<Replay> {
        let found = self.plan().replay(bus, name).cloned();
        found.ok_or_else(|| Error::not_found(format!("the bus `{bus}` has no replay `{name}`")))
    }

    pub(crate) fn archive(&self, name: &str) -> Result<Arc<CompiledArchive>> {
        let found = self.plan().archives.get(name).cloned();
        found.ok_or_else(|| Error::not_found(format!("there is no archive `{name}`")))
    }

    /// Marks a running replay as finished or cancelled. A replay that has already ended keeps its
    /// state.
    pub(crate) async fn end_replay(
        &self,
        bus: &str,
        name: &str,
        state: Progress,
        warning: Option<String>,
    ) -> Result<Replay> {
        self.replay(bus, name)?;
        let end = |replay: Replay| {
            if replay.ended() {
                replay
            } else {
                Replay { state, warning: warning.clone(), ..replay }
            }
        };
        self.update(&key("replay", &[bus, name]), |before| Ok(before.map(end))).await?;
        self.replay(bus, name)
    }

    /// Declares that changes of these records do not affect the plan.
    pub(crate) fn exclude_from_plan(&self, kind: &'static str) {
        self.other_kinds.lock().entry(kind).or_default();
    }

    pub(crate) fn watch(&self, kind: &'static str) -> watch::Receiver<Snapshot> {
        let known = || {
            let records = self.opened_under(&key(kind, &[])).into_iter();
            watch::Sender::new(
                records.map(|(name, value)| (name, Arc::new(value.rounded))).collect(),
            )
        };
        self.other_kinds.lock().entry(kind).or_default().get_or_insert_with(known).subscribe()
    }

    /// A record with its secrets opened.
    pub(crate) fn opened(&self, key: &str) -> Option<Versioned> {
        let mut record = self.records.get(key)?;
        record.value = self.sealing.open(key, record.value);
        Some(record)
    }

    /// The opened records whose keys start with `prefix`, each with the rest of its key.
    pub(crate) fn opened_under(&self, prefix: &str) -> Vec<(String, Exact)> {
        let open = |(rest, value): (String, Exact)| {
            let value = self.sealing.open(&format!("{prefix}{rest}"), value);
            (rest, value)
        };
        self.records.entries_under(prefix).into_iter().map(open).collect()
    }

    /// Fails if the secrets of a record could not be stored.
    pub(crate) fn check_secrets(&self, key: &str, value: &impl Serialize) -> Result<()> {
        let value = Exact::of(value).map_err(|error| malformed(key, &error))?;
        self.sealing.check(&self.records, key, value)
    }

    /// The value of a record and its revision.
    pub(crate) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<(Option<T>, Option<i64>)> {
        let Some(record) = self.opened(key) else { return Ok((None, None)) };
        let value = record.value.read().map_err(|error| malformed(key, &error))?;
        Ok((Some(value), Some(record.revision)))
    }

    /// Fails unless the record is in the state that the current request expects.
    pub(crate) fn check_version(&self, kind: &'static str, name: &str, key: &str) -> Result<()> {
        version::check_record(kind, name, key, self.records.get(key).map(|it| it.revision))
    }

    /// The values of all records whose keys start with `prefix`. Malformed records are skipped.
    pub(crate) fn list<T: DeserializeOwned>(&self, prefix: &str) -> Vec<T> {
        let values = self.opened_under(prefix).into_iter();
        values.filter_map(|(_, value)| value.read().ok()).collect()
    }

    /// Writes a record (`None` deletes it) if its revision is still `revision`. Returns false on a
    /// conflict.
    pub(crate) async fn replace<T: Serialize>(
        &self,
        key: &str,
        value: Option<T>,
        revision: Option<i64>,
    ) -> Result<bool> {
        let value = value.map(|value| Exact::of(&value)).transpose();
        let value = value.map_err(|error| malformed(key, &error))?;
        version::check_write(key, revision)?;
        if value.is_none() && revision.is_none() {
            return Ok(true);
        }

        let (kind, name) = key.split_once('/').unwrap_or_default();
        // Every cluster has the default bus.
        let is_owned =
            owners::is_request() && owners::KINDS.contains(&kind) && key != "bus/default";
        if is_owned && let Some(cluster) = self.records.other_cluster(key) {
            return Err(owners::refusal(kind, name, &cluster));
        }

        let value = match value {
            Some(value) => Some(Box::pin(self.sealing.seal(&self.records, key, value)).await?),
            None => None,
        };
        let cluster = self.backend.own_cluster().filter(|_| is_owned);
        let outcome = self.records.put_for(cluster, key, value, revision).await;
        self.apply_changes();
        match outcome {
            Ok(_) => {
                version::written(key);
                Ok(true)
            }
            Err(PutError::Conflict) => Ok(false),
            Err(PutError::Failed(failed)) => Err(failed.into()),
        }
    }

    /// Updates one record. `change` computes the new value from the current one, and is called
    /// again after a conflict.
    pub(crate) async fn update<T: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>>,
    ) -> Result<()> {
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let (before, revision) = self.get(key)?;
            if self.replace(key, change(before)?, revision).await? {
                return Ok(());
            }
        }
        Err(contended())
    }

    /// Deletes one record, if it exists.
    pub(crate) async fn delete(&self, key: &str) -> Result<()> {
        self.update(key, |_: Option<serde_json::Value>| Ok(None)).await
    }

    /// Applies the changes that any proxy writes, until the future is dropped.
    pub(crate) async fn follow(&self) {
        let mut stopping = BTreeMap::new();
        loop {
            self.end_abandoned_handovers(&mut stopping).await;
            if let Err(failed) = self.poll().await {
                if !self.is_failing.swap(true, Ordering::Relaxed) {
                    debug!(%failed, "cannot read the event bridge's configuration; retrying");
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Starts the readers again that a promotion has stopped for too long, because its cluster may
    /// have failed. `seen` has the time at which this proxy first saw each such record.
    async fn end_abandoned_handovers(&self, seen: &mut BTreeMap<String, Instant>) {
        let stopping = self.plan().standby.stopping();
        seen.retain(|key, _| stopping.contains(key));
        for key in stopping {
            if seen.entry(key.clone()).or_insert_with(clock::instant).elapsed() < HANDOVER_TIMEOUT {
                continue;
            }

            let resume =
                |handover: Handover| Handover { stopped_buses: BTreeSet::new(), ..handover };
            if Box::pin(self.update(&key, |before| Ok(before.map(resume)))).await.is_ok() {
                warn!(key, "a promotion has not ended in time; starting the rules that it stopped");
            }
        }
    }

    async fn poll(&self) -> Result<(), Failed> {
        if self.read_all().await? {
            self.records.read(POLL_TIMEOUT).await?;
        } else {
            tokio::time::sleep(TOPIC_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns whether the topic has a route.
    async fn read_all(&self) -> Result<bool, Failed> {
        let exists = self.records.exists().await?;
        if exists {
            self.records.read_all().await?;
        }
        self.apply_changes();

        // The topic also has no route while its broker is down.
        let is_loaded = exists
            || (self.has_brokers().await
                && self.backend.route(CONFIG.marker_topic).await?.is_none());
        self.is_loaded.store(is_loaded, Ordering::Relaxed);
        self.is_failing.store(false, Ordering::Relaxed);
        Ok(exists)
    }

    pub(crate) async fn has_brokers(&self) -> bool {
        self.backend.brokers().await.is_ok_and(|brokers| !brokers.is_empty())
    }

    /// Whether any topic has an enforced subject; `None` until this proxy has found out.
    #[inline]
    pub(crate) fn enforces_topics(&self) -> Option<bool> {
        let state = self.enforces_topics.load(Ordering::Relaxed);
        (state != UNKNOWN).then_some(state == 1)
    }

    /// Lets all sends pass until records have been read.
    pub(crate) fn assume_no_enforcement(&self) {
        let _ =
            self.enforces_topics.compare_exchange(UNKNOWN, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Fails if the registry is empty only because this proxy could never read it.
    pub(crate) fn require_registry(&self) -> Result<()> {
        if self.is_loaded.load(Ordering::Relaxed) || self.changes.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        Err(Error::unavailable(
            "the proxy cannot read the registry from the brokers; try again later",
        ))
    }

    /// Reads every change that any proxy has acknowledged so far. Otherwise a rule that was just
    /// saved through another proxy could miss an event that is published right afterwards.
    pub(crate) async fn catch_up(&self) {
        let called = clock::instant();
        let mut read_until = self.read_until.lock().await;
        if *read_until > Some(called) || self.is_failing.load(Ordering::Relaxed) {
            return;
        }

        let started = clock::instant();
        match tokio::time::timeout(CATCH_UP_TIMEOUT, Box::pin(self.read_all())).await {
            Ok(Ok(_)) => *read_until = Some(started),
            Ok(Err(_)) | Err(_) => self.is_failing.store(true, Ordering::Relaxed),
        }
    }

    /// The cheaper form of `catch_up` for publishing: reads only if the bus is unknown or this
    /// proxy has just started.
    pub(crate) async fn catch_up_for(&self, bus: &str) {
        let is_known = self.plan().bus(bus).is_some();
        if !is_known || !self.is_loaded.load(Ordering::Relaxed) {
            self.catch_up().await;
        }
    }

    /// Looks up something that another proxy may have saved a moment ago. Fails instead of
    /// returning `None` if this copy is incomplete, because webhook senders do not retry after a
    /// client error, and some disable the webhook.
    pub(crate) async fn find_current<T>(&self, find: impl Fn() -> Option<T>) -> Result<Option<T>> {
        if let Some(found) = find() {
            return Ok(Some(found));
        }

        self.catch_up().await;
        let found = find();
        if found.is_none() && !self.is_current() {
            let message =
                "the proxy cannot read its configuration from the brokers; try again later";
            return Err(Error::unavailable(message));
        }
        Ok(found)
    }

    /// Whether this copy is complete, so that a record that it lacks does not exist.
    pub(crate) fn is_current(&self) -> bool {
        self.is_loaded.load(Ordering::Relaxed) && !self.is_failing.load(Ordering::Relaxed)
    }

    /// Compiles the records that have changed into the plan.
    fn apply_changes(&self) {
        if !self.records.has_changes() {
            return;
        }

        // Lock before taking the changes, or a concurrent call could apply an earlier change after a
        // later one.
        let mut plan = self.plan.write();
        let generation = plan.generation;
        let mut has_new_sources = false;
        for (key, value) in self.records.changes() {
            let (kind, name) = key.split_once('/').unwrap_or((&key, ""));
            self.changes.fetch_add(u64::from(kind != CLAIM), Ordering::Relaxed);
            let value = self.sealing.open_change(&key, value);

            if Registry::has_key(&key) {
                if let Err(error) = Arc::make_mut(&mut plan.registry).change(&key, value.as_ref()) {
                    warn!(key, %error, "ignoring an invalid record of the schema registry");
                }
                continue;
            }

            if let Some(snapshot) = self.other_kinds.lock().get(kind) {
                if let Some(snapshot) = snapshot {
                    snapshot.send_modify(|records| match value {
                        Some(value) => {
                            drop(records.insert(name.to_owned(), Arc::new(value.rounded)))
                        }
                        None => drop(records.remove(name)),
                    });
                }
                continue;
            }

            if kind != "bus" && self.has_only_schemas.load(Ordering::Relaxed) {
                continue;
            }

            has_new_sources |= kind == standby::SOURCE;
            let before = plan.targets_of(&key);
            let added = Vec::from_iter(before.iter().map(|old| plan.added_ms_of(old)));
            let saved = plan.change(&key, value);
            let after = plan.targets_of(&key);

            // A removal and a new target of the same name can arrive as one change.
            for (old, added_ms) in before.iter().zip(added) {
                let is_listed = after.iter().any(|new| new.path == old.path);
                if !is_listed || plan.added_ms_of(old) != added_ms {
                    self.observer.target_removed(old);
                }
            }
            for target in &saved {
                self.observer.target_saved(target);
            }
        }

        let enforces_topics = plan.registry.enforces(Owner::Cluster);
        self.enforces_topics.store(enforces_topics.into(), Ordering::Relaxed);

        let has_changed = plan.generation != generation;
        if has_new_sources || (has_changed && plan.standby.has_takeovers()) {
            self.sources.send_replace(plan.standby.sources.clone());
        }
        drop(plan);
        if has_changed {
            self.changed.notify_one();
        }
    }
}

pub(crate) fn no_rule(bus: &str, name: &str) -> Error {
    Error::not_found(format!("the bus `{bus}` has no rule `{name}`"))
}

/// The error after [`WRITE_ATTEMPTS_MAX`] conflicts.
pub(crate) fn contended() -> Error {
    Error::conflict("too many concurrent changes to the same resource; try again")
}

fn malformed(key: &str, error: &serde_json::Error) -> Error {
    let message = format!("the configuration record `{key}` is malformed: {error}");
    Error::internal(message)
}
