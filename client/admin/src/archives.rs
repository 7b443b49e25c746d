//! The stored definitions of archives, and their events on a broker group. No proxy is needed to read them.

pub(crate) mod losses;
pub mod retention;

use std::collections::BTreeMap;

use protocol::archives::{self, Part};
use protocol::body::{MessageQueue, TopicConfig};
use protocol::retention::Retention;
use serde::Deserialize;
use serde_json::Value;

use crate::cluster::BrokerQueue;
use crate::error::Error;
use crate::scaling::group::Group;
use crate::scan::QueueRange;
use crate::stored::{Definitions, Stored};
use retention::HOUR_MS;

/// The fields of an archive's record that decide where its events are.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Archive {
    pub name: String,
    bus: String,
    pattern: Option<Value>,
    expr: Option<String>,
    retention_days: i64,
    from_ms: Option<i64>,
    copy_topic: Option<String>,
    pub created_ms: i64,
    pub moved: Vec<Part>,
    #[serde(skip)]
    pub bus_topic: String,
}

impl Archive {
    pub fn all(stored: &Definitions) -> Result<Vec<Self>, Error> {
        let topics = bus_topics(stored)?;
        let complete = |Stored::<Self> { record, .. }| {
            let bus_topic = topics.get(&record.bus).unwrap_or(&record.bus).clone();
            Self { bus_topic, ..record }
        };
        Ok(stored.of_kind("archive")?.into_iter().map(complete).collect())
    }

    /// The archives that have a retention.
    pub fn retaining(stored: &Definitions) -> Result<Vec<Self>, Error> {
        Ok(Self::all(stored)?.into_iter().filter(|it| it.retention_hours() > 0).collect())
    }

    /// Like [`Self::retaining`], or `None` while the definitions are being moved. The messages of their buses cannot be
    /// adopted, because an archive would copy them again from the new queues.
    pub(crate) async fn of_cluster(any: &Group) -> Result<Option<Vec<Self>>, Error> {
        let stored = Definitions::read(&any.cluster, &any.cluster.info().await?).await?;
        (!stored.is_unreadable).then(|| Self::retaining(&stored)).transpose()
    }

    /// The topic with the events that have not moved.
    pub fn topic(&self) -> &str {
        self.copy_topic.as_deref().unwrap_or(&self.bus_topic)
    }

    /// Whether a topic stores events of this archive.
    pub(crate) fn is_in(&self, topic: &str) -> bool {
        self.topic() == topic || self.moved.iter().any(|it| it.topic == topic)
    }

    /// It is 0 if the archive is only a pattern over its bus.
    pub fn retention_hours(&self) -> i64 {
        self.retention_days.saturating_mul(24)
    }

    /// Whether the archive has its events in this topic, for at least the topic's own retention time.
    pub(crate) fn covers(&self, config: &TopicConfig) -> bool {
        let own_ms = Retention::of(&config.attributes).time_ms(0);
        let archived_ms = self.retention_hours().saturating_mul(HOUR_MS);
        self.topic() == config.topic_name && own_ms.is_some_and(|own_ms| own_ms <= archived_ms)
    }

    /// Whether a count of stored messages includes no events that the filter leaves out.
    pub(crate) fn is_exact(&self) -> bool {
        self.copy_topic.is_some() || (self.pattern.is_none() && self.expr.is_none())
    }

    fn oldest_ms(&self, now_ms: i64) -> i64 {
        let kept_ms = self.retention_hours().saturating_mul(HOUR_MS);
        let expiry_ms = if kept_ms > 0 { now_ms.saturating_sub(kept_ms) } else { 0 };
        expiry_ms.max(self.from_ms.unwrap_or(0))
    }

    /// The offsets of the archive's events in each queue of one of its topics on a group.
    pub async fn events(
        &self,
        group: &Group,
        topic: &str,
        now_ms: i64,
    ) -> Result<Vec<QueueRange>, Error> {
        let cluster = &group.cluster;
        let mut found = Vec::new();
        for mut queue in queues(group, topic).await? {
            if !archives::is_moved(topic) {
                queue = queue.without_moved(cluster, &self.moved).await?;
            }
            found.push(queue.within(cluster, self.oldest_ms(now_ms)..=i64::MAX, true).await?);
        }
        Ok(found)
    }

    /// The offsets in each queue of the bus on a group that have yet to be examined for copying.
    pub async fn waiting(&self, group: &Group, now_ms: i64) -> Result<Vec<QueueRange>, Error> {
        let Some(topic) = &self.copy_topic else { return Ok(Vec::new()) };
        let checkpoints = archives::checkpoint_topic(topic, &group.name);
        let mut found = Vec::new();
        for mut queue in queues(group, &self.bus_topic).await? {
            let stored = group.get(&checkpoints, &queue.place.queue.queue_id.to_string()).await?;
            let checkpoint = stored.and_then(|it| serde_json::from_slice::<Value>(&it.1).ok());
            let next = checkpoint.and_then(|it| it["next"].as_i64()).unwrap_or(0);
            queue.offsets.start = queue.offsets.start.max(next);
            let times = self.oldest_ms(now_ms)..=i64::MAX;
            found.push(queue.within(&group.cluster, times, false).await?);
        }
        Ok(found)
    }
}

/// The topic of each bus, including the default bus, which needs no record.
pub(crate) fn bus_topics(stored: &Definitions) -> Result<BTreeMap<String, String>, Error> {
    #[derive(Deserialize)]
    struct Bus {
        topic: Option<String>,
    }

    let mut topics = BTreeMap::from([("default".to_owned(), "default".to_owned())]);
    for Stored::<Bus> { name, record, .. } in stored.of_kind("bus")? {
        topics.insert(name.clone(), record.topic.unwrap_or(name));
    }
    Ok(topics)
}

/// The number of messages in some queues of a group.
pub async fn count(group: &Group, queues: &[QueueRange]) -> Result<i64, Error> {
    let mut count = 0;
    for QueueRange { place, offsets, .. } in queues {
        count +=
            group.cluster.count_messages(&place.address, &place.queue, offsets.clone()).await?;
    }
    Ok(count)
}

/// The readable queues of a topic on a group, in the order of their numbers.
async fn queues(group: &Group, topic: &str) -> Result<Vec<QueueRange>, Error> {
    let Group { cluster, name, address } = group;
    let count = cluster.topic_config(address, topic).await?.map_or(0, |it| it.read_queue_nums);
    let place = |id| BrokerQueue {
        queue: MessageQueue::new(topic, name.as_str(), id),
        address: address.clone(),
    };
    cluster.queue_ranges(&Vec::from_iter((0..count).map(place)), false).await
}
