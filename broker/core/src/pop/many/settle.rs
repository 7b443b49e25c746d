//! Applies a consumer's decisions about ranges of delivered messages to the ledgers.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::consumer::Consumer;
use broker_state::error::{defect, invalid};
use broker_state::pops::event::{Event, Popped};
use broker_state::pops::ledger::{Change, Ledger, Run, Runs};
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use protocol::pop_queues::{Decision, Delivery, Outcome, PopQueues, SettledRange, Settlement};
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use remoting::clock;

use crate::broker::Broker;
use crate::delivery_log::{self, entry::Act};
use crate::pop::ack::{self, Ack};
use crate::pop::batch::Dead;
use crate::pop::deliver::DEAD_LETTER_INVISIBLE_MS;

/// The most messages that one request settles. A share session holds far fewer.
const SETTLED_MAX: i64 = 1 << 20;

/// The messages of one delivery that is being settled.
struct Held<'a> {
    broker: &'a Broker,
    subscription: Arc<PopSubscription>,
    pop_queue: Arc<PopQueue>,
    popped_ms: i64,
    /// The number of messages that were no longer in this delivery.
    stale: u32,
}

/// Refuses ranges that are not offsets, or that are too long together.
pub(super) fn check(settlements: &[Settlement]) -> Result<(), Refusal> {
    let mut count = 0i64;
    for SettledRange { first, last, .. } in settlements.iter().flat_map(|one| &one.ranges) {
        if *first < 0 || first > last || *last >= i64::MAX - 64 {
            return Err(invalid(format_args!("{first} to {last} is not a range of offsets")));
        }
        count = count.saturating_add(last - first + 1);
    }
    if count > SETTLED_MAX {
        return Err(invalid(format_args!("the request settles more than {SETTLED_MAX} messages")));
    }
    Ok(())
}

/// Takes the settlements out of a request, and applies them. They survive the end of this process
/// when this returns.
pub(super) async fn all(
    broker: &Arc<Broker>,
    request: &mut PopQueues,
) -> Result<Vec<Outcome>, Refusal> {
    let settlements = std::mem::take(&mut request.settlements);
    if settlements.is_empty() {
        return Ok(Vec::new());
    }

    let mut ranges = settlements.iter().flat_map(|settlement| &settlement.ranges);
    let has_rejections = ranges.any(|range| range.decision == Decision::Reject);
    let broker = broker.clone();
    let group = request.group.clone();
    let invisible_ms = request.invisible_ms;
    let work = move || {
        let apply = |settlement| match settle(&broker, &group, invisible_ms, settlement) {
            Ok(()) => Outcome::default(),
            Err(Refusal { code, remark }) => {
                Outcome { code: code.to_wire(), remark: remark.into_owned() }
            }
        };
        let outcomes: Vec<Outcome> = settlements.iter().map(apply).collect();
        ack::keep(&broker).map(|()| outcomes)
    };

    // A dead letter is a copy of a message, which may have to be read from the disk.
    if has_rejections { spawn_blocking(work).await.map_err(|_| defect())? } else { work() }
}

fn settle(
    broker: &Broker,
    group: &str,
    invisible_ms: i64,
    Settlement { delivery, ranges }: &Settlement,
) -> Result<(), Refusal> {
    let &Delivery { ref topic, is_retry, queue_id, popped_ms, nonce, .. } = delivery;
    let kind = if is_retry { Kind::Retry } else { Kind::Topic };
    let Some((subscription, pop_queue)) = ack::find(broker, group, topic, (kind, queue_id), nonce)
    else {
        let count: i64 = ranges.iter().map(|range| range.last - range.first + 1).sum();
        return Err(ack::stale(count as u32));
    };

    let mut held = Held { broker, subscription, pop_queue, popped_ms, stale: 0 };
    for decision in
        [Decision::Accept, Decision::Release, Decision::Renew, Decision::Undo, Decision::Reject]
    {
        let wanted = ranges.iter().filter(|range| range.decision == decision);
        let messages: Runs = wanted.flat_map(runs).collect();
        match decision {
            _ if messages.is_empty() => {}
            Decision::Accept => {
                let revive_queue = nonce;
                let ack = Ack { group, topic, kind, queue_id, popped_ms, revive_queue, messages };
                held.stale += ack::ack(broker, &ack)?;
            }
            Decision::Release => held.release(&messages)?,
            Decision::Renew => held.renew(&messages, invisible_ms)?,
            Decision::Undo => held.undo(&messages)?,
            Decision::Reject => held.reject(&messages)?,
        }
    }
    if held.stale > 0 { Err(ack::stale(held.stale)) } else { Ok(()) }
}

