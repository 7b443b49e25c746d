//! A topic with its partitions, and the rules by which its partition table follows the route. It
//! does no I/O.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use backend::route::Route;
use kafka_protocol::error::ResponseError;
use protocol::attributes::{self, MAX_MESSAGE_BYTES};
use protocol::body::TopicConfig;
use protocol::kafka::codec::Codec;
use protocol::kafka::leader_epochs::LeaderEpochs;
use protocol::kafka::{EarlierQueue, TopicRecord, producer_state};
use worker::Queue;

use crate::error::Refusal;

/// A search by time always allows for timestamps that are this far ahead of the store time.
const LEAD_MIN_MS: i64 = 10_000;
/// Limit (Kafka): Time by which a timestamp can be in the future, and still be found by every search
/// by time. Kafka 4 refuses later timestamps by default.
const LEAD_MAX_MS: i64 = 3_600_000;

#[derive(Debug)]
pub struct Topic {
    /// The stored name.
    pub name: String,
    pub kafka_name: String,
    pub id: u128,
    pub partitions: Vec<Partition>,
    pub settings: BTreeMap<String, String>,
    /// The configuration on one of its brokers.
    pub config: TopicConfig,
    pub is_static: bool,
    /// The broker groups that have recently lost a partition, with the time. A group that has left
    /// has no name.
    pub former: Vec<(Option<String>, i64)>,
    /// A search by time begins this much earlier, for producers whose clocks are ahead.
    pub lead_ms: i64,
    pub epochs: Option<LeaderEpochs>,
}

/// A partition that is online, as the destination of a batch.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    pub topic: &'a Topic,
    pub partition: i32,
    pub queue: &'a Queue,
}

#[derive(Debug)]
pub struct Partition {
    pub queue: Queue,
    pub state: State,
    /// The queues that a retirement has closed, oldest first, each with the offset at which the
    /// next one begins.
    pub earlier: Vec<(Queue, i64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Online,
    /// Its broker group has no master, or the queue is moving.
    Offline,
    /// An operator has removed the queue. The partition stays, so that the others keep their
    /// numbers.
    Removed,
}

/// Whether each broker group of the cluster has a master.
pub type Groups = BTreeMap<String, bool>;

impl Topic {
    pub fn new(record: TopicRecord, config: TopicConfig, route: &Route, groups: &Groups) -> Self {
        let name = config.topic_name.clone();
        let is_static = !route.leaders.is_empty();
        let partition = |(broker, id): (String, i32)| {
            let state = match route.holder(&broker) {
                Some(_) if route.leader(id) == Some(&broker) => State::Online,
                _ if is_static => State::Offline,
                Some(holder) if id < holder.read_queues => State::Online,
                _ if config.is_compacted() || groups.get(&broker) == Some(&false) => State::Offline,
                _ => State::Removed,
            };
            Partition {
                queue: Queue { topic: name.clone(), broker, id },
                state,
                earlier: Vec::new(),
            }
        };

        let mut partitions: Vec<_> = record.partitions.into_iter().map(partition).collect();
        for EarlierQueue { partition, broker, queue: id, end } in record.earlier {
            let exists = route.holder(&broker).is_some() || groups.get(&broker) == Some(&false);
            let Some(current) = partitions.get_mut(partition).filter(|_| exists) else { continue };
            // The table names the new queue before the route has it.
            if current.state == State::Removed {
                current.state = State::Offline;
            }
            if end > 0 {
                current.earlier.push((Queue { topic: name.clone(), broker, id }, end));
            }
        }

        let exists = |group: &String| groups.contains_key(group) || route.holder(group).is_some();
        let former = |(group, at_ms)| (Some(group).filter(exists), at_ms);
        Self {
            partitions,
            former: record.former.into_iter().map(former).collect(),
            id: u128::from_str_radix(&record.id, 16).unwrap_or(0),
            kafka_name: record.name,
            settings: record.settings,
            lead_ms: record.lead_ms.unwrap_or(LEAD_MIN_MS),
            epochs: record.leader_epochs,
            name,
            config,
            is_static,
        }
    }

    /// The queue of a partition that is online.
    pub fn queue(&self, partition: i32) -> Result<&Queue, Refusal> {
        let name = &self.kafka_name;
        let Some(Partition { queue, state, .. }) = self.partitions.get(partition as usize) else {
            let message = format!("the topic `{name}` has no partition {partition}");
            return Err(Refusal::new(ResponseError::UnknownTopicOrPartition, message));
        };
        let Queue { broker, id, .. } = queue;
        match state {
            State::Online => Ok(queue),
            State::Offline => {
                Err(Refusal::unavailable(format!("queue {id} on {broker} has no master")))
            }
            State::Removed => Err(Refusal::new(
                ResponseError::PolicyViolation,
                format!(
                    "partition {partition} was queue {id} on {broker}, which was removed; restore \
                     it with `ferromq topic update`, or use other partitions"
                ),
            )),
        }
    }

