//! Reports the problem of one copy task, and paces its attempts.

use std::fmt::Display;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mirror::checkpoint::{Block, Checkpoint};
use mirror::report::ProblemKind;
use parking_lot::Mutex;

use crate::context::{Context, Link};
use crate::meter::copy_task;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Thousands of queues fail together when a link breaks. The longest pause grows by this much for
/// each of them.
const PAUSE_FOR_EACH: Duration = Duration::from_millis(1);

/// A failure after which a task starts again from its checkpoint.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: ProblemKind,
    pub(super) message: String,
}

#[derive(Debug)]
pub(super) struct Status<'t> {
    context: &'t Context,
    link: &'t Link,
    failing: &'t AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    source_end: i64,
    /// The next pause, if the task has a problem.
    pause: Option<Duration>,
}

impl Fault {
    pub(super) fn source(link: &Link, reason: impl Display) -> Self {
        let message =
            format!("cannot read from the source broker `{}`: {reason}", link.source.broker);
        Self { kind: ProblemKind::Source, message }
    }

    pub(super) fn target(link: &Link, reason: impl Display) -> Self {
        let message =
            format!("cannot write to the target broker `{}`: {reason}", link.target.broker);
        Self { kind: ProblemKind::Target, message }
    }

    /// The checkpoint cannot be read or written.
    pub(super) fn state(message: impl Into<String>) -> Self {
        Self { kind: ProblemKind::Target, message: message.into() }
    }
}

impl<'t> Status<'t> {
    pub(super) fn new(context: &'t Context, link: &'t Link, failing: &'t AtomicUsize) -> Self {
        Self { context, link, failing, state: Mutex::default() }
    }

    /// The end of the source queue, as last reported.
    pub(super) fn end(&self) -> i64 {
        self.state.lock().source_end
    }

    pub(super) fn saw_end(&self, end: i64) {
        self.state.lock().source_end = end;
    }

    /// Reports a failure, and returns the pause before the next attempt.
    pub(super) fn failed(&self, fault: Fault) -> Duration {
        let topic = self.context.source.short_name(&self.link.source.topic);
        let key = copy_task(&self.link.source);
        self.context.problems.set(&key, fault.kind, topic.as_deref(), fault.message);

        let mut state = self.state.lock();
        let pause = state.pause.unwrap_or_else(|| {
            self.failing.fetch_add(1, Ordering::Relaxed);
            PAUSE_MIN
        });
        let failing = u32::try_from(self.failing.load(Ordering::Relaxed)).unwrap_or(u32::MAX);
        state.pause = Some((pause * 2).min(PAUSE_MAX + PAUSE_FOR_EACH * failing));
        pause
    }

    /// Returns the fault that describes a blocked checkpoint.
    pub(super) fn block(&self, checkpoint: &Checkpoint) -> Option<Fault> {
        let source = &self.link.source;
        let message = checkpoint.problem(&source.topic, &source.broker, source.id)?;
        let is_gap = matches!(checkpoint.blocked, Some(Block::Gap { .. }));
        Some(Fault { kind: if is_gap { ProblemKind::Gap } else { ProblemKind::Stopped }, message })
    }

    pub(super) fn recovered(&self) {
        if self.state.lock().pause.take().is_some() {
            self.failing.fetch_sub(1, Ordering::Relaxed);
            self.context.problems.clear(&copy_task(&self.link.source));
        }
    }
}

impl Drop for Status<'_> {
    fn drop(&mut self) {
        self.recovered();
    }
}
