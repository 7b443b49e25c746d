//! Pops in a group whose members have different filters; see [`broker_state::filters`].
//!
//! A pop passes a message that only other members select, and leaves it in the ledger as due, with
//! no attempt used. An ordered pop stops at such a message instead.

use std::sync::Arc;

use broker_state::filters::{self, SelectedBy, Selection, Selector};
use broker_state::pops::ledger::runs;
use broker_state::pops::{Kind, PopSubscription};
use bytes::Bytes;
use store::Read;

use super::batch::{PopBatch, Taken};
use super::take::Pop;
use crate::consume::subscribed::awaits_members;

/// Limit (Consuming): Messages of one queue that a pop leaves for members with other filters. The
/// queue then waits for these members.
pub(super) const LEFT_MAX: usize = 256;
/// A pop that has stopped at a message of other members looks again after this time.
const RECHECK_MS: i64 = 1000;
/// Proxies shorten longer filters in their reports.
const REPORTED_BYTES_MAX: usize = 1000;

/// The filters that decide the messages of a pop; `None` if it takes all messages.
pub(super) fn of(pop: &Pop, now_ms: i64) -> Option<Selection> {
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
    kind: Kind,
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
            SelectedBy::Others => taken.left.push(offset),
            SelectedBy::NoMember if kind == Kind::Topic => continue,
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
