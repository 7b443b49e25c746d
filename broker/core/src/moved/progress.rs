//! The progress of a consumer group in all segments of a moved queue.
//!
//! A group that pulls has one offset, on the leader. A group that pops reads each segment from its own broker, and the
//! offset on each broker says nothing about the segments of the others. Only the offset in the *whole* queue, before
//! which all segments are consumed, may therefore leave the leader.

use broker_state::error::failed;
use broker_state::events::Event;
use broker_state::pops::Kind;
use broker_state::pops::event::Event as PopEvent;
use broker_state::segments;
use broker_state::topics::Topic;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::offset::{QueryConsumerOffset, QueryConsumerOffsetReply};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::clock;

use super::peers::{self, unavailable};
use crate::broker::Broker;
use crate::consume::assignment::route;

/// A field of FerroMQ in request 14, from an earlier broker: the group has begun to pop there, so the leader must give
/// it an offset. With `true`, the group asks for the first message.
pub(crate) const POPS_FROM_START: &str = "popsFromStart";

/// A group in one queue. In a queue that has not moved, the methods treat the committed offset as the whole progress.
#[derive(Debug, Clone, Copy)]
pub struct Progress<'a> {
    pub broker: &'a Broker,
    pub topic: &'a Topic,
    pub queue_id: i32,
    pub group: &'a str,
}

impl Progress<'_> {
    /// The offset on this broker.
    pub fn committed(self) -> Option<i64> {
        self.broker.state.offsets.committed(self.group, &self.topic.name, self.queue_id)
    }

    /// Whether the group has a pop ledger on this broker.
    pub(crate) fn is_popping(self) -> bool {
        self.broker.state.pops.next(self.group, &self.topic.name, self.queue_id).is_some()
    }

    /// The offset before which the group has consumed all segments.
    pub fn whole(self) -> Option<i64> {
        // Read first: the floor is recorded before a ledger can change this offset.
        let committed = self.committed()?;
        let (Some(floor), Some(mapping)) = (self.floor(), &self.topic.mapping) else {
            return Some(committed);
        };
        let items = self.topic.segments(self.queue_id);
        // A ledger that stands in the segment of another broker says nothing about that segment.
        let own = self.topic.first_own(self.queue_id, committed);
        let limit = if self.is_popping() { own } else { committed };
        Some(segments::pass(items, &mapping.bname, floor, committed).min(limit))
    }

    /// `None` if the committed offset counts for all segments.
    fn floor(self) -> Option<i64> {
        if !self.topic.has_moved(self.queue_id) {
            return None;
        }
        let floor = self.broker.state.floors.get(self.group, &self.topic.name, self.queue_id);
        // A ledger without a floor was opened before the first move.
        floor.or_else(|| self.is_popping().then_some(0))
    }

    pub(crate) fn floor_event(self, offset: i64) -> Event {
        let group = self.group.to_owned();
        let topic = self.topic.name.to_string();
        Event::Floor { group, topic, queue_id: self.queue_id, offset }
    }

    /// The events that put the group at an offset of the whole queue. Messages in flight after it are delivered again.
    pub fn events(self, offset: i64) -> Vec<Event> {
        let group = self.group.to_owned();
        let topic = self.topic.name.to_string();
        let floor = self.floor().map(|_| self.floor_event(offset));
        let commit = Event::Offset { group, topic, queue_id: self.queue_id, offset };
        floor.into_iter().chain([commit]).collect()
    }

    /// Records that the group has consumed all segments up to `offset`, unless that is known.
    pub(crate) fn set_floor(self, offset: i64) -> Result<(), Refusal> {
        if self.floor().is_some_and(|floor| floor > offset || self.whole() != Some(offset)) {
            self.broker.record(&[self.floor_event(offset)])?;
        }
        Ok(())
    }

    /// Keeps the offset in the whole queue before the group's first ledger replaces the committed offset.
    pub(crate) fn begin_popping(self) -> Result<(), Refusal> {
        match self.whole().filter(|_| self.topic.has_moved(self.queue_id)) {
            Some(offset) => self.broker.record(&[self.floor_event(offset)]).map(drop),
            None => Ok(()),
        }
    }

    /// Lets an ordered group continue on the leader when it has consumed the segments of other brokers.
    pub(crate) fn pass_other_segments(self) -> Result<(), Refusal> {
        let (Some(floor), Some(committed)) = (self.floor(), self.committed()) else {
            return Ok(());
        };
        self.advance_ledger(floor.min(self.topic.first_own(self.queue_id, committed)))
    }

    /// Acknowledges the messages before `to`, and keeps the later ones in flight.
    pub(crate) fn advance_ledger(self, to: i64) -> Result<(), Refusal> {
        let state = &self.broker.state;
        let topic = &*self.topic.name;
        let Some(subscription) = state.pops.find(self.group, topic) else { return Ok(()) };
        let Some(pop_queue) = subscription.pop_queue((Kind::Topic, self.queue_id)) else {
            return Ok(());
        };
        let to = to.min(self.broker.store.max_offset(pop_queue.queue));
        let mut ledger = pop_queue.ledger.lock();
        if pop_queue.is_gone() || to <= ledger.committed() {
            return Ok(());
        }
        state.pops.record(&pop_queue, &mut ledger, &PopEvent::Advanced { to }, clock::now_ms())?;
        state.offsets.popped(self.group, topic, self.queue_id, ledger.committed());
        drop(ledger);
        subscription.wait_queues.wake(Kind::Topic, self.queue_id);
        Ok(())
    }

    /// Asks the leader for the offset of the group. `None` if it has none.
    pub(crate) async fn start_at_leader(self, from_start: bool) -> Result<Option<i64>, Refusal> {
        let leader = leader_of(self.broker, &self.topic.name, self.queue_id).await?;
        let header = QueryConsumerOffset {
            consumer_group: self.group.to_owned(),
            topic: self.topic.name.to_string(),
            queue_id: self.queue_id,
            set_zero_if_not_found: Some(false),
        };
        let mut request = Command::request(RequestCode::QueryConsumerOffset.to_wire(), &header);
        request.fields = Fields::of(&header).with(POPS_FROM_START, from_start.to_string());
        let reply = peers::call(self.broker, &leader, request).await?;
        if reply.code == ReplyCode::QueryNotFound.to_wire() {
            return Ok(None);
        }
        let reply = remoting::pool::successful(reply).map_err(|it| unavailable(&leader, it))?;
        let header = reply.fields.read::<QueryConsumerOffsetReply>();
        Ok(Some(header.map_err(|it| unavailable(&leader, it))?.offset.max(0)))
    }
}

/// The broker group that leads a queue, according to the nameservers. For a closed topic, it is any writable group.
pub(crate) async fn leader_of(
    broker: &Broker,
    topic: &str,
    queue_id: i32,
) -> Result<String, Refusal> {
    let route = route(broker, &broker.config.load_full().nameservers, topic).await;
    if broker.state.scaling.is_closed(topic) {
        let open = route
            .into_iter()
            .flat_map(|it| it.queue_datas)
            .find(|it| protocol::perm::may_write(it.perm));
        return open
            .map(|it| it.broker_name)
            .ok_or_else(|| failed(format!("topic {topic} has no writable queue")));
    }
    let mappings = route.and_then(|it| it.topic_queue_mapping_by_broker).unwrap_or_default();
    let claims = mappings.into_values().filter(|it| it.curr_id_map.contains_key(&queue_id));
    let leader = claims.max_by_key(|it| it.epoch).map(|it| it.bname);
    leader.ok_or_else(|| failed(format!("queue {queue_id} of topic {topic} has no leader")))
}
