//! Reads of a moved queue that need its earlier segments: pulls, the first offset, and offsets by time.

use std::collections::BTreeSet;

use broker_state::error::unreadable;
use broker_state::segments::{self, Segment};
use broker_state::topics::Topic;
use protocol::body::LogicQueueMappingItem;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::offset::{
    GetEarliestMsgStoretime, GetMinOffset, QueryConsumerOffset, SearchOffset,
};
use protocol::header::pull::{BRINGS_SUBSCRIPTION, PullMessage, PullMessageReply, WANTS_BATCHES};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::Request;
use protocol::whole_batch;
use store::Boundary;

use super::peers::{self, unavailable};
use crate::broker::Broker;
use crate::consume::readable::Readable;

/// A header field of FerroMQ. With `true`, a broker answers from its own segments, even if it does not lead the queue.
const OWN_SEGMENTS: &str = "ownSegments";
/// The consumer group of forwarded pulls. Every broker has it.
const GROUP: &str = "TOOLS_CONSUMER";
const GROUP_WITHOUT_OFFSETS: &str = "CID_RMQ_SYS_NEW_GROUP";

/// Whether a request asks only for the segments of the broker that receives it.
pub fn is_forwarded(request: &Command<'_>) -> bool {
    request.fields.get(OWN_SEGMENTS) == Some("true")
}

pub fn forwarded<R: Request>(header: &R) -> Command<'static> {
    let mut request = Command::request(R::CODE.to_wire(), header);
    request.fields = Fields::of(header).with(OWN_SEGMENTS, "true");
    request
}

/// The result of a pull from an earlier segment.
#[derive(Debug)]
pub(crate) struct Pulled {
    /// The records; empty if none matched, or if they have expired.
    pub(crate) records: Vec<u8>,
    pub(crate) next_offset: i64,
    pub(crate) min_offset: i64,
}

/// Pulls from the broker group `group`, whose segment ends at `end`. The request must have its filter.
pub(crate) async fn pull(
    broker: &Broker,
    group: &str,
    end: i64,
    mut request: PullMessage,
) -> Result<Pulled, Refusal> {
    request.consumer_group = GROUP.to_owned();
    request.sys_flag = BRINGS_SUBSCRIPTION | (request.sys_flag & WANTS_BATCHES);
    let reply = peers::call(broker, group, forwarded(&request)).await?;
    let code = match ReplyCode::from_wire(reply.code) {
        Some(
            code @ (ReplyCode::Success
            | ReplyCode::PullNotFound
            | ReplyCode::PullRetryImmediately
            | ReplyCode::PullOffsetMoved),
        ) => code,
        _ => return Err(unavailable(group, reply.remark.unwrap_or_default())),
    };
    let header: PullMessageReply = reply.fields.read().map_err(|it| unavailable(group, it))?;
    if header.next_begin_offset <= request.queue_offset {
        // Skipping to the next segment would lose messages if a replica that is behind has answered.
        return Err(unavailable(
            group,
            format_args!(
                "its part of queue {} of topic {} ends at offset {}, not at {end}. If these messages are lost, run \
                 `ferromq topic move {} --forget {group}`",
                request.queue_id, request.topic, header.max_offset, request.topic
            ),
        ));
    }

    let mut records = if code == ReplyCode::Success { reply.body.to_vec() } else { Vec::new() };
    if request.sys_flag & WANTS_BATCHES == 0 {
        // The other broker sends RocketMQ's batches whole if it has release 0.5.0, or if the request is a Java client's.
        let opened = whole_batch::open_from(records.into(), request.queue_offset);
        records = opened.map_err(|error| unavailable(group, error))?.into();
    }
    Ok(Pulled {
        records,
        next_offset: header.next_begin_offset.min(end),
        min_offset: header.min_offset,
    })
}

/// All segments of a queue that this broker leads. The methods block, so they belong on the blocking pool.
#[derive(Debug, Clone, Copy)]
pub struct WholeQueue<'a> {
    broker: &'a Broker,
    topic: &'a Topic,
    queue_id: i32,
    items: &'a [LogicQueueMappingItem],
}

