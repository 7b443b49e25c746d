//! Pulls in a group whose members have different filters; see [`broker_state::filters`].
//!
//! A client library drops the messages whose tags it has not subscribed to, and commits their
//! offsets. A pull with tags therefore stops before a message that only other members select, until
//! one of them has the queue. No library evaluates SQL92, so such a pull gets the message.

use std::sync::Arc;

use broker_state::filters::{SelectedBy, Selection, Selector};
use protocol::header::pull::PullMessage;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::{Read, Status};

use super::flag;
use crate::broker::Broker;
use crate::consume::{readable, subscribed};
use crate::moved::reads::Pulled;

/// The filters of the member on a connection and of the others, if these may select more.
pub(super) fn of(broker: &Broker, request: &PullMessage, peer_id: u64) -> Option<Selection> {
    let PullMessage { consumer_group: group, topic, .. } = request;
    let (mut own, mut all) = broker.clients.filters_for_pull(group, topic, peer_id)?;
    let awaited = subscribed::awaited_filters(broker, group, topic);
    all.extend(awaited.iter().map(|(kind, text)| Arc::new(Selector::parse(kind, text))));
    if let Some(pops) = broker.state.pops.find(group, topic) {
        all.extend(pops.filters.lock().requested(clock::now_ms()).cloned());
    }

    if request.sys_flag & flag::SUBSCRIPTION != 0 && !all.is_empty() {
        let kind = request.expression_type.as_deref().unwrap_or("TAG");
        own = Arc::new(Selector::parse(kind, request.subscription.as_deref().unwrap_or("*")));
    }
    Some(Selection::new(own, all)).filter(Selection::has_others)
}

/// Whether a pull must not pass this message. `popped_to` is the end of the messages for which the
/// group's pop state is responsible.
fn stops_at(selection: &Selection, popped_to: i64, offset: i64, record: &[u8]) -> bool {
    matches!(selection.own(), Selector::Tags(_))
        && offset >= popped_to
        && selection.selected_by(record) == SelectedBy::Others
}

/// Ends a read from the offset `from` before the first message that the pull must not pass. To the
/// client, the queue seems to end there.
pub(super) fn stop(selection: &Selection, popped_to: i64, read: &mut Read, from: i64) {
    let found = read.records().find(|(offset, it)| stops_at(selection, popped_to, *offset, it));
    let Some(end) = found.map(|(offset, _)| offset) else { return };

    readable::cut(read, end);
    if end <= from {
        read.status = Status::AtEnd;
        read.next_offset = from;
    }
}

/// Like [`stop`], for all messages of an earlier segment of a moved queue. It also removes the
/// messages that no member selects.
pub(super) fn stop_forwarded(selection: &Selection, pulled: &mut Pulled) {
    let all = std::mem::take(&mut pulled.records);
    let mut rest = all.as_slice();
    while let Ok((head, size)) = Record::decode(rest) {
        let (record, later) = rest.split_at(size);
        if stops_at(selection, 0, head.queue_offset, record) {
            pulled.next_offset = head.queue_offset;
            return;
        }
        if selection.selected_by(record) != SelectedBy::NoMember {
            pulled.records.extend_from_slice(record);
        }
        rest = later;
    }
}

/// Clients wait after a refusal, and a forwarded pull cannot wait at the broker.
pub(super) fn waits_for_others() -> Refusal {
    let remark = "the next message is for members of the group that have another subscription";
    Refusal::new(ReplyCode::SystemBusy, remark)
}
