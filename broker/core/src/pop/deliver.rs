//! Takes the messages of one queue for a pop, and records their delivery in the queue's ledger.
//!
//! The ledger stays locked from its offer until the delivery is recorded, so two pops never get the
//! same delivery.

use std::sync::Arc;
use std::time::Duration;

use broker_state::error::unreadable;
use broker_state::metrics::tiered;
use broker_state::pops::event::{Event, Popped};
use broker_state::pops::ledger::{Ledger, Offer, Run, Runs, runs};
use broker_state::pops::message_groups::Plan;
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use protocol::body::Passage;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::Refusal;
use store::{Access, Filter, Limits, Read, Status};

use super::batch::{ColdRead, Dead, Exhausted, Part, PopBatch, Taken, delivered_again};
use super::order;
use super::selection::{self, Due, LEFT_MAX};
use super::take::{Pop, SCAN_MAX};
use crate::broker::Broker;
use crate::consume::cold::{self, Allowance};
use crate::consume::readable;
use crate::deleted_unread::met_by_pop;
use crate::delivery_log::{self, entry::Act};

/// The invisible time of a message while the broker moves it to the dead-letter queue.
pub(super) const DEAD_LETTER_INVISIBLE_MS: i64 = 60_000;

/// Takes the redeliveries that are due, and then new messages. A queue that is not `is_readable`
/// gives only redeliveries.
pub(super) fn take(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &Arc<PopQueue>,
    is_readable: bool,
) -> Result<(), Refusal> {
    let store = &pop.broker.store;
    let mut ledger = pop_queue.ledger.lock();
    if pop_queue.is_gone() {
        return Ok(());
    }

    // Read under the lock, so that it is not below the messages that other requests have taken.
    let max_offset = store.max_offset(pop_queue.queue);
    let now_ms = batch.now_ms;
    let committed = ledger.committed();
    follow_pulls(pop, pop_queue, &mut ledger, max_offset, now_ms)?;

    if ledger.next() > max_offset {
        // The group's offset was set beyond the end of the queue.
        let event = Event::Moved { to: max_offset, at_ms: now_ms };
        pop.broker.state.pops.record(pop_queue, &mut ledger, &event, now_ms)?;
    }

    let result = if batch.is_by_group {
        take_by_group(pop, batch, pop_queue, &mut ledger, max_offset, is_readable)
    } else {
        take_offered(pop, batch, pop_queue, &mut ledger, max_offset, is_readable)
    };
    if ledger.committed() != committed {
        commit_offset(&pop.broker, &pop.subscription, pop_queue, &ledger);
    }
    result
}

/// Takes the messages that the ledger offers.
#[inline]
fn take_offered(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &Arc<PopQueue>,
    ledger: &mut Ledger,
    max_offset: i64,
    is_readable: bool,
) -> Result<(), Refusal> {
    let now_ms = batch.now_ms;
    let room = batch.room(pop.max);
    // The first messages that are due may be for other members.
    let want = if room > 0 && batch.selection.is_some() { room + LEFT_MAX } else { room };
    let mut offer = match batch.part {
        Part::Fresh => ledger.offer_fresh(now_ms, want),
        Part::All | Part::Again => {
            selection::offer(pop, batch.lanes(), pop_queue, ledger, now_ms, want)
        }
    };
    if batch.part == Part::Again || !is_readable || pop.room_in(pop_queue, ledger) == 0 {
        offer.fresh = 0;
    }

    // A pop visits every queue, and most of them have nothing for it.
    if !offer.again.is_empty() || offer.fresh > 0 && ledger.next() < max_offset {
        deliver(pop, batch, pop_queue, ledger, &offer, max_offset)?;
        batch.rest += i64::from(pop.lane.is_some() && offer.again.len() > room);
    }

    batch.look_again(ledger.due_ms(now_ms));
    if is_readable && !(pop.order && ledger.is_blocked(now_ms, 0)) {
        batch.rest += (max_offset - ledger.next()).max(0);
    }
    Ok(())
}

