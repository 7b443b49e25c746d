//! The compiled flows of this proxy. The catalog follows the stored records and passes their plans to the runner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::{Error, Result};
use definitions::{Records, Snapshot};
use events::secrets::HasSecrets as _;
use flow::Plan;
use flow_runner::{Flow, Runner};
use parking_lot::Mutex;
use rules::Sources;
use serde_json::Value;
use tokio::sync::watch;
use tracing::warn;

use crate::compiler::Compiler;
use crate::problem::no_flow;
use crate::record::Record;
use crate::role;

/// The interval between attempts to compile a stored flow that could not be compiled.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A stored flow.
#[derive(Debug)]
pub(crate) struct Entry {
    stored: Arc<Value>,
    pub(crate) record: Record,
    /// The reason for an error is usually that a newer release saved the flow, or that functions are disabled.
    pub(crate) compiled: Result<Arc<Flow>, String>,
}

impl Entry {
    pub(crate) fn flow(&self) -> Result<&Arc<Flow>> {
        self.compiled.as_ref().map_err(Error::conflict)
    }
}

pub(crate) type Entries = BTreeMap<String, Arc<Entry>>;

#[derive(Debug)]
pub(crate) struct Catalog {
    pub(crate) compiler: Compiler,
    runner: Arc<Runner>,
    store: Records,
    /// The lock lets only one caller compile changes at a time.
    records: tokio::sync::Mutex<(watch::Receiver<Snapshot>, watch::Receiver<Sources>)>,
    entries: Mutex<Arc<Entries>>,
}

impl Catalog {
    pub(crate) fn new(
        compiler: Compiler,
        runner: Arc<Runner>,
        store: Records,
        sources: watch::Receiver<Sources>,
    ) -> Self {
        let mut records = store.watch();
        records.mark_changed();
        Self {
            compiler,
            runner,
            store,
            records: (records, sources).into(),
            entries: Mutex::default(),
        }
    }

    pub(crate) fn entries(&self) -> Arc<Entries> {
        self.entries.lock().clone()
    }

    pub(crate) fn entry(&self, name: &str) -> Result<Arc<Entry>> {
        self.entries().get(name).cloned().ok_or_else(|| no_flow(name))
    }

    /// Applies the changes that any proxy stores, until the future is dropped.
    pub(crate) async fn follow(&self) {
        let (mut records, mut sources) = self.records.lock().await.clone();
        loop {
            self.refresh().await;
            let has_failures = self.entries().values().any(|entry| entry.compiled.is_err());
            tokio::select! {
                Ok(()) = records.changed() => {}
                Ok(()) = sources.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if has_failures => self.reload(true).await,
                else => return,
            }
        }
    }

    /// Compiles the records that have changed since the last call.
    pub(crate) async fn refresh(&self) {
        self.reload(false).await;
    }

    async fn reload(&self, retries_failures: bool) {
        let mut receiver = self.records.lock().await;
        let changes = [receiver.0.has_changed(), receiver.1.has_changed()];
        if !retries_failures && !changes.iter().any(|it| matches!(it, Ok(true))) {
            return;
        }
        // A request may be cancelled during this function, so the change is marked as seen only at the end.
        let mut seen = receiver.clone();
        // A switch changes a flow before its source, so the flows must be at least as new as the sources.
        let sources = seen.1.borrow_and_update().clone();
        let records = seen.0.borrow_and_update().clone();
        let before = self.entries();
        let mut after = Entries::new();
        for (name, stored) in records {
            let known = before.get(&name);
            let is_current = |entry: &&Arc<Entry>| {
                Arc::ptr_eq(&entry.stored, &stored) && (entry.compiled.is_ok() || !retries_failures)
            };
            let entry = match known.filter(is_current) {
                Some(entry) => Some(entry.clone()),
                None => self.load(&name, stored, known).await,
            };
            after.extend(entry.map(|entry| (name, with_role(entry, &sources))));
        }
        self.runner.set_flows(after.values().filter_map(|it| it.compiled.clone().ok()).collect());
        *self.entries.lock() = Arc::new(after);
        *receiver = seen;
    }

    async fn load(
        &self,
        name: &str,
        stored: Arc<Value>,
        known: Option<&Arc<Entry>>,
    ) -> Option<Arc<Entry>> {
        let parsed = self.store.parse::<Record>(name, &stored);
        let record = parsed.inspect_err(|it| warn!(error = it.message, "ignoring a flow")).ok()?;
        let same_definition = known.filter(|known| {
            known.record.definition == record.definition
                && known.record.added_fields == record.added_fields
                && known.record.bus_topics == record.bus_topics
                && known.record.plain_keys == record.plain_keys
        });
        let plan = match same_definition.and_then(|known| known.compiled.as_ref().ok()) {
            Some(flow) => Ok(flow.plan.clone()),
            None => self.compile(&record).await,
        };
        let Record { revision, paused, identity, snapshots, skips, .. } = record.clone();
        let compiled = plan
            .map(|plan| {
                Arc::new(Flow { plan, revision, paused, identity, follows: None, snapshots, skips })
            })
            .map_err(|problem| format!("this proxy cannot run the flow: {}", problem.message));
        if let (Err(error), None) = (&compiled, same_definition) {
            warn!(flow = name, error, "cannot load a flow; retrying");
        }
        Some(Arc::new(Entry { stored, record, compiled }))
    }

    async fn compile(&self, record: &Record) -> Result<Plan> {
        let definition = record.parse()?;
        let sealed = definition.secrets().iter().find_map(|(_, it)| auth::KeyId::of_sealed(it));
        if let Some(key) = sealed {
            return Err(Error::conflict(format!(
                "a secret is sealed with the key {key}, which it does not have; give every proxy the same \
                 `eventKeyFile` and cluster credentials, or save the flow again with its secrets"
            )));
        }
        self.compiler.compile(&definition).await
    }
}

/// Sets the site that a flow follows.
fn with_role(entry: Arc<Entry>, sources: &Sources) -> Arc<Entry> {
    let Ok(flow) = &entry.compiled else { return entry };
    let follows = role::followed(&flow.plan, &entry.record.roles, sources);
    if follows == flow.follows {
        return entry;
    }
    let compiled = Ok(Arc::new(Flow { follows, ..Flow::clone(flow) }));
    Arc::new(Entry { stored: entry.stored.clone(), record: entry.record.clone(), compiled })
}
