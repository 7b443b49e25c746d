//! Keeps many pulls of one queue in flight, and passes on their responses in the order of offsets.

use std::future::pending;
use std::pin::Pin;
use std::time::{Duration, Instant};

use backend::Failed;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use mirror::window::{Extent, Pull, Window};
use remoting::clock;
use remoting::peer::CallError;
use tokio::sync::mpsc::UnboundedSender;

use super::budget::{Budget, Lease};
use super::continuity::{Continuation, QueueTraits};
use super::source::{Response, Source};
use super::status::Status;

/// The limit of pulls in flight for one queue.
const PULLS_MAX: usize = 2048;
/// The same for a compacted topic, in which the pulls for several ranges may all return the same
/// messages.
const COMPACTED_PULLS_MAX: usize = 16;
/// The memory of a pull or a response besides its messages.
const OVERHEAD_BYTES: usize = 2048;
/// A queue is assumed to be unchanged for this long after a response. A failover makes the pulls in
/// flight fail.
const TRUST_PERIOD: Duration = Duration::from_secs(1);
/// From this round trip on, a busy queue is also read between two long polls.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(20);
/// Such reads transfer messages again, so they stop when a response has this size.
const BUSY_BYTES_MAX: usize = 192 << 10;

/// Consecutive messages of the source queue. The first ones may also have been in the previous
/// piece.
#[derive(Debug)]
pub(super) struct Piece<'t> {
    pub(super) records: Bytes,
    pub(super) until: i64,
    /// Increases after each pause in which the queue may have been replaced.
    pub(super) epoch: u32,
    pub(super) asked: Instant,
    /// The source has deleted the offsets up to `until`.
    is_gap: bool,
    _lease: Lease<'t>,
}

/// The reason why fetching has ended.
#[derive(Debug)]
pub(super) enum End {
    /// The source has deleted the next messages.
    Gap {
        until: i64,
    },
    /// The source did not return messages that it has announced, or the memory is exhausted.
    Stalled,
    Failed(Failed),
}

pub(super) struct Fetcher<'t> {
    source: &'t Source<'t>,
    budget: &'t Budget,
    status: &'t Status<'t>,
    traits: QueueTraits,
    pub(super) window: Window<Piece<'t>>,
    pulls: FuturesUnordered<BoxFuture<'t, Answer<'t>>>,
    is_polling: bool,
    epoch: u32,
    answered: Instant,
    /// The times of the last two responses with new messages from the end of the queue, the earlier
    /// one first.
    arrivals: [Option<Instant>; 2],
    /// The time of the last pull at the end of the queue.
    end_pulled: Instant,
}

struct Answer<'t> {
    pull: Pull,
    is_poll: bool,
    lease: Option<Lease<'t>>,
    asked: Instant,
    response: Result<Response, Failed>,
}

impl<'t> Fetcher<'t> {
    pub(super) fn new(
        source: &'t Source<'t>,
        budget: &'t Budget,
        status: &'t Status<'t>,
        traits: QueueTraits,
        window: Window<Piece<'t>>,
    ) -> Self {
        let now = clock::instant();
        Self {
            source,
            budget,
            status,
            traits,
            window,
            pulls: FuturesUnordered::new(),
            is_polling: false,
            epoch: 0,
            answered: now,
            arrivals: [None; 2],
            end_pulled: now,
        }
    }

    /// Sends pieces, and finally the reason why no more follow. Never returns. The budget bounds
    /// the channel.
    pub(super) async fn run(&mut self, pieces: UnboundedSender<Result<Piece<'t>, End>>) {
        let Err(end) = self.fetch(&pieces).await;
        self.pulls.clear();
        let _ = pieces.send(Err(end));
        pending().await
    }

    async fn fetch(
        &mut self,
        pieces: &UnboundedSender<Result<Piece<'t>, End>>,
    ) -> Result<std::convert::Infallible, End> {
        let budget = self.budget;
        let pulls_max = if self.traits.is_compacted { COMPACTED_PULLS_MAX } else { PULLS_MAX };
        // The future keeps its place among the waiting queues while responses arrive.
        let mut leasing: Option<BoxFuture<'t, Lease<'t>>> = None;

        loop {
            if !self.is_polling
                && let Some(pull) = self.window.at_end()
            {
                self.is_polling = true;
                self.end_pulled = clock::instant();
                self.send(pull, true, None);
            }

            let range = self.window.next_range(budget.pull_bytes_max());
            let pulls_max = if self.window.sizes().is_known() { pulls_max } else { 1 };
            match range.filter(|_| self.pulls.len() < pulls_max) {
                Some(pull) if leasing.is_none() => {
                    leasing = Some(Box::pin(budget.lease(pull.bytes + OVERHEAD_BYTES)));
                }
                Some(_) => {}
                None => leasing = None,
            }

            let extra_pull = self.next_extra_pull();
            tokio::select! {
                biased;
                Some(answer) = self.pulls.next() => self.receive(answer)?,
                lease = finish(leasing.as_mut()) => {
                    leasing = None;
                    if let Some(pull) = range {
                        self.window.sent(pull);
                        self.send(pull, false, Some(lease));
                    }
                }
                pull = at(extra_pull) => {
                    self.end_pulled = clock::instant();
                    self.send(pull, false, None);
                }
            }

            while let Some(piece) = self.window.pop() {
                if piece.is_gap {
                    return Err(End::Gap { until: piece.until });
                }
                let _ = pieces.send(Ok(piece));
            }
        }
    }