    pub fn earlier(&self, partition: i32) -> &[(Queue, i64)] {
        self.partitions.get(partition as usize).map_or(&[], |found| found.earlier.as_slice())
    }

    /// The queue that has an offset of a partition.
    pub(crate) fn queue_at(&self, partition: i32, offset: i64) -> Result<&Queue, Refusal> {
        let earlier = self.earlier(partition).iter().find(|(_, end)| offset < *end);
        earlier.map_or_else(|| self.queue(partition), |(queue, _)| Ok(queue))
    }

    /// The leader epoch of all partitions, or -1 if the topic has none.
    pub fn leader_epoch(&self) -> i32 {
        self.epochs.as_ref().map_or(-1, |epochs| epochs.current)
    }

    /// Refuses a client that knows another epoch. After an earlier one, it must check its position.
    pub fn check_epoch(&self, known: i32) -> Result<(), Refusal> {
        let current = self.leader_epoch();
        let code = match known.cmp(&current) {
            _ if known < 0 || current < 0 => return Ok(()),
            Ordering::Equal => return Ok(()),
            Ordering::Less => ResponseError::FencedLeaderEpoch,
            Ordering::Greater => ResponseError::UnknownLeaderEpoch,
        };
        Err(Refusal::new(code, format!("the leader epoch is {current}, not {known}")))
    }

    /// The epoch that the master of a broker group must have to serve this topic.
    pub(crate) fn master_epoch(&self, group: &str) -> Option<i32> {
        self.epochs.as_ref()?.masters.get(group).copied()
    }

    pub fn is_removed(&self, partition: i32) -> bool {
        self.partitions.get(partition as usize).is_some_and(|found| found.state == State::Removed)
    }

    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str)
    }

    /// The topic's limit for a batch as it was sent. Only the record has it if a broker lacks the
    /// attribute.
    pub(crate) fn batch_bytes_max(&self) -> Option<usize> {
        let limit = |of| attributes::number(of, MAX_MESSAGE_BYTES);
        limit(&self.config.attributes).or_else(|| limit(&self.settings))?.try_into().ok()
    }

    /// The lead that the topic must record for a batch with these earliest and latest timestamps,
    /// unless it has enough. It is doubled, so that a clock that drifts changes it seldom.
    pub(crate) fn needed_lead_ms(&self, min_ms: i64, max_ms: i64, now_ms: i64) -> Option<i64> {
        let lead_ms = max_ms.saturating_sub(now_ms).min(LEAD_MAX_MS);
        let is_searched = min_ms.saturating_sub(now_ms) <= LEAD_MAX_MS;
        (is_searched && lead_ms > self.lead_ms).then(|| LEAD_MAX_MS.min(2 * lead_ms))
    }

    /// The codec that `compression.type` prescribes. Without one, batches keep their producer's.
    pub(crate) fn codec(&self) -> Option<Codec> {
        let name = self.setting("compression.type").filter(|name| *name != "producer")?;
        Some(Codec::named(Some(name)))
    }

    pub fn has_append_time(&self) -> bool {
        self.setting("message.timestamp.type") == Some("LogAppendTime")
    }
}

/// Adds new queues to a table, and follows those that have moved. No partition ever changes its
/// number.
pub fn follow(record: &mut TopicRecord, route: &Route, is_compacted: bool, now_ms: i64) {
    record.former.retain(|_, at_ms| now_ms - *at_ms < producer_state::EXPIRY_MS);
    let leaders = match route.readable_first().next() {
        _ if !route.leaders.is_empty() => route.leaders.clone(),
        Some(holder) if is_compacted => {
            vec![holder.readable.then(|| holder.broker.clone()); holder.read_queues as usize]
        }
        _ => {
            for holder in &route.brokers {
                record.add_queues(&holder.broker, holder.read_queues);
            }
            return;
        }
    };

    for (id, leader) in (0..).zip(leaders) {
        match (record.partitions.get_mut(id as usize), leader) {
            (None, leader) => record.partitions.push((leader.unwrap_or_default(), id)),
            (Some((group, _)), Some(leader)) if *group != leader => {
                let previous = std::mem::replace(group, leader);
                record.former.extend((!previous.is_empty()).then_some((previous, now_ms)));
            }
            _ => {}
        }
    }
}
