//! Static topics: logical queues that outlive the brokers that hold them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

const SCOPE: &str = "__global__";

/// Which physical queue holds each logical one now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicQueueMappingInfo {
    pub bname: String,
    /// Physical queue id by logical queue id.
    pub curr_id_map: BTreeMap<i32, i32>,
    pub dirty: bool,
    pub epoch: i64,
    pub scope: String,
    pub topic: String,
    pub total_queues: i32,
}

impl Default for TopicQueueMappingInfo {
    fn default() -> Self {
        Self {
            bname: String::new(),
            curr_id_map: BTreeMap::new(),
            dirty: false,
            epoch: 0,
            scope: SCOPE.to_owned(),
            topic: String::new(),
            total_queues: 0,
        }
    }
}

impl From<&TopicQueueMappingDetail> for TopicQueueMappingInfo {
    fn from(detail: &TopicQueueMappingDetail) -> Self {
        Self {
            bname: detail.bname.clone(),
            curr_id_map: detail.led_queues().map(|(queue, last)| (queue, last.queue_id)).collect(),
            dirty: detail.dirty,
            epoch: detail.epoch,
            scope: detail.scope.clone(),
            topic: detail.topic.clone(),
            total_queues: detail.total_queues,
        }
    }
}

/// The same with the history of every logical queue this broker holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicQueueMappingDetail {
    pub bname: String,
    pub curr_id_map: BTreeMap<i32, i32>,
    pub dirty: bool,
    pub epoch: i64,
    pub hosted_queues: BTreeMap<i32, Vec<LogicQueueMappingItem>>,
    /// A field of FerroMQ: the [origin](Self::origin) of each queue whose first segment has been removed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<i32, String>,
    pub scope: String,
    pub topic: String,
    pub total_queues: i32,
}

impl TopicQueueMappingDetail {
    /// The broker group on which a queue was created. Readers name the queue after it, wherever the queue is now.
    pub fn origin(&self, queue_id: i32) -> Option<&str> {
        let first = self.hosted_queues.get(&queue_id)?.first()?;
        Some(self.origins.get(&queue_id).unwrap_or(&first.bname))
    }

    /// Keeps the origins that `known` gives, after a change of the segments.
    pub fn keep_origins<'k>(&mut self, known: impl Fn(i32) -> Option<&'k str>) {
        let kept = self.hosted_queues.iter().filter_map(|(queue_id, items)| {
            let origin = known(*queue_id)?;
            (items.first()?.bname != origin).then(|| (*queue_id, origin.to_owned()))
        });
        self.origins = kept.collect();
    }

    /// The last segment of a queue, if this broker leads the queue: it has that segment, and its first offset is decided.
    pub fn led_segment(&self, queue_id: i32) -> Option<&LogicQueueMappingItem> {
        let last = self.hosted_queues.get(&queue_id)?.last()?;
        (last.bname == self.bname && last.logic_offset >= 0).then_some(last)
    }

    /// The queues that this broker leads, each with its last segment.
    pub fn led_queues(&self) -> impl Iterator<Item = (i32, &LogicQueueMappingItem)> {
        self.hosted_queues.keys().filter_map(|queue| Some((*queue, self.led_segment(*queue)?)))
    }
}

impl Default for TopicQueueMappingDetail {
    fn default() -> Self {
        Self {
            bname: String::new(),
            curr_id_map: BTreeMap::new(),
            dirty: false,
            epoch: 0,
            hosted_queues: BTreeMap::new(),
            origins: BTreeMap::new(),
            scope: SCOPE.to_owned(),
            topic: String::new(),
            total_queues: 0,
        }
    }
}

/// A range of a logical queue that lies in one physical queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogicQueueMappingItem {
    pub bname: String,
    /// Exclusive, in the physical queue; -1 while it still grows.
    pub end_offset: i64,
    pub r#gen: i32,
    pub logic_offset: i64,
    pub queue_id: i32,
    pub start_offset: i64,
    pub time_of_end: i64,
    pub time_of_start: i64,
}

impl Default for LogicQueueMappingItem {
    fn default() -> Self {
        Self {
            bname: String::new(),
            end_offset: -1,
            r#gen: 0,
            logic_offset: 0,
            queue_id: 0,
            start_offset: 0,
            time_of_end: -1,
            time_of_start: -1,
        }
    }
}
