//! Keeps the earlier brokers of a queue informed, and removes segments whose messages have expired.
//!
//! The leader reports the offsets of groups that pull, so that each broker shows the lag in its own segments. Groups
//! that pop read each segment from its own broker, so their offsets travel in the other direction.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::body::LogicQueueMappingItem;
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::clock;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::{handover, peers};
use crate::access::requests::takes_super;
use crate::admin::body;
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::error::failed;
use crate::state::events::Event;
use crate::state::segments;
use crate::state::topics::Topic;

/// A report is repeated after this time even if nothing has changed, because messages expire.
const REPEAT: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    topic: String,
    queue_id: i32,
    segments: Vec<LogicQueueMappingItem>,
    /// The committed offset of each consumer group.
    offsets: BTreeMap<String, i64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Reply {
    min_offset: i64,
    /// The committed offset of each group that pops the queue on the earlier broker.
    popped: BTreeMap<String, i64>,
}

/// Code 300091, on an earlier broker.
pub fn receive(context: &Context<'_>) -> Outcome {
    takes_super(context, peers::SUPER_ONLY)?;
    let (broker, report) = (context.broker, context.body::<Report>()?);
    let Report { topic, queue_id, .. } = &report;
    let _deciding = broker.deciding.lock();
    stop_leading(broker, &report)?;
    let Some(queue) = broker.store.find_queue(topic, *queue_id) else {
        return body(&Reply::default());
    };
    let (offsets, end) = (&broker.state.offsets, broker.store.max_offset(queue));
    let is_popping = |group: &str| broker.state.pops.next(group, topic, *queue_id).is_some();
    let mut events = Vec::new();
    for (group, offset) in &report.offsets {
        let (offset, known) = (end.min(*offset).max(0), offsets.committed(group, topic, *queue_id));
        if Some(offset) > known || Some(offset) < known && !is_popping(group) {
            let (group, topic) = (group.clone(), topic.clone());
            events.push(Event::Offset { group, topic, queue_id: *queue_id, offset });
        }
    }
    if !events.is_empty() {
        broker.record(&events)?;
    }
    let popping = broker.state.pops.groups_of(topic).into_iter().filter(|group| is_popping(group));
    let with_offset = |group: String| {
        let offset = offsets.committed(&group, topic, *queue_id)?;
        Some((group, offset))
    };
    let popped = popping.filter_map(with_offset).collect();
    body(&Reply { min_offset: broker.store.min_offset(queue), popped })
}

/// Seals a queue that this broker still leads, because a failover or a restore has lost the record of its move.
fn stop_leading(broker: &Broker, report: &Report) -> Result<(), Refusal> {
    let Report { topic, queue_id, segments: given, .. } = report;
    let known = broker.topic(topic)?;
    let mapping = known.mapping.as_deref();
    let mapping = mapping.ok_or_else(|| failed(format!("topic {topic} is not a static topic")))?;
    let Some(own) = mapping.led_segment(*queue_id) else { return Ok(()) };
    segments::check(given).map_err(failed)?;
    if given.last().is_none_or(|last| last.r#gen <= own.r#gen || last.bname == mapping.bname) {
        return Err(failed(format!(
            "queue {queue_id} of topic {topic} has returned to this broker"
        )));
    }
    let mut mapping = mapping.clone();
    mapping.hosted_queues.insert(*queue_id, given.clone());
    broker.record(&[Event::StaticTopic(mapping)])?;
    warn!(
        topic,
        queue_id, "this broker had lost the record that a queue moved, and no longer leads it"
    );
    handover::apply_to_store(broker, &*broker.topic(topic)?)
}

/// The leader's side.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    /// The topics with moved queues, and the generation of the topic table in which they were found.
    topics: Option<(u64, Vec<Arc<Topic>>)>,
    /// The last report for each topic, queue and earlier broker.
    sent: HashMap<(Arc<str>, i32, String), (Report, Instant)>,
    /// The broker groups that failed in the last round. Each failure is logged once.
    failing: BTreeSet<String>,
}

impl Reporter {
    pub(super) async fn round(&mut self, broker: &Arc<Broker>) {
        let generation = broker.state.topics.generation();
        if self.topics.as_ref().is_none_or(|(known, _)| *known != generation) {
            let table = broker.state.topics.clone();
            let list =
                move || table.special().into_iter().filter(|it| it.has_moved_queues()).collect();
            let Ok(topics) = tokio::task::spawn_blocking(list).await else { return };
            self.topics = Some((generation, topics));
        }
        self.sent.retain(|_, (_, at)| at.elapsed() < REPEAT);
        let topics = self.topics.as_ref().map(|(_, topics)| topics.clone()).unwrap_or_default();
        let failed_before = std::mem::take(&mut self.failing);
        for topic in topics {
            let mut expired = BTreeMap::new();
            for (queue_id, group, end) in earlier_brokers(&topic) {
                if self.failing.contains(&group) {
                    continue;
                }
                match self.report(broker, &topic, queue_id, &group, end).await {
                    Ok(min) => expired.extend(min.map(|min| ((queue_id, group), min))),
                    Err(error) => {
                        if !failed_before.contains(&group) {
                            warn!(topic = &*topic.name, %error, "cannot reach the earlier segments of a moved queue");
                        }
                        self.failing.insert(group);
                    }
                }
            }
            if let Err(error) = remove_expired(broker, &topic, &expired) {
                warn!(topic = &*topic.name, %error, "cannot remove expired segments of a static topic");
            }
        }
    }