/// Takes the messages whose message group is free.
fn take_by_group(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &Arc<PopQueue>,
    ledger: &mut Ledger,
    max_offset: i64,
    is_readable: bool,
) -> Result<(), Refusal> {
    let found = batch.messages.len();
    for reads in 0..order::READS_MAX {
        let Plan { mut offer, has_more, .. } = order::plan(pop, batch, pop_queue, ledger)?;
        let is_readable = is_readable && pop.room_in(pop_queue, ledger) > 0;
        if !is_readable || ledger.next() >= max_offset {
            offer.fresh = 0;
        }

        let before = ledger.in_flight();
        if !offer.again.is_empty() || offer.fresh > 0 {
            batch.reads = reads;
            deliver(pop, batch, pop_queue, ledger, &offer, max_offset)?;
        }

        let has_found = batch.messages.len() > found;
        let is_open = is_readable && order::groups(pop_queue).is_open(ledger);
        let unread = if is_open { (max_offset - ledger.next()).max(0) } else { 0 };
        let has_only_passed = !has_found && ledger.in_flight() > before && unread > 0;
        if has_only_passed && reads + 1 < order::READS_MAX {
            continue;
        }

        batch.more |= has_only_passed;
        batch.rest += unread + i64::from(has_more);
        batch.look_again(ledger.next_visible_ms(batch.now_ms));
        if !has_found && !offer.again.is_empty() {
            batch.look_again(Some(batch.now_ms));
        }
        // The messages of a lane fall back to the main lane without a wake-up.
        if pop.lane.is_some() && ledger.committed() < max_offset {
            batch.look_again(Some(batch.now_ms + selection::RECHECK_MS));
        }
        break;
    }
    Ok(())
}

/// Reads the messages of an offer into `batch`, and records their delivery.
fn deliver(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &Arc<PopQueue>,
    ledger: &mut Ledger,
    offer: &Offer,
    max_offset: i64,
) -> Result<(), Refusal> {
    let now_ms = batch.now_ms;
    let mut taken = Taken::default();

    for (run, attempts) in &offer.again {
        if taken.is_closed || pop.order && !batch.cold.is_empty() {
            break;
        }
        redeliver(pop, batch, pop_queue, *run, *attempts, offer.retaken, &mut taken)?;
    }

    let full = taken.is_closed || batch.bytes + taken.bytes >= batch.bytes_max;
    let count = offer.fresh.min(batch.room(pop.max).saturating_sub(taken.count()));
    let mut next = ledger.next();
    if count > 0 && next < max_offset && !full && batch.cold.is_empty() {
        next = match read_new(pop, batch, pop_queue, ledger, count, &mut taken) {
            // A damaged message must not hold back the redeliveries before it.
            Err(_) if !taken.again.is_empty() || !taken.dead.is_empty() => ledger.next(),
            next => next?,
        };
    }

    if !taken.gone.is_empty() {
        report_gap(pop, pop_queue, ledger);
        let gone = Event::Acked(std::mem::take(&mut taken.gone));
        pop.broker.state.pops.record(pop_queue, ledger, &gone, now_ms)?;
    }

    let from = ledger.next();
    if next != from || !taken.again.is_empty() || !taken.fresh.is_empty() {
        if batch.is_by_group {
            order::repeat_followers(pop, pop_queue, ledger, &taken.again, now_ms)?;
        }
        let event = batch.event(Popped {
            at_ms: now_ms,
            invisible_ms: pop.invisible_ms,
            attempt: if pop.order { pop.attempt } else { 0 },
            retaken: offer.retaken,
            again: std::mem::take(&mut taken.again),
            fresh: std::mem::take(&mut taken.fresh),
            next,
        });
        pop.broker.state.pops.record(pop_queue, ledger, &event, now_ms)?;
        let passage = match pop_queue.kind {
            Kind::Retry => &Passage::All,
            Kind::Topic if taken.left.is_empty() || !batch.filters_differ() => &pop.passage,
            Kind::Topic => &Passage::OtherSubscription,
        };
        pop_queue.deliveries.lock().record(from..next, passage);
    }

    for &offset in &taken.left {
        let event =
            Event::InvisibleTimeChanged { offset, at_ms: now_ms, invisible_ms: 0, suspended: true };
        pop.broker.state.pops.record(pop_queue, ledger, &event, now_ms)?;
    }

    if pop.lane.is_some() && !taken.left.is_empty() {
        pop.subscription.wait_queues.wake(pop_queue.kind, pop_queue.queue_id);
    }
    if let Some(consumer) = &pop.recorded {
        let act = Act::Delivered(&**consumer);
        delivery_log::of_pop(&pop.broker, &pop.subscription, pop_queue, act, taken.attempts());
    }

    hold_dead_letters(pop, batch, pop_queue, ledger, std::mem::take(&mut taken.dead))?;
    batch.put(pop_queue, taken);
    Ok(())
}

