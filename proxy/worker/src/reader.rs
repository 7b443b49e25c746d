//! Reads the records of one queue, and commits the offset below which all records are acknowledged.

mod progress;

use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::{Backend, Failed, PullResult};
use bytes::Bytes;
use protocol::header::pull::PullMessage;
use protocol::record::Record;
use remoting::clock;
use remoting::process::Shutdown;
use tracing::{debug, warn};

use crate::offsets;
use crate::topics::{self, Queue};
use crate::truncation::TruncationDetector;
pub use progress::Progress;
use progress::Status;

const PULL_BATCH: i32 = 32;
/// How long a pull waits for new records.
const POLLING: Duration = Duration::from_secs(15);
/// How long a pull waits if the reader has an end time.
const POLLING_WITH_END: Duration = Duration::from_millis(200);
/// How often the offset is committed while it advances.
const COMMIT_PERIOD: Duration = Duration::from_millis(500);
/// How long a closing reader waits for outstanding acknowledgements.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The delay after a failed pull starts at the minimum and doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The settings of a [`QueueReader`].
#[derive(Debug, Clone)]
pub struct ReaderOptions {
    /// The consumer group that stores the reader's offset.
    pub group: String,
    /// The consumer group for the pulls that check for truncation. It must differ from `group`: a
    /// broker reports an offset reset to only one pull of a group, and that must be the reader's
    /// own pull.
    pub probe_group: &'static str,
    /// If set, the reader ends before the first record that was stored at or after this time.
    pub until_ms: Option<i64>,
}

/// Reads one queue with at-least-once semantics.
///
/// The reader retries failed requests, and rewinds if the queue was truncated. It pauses while too
/// many records are unacknowledged. It commits only during calls to [`next`](Self::next) and
/// [`close`](Self::close).
#[derive(Debug)]
pub struct QueueReader {
    backend: Arc<Backend>,
    options: ReaderOptions,
    progress: Arc<Progress>,
    detector: TruncationDetector,
    committed: i64,
    commit_at: Instant,
    reached_end: bool,
    /// See [`Self::end_at`].
    end_offset: i64,
}

/// The records of one pull. If a batch is dropped unread, the reader fetches its records again.
#[derive(Debug)]
#[must_use]
pub struct Batch<'r> {
    reader: &'r mut QueueReader,
    records: Bytes,
    next_offset: i64,
}

impl QueueReader {
    /// Opens a reader at the group's committed offset. Retries until that succeeds, or returns
    /// `None` when `stop` is cancelled.
    ///
    /// If the group has no offset, the reader starts at the store time that `start_ms` returns, or
    /// at the oldest record if it returns `None`.
    pub async fn open(
        backend: Arc<Backend>,
        queue: Queue,
        options: ReaderOptions,
        start_ms: impl Fn() -> Option<i64>,
        stop: Shutdown,
    ) -> Option<Self> {
        let group = &options.group;
        let mut backoff = 2 * BACKOFF_MIN;

        let offset = loop {
            let found = match offsets::committed(&backend, group, &queue).await {
                Ok(Some(offset)) => Ok(offset),
                Ok(None) => match start_ms() {
                    Some(at_ms) => offsets::at_time(&backend, &queue, at_ms).await,
                    None => offsets::min(&backend, &queue).await,
                },
                Err(failed) => Err(failed),
            };
            match found {
                Ok(offset) => break offset,
                Err(failed) => {
                    debug!(
                        group,
                        queue = queue.text(),
                        %failed,
                        "cannot get the offset at which to start reading a queue"
                    );
                }
            }

            stop.run_until_cancelled(tokio::time::sleep(backoff)).await?;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        };

        Some(Self {
            detector: TruncationDetector::at(&backend, options.probe_group, &queue, offset).await,
            backend,
            options,
            progress: Arc::new(Progress::new(queue, stop, offset)),
            committed: offset,
            commit_at: clock::instant() + COMMIT_PERIOD,
            reached_end: false,
            end_offset: i64::MAX,
        })
    }