    /// Sends a report if one is due, and then returns the first offset that `group` still stores.
    async fn report(
        &mut self,
        broker: &Broker,
        topic: &Topic,
        queue_id: i32,
        group: &str,
        end: i64,
    ) -> Result<Option<i64>, Refusal> {
        let (name, items, state) = (&*topic.name, topic.segments(queue_id), &broker.state);
        let own_start = items.last().map_or(0, |last| last.logic_offset);
        let (mut offsets, mut pop_waits) = (BTreeMap::new(), false);
        for consumer in state.offsets.groups_of(name) {
            let Some(offset) = state.offsets.committed(&consumer, name, queue_id) else { continue };
            let is_popping = state.pops.next(&consumer, name, queue_id).is_some();
            pop_waits |= is_popping && offset < end;
            // An unordered pop starts at the leader's segment, which says nothing about the earlier ones.
            if !is_popping || offset < own_start {
                offsets.insert(consumer, offset.min(end));
            }
        }
        let report = Report { topic: name.to_owned(), queue_id, segments: items.to_vec(), offsets };
        let key = (topic.name.clone(), queue_id, group.to_owned());
        if !pop_waits && self.sent.get(&key).is_some_and(|(sent, _)| *sent == report) {
            return Ok(None);
        }
        let reply: Reply =
            peers::exchange(broker, group, RequestCode::SyncMovedQueues, &report).await?;
        self.sent.insert(key, (report, clock::instant()));
        let advanced = reply.popped.into_iter().filter_map(|(consumer, popped)| {
            let known = state.offsets.committed(&consumer, name, queue_id)?;
            let segment = segments::find(items, known).filter(|it| it.broker == group)?;
            let (offset, topic) = (popped.min(segment.end), name.to_owned());
            (offset > known).then_some(Event::Offset { group: consumer, topic, queue_id, offset })
        });
        let events: Vec<_> = advanced.collect();
        if !events.is_empty() {
            broker.record(&events)?;
        }
        Ok(Some(reply.min_offset))
    }
}

/// For each queue that this broker leads, the other broker groups that have segments, with the end of their last one.
fn earlier_brokers(topic: &Topic) -> Vec<(i32, String, i64)> {
    let mut ends = BTreeMap::new();
    for (queue_id, _) in topic.mapping.iter().flat_map(|mapping| mapping.led_queues()) {
        for segment in segments::decided(topic.segments(queue_id)).filter(|it| !topic.is_own(it)) {
            ends.insert((queue_id, segment.broker), segment.end);
        }
    }
    ends.into_iter().map(|((queue_id, group), end)| (queue_id, group.to_owned(), end)).collect()
}

/// Removes the oldest segments that have no messages left. `mins` has first offsets by queue and broker group.
fn remove_expired(
    broker: &Broker,
    topic: &Arc<Topic>,
    mins: &BTreeMap<(i32, String), i64>,
) -> Result<(), Refusal> {
    let Some(mapping) = topic.mapping.as_deref() else { return Ok(()) };
    let expired = |queue_id: i32| {
        let is_expired = |segment: &segments::Segment<'_>| {
            let min = if topic.is_own(segment) {
                broker.store.find_queue(&topic.name, queue_id).map(|it| broker.store.min_offset(it))
            } else {
                mins.get(&(queue_id, segment.broker.to_owned())).copied()
            };
            segment.end < i64::MAX && min >= Some(segment.end)
        };
        let count = segments::decided(topic.segments(queue_id)).take_while(is_expired).count();
        (count > 0).then_some((queue_id, count))
    };
    let counts: Vec<_> =
        mapping.led_queues().filter_map(|(queue_id, _)| expired(queue_id)).collect();
    if counts.is_empty() {
        return Ok(());
    }
    let _deciding = broker.deciding.lock();
    if !Arc::ptr_eq(&broker.topic(&topic.name)?, topic) {
        return Ok(());
    }
    let mut mapping = mapping.clone();
    for (queue_id, count) in counts {
        mapping.hosted_queues.entry(queue_id).or_default().drain(..count);
    }
    broker.record(&[Event::StaticTopic(mapping)])?;
    info!(topic = &*topic.name, "removed expired segments of a static topic");
    Ok(())
}
