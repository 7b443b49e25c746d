//! The counters and the problems that the tasks of a mirror report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mirror::report::{Problem, ProblemKind};
use parking_lot::Mutex;
use remoting::clock;
use tracing::warn;
use worker::Queue;

/// The figures of a mirror in this proxy. They continue across revisions.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) copied_messages: Counter,
    pub(crate) copied_bytes: Counter,
    /// The messages that were skipped because the source had deleted them or the target refused them.
    pub(crate) skipped_messages: Counter,
    pub(crate) offset_updates: Counter,
    /// The delayed messages that are held now. Only the proxy that reads them sets it.
    pub(crate) held_messages: Counter,
    /// The source queues that this proxy copies now.
    pub(crate) queues: Counter,
    /// The lag of the whole mirror. Only the proxy that coordinates it sets these three.
    pub(crate) lag_messages: Counter,
    pub(crate) lag_seconds: Counter,
    pub(crate) stopped_topics: Counter,
    /// [`Problems::set`] counts these.
    pub(crate) errors: Counter,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

/// The current problems of this proxy's tasks. Each has a key that its task chooses, such as `copy/TOPIC/BROKER/0`.
///
/// A key must begin with the name of its task (`discovery`, `groups`, `held`, or the result of [`copy_task`]), because
/// these problems are removed when the task stops.
#[derive(Debug)]
pub(crate) struct Problems {
    mirror: String,
    counters: Arc<Counters>,
    current: Mutex<BTreeMap<String, Problem>>,
}

/// The name of the task that copies a source queue. Owners depend on it, so it must not change.
pub(crate) fn copy_task(source: &Queue) -> String {
    format!("copy/{}/{}", source.topic, source.text())
}

impl Counter {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Problems {
    pub(crate) fn new(mirror: &str, counters: Arc<Counters>) -> Self {
        Self { mirror: mirror.to_owned(), counters, current: Mutex::default() }
    }

    /// Records a problem, and logs it if it is new. `topic` has no namespace.
    pub(crate) fn set(
        &self,
        key: &str,
        kind: ProblemKind,
        topic: Option<&str>,
        message: impl Into<String>,
    ) {
        if matches!(kind, ProblemKind::Source | ProblemKind::Target) {
            self.counters.errors.add(1);
        }
        let message = message.into();
        let mut current = self.current.lock();
        if let Some(known) = current.get_mut(key).filter(|known| known.kind == kind) {
            known.message = message;
            return;
        }
        // A broken link fails every queue in the same way, and one line is enough.
        if kind.stops() || !current.values().any(|it| it.kind == kind && it.message == message) {
            warn!(mirror = self.mirror, topic, "{message}");
        }
        let topic = topic.map(str::to_owned);
        let since_ms = clock::now_ms();
        current.insert(key.to_owned(), Problem { kind, topic, message, since_ms });
    }

    pub(crate) fn clear(&self, key: &str) {
        self.current.lock().remove(key);
    }

    /// Removes the problem `task`, and those whose keys begin with `task/`.
    pub(crate) fn clear_task(&self, task: &str) {
        let mut current = self.current.lock();
        let below = current.range(format!("{task}/")..format!("{task}0"));
        for key in below.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            current.remove(&key);
        }
        current.remove(task);
    }

    pub(crate) fn all(&self) -> BTreeMap<String, Problem> {
        self.current.lock().clone()
    }
}
