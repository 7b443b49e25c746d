//! The exchange between the loop of a task and the code that processes its messages.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use connector::Chunk;
use remoting::clock;

use crate::checkpoint::Work;
use crate::draft::Draft;
use crate::input::{Backlog, Pulled};
use crate::journal::StateWrite;

/// A task commits when this much output is ready.
pub(crate) const BATCH_BYTES: usize = 1 << 20;
/// A task without output commits at most once in this period.
const COMMIT_PERIOD_MS: i64 = 1000;

/// New input for a processor. A job without input lets it continue, or check the time.
#[derive(Debug, Default)]
pub(crate) struct Job {
    pub(crate) pulls: Vec<Pulled>,
    pub(crate) chunks: Vec<Chunk>,
    /// The answer to [`Outcome::probe`].
    pub(crate) ends: Option<Vec<QueueEnd>>,
    /// The answer to [`Outcome::source_check`].
    pub(crate) source_check: Option<Arc<SourceCheck>>,
    /// Whether no more input will come.
    pub(crate) is_last: bool,
}

/// A source queue had no message at or after `offset` at this time.
#[derive(Debug)]
pub(crate) struct QueueEnd {
    pub(crate) queue: String,
    pub(crate) offset: i64,
    pub(crate) at_ms: i64,
}

/// The state of a flow's source some time after a task has computed a watermark.
#[derive(Debug, Default)]
pub(crate) struct SourceCheck {
    pub(crate) queues: Vec<String>,
    /// The highest watermark that the flows which write the source allow, once the queues are read
    /// to their `ends`.
    pub(crate) limit_ms: i64,
    /// Empty if no flow writes the source.
    pub(crate) ends: Vec<i64>,
    /// The name of a flow that writes the source and does not catch up.
    pub(crate) awaited: Option<String>,
    /// The reason why the queues could not be listed. Such a source check confirms no watermark.
    pub(crate) failure: Option<String>,
}

impl SourceCheck {
    /// Whether the source has a queue besides these.
    pub(crate) fn has_other_than(&self, known: &[String]) -> bool {
        let known: HashSet<&String> = known.iter().collect();
        !self.queues.iter().all(|queue| known.contains(queue))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) batch: Option<Batch>,
    /// Whether the processor has work left, and wants the next job at once and without input.
    pub(crate) has_more: bool,
    /// The time at which the processor wants a job even if there is no input.
    pub(crate) wake_ms: Option<i64>,
    /// The source queues whose ends the processor wants to know.
    pub(crate) probe: Option<Vec<String>>,
    /// A watermark that the processor wants to have confirmed.
    pub(crate) source_check: Option<i64>,
    /// The indexes of the inputs that should wait, because their events would only fill the state.
    pub(crate) ahead: Vec<usize>,
    /// Whether the batch must be committed before the next job begins.
    pub(crate) is_barrier: bool,
    /// The number of a source's chunks that are committed when this batch and all earlier ones are.
    pub(crate) chunks: Option<u64>,
}

/// The contents of one commit.
#[derive(Debug)]
pub(crate) struct Batch {
    /// Its counts are those since the previous batch.
    pub(crate) work: Work,
    pub(crate) state: StateWrite,
    pub(crate) drafts: Vec<Draft>,
}

/// A processor's unprocessed messages and uncommitted progress.
#[derive(Debug)]
pub(crate) struct Cursor {
    pub(crate) work: Work,
    pub(crate) backlog: Backlog,
    /// Whether there is progress that no batch contains yet.
    pub(crate) is_dirty: bool,
    flushed_ms: i64,
}

impl Cursor {
    pub(crate) fn new(work: Work) -> Self {
        Self { work, backlog: Backlog::default(), is_dirty: false, flushed_ms: 0 }
    }

    /// Returns the bytes of the next message, and moves the position past it.
    pub(crate) fn next(&mut self) -> Option<Bytes> {
        self.is_dirty |= !self.backlog.is_empty();
        self.backlog.next(&mut self.work)
    }

    /// Whether progress should be committed although there is no output.
    pub(crate) fn is_due(&self, is_last: bool) -> bool {
        self.is_dirty && (is_last || (clock::now_ms() - self.flushed_ms).abs() >= COMMIT_PERIOD_MS)
    }

    pub(crate) fn flush(&mut self, state: StateWrite, drafts: Vec<Draft>) -> Batch {
        self.is_dirty = false;
        self.flushed_ms = clock::now_ms();
        let counts = std::mem::take(&mut self.work.counts);
        Batch { work: Work { counts, ..self.work.clone() }, state, drafts }
    }

    /// The outcome of a job of a processor without state.
    pub(crate) fn finish(&mut self, drafts: Vec<Draft>, must_commit: bool) -> Outcome {
        let is_due = !drafts.is_empty() || self.is_due(must_commit);
        let batch = is_due.then(|| self.flush(StateWrite::Changes(Bytes::new()), drafts));
        self.outcome(batch)
    }

    pub(crate) fn outcome(&self, batch: Option<Batch>) -> Outcome {
        let wake_ms = self.is_dirty.then_some(self.flushed_ms + COMMIT_PERIOD_MS);
        Outcome { batch, has_more: !self.backlog.is_empty(), wake_ms, ..Outcome::default() }
    }
}