impl<'a> WholeQueue<'a> {
    /// `None` unless this broker leads the queue and other brokers have earlier segments of it.
    pub fn of(broker: &'a Broker, topic: &'a Topic, queue_id: i32) -> Option<Self> {
        let items = topic.segments(queue_id);
        (items.len() > 1 && topic.leads(queue_id)).then_some(Self {
            broker,
            topic,
            queue_id,
            items,
        })
    }

    pub fn min_offset(self) -> Result<i64, Refusal> {
        Ok(self.oldest()?.1)
    }

    /// Whether the segments on the other brokers count as recent there.
    pub(crate) fn is_recent_elsewhere(self) -> Result<bool, Refusal> {
        let others = segments::decided(self.items).filter(|it| !self.topic.is_own(it));
        // A broker answers 0 for a group without an offset only if the queue is recent.
        let request = QueryConsumerOffset {
            consumer_group: GROUP_WITHOUT_OFFSETS.to_owned(),
            topic: self.topic.name.to_string(),
            queue_id: self.queue_id,
            set_zero_if_not_found: None,
        };
        for other in others.map(|it| it.broker).collect::<BTreeSet<_>>() {
            let calling = peers::call(self.broker, other, forwarded(&request));
            let reply = tokio::runtime::Handle::current().block_on(calling)?;
            if reply.code == ReplyCode::QueryNotFound.to_wire() {
                return Ok(false);
            }
            remoting::pool::successful(reply).map_err(|error| unavailable(other, error))?;
        }
        Ok(true)
    }

    /// The store time of the oldest message, or -1 if there is none.
    pub(crate) fn earliest_store_time(self) -> Result<i64, Refusal> {
        let (segment, _) = self.oldest()?;
        if self.topic.is_own(&segment) {
            let time = self.broker.store.earliest_store_time(self.local()?);
            return Ok(time.map_err(unreadable)?.unwrap_or(-1));
        }
        let topic = self.topic.name.to_string();
        let queue_id = self.queue_id;
        Ok(self.ask(&segment, &GetEarliestMsgStoretime { topic, queue_id })?.timestamp)
    }

    pub fn offset_by_time(self, time_ms: i64, boundary: Boundary) -> Result<i64, Refusal> {
        if boundary == Boundary::Upper {
            let after = self.offset_by_time(time_ms.saturating_add(1), Boundary::Lower)?;
            let last = segments::before(self.items, after).unwrap_or(after);
            return Ok(last.max(self.min_offset()?));
        }
        let found = self.first_match(|segment| {
            if self.topic.is_own(segment) {
                let found = Readable::of(self.broker, self.topic, self.local()?)
                    .offset_by_time(time_ms, boundary);
                return found.map_err(unreadable);
            }
            let request = SearchOffset {
                topic: self.topic.name.to_string(),
                lite_topic: None,
                queue_id: self.queue_id,
                timestamp: time_ms,
                boundary_type: None,
            };
            Ok(self.ask(segment, &request)?.offset)
        });
        Ok(found?.1)
    }

    /// The first segment that still has messages, and the offset of its first message.
    fn oldest(self) -> Result<(Segment<'a>, i64), Refusal> {
        self.first_match(|segment| {
            if self.topic.is_own(segment) {
                return Ok(Readable::of(self.broker, self.topic, self.local()?).min_offset());
            }
            let topic = self.topic.name.to_string();
            let queue_id = self.queue_id;
            Ok(self.ask(segment, &GetMinOffset { topic, queue_id })?.offset)
        })
    }

    /// The first segment for which `offset_in` returns an offset before its end.
    fn first_match(
        self,
        offset_in: impl Fn(&Segment<'a>) -> Result<i64, Refusal>,
    ) -> Result<(Segment<'a>, i64), Refusal> {
        for segment in segments::decided(self.items) {
            let offset = offset_in(&segment)?.max(segment.start);
            if offset < segment.end {
                return Ok((segment, offset));
            }
        }
        Err(broker_state::error::defect())
    }

    fn local(self) -> Result<store::QueueRef, Refusal> {
        self.topic.queue(&self.broker.store, self.queue_id)
    }

    fn ask<R: Request>(self, segment: &Segment<'_>, header: &R) -> Result<R::Reply, Refusal> {
        let asking = peers::ask(self.broker, segment.broker, forwarded(header));
        let reply = tokio::runtime::Handle::current().block_on(asking)?;
        reply.fields.read().map_err(|error| unavailable(segment.broker, error))
    }
}
