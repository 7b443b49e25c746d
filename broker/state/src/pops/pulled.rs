//! Supports groups in which some members pull and others pop, as during every client upgrade. They
//! share one ledger of deliveries, so that each message goes to one of them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::warn;

use super::event::{Event, Popped};
use super::ledger::{IN_FLIGHT_MAX, Ledger, Runs, runs};
use super::{Kind, PopQueue, Pops};

/// How long pulled messages that are not committed stay invisible to members that pop.
pub const HELD_MS: i64 = 60_000;

/// How long due messages wait for a pop, before members that pull get them.
const LEFT_MS: i64 = 30_000;

/// The offset at which a pull reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullFrom {
    /// At the requested offset.
    Here,
    /// At this offset, after the messages that other members have popped.
    At(i64),
    /// The consumer must go back to this offset.
    Back(i64),
}

impl Pops {
    /// Decides where a pull reads that asks for `offset`.
    pub fn pull_from(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        offset: i64,
        now_ms: i64,
    ) -> PullFrom {
        let Some(pop_queue) = self.popped(group, topic, queue_id) else { return PullFrom::Here };
        let mut ledger = pop_queue.ledger.lock();
        if ledger.holds().any(|hold| hold.invisible_until_ms > now_ms) {
            // Other members have popped the earlier messages, and are still processing them.
            return if offset < ledger.next() {
                PullFrom::At(ledger.next())
            } else {
                PullFrom::Here
            };
        }

        let is_abandoned = ledger.next_due_ms().is_some_and(|due_ms| due_ms + LEFT_MS < now_ms);
        let committed = ledger.committed();
        if !is_abandoned || offset <= committed {
            return PullFrom::Here;
        }

        // No member pops these messages any more, so the members that pull get them.
        let event = Event::Moved { to: committed, at_ms: now_ms };
        match self.record(&pop_queue, &mut ledger, &event, now_ms) {
            Ok(()) => PullFrom::Back(committed),
            Err(_) => PullFrom::Here,
        }
    }

    /// Records that a pull has returned the messages before `next`.
    pub fn given(&self, group: &str, topic: &str, queue_id: i32, next: i64, now_ms: i64) {
        if let Some(pop_queue) = self.popped(group, topic, queue_id) {
            self.hold(&pop_queue, &mut pop_queue.ledger.lock(), next, now_ms);
        }
    }

    /// Makes the pulled messages before `next` invisible to members that pop.
    pub fn hold(&self, pop_queue: &PopQueue, ledger: &mut Ledger, next: i64, now_ms: i64) {
        let first = ledger.next();
        let room = IN_FLIGHT_MAX.saturating_sub(ledger.in_flight());
        if next <= first || usize::try_from(next - first).is_ok_and(|count| count > room) {
            return;
        }

        let fresh: Runs = runs(first..next);
        // Deliveries are told apart by their time.
        let at_ms = now_ms.max(ledger.last_popped_ms() + 1);
        let event = Event::Popped(Popped {
            at_ms,
            invisible_ms: HELD_MS,
            attempt: 0,
            retaken: false,
            again: Runs::new(),
            fresh: fresh.clone(),
            next,
        });
        match self.record(pop_queue, ledger, &event, now_ms) {
            Ok(()) => pop_queue.pulled.lock().extend(fresh.into_iter().map(|run| (run, at_ms))),
            Err(error) => {
                warn!(
                    %error,
                    "cannot record a pull in the pop state; the pulled messages may also be \
                     delivered to pop consumers"
                )
            }
        }
    }

    /// Applies a commit of members that pull.
    pub fn pulled(&self, group: &str, topic: &str, queue_id: i32, to: i64, now_ms: i64) {
        if self.ledgers.load(Ordering::Relaxed) == 0 {
            return;
        }
        let Some(subscription) = self.find(group, topic) else { return };
        let Some(pop_queue) = subscription.pop_queue((Kind::Topic, queue_id)) else { return };
        let idle = subscription.wait_queues.waiting() == 0;

        let event = |ledger: &Ledger| match to.cmp(&ledger.committed()) {
            std::cmp::Ordering::Greater => {
                let of_pulls = Self::committed_by_pull(&pop_queue, ledger, to);
                Some(of_pulls.unwrap_or(Event::Advanced { to }))
            }
            // While other members pop, the commit of one that is behind does not rewind the group.
            std::cmp::Ordering::Less if idle && ledger.in_flight() == 0 => {
                Some(Event::Moved { to, at_ms: now_ms })
            }
            _ => None,
        };

        if let Err(error) = self.moved(group, topic, queue_id, event, now_ms) {
            warn!(
                group, topic, queue_id, to, %error,
                "cannot record a pull in the pop state; the pulled messages may also be delivered \
                 to pop consumers"
            );
        }
    }

    /// Acknowledges the pulled messages before `to`, but not those that other members have popped.
    /// Returns `None` if no other message is in flight, so that all messages before `to` are done.
    fn committed_by_pull(pop_queue: &PopQueue, ledger: &Ledger, to: i64) -> Option<Event> {
        let mut pulled = pop_queue.pulled.lock();
        let mut done = Runs::new();
        let mut count = 0;
        pulled.retain_mut(|(run, at_ms)| {
            let (before, rest) = run.split_at(to);
            if let Some(before) = before {
                let acked = ledger.check_ack(before, *at_ms).runs;
                count += acked.iter().map(|run| run.count()).sum::<usize>();
                done.extend(acked);
            }
            rest.inspect(|rest| *run = *rest).is_some()
        });
        (ledger.in_flight() > count).then(|| Event::Acked(done))
    }

    #[inline]
    fn popped(&self, group: &str, topic: &str, queue_id: i32) -> Option<Arc<PopQueue>> {
        if self.ledgers.load(Ordering::Relaxed) == 0 {
            return None;
        }
        self.find(group, topic)?.pop_queue((Kind::Topic, queue_id))
    }
}
