//! Drives the order by message group for one queue; [`broker_state::pops::message_groups`] has the
//! rules. The caller holds the lock of the ledger.

use broker_state::error::unreadable;
use broker_state::lanes::{LaneSet, LaneView};
use broker_state::pops::PopQueue;
use broker_state::pops::event::{Event, Popped};
use broker_state::pops::ledger::{Ledger, Run, runs};
use broker_state::pops::message_groups::{
    Admission, LOOK_AHEAD_MAX, MessageGroups, Plan, Request, Step, key_of,
};
use bytes::Bytes;
use parking_lot::{MappedMutexGuard, MutexGuard};
use protocol::lanes::{Index, MAIN};
use protocol::reply::Refusal;
use store::{Limits, Read, Status};

use super::batch::{ColdRead, PopBatch, Taken};
use super::take::Pop;

/// The first read of an attempt may pass this many messages, and each further read twice as many.
const PASSED_FIRST: usize = 32;
/// The reads of one queue in one attempt, while they find only blocked messages.
pub(super) const READS_MAX: u32 = 8;

pub(super) fn groups(pop_queue: &PopQueue) -> MappedMutexGuard<'_, MessageGroups> {
    MutexGuard::map(pop_queue.message_groups.lock(), |groups| &mut **groups.get_or_insert_default())
}

/// The next step for a pop of up to `max` messages.
pub(super) fn step(
    pop: &Pop,
    lanes: Option<&LaneView>,
    pop_queue: &PopQueue,
    ledger: &Ledger,
    now_ms: i64,
    max: usize,
) -> Step {
    let request = Request {
        now_ms,
        max,
        attempt: pop.attempt,
        // Only push consumers name their queue.
        takes_one_group: pop.queue_id >= 0,
        lanes: lanes.map_or(LaneSet::ALL, LaneView::taken),
    };
    let mut groups = groups(pop_queue);
    groups.use_lanes(lanes.map(LaneView::generation));
    groups.plan(ledger, pop_queue.revision(), request)
}

fn lane_of(lanes: Option<&LaneView>, record: &[u8]) -> Index {
    lanes.map_or(MAIN, |lanes| lanes.lane_of(record))
}

/// Chooses the messages of the ledger. It offers none while their records are not in memory.
pub(super) fn plan(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &PopQueue,
    ledger: &mut Ledger,
) -> Result<Plan, Refusal> {
    let pops = &pop.broker.state.pops;
    let now_ms = batch.now_ms;
    loop {
        match step(pop, batch.lanes(), pop_queue, ledger, now_ms, batch.room(pop.max)) {
            Step::Read(unknown) => {
                if !read_groups(pop, batch, pop_queue, ledger, &unknown)? {
                    return Ok(Plan::default());
                }
            }
            Step::Release(done) => pops.record(pop_queue, ledger, &Event::Acked(done), now_ms)?,
            Step::Deliver(plan) => return Ok(plan),
        }
    }
}

/// Makes the later messages of each message group in `again` follow once more.
pub(super) fn repeat_followers(
    pop: &Pop,
    pop_queue: &PopQueue,
    ledger: &mut Ledger,
    again: &[Run],
    now_ms: i64,
) -> Result<(), Refusal> {
    let repeated = groups(pop_queue).deliver_again(ledger, again, pop.attempt);
    if repeated.is_empty() {
        return Ok(());
    }
    let due = Event::PoppedByGroup(Popped::retaken(ledger, repeated, now_ms, 0));
    pop.broker.state.pops.record(pop_queue, ledger, &due, now_ms)
}

/// Learns the message groups of messages in the ledger. Returns false if that needs the disk.
fn read_groups(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &PopQueue,
    ledger: &Ledger,
    unknown: &[Run],
) -> Result<bool, Refusal> {
    let readable = pop.readable(pop_queue.kind, pop_queue.queue);
    // The ledger has only the last attempt id. Deliveries of message groups can share a pop time, so
    // that id is certain only for messages without a group.
    let last_ms = ledger.last_popped_ms();
    let attempt_of = |offset| {
        let hold = ledger.hold_of(offset).filter(|it| it.popped_ms == last_ms && it.attempts > 0);
        hold.map_or(0, |_| ledger.attempt())
    };

    let mut groups = groups(pop_queue);
    for run in unknown {
        let mut next = run.first;
        while next <= run.last() {
            let count = (run.last() - next + 1) as usize;
            let limits = Limits { messages: count, bytes: batch.bytes_max, scan: count };
            let read = readable.read(next, limits, batch.access, store::All).map_err(unreadable)?;
            if read.status == Status::Cold {
                batch.cold.push(ColdRead { queue: pop_queue.queue, offset: next, count });
                return Ok(false);
            }
            for (offset, record) in read.records() {
                let key = key_of(record);
                let attempt = if key.is_none() { attempt_of(offset) } else { 0 };
                groups.restore(offset, key, lane_of(batch.lanes(), record), attempt);
            }
            next = read.next_offset.max(next + 1);
        }
        // The redelivery removes the messages that the queue no longer has.
        run.offsets().for_each(|offset| groups.restore(offset, None, MAIN, 0));
    }
    Ok(true)
}

/// The number of messages that a read may pass, if it takes `count` and follows `reads` others.
pub(super) fn room(ledger: &Ledger, count: usize, reads: u32) -> usize {
    LOOK_AHEAD_MAX.saturating_sub(ledger.in_flight() + count).min(PASSED_FIRST << reads)
}

/// Takes up to `count` new messages, and passes those of blocked message groups. Returns the offset
/// that follows them.
pub(super) fn divide(
    pop: &Pop,
    lanes: Option<&LaneView>,
    pop_queue: &PopQueue,
    read: Read,
    count: usize,
    taken: &mut Taken,
) -> i64 {
    let mut groups = groups(pop_queue);
    let mut own = Vec::new();
    let mut next = read.next_offset;
    for (offset, record) in read.records() {
        let key = key_of(record);
        let lane = lane_of(lanes, record);
        match if own.len() < count { groups.admit(key, lane) } else { Admission::Stop } {
            Admission::Take => {
                groups.add(offset, key, lane, Some(pop.attempt));
                own.push((offset, record));
            }
            Admission::Pass => {
                groups.add(offset, key, lane, None);
                taken.left.push(offset);
            }
            Admission::Stop => {
                next = offset;
                break;
            }
        }
    }

    let offsets = read.entries.iter().map(|entry| entry.queue_offset);
    taken.fresh = runs(offsets.take_while(|offset| *offset < next));
    if own.len() < read.entries.len() {
        for (offset, record) in own {
            taken.push(offset, Bytes::copy_from_slice(record), 0);
        }
    } else {
        taken.whole(read);
    }
    next
}