/// The runs of a range. Ranges are never merged, because a run that changes its invisible time must
/// not span another message in flight.
fn runs(range: &SettledRange) -> impl Iterator<Item = Run> + use<> {
    let SettledRange { first, last, .. } = *range;
    (first..=last).step_by(64).map(move |first| {
        let count = (last - first + 1).min(64);
        Run { first, bits: u64::MAX >> (64 - count) }
    })
}

impl Held<'_> {
    fn release(&mut self, messages: &[Run]) -> Result<(), Refusal> {
        let pop_queue = self.pop_queue.clone();
        // The new pop time makes the consumer's delivery stale.
        let released = self.hide(&mut pop_queue.ledger.lock(), messages, clock::now_ms(), 0)?;
        self.record(Act::Returned, released.iter().flat_map(|run| run.offsets()));
        self.wake();
        Ok(())
    }

    fn renew(&mut self, messages: &[Run], invisible_ms: i64) -> Result<(), Refusal> {
        let pop_queue = self.pop_queue.clone();
        self.hide(&mut pop_queue.ledger.lock(), messages, self.popped_ms, invisible_ms).map(drop)
    }

    fn undo(&mut self, messages: &[Run]) -> Result<(), Refusal> {
        let now_ms = clock::now_ms();
        let change = Change { invisible_ms: 0, suspended: true, keeps_handle: true };
        let mut ledger = self.pop_queue.ledger.lock();
        for offset in messages.iter().flat_map(|run| run.offsets()) {
            match ledger.change_invisible_time(offset, self.popped_ms, now_ms, change) {
                Ok(event) => {
                    self.broker.state.pops.record(&self.pop_queue, &mut ledger, &event, now_ms)?;
                    self.record(Act::Released, [offset]);
                }
                Err(_) => self.stale += 1,
            }
        }
        drop(ledger);

        self.wake();
        Ok(())
    }

    /// Stores the messages as dead letters. It blocks.
    fn reject(&mut self, messages: &[Run]) -> Result<(), Refusal> {
        let popped_ms = self.popped_ms;
        let pop_queue = self.pop_queue.clone();
        let mut ledger = pop_queue.ledger.lock();
        let hidden = self.hide(&mut ledger, messages, popped_ms, DEAD_LETTER_INVISIBLE_MS)?;
        // Each hidden run now has a hold of its own.
        let holds = ledger.holds().filter(|hold| hold.popped_ms == popped_ms);
        let attempts = BTreeMap::from_iter(holds.map(|hold| (hold.run.first, hold.attempts)));
        drop(ledger);

        for run in hidden {
            let times = attempts.get(&run.first).map_or(1, |attempts| i32::from(*attempts));
            for offset in run.offsets() {
                let dead = Dead { pop_queue: pop_queue.clone(), offset, times, popped_ms };
                ack::dead_letter(self.broker, &self.subscription, &dead)?;
            }
        }
        Ok(())
    }

    /// Gives messages the pop time `at_ms`, and hides them for `invisible_ms` from now, without
    /// counting a delivery. Returns those that were still in this delivery.
    fn hide(
        &mut self,
        ledger: &mut Ledger,
        messages: &[Run],
        at_ms: i64,
        invisible_ms: i64,
    ) -> Result<Runs, Refusal> {
        let held = messages.iter().flat_map(|run| ledger.check_ack(*run, self.popped_ms).runs);
        let held: Runs = held.collect();
        let count = |runs: &[Run]| runs.iter().map(|run| run.count() as u32).sum::<u32>();
        self.stale += count(messages) - count(&held);
        if held.is_empty() {
            return Ok(held);
        }

        let now_ms = clock::now_ms();
        let invisible_ms = now_ms + invisible_ms - at_ms;
        let event = Event::Popped(Popped::retaken(ledger, held.clone(), at_ms, invisible_ms));
        self.broker.state.pops.record(&self.pop_queue, ledger, &event, now_ms)?;
        Ok(held)
    }

    fn record(&self, act: Act<&Consumer>, offsets: impl IntoIterator<Item = i64>) {
        delivery_log::of_outcome(self.broker, &self.subscription, &self.pop_queue, act, offsets);
    }

    fn wake(&self) {
        self.subscription.wait_queues.wake(self.pop_queue.kind, self.pop_queue.queue_id);
    }
}
