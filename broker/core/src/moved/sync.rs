//! Keeps the earlier brokers of a queue informed, and removes segments whose messages have expired.
//!
//! Groups that pop read each segment from its own broker, so the earlier brokers tell the leader how far these groups
//! are. The leader reports each group's offset in the whole queue. From it, each broker shows the lag in its own
//! segments, and lets ordered groups continue.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_state::error::{failed, invalid};
use broker_state::events::Event;
use broker_state::segments;
use broker_state::topics::Topic;
use protocol::body::LogicQueueMappingItem;
use protocol::name;
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::progress::Progress;
use super::{handover, peers};
use crate::access::permit::takes_super;
use crate::answer::body;
use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::consume::readable::Readable;
use crate::consume::subscribed;

/// A report is repeated after this time even if nothing has changed, because messages expire.
const REPEAT: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    topic: String,
    queue_id: i32,
    segments: Vec<LogicQueueMappingItem>,
    /// The offset of each consumer group in the whole queue.
    offsets: BTreeMap<String, i64>,
    /// The offsets were set by a user, so they also move groups back that pop.
    #[serde(default)]
    is_reset: bool,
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
    let broker = context.broker;
    let report = context.body::<Report>()?;
    let Report { topic, queue_id, .. } = &report;
    let _deciding = broker.deciding.lock();
    stop_leading(broker, &report)?;
    let Some(queue) = broker.store.find_queue(topic, *queue_id) else {
        return body(&Reply::default());
    };
    let known = broker.topic(topic)?;
    let end = broker.store.max_offset(queue);
    let mut events = Vec::new();
    for (group, offset) in &report.offsets {
        name::check_group(group).map_err(invalid)?;
        subscribed::record_start(broker, group, topic);
        let progress = Progress { broker, topic: &known, queue_id: *queue_id, group };
        let offset = end.min(*offset).max(0);
        if progress.is_popping() && !report.is_reset {
            progress.advance_ledger(offset)?;
        } else if progress.committed() != Some(offset) || progress.is_popping() {
            events.extend(progress.events(offset));
        }
    }
    if !events.is_empty() {
        broker.record(&events)?;
    }
    let with_offset = |group: String| {
        let progress = Progress { broker, topic: &known, queue_id: *queue_id, group: &group };
        let offset = progress.committed().filter(|_| progress.is_popping())?;
        Some((group, offset))
    };
    let popped = broker.state.pops.groups_of(topic).into_iter().filter_map(with_offset).collect();
    body(&Reply { min_offset: Readable::new(broker, queue).min_offset(), popped })
}

/// On the leader, puts a group at an offset on all brokers of a moved queue. It blocks.
pub fn reset(progress: Progress<'_>, offset: i64) -> Result<(), Refusal> {
    let Progress { broker, topic, queue_id, group } = progress;
    let report = Report {
        topic: topic.name.to_string(),
        queue_id,
        segments: topic.segments(queue_id).to_vec(),
        offsets: [(group.to_owned(), offset)].into(),
        is_reset: true,
    };
    tokio::runtime::Handle::current().block_on(async {
        let _turn = broker.report_turn.acquire().await.expect("it is never closed");
        for (earlier, end) in earlier_brokers(topic, queue_id) {
            let code = RequestCode::SyncMovedQueues;
            let outcome = peers::exchange::<Reply>(broker, earlier, code, &report).await;
            // A broker whose messages are all skipped learns of that from a later report.
            if offset < end {
                outcome?;
            }
        }
        broker.record(&progress.events(offset)).map(drop)
    })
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
    let mut sealed = mapping.clone();
    sealed.hosted_queues.insert(*queue_id, given.clone());
    sealed.keep_origins(|queue| mapping.origin(queue));
    broker.record(&[Event::StaticTopic(sealed)])?;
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
            let Ok(topics) = spawn_blocking(list).await else { return };
            self.topics = Some((generation, topics));
        }
        self.sent.retain(|_, (_, at)| at.elapsed() < REPEAT);
        let topics = self.topics.as_ref().map(|(_, topics)| topics.clone()).unwrap_or_default();
        let failed_before = std::mem::take(&mut self.failing);
        for topic in topics {
            let mut expired = BTreeMap::new();
            let led = topic.mapping.iter().flat_map(|it| it.led_queues()).map(|it| it.0);
            let of_queue = |id| {
                let earlier = earlier_brokers(&topic, id).into_iter();
                earlier.map(move |(group, end)| (id, group.to_owned(), end))
            };
            let earlier: Vec<_> = led.flat_map(of_queue).collect();
            for (queue_id, group, end) in earlier {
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
        let _turn = broker.report_turn.acquire().await.expect("it is never closed");
        let name = &*topic.name;
        let items = topic.segments(queue_id);
        let mut offsets = BTreeMap::new();
        for consumer in broker.state.offsets.groups_of(name) {
            let progress = Progress { broker, topic, queue_id, group: &consumer };
            progress.pass_other_segments()?;
            let Some(offset) = progress.whole() else { continue };
            offsets.insert(consumer, offset.min(end));
        }
        let segments = items.to_vec();
        let is_reset = false;
        let report = Report { topic: name.to_owned(), queue_id, segments, offsets, is_reset };
        let key = (topic.name.clone(), queue_id, group.to_owned());
        // A group that has not finished the segments may be popping them.
        let is_finished = report.offsets.values().all(|offset| *offset == end);
        if is_finished && self.sent.get(&key).is_some_and(|(sent, _)| *sent == report) {
            return Ok(None);
        }
        let reply: Reply =
            peers::exchange(broker, group, RequestCode::SyncMovedQueues, &report).await?;
        let _deciding = broker.deciding.lock();
        // If the queue has moved on meanwhile, this broker no longer knows where its segments end.
        if broker.topic(name)?.segments(queue_id) != items {
            return Ok(None);
        }
        for (consumer, popped) in &reply.popped {
            let progress = Progress { broker, topic, queue_id, group: consumer };
            let Some(reported) = report.offsets.get(consumer).copied().filter(|it| *it < end)
            else {
                continue;
            };
            let offset = segments::pass(items, group, reported, *popped);
            // A commit during the exchange is newer than the reply.
            if offset == reported || progress.whole() != Some(reported) {
                continue;
            }
            if progress.is_popping() {
                progress.set_floor(offset)?;
                progress.pass_other_segments()?;
            } else {
                broker.record(&progress.events(offset))?;
            }
        }
        self.sent.insert(key, (report, clock::instant()));
        Ok(Some(reply.min_offset))
    }
}

/// The other broker groups that have segments of a queue, each with the end of its last one.
pub fn earlier_brokers(topic: &Topic, queue_id: i32) -> BTreeMap<&str, i64> {
    let others = segments::decided(topic.segments(queue_id)).filter(|it| !topic.is_own(it));
    others.map(|segment| (segment.broker, segment.end)).collect()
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
                broker
                    .store
                    .find_queue(&topic.name, queue_id)
                    .map(|it| Readable::new(broker, it).min_offset())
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
    let mut rest = mapping.clone();
    for (queue_id, count) in counts {
        rest.hosted_queues.entry(queue_id).or_default().drain(..count);
    }
    rest.keep_origins(|queue| mapping.origin(queue));
    broker.record(&[Event::StaticTopic(rest)])?;
    info!(topic = &*topic.name, "removed expired segments of a static topic");
    Ok(())
}
