//! The plan that this proxy has compiled from the stored definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{Error, Result};
use connector::{CompiledTarget, Connector, written};
use definitions::keys::key;
use definitions::{Definitions, Observer, migration};
use events::rule::{Progress, Replay, Rule, Target};
use events::secrets::HasSecrets as _;
use events::standby::{self, Handover};
use json::Exact;
use parking_lot::{RwLock, RwLockReadGuard};
use registry::name::Owner;
use remoting::clock;
use tokio::sync::{Notify, watch};
use tracing::warn;

use crate::archives::definition::CompiledArchive;
use crate::plan::Plan;
use crate::plan::compiled::CompiledRule;
use crate::plan::standby::Sources;
use crate::plan::validator::SchemaValidator;

/// The longest time for which the promotion of a mirror can stop readers.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval at which a proxy looks for such promotions.
const HANDOVER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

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

/// The rules, replays and archives that this proxy has read, in compiled form.
#[derive(Debug)]
pub(crate) struct Configuration {
    pub(crate) definitions: Arc<Definitions>,
    /// The target types that rules may use.
    pub(crate) connectors: &'static [Connector],
    plan: RwLock<Plan>,
    observer: Arc<dyn TargetObserver>,
    /// Wakes the task that assigns readers when the plan changes or the topic of a bus is created.
    pub(crate) changed: Notify,
    /// The plan's sources of mirrors. It also changes with every change of the plan while a
    /// takeover is unfinished.
    pub(crate) sources: watch::Sender<Sources>,
}

impl Configuration {
    pub(crate) fn new(
        definitions: Arc<Definitions>,
        connectors: &'static [Connector],
        observer: Arc<dyn TargetObserver>,
    ) -> Arc<Self> {
        let configuration = Arc::new(Self {
            definitions,
            connectors,
            plan: RwLock::new(Plan::new(connectors)),
            observer,
            changed: Notify::new(),
            sources: watch::Sender::default(),
        });
        configuration.definitions.observe(Arc::<Self>::downgrade(&configuration));
        configuration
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

    /// The validator for the events of a bus; `None` if the bus has no enforced schema.
    pub(crate) fn validator(&self, bus: &str) -> Option<SchemaValidator> {
        if !self.definitions.enforces(Owner::Bus(bus)) {
            return None;
        }
        Some(SchemaValidator::new(&self.definitions.bus(bus).ok()?, &self.definitions.formats()))
    }

    pub(crate) fn rule(&self, bus: &str, name: &str) -> Result<Arc<CompiledRule>> {
        self.definitions.bus(bus)?;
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
        self.definitions.update(&key("replay", &[bus, name]), |before| Ok(before.map(end))).await?;
        self.replay(bus, name)
    }

    /// Ends the promotions that stop readers for too long, until the future is dropped.
    pub(crate) async fn watch_handovers(&self) {
        let mut seen = BTreeMap::new();
        loop {
            tokio::time::sleep(HANDOVER_CHECK_INTERVAL).await;
            self.end_abandoned_handovers(&mut seen).await;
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
            if Box::pin(self.definitions.update(&key, |before| Ok(before.map(resume))))
                .await
                .is_ok()
            {
                warn!(key, "a promotion has not ended in time; starting the rules that it stopped");
            }
        }
    }
}

impl Observer for Configuration {
    fn records_changed(&self, changes: Vec<(String, Option<Exact>)>) {
        let mut plan = self.plan.write();
        let generation = plan.generation;
        let mut has_new_sources = false;
        for (key, value) in changes {
            has_new_sources |= key.split('/').next() == Some(standby::SOURCE);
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