/// Keeps messages that were delivered too often in flight, until the broker has stored them as dead
/// letters.
fn hold_dead_letters(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &Arc<PopQueue>,
    ledger: &mut Ledger,
    dead: Vec<Exhausted>,
) -> Result<(), Refusal> {
    let now_ms = batch.now_ms;
    for Exhausted { offset, times } in dead {
        let one = Runs::from([Run { first: offset, bits: 1 }]);
        let event = batch.event(Popped::retaken(ledger, one, now_ms, DEAD_LETTER_INVISIBLE_MS));
        pop.broker.state.pops.record(pop_queue, ledger, &event, now_ms)?;
        batch.dead.push(Dead { pop_queue: pop_queue.clone(), offset, times, popped_ms: now_ms });
    }
    Ok(())
}

fn report_gap(pop: &Pop, pop_queue: &PopQueue, ledger: &Ledger) {
    if pop_queue.kind == Kind::Topic {
        met_by_pop(&pop.broker, &pop.subscription.group, pop_queue.queue, ledger);
    }
}

/// Publishes the ledger's committed offset as the offset of the group.
pub(super) fn commit_offset(
    broker: &Broker,
    subscription: &PopSubscription,
    pop_queue: &PopQueue,
    ledger: &Ledger,
) {
    if pop_queue.kind == Kind::Topic && !pop_queue.is_gone() && subscription.instance.is_none() {
        let PopSubscription { group, topic, .. } = subscription;
        broker.state.offsets.popped(group, topic, pop_queue.queue_id, ledger.committed());
    }
}

/// Skips the retries that members of the group have already pulled.
fn follow_pulls(
    pop: &Pop,
    pop_queue: &PopQueue,
    ledger: &mut Ledger,
    max_offset: i64,
    now_ms: i64,
) -> Result<(), Refusal> {
    // The offset of a broadcasting group can be ahead of an instance that has just found the queue.
    if pop_queue.kind == Kind::Topic || pop.subscription.instance.is_some() {
        return Ok(());
    }

    let group = &pop.subscription.group;
    let (retries, _) = pop.broker.store.queue_name(pop_queue.queue);
    let pulled = pop.broker.state.offsets.committed(group, retries, pop_queue.queue_id);
    let pulled = pulled.map(|pulled| pulled.min(max_offset));
    match pulled.filter(|pulled| *pulled > ledger.committed()) {
        Some(to) => {
            pop.broker.state.pops.record(pop_queue, ledger, &Event::Advanced { to }, now_ms)
        }
        None => Ok(()),
    }
}