    /// The handle through which any task can hold and acknowledge this reader's records.
    pub fn progress(&self) -> &Arc<Progress> {
        &self.progress
    }

    /// Waits for records. Returns `None` when the reader is stopped, or when it has reached its end
    /// time and all records are acknowledged.
    pub async fn next(&mut self) -> Option<Batch<'_>> {
        self.next_after(async {}).await
    }

    /// Like [`next`](Self::next), but delays the pull until `ready` resolves. Commits continue
    /// during the delay, so a caller can use this for backpressure.
    pub async fn next_after(&mut self, ready: impl Future<Output = ()>) -> Option<Batch<'_>> {
        let progress = self.progress.clone();
        let mut backoff = BACKOFF_MIN;
        let mut may_pull = false;
        let mut pulling = Box::pin(self.pull(Some(ready)));

        loop {
            if self.end_offset < i64::MAX && progress.next_offset() >= self.end_offset {
                return None;
            }
            let Status { has_room, commit_offset, pending } = progress.status();
            if self.reached_end && pending == 0 {
                self.commit().await;
                return None;
            }

            // Continue a started pull even if too many records are unacknowledged, because `ready`
            // may have acquired a permit that the processing of a pending record needs.
            may_pull |= has_room && !self.reached_end;
            let may_advance = commit_offset != self.committed || pending > 0;

            tokio::select! {
                biased;
                () = progress.stop.cancelled() => return None,
                () = tokio::time::sleep_until(self.commit_at.into()), if may_advance => {
                    self.commit().await;
                    self.commit_at = clock::instant() + COMMIT_PERIOD;
                }
                pulled = &mut pulling, if may_pull => {
                    match pulled {
                        Ok((pulled, asked_ms)) => {
                            self.update_detector(&pulled, asked_ms).await;
                            if let Some((records, next_offset)) = self.apply(pulled) {
                                return Some(Batch { reader: self, records, next_offset });
                            }
                            backoff = BACKOFF_MIN;
                        }
                        Err(failed) => {
                            let group = &self.options.group;
                            let queue = progress.queue.text();
                            debug!(group, queue, %failed, "cannot pull from a queue");
                            self.detector.answered_ms = None;
                            tokio::time::sleep(backoff).await;
                            backoff = (backoff * 2).min(BACKOFF_MAX);
                        }
                    }
                    may_pull = false;
                    pulling.set(self.pull(None));
                }
                () = progress.changed() => {}
            }
        }
    }

    /// Makes [`next`](Self::next) return `None` as soon as all records before `offset` have been
    /// read.
    pub fn end_at(&mut self, offset: i64) {
        self.end_offset = offset;
    }

    /// Reads no more, and commits until all records are acknowledged. Returns false if the reader
    /// is stopped first.
    pub async fn wait_for_acknowledgements(&mut self) -> bool {
        self.reached_end = true;
        self.end_offset = i64::MAX;
        drop(self.next().await);
        !self.progress.stop.is_cancelled()
    }

    /// Waits briefly for outstanding acknowledgements, then commits. Returns true if the reader
    /// reached its end time.
    pub async fn close(mut self) -> bool {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.progress.drained()).await;
        self.commit().await;
        self.reached_end
    }

    /// Returns a future that yields the next pull response and the time of its request. The future
    /// does not borrow the reader, so that the reader can commit while the pull waits.
    fn pull<R: Future<Output = ()>>(
        &self,
        ready: Option<R>,
    ) -> impl Future<Output = Result<(PullResult, i64), Failed>> + use<R> {
        let backend = self.backend.clone();
        let progress = self.progress.clone();
        let detector = self.detector;
        let polling = self.polling();
        let next = progress.next_offset();

        let Queue { topic, id, .. } = &progress.queue;
        let request = PullMessage::everything(&self.options.group, topic, *id, next, PULL_BATCH);
        let request = request.with_replaced();

        async move {
            if let Some(ready) = ready {
                ready.await;
            }

            let queue = &progress.queue;
            let asked_ms = clock::now_ms();
            let pulled = match detector.check(&backend, queue, next).await? {
                Some(next_offset) => PullResult::Moved { next_offset },
                None => topics::pull(&backend, &queue.broker, request, polling).await?,
            };
            Ok((pulled, asked_ms))
        }
    }

    fn polling(&self) -> Duration {
        if self.options.until_ms.is_some() { POLLING_WITH_END } else { POLLING }
    }

    /// Estimates when the broker responded. The current time would be wrong if this process has
    /// been frozen since.
    async fn update_detector(&mut self, pulled: &PullResult, asked_ms: i64) {
        let at_ms = match pulled {
            PullResult::Found { records, .. } => {
                topics::decode(records).next().map(|first| first.store_timestamp.max(asked_ms))
            }
            PullResult::Nothing { next_offset } | PullResult::Moved { next_offset }
                if *next_offset > self.progress.next_offset() =>
            {
                let group = self.options.probe_group;
                let queue = &self.progress.queue;
                self.detector =
                    TruncationDetector::at(&self.backend, group, queue, *next_offset).await;
                return;
            }
            PullResult::Nothing { .. } => Some(asked_ms + self.polling().as_millis() as i64),
            PullResult::Moved { .. } => None,
        };
        self.detector.answered_ms = at_ms.map(|at_ms| at_ms.min(clock::now_ms()));
    }

    /// Returns the records of a response and the offset after them. A response without records
    /// moves the read offset.
    fn apply(&mut self, pulled: PullResult) -> Option<(Bytes, i64)> {
        match pulled {
            PullResult::Found { records, next_offset } => return Some((records, next_offset)),
            PullResult::Nothing { next_offset } => {
                self.progress.advance(next_offset);
                // The end time may already have passed, in which case all future records are stored
                // after it.
                self.reached_end = self.options.until_ms.is_some_and(|ms| ms <= clock::now_ms());
            }
            PullResult::Moved { next_offset } => {
                // The offset moves back if the topic was created again, or if a new master has
                // fewer records.
                let skipped = next_offset - self.progress.seek(next_offset);
                if skipped >= 0 {
                    let group = &self.options.group;
                    let queue = self.progress.queue.text();
                    warn!(group, queue, skipped, "messages were deleted before they were read");
                }
            }
        }
        None
    }

    async fn commit(&mut self) {
        let offset = self.progress.status().commit_offset;
        if offset == self.committed {
            return;
        }

        let backend = &self.backend;
        let group = &self.options.group;
        let queue = &self.progress.queue;
        let committing = async {
            let offset = self.detector.check(backend, queue, offset).await?.unwrap_or(offset);
            offsets::commit(backend, group, queue, offset).await.map(|()| offset)
        };
        match committing.await {
            Ok(offset) => self.committed = offset,
            Err(failed) => debug!(group, queue = queue.text(), %failed, "cannot commit an offset"),
        }
    }
}

impl Batch<'_> {
    pub fn records(&self) -> &Bytes {
        &self.records
    }

    /// Calls `each` for every record, in order, and returns the number of records. The second
    /// argument is the buffer that contains the record; use it with `Bytes::slice_ref` to keep a
    /// body without copying.
    ///
    /// A record counts as acknowledged when `each` returns, unless `each` has called
    /// [`Progress::hold`] for it.
    pub fn for_each(self, mut each: impl FnMut(&Record<'_>, &Bytes)) -> usize {
        let Self { reader, records, mut next_offset } = self;
        let mut count = 0;

        for record in topics::decode(&records) {
            if reader.options.until_ms.is_some_and(|ms| record.store_timestamp >= ms) {
                reader.reached_end = true;
                next_offset = record.queue_offset;
                break;
            }
            reader.detector.newest_ms = reader.detector.newest_ms.max(record.store_timestamp);
            each(&record, &records);
            count += 1;
        }

        reader.progress.advance(next_offset);
        count
    }
}
