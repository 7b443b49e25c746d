//! Pops in a group whose members have different [filters](broker_state::filters) or
//! [lanes](broker_state::lanes).
//!
//! A pop passes a message that only other members select, and leaves it in the ledger as due, with
//! no attempt used. An ordered pop stops at such a message instead.

use std::sync::Arc;
use std::time::Duration;

use broker_state::filters::{self, SelectedBy, Selection, Selector};
use broker_state::lanes::LaneView;
use broker_state::pops::ledger::{Ledger, Offer, runs};
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use bytes::Bytes;
use protocol::lanes::MAIN;
use store::Read;

use super::batch::{PopBatch, Taken};
use super::take::Pop;
use crate::consume::subscribed::awaits_members;

/// Limit (Consuming): Messages of one queue that a pop leaves for members with other filters. The
/// queue then waits for these members.
pub(super) const LEFT_MAX: usize = 256;
/// Limit (Consuming): Messages of one queue that wait for the consumers of their lane. The other
/// lanes then wait too.
const LEFT_TO_LANES_MAX: usize = 4096;
/// A pop that has stopped at a message of other members looks again after this time.
pub(super) const RECHECK_MS: i64 = 1000;
/// Proxies report their consumers to a new master within this time.
const REPORTS_TIME: Duration = Duration::from_secs(5);
/// Proxies shorten longer filters in their reports.
const REPORTED_BYTES_MAX: usize = 1000;

/// The filters and lanes that decide the messages of a pop; `None` if it takes all messages.
#[inline]
pub(super) fn of(pop: &Pop, now_ms: i64) -> Option<Selection> {
    let by_filters = by_filters(pop, now_ms);
    let Some(lanes) = lanes(pop, now_ms) else { return by_filters };
    let mut selection = by_filters.unwrap_or_default();
    selection.lanes = Some(lanes);
    Some(selection)
}

#[inline]
pub(super) fn lanes(pop: &Pop, now_ms: i64) -> Option<LaneView> {
    let own = pop.lane?;
    let PopSubscription { group, lanes, .. } = &*pop.subscription;
    let awaits_reports = pop.broker.running() < REPORTS_TIME;
    let reported = || pop.broker.grpc_consumers.consumers(group);
    Some(lanes.get()?.lock().view(own, now_ms, awaits_reports, reported))
}

#[inline]
fn by_filters(pop: &Pop, now_ms: i64) -> Option<Selection> {
    let own = pop.selector.as_ref().filter(|own| !own.is_all())?;
    let mut filters = pop.subscription.filters.lock();
    if filters.lacks_connected(now_ms) {
        filters.set_connected(connected(pop), now_ms);
    }
    Some(filters.selection(own, now_ms))
}

/// The filters of the connected remoting and gRPC members, if they differ.
fn connected(pop: &Pop) -> Vec<Arc<Selector>> {
    let PopSubscription { group, topic, .. } = &*pop.subscription;
    let reported = pop.broker.grpc_consumers.filters(group, topic).into_iter();
    let complete = reported.filter(|(_, expression)| expression.len() <= REPORTED_BYTES_MAX);
    let parsed = complete.map(|(kind, expression)| Arc::new(Selector::parse(&kind, &expression)));
    filters::if_different(parsed.chain(pop.broker.clients.filters(group, topic)))
}

/// Whether recent requests have several filters, so that one waiting request cannot take the place
/// of another.
pub(super) fn requests_differ(pop: &Pop, now_ms: i64) -> bool {
    pop.subscription.filters.lock().requested(now_ms).nth(1).is_some()
}

/// The messages that a ledger can deliver to a pop that does not go by message groups.
#[inline]
pub(super) fn offer(
    pop: &Pop,
    lanes: Option<&LaneView>,
    pop_queue: &PopQueue,
    ledger: &Ledger,
    now_ms: i64,
    want: usize,
) -> Offer {
    match lanes {
        _ if pop.order => ledger.offer_in_order(now_ms, want, pop.attempt),
        Some(lanes) if !lanes.filters_differ() => {
            let mut passed = pop_queue.passed.lock();
            let passed = passed.get_or_insert_default();
            passed.update(lanes, ledger);
            let taken = lanes.taken();
            ledger.offer_except(now_ms, want, |offset| passed.is_outside(offset, taken))
        }
        _ => ledger.offer(now_ms, want),
    }
}

/// Notes the lane of a message that a pop leaves in the ledger. Returns whether it was unknown.
pub(super) fn note_passed(
    lanes: Option<&LaneView>,
    pop_queue: &PopQueue,
    offset: i64,
    record: &[u8],
) -> bool {
    let Some(lanes) = lanes else { return false };
    pop_queue.passed.lock().as_mut().is_some_and(|passed| passed.insert(lanes, offset, record))
}

/// The number of further messages that an unordered pop may leave, and the number that it reads beyond its own `count`.
pub(super) fn room(
    selection: &Selection,
    ledger: &Ledger,
    count: usize,
    now_ms: i64,
) -> (usize, usize) {
    let lanes = selection.lanes.as_ref().filter(|_| !selection.filters_differ());
    let max = if lanes.is_some() { LEFT_TO_LANES_MAX } else { LEFT_MAX };
    let room = max.saturating_sub(ledger.ready(now_ms));
    // The main lane usually has most messages.
    let is_main = lanes.is_some_and(|lanes| lanes.own == MAIN);
    (room, room.min(if is_main { count } else { LEFT_MAX }))
}

/// The action of a pop for a due message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    Deliver,
    Leave,
    Skip,
}

/// `attempts` is the number of deliveries so far.
pub(super) fn decide_due(pop: &Pop, selected_by: SelectedBy, kind: Kind, attempts: u16) -> Due {
    match selected_by {
        SelectedBy::Others => Due::Leave,
        SelectedBy::NoMember if kind == Kind::Topic && awaits_members(&pop.broker) => Due::Leave,
        SelectedBy::NoMember if kind == Kind::Topic && attempts == 0 => Due::Skip,
        SelectedBy::Requester | SelectedBy::NoMember => Due::Deliver,
    }
}

/// Takes up to `count` new messages for the requester, and leaves up to `room` for other members.
/// Returns the offset that follows them.
pub(super) fn divide(
    selection: &Selection,
    read: &Read,
    pop_queue: &PopQueue,
    (count, room): (usize, usize),
    batch: &mut PopBatch,
    taken: &mut Taken,
) -> i64 {
    let mut offsets = Vec::new();
    let mut own = 0;
    let mut next = read.next_offset;
    for (offset, record) in read.records() {
        if own == count {
            next = offset;
            break;
        }

        match selection.selected_by(record) {
            SelectedBy::Others if taken.left.len() >= room => {
                batch.hold_back(RECHECK_MS);
                next = offset;
                break;
            }
            SelectedBy::Others => {
                note_passed(selection.lanes.as_ref(), pop_queue, offset, record);
                taken.left.push(offset);
            }
            SelectedBy::NoMember if pop_queue.kind == Kind::Topic => continue,
            SelectedBy::Requester | SelectedBy::NoMember => {
                own += 1;
                taken.push(offset, Bytes::copy_from_slice(record), 0);
            }
        }
        offsets.push(offset);
    }

    taken.fresh = runs(offsets);
    batch.more |= next == read.next_offset && next < read.max_offset;
    next
}