/// Reads messages that were delivered before, and adds copies with their new delivery count.
fn redeliver(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &PopQueue,
    mut run: Run,
    attempts: u16,
    retaken: bool,
    taken: &mut Taken,
) -> Result<(), Refusal> {
    let read = loop {
        let span = usize::try_from(run.last() - run.first + 1).unwrap_or(64);
        let limits = Limits { messages: span, bytes: usize::MAX, scan: span };
        let read = read_queue(pop, batch, pop_queue, run.first, limits, store::All, Some(run))?;
        match read.status {
            Status::Found => break read,
            Status::Cold => {
                batch.cold.push(ColdRead {
                    queue: pop_queue.queue,
                    offset: run.first,
                    count: span,
                });
                return Ok(());
            }
            // Retention has deleted a part of the run. The rest can still be delivered.
            Status::BelowMin | Status::NoMatch => {
                let (gone, left) = run.split_at(read.next_offset);
                taken.gone.extend(gone);
                let Some(left) = left else { return Ok(()) };
                run = left;
            }
            Status::AtEnd | Status::BeyondEnd | Status::Empty => {
                taken.gone.push(run);
                return Ok(());
            }
        }
    };

    let mut found = 0u64;
    let mut again = 0u64;
    for (offset, record) in read.records() {
        let bit = match offset - run.first {
            bit @ 0..64 => 1u64 << bit,
            _ => continue,
        };
        found |= bit;
        taken.is_closed |= taken.count() >= batch.room(pop.max);
        if run.bits & bit == 0 || taken.is_closed || batch.bytes + taken.bytes >= batch.bytes_max {
            continue;
        }

        let filters = batch.selection.as_ref().filter(|_| !retaken);
        let selected_by = filters.map(|filters| filters.selected_by(record));
        match selected_by.map(|by| selection::decide_due(pop, by, pop_queue.kind, attempts)) {
            None | Some(Due::Deliver) => {}
            Some(Due::Leave) => {
                // The next attempt skips this message, and so reaches those behind it.
                let is_new = selection::note_passed(batch.lanes(), pop_queue, offset, record);
                batch.more |= is_new;
                taken.is_closed = pop.order;
                continue;
            }
            Some(Due::Skip) => {
                taken.gone.push(Run { first: offset, bits: 1 });
                continue;
            }
        }

        let before = i32::from(attempts) - i32::from(retaken);
        let Some((copy, times)) = delivered_again(record, before) else { continue };
        if !retaken && times > pop.retry_max {
            taken.dead.push(Exhausted { offset, times });
            continue;
        }
        if !batch.admit(taken, times, pop.retry_max) {
            taken.is_closed = true;
            continue;
        }
        again |= bit;
        taken.push(offset, copy, times);
    }

    taken.again.extend(run.pieces(again));
    let missing = Run::new(run.first, run.bits & !found);
    taken.gone.extend(missing.and_then(|missing| missing.split_at(read.next_offset).0));
    Ok(())
}