    /// A message that just misses a long poll waits a whole round trip for the next. While a
    /// distant queue is busy, an additional pull halves that time.
    fn next_extra_pull(&self) -> Option<(Instant, Pull)> {
        let round_trip = self.traits.round_trip;
        // A little more than half, so that a second one is not sent just before the next poll.
        let due = self.end_pulled + round_trip * 11 / 20;
        let is_busy = self.arrivals[0].is_some_and(|arrived| due < arrived + 4 * round_trip);
        let is_wanted = is_busy && round_trip >= DISTANT_ROUND_TRIP && self.budget.rate().is_none();
        Some((due, self.window.at_end().filter(|_| is_wanted)?))
    }

    fn send(&self, pull: Pull, is_poll: bool, lease: Option<Lease<'t>>) {
        let source = self.source;
        let budget = self.budget;
        let wait = if is_poll { source.poll_time() } else { Duration::ZERO };
        self.pulls.push(Box::pin(async move {
            budget.bandwidth().pace(pull.bytes).await;
            let asked = clock::instant();
            let response = source.pull(pull.from, pull.count, budget.pull_bytes_max(), wait).await;
            let received = response.as_ref().map_or(0, |response| response.bytes);
            budget.bandwidth().settle(pull.bytes, received);
            Answer { pull, is_poll, lease, asked, response }
        }));
    }

    fn receive(&mut self, answer: Answer<'t>) -> Result<(), End> {
        let Answer { pull, is_poll, lease, asked, response } = answer;
        let response = response.map_err(|failed| {
            if !is_poll && matches!(failed, Failed::Call(CallError::Timeout { .. })) {
                self.budget.timed_out();
            }
            End::Failed(failed)
        })?;

        let now = clock::instant();
        self.record_times(is_poll, asked, now);
        self.status.saw_end(response.end);
        self.window.saw_end(response.end);

        let Continuation { records, until, is_gap } =
            Continuation::of(&response, pull.from, self.traits);
        if until <= pull.from {
            let has_waited = is_poll && now - asked >= TRUST_PERIOD;
            let is_extra_pull = !is_poll && pull.until == pull.from;
            let is_expected = (has_waited || is_extra_pull) && response.end >= pull.from;
            return if is_expected { Ok(()) } else { Err(End::Stalled) };
        }

        let bytes = response.records.len() + OVERHEAD_BYTES;
        self.window.learn(pull, Extent { until, bytes: records.len() });
        let lease = match lease {
            Some(mut lease) => lease.resize(bytes).then_some(lease).ok_or(End::Stalled)?,
            None => {
                let is_small = response.bytes < BUSY_BYTES_MAX;
                self.arrivals = if is_small { [self.arrivals[1], Some(now)] } else { [None; 2] };
                // Without memory, the messages are requested again as a range, which waits for its
                // turn.
                let Some(lease) = self.budget.admit(bytes) else { return Ok(()) };
                lease
            }
        };

        let asked = if is_poll { now } else { asked };
        let piece = Piece { records, until, epoch: self.epoch, asked, is_gap, _lease: lease };
        for rest in self.window.insert(pull, until, piece, self.budget.pull_bytes_max()) {
            let lease = self.budget.overdraw(rest.bytes + OVERHEAD_BYTES).ok_or(End::Stalled)?;
            self.send(rest, false, Some(lease));
        }
        Ok(())
    }

    fn record_times(&mut self, is_poll: bool, asked: Instant, now: Instant) {
        if is_poll {
            self.is_polling = false;
        } else {
            self.traits.round_trip = self.traits.round_trip.min(now - asked);
        }

        let unobserved_until = if self.traits.is_ferromq { asked } else { now };
        if unobserved_until.saturating_duration_since(self.answered) > TRUST_PERIOD {
            self.epoch += 1;
        }
        self.answered = now;
    }
}

/// Waits for the future, or forever if there is none.
async fn finish<F: Future + ?Sized>(future: Option<&mut Pin<Box<F>>>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

/// Returns the value at its time, or never if there is none.
async fn at<T>(event: Option<(Instant, T)>) -> T {
    let Some((due, value)) = event else { return pending().await };
    tokio::time::sleep_until(due.into()).await;
    value
}