/// Reads messages that were never delivered. Returns the offset that follows them.
fn read_new(
    pop: &Pop,
    batch: &mut PopBatch,
    pop_queue: &PopQueue,
    ledger: &mut Ledger,
    count: usize,
    taken: &mut Taken,
) -> Result<i64, Refusal> {
    let bytes = batch.bytes_max - (batch.bytes + taken.bytes).min(batch.bytes_max);
    let broker = &pop.broker;
    let group = &pop.subscription.group;
    let shared =
        batch.selection.as_ref().filter(|it| it.has_others() && !batch.is_by_group).cloned();
    let (room, read_ahead) = match &shared {
        None if batch.is_by_group => (0, order::room(ledger, count, batch.reads)),
        Some(shared) if !pop.order => selection::room(shared, ledger, count, batch.now_ms),
        _ => (0, 0),
    };

    // The read is repeated if retention has deleted the messages at the ledger's offset.
    for _ in 0..3 {
        let allowance = cold::allowance(broker, group, pop_queue.queue, ledger.next());
        let bytes = match allowance {
            Allowance::Unlimited => bytes,
            Allowance::Bytes(allowed) => bytes.min(allowed),
            Allowance::Wait(wait_ms) => {
                batch.hold_back(wait_ms);
                return Ok(ledger.next());
            }
        };

        let scan = pop.room_in(pop_queue, ledger).min(SCAN_MAX);
        if scan == 0 {
            break;
        }

        let end = pop.end_in_order(pop_queue.kind, pop_queue.queue_id, ledger.next());
        let limits = Limits { messages: count + read_ahead, bytes: bytes.max(1), scan };
        let from = ledger.next();
        let mut read = match (pop_queue.kind, shared.as_ref()) {
            (Kind::Topic, None) => {
                read_queue(pop, batch, pop_queue, from, limits, &pop.filter, None)?
            }
            (Kind::Topic, Some(shared)) => {
                read_queue(pop, batch, pop_queue, from, limits, shared, None)?
            }
            (Kind::Retry, _) => {
                let of_topic = OfTopic(&pop.subscription.topic);
                read_queue(pop, batch, pop_queue, from, limits, of_topic, None)?
            }
        };
        readable::cut(&mut read, end);

        match read.status {
            Status::Found => {
                if allowance != Allowance::Unlimited {
                    cold::popped(broker, group, pop_queue.queue, &read);
                }
                if let Some(shared) = &shared {
                    let next =
                        selection::divide(shared, &read, pop_queue, (count, room), batch, taken);
                    return Ok(next.min(end));
                }
                if batch.is_by_group {
                    return Ok(
                        order::divide(pop, batch.lanes(), pop_queue, read, count, taken).min(end)
                    );
                }
                let next = read.next_offset.min(end);
                taken.fresh = runs(read.entries.iter().map(|entry| entry.queue_offset));
                taken.whole(read);
                return Ok(next);
            }
            Status::NoMatch => {
                batch.more |= read.next_offset < read.max_offset;
                return Ok(read.next_offset.min(end));
            }
            Status::Cold => {
                batch.cold.push(ColdRead { queue: pop_queue.queue, offset: ledger.next(), count });
                return Ok(ledger.next());
            }
            // In a compacted topic, no message may be left between this offset and the end.
            Status::AtEnd => return Ok(read.next_offset),
            Status::BeyondEnd | Status::Empty => return Ok(ledger.next()),
            Status::BelowMin => {
                report_gap(pop, pop_queue, ledger);
                let event = Event::Advanced { to: read.next_offset.min(end) };
                pop.broker.state.pops.record(pop_queue, ledger, &event, batch.now_ms)?;
            }
        }
    }
    Ok(ledger.next())
}

/// Reads a queue, and counts the messages that came from a kept file or the object store. `again`
/// is the run of a redelivery.
fn read_queue(
    pop: &Pop,
    batch: &PopBatch,
    pop_queue: &PopQueue,
    offset: i64,
    limits: Limits,
    filter: impl Filter,
    again: Option<Run>,
) -> Result<Read, Refusal> {
    let begun = tiered::begin(batch.access == Access::Blocking);
    let read =
        pop.readable(pop_queue.kind, pop_queue.queue).read(offset, limits, batch.access, filter);

    if let Ok(Read { is_remote: true, entries, status: Status::Found, .. }) = &read {
        let PopSubscription { group, topic, .. } = &*pop.subscription;
        let took = begun.map_or(Duration::ZERO, |begun| begun.elapsed());
        // A redelivery also reads the acknowledged messages between those of its run.
        let is_given =
            |offset| again.is_none_or(|run| run.offsets().any(|member| member == offset));
        let given = entries.iter().filter(|entry| is_given(entry.queue_offset)).count();
        pop.broker.stats.tiered.add(topic, group, given, took);
    }
    read.map_err(unreadable)
}

/// Selects the retries that came from one topic.
struct OfTopic<'t>(&'t str);

impl Filter for OfTopic<'_> {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn wants_records(&self) -> bool {
        true
    }

    fn by_record(&mut self, record: &[u8]) -> bool {
        Record::decode(record).is_ok_and(|(record, _)| {
            properties::get_str(record.properties, property::RETRY_TOPIC) == Some(self.0)
        })
    }
}
