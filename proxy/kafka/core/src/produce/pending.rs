//! A batch of a Produce request that has no outcome yet.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::Refusal;
use crate::topics::{Target, Topic};

#[derive(Debug)]
pub(super) struct Pending {
    /// The index of its request in the round.
    pub(super) request: usize,
    /// Its index among all batches of the round.
    pub(super) index: usize,
    pub(super) topic: Arc<Topic>,
    /// Whether its records must follow a schema.
    pub(super) has_schema: bool,
    /// The topic has this partition, and it is online.
    pub(super) partition: i32,
    pub(super) bytes: Bytes,
    pub(super) progress: Progress,
}

/// The result of the current attempt.
#[derive(Debug)]
pub(super) enum Progress {
    Unsent,
    /// The broker is busy, or a quota is used up. Nothing was stored.
    Throttled,
    Done(Outcome),
}

pub(super) type Outcome = Result<Stored, Refusal>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Stored {
    pub(super) offset: i64,
    /// The time of the records in a topic with `LogAppendTime`.
    pub(super) append_time_ms: Option<i64>,
}

impl Pending {
    pub(super) fn target(&self) -> Target<'_> {
        let queue = &self.topic.partitions[self.partition as usize].queue;
        Target { topic: &self.topic, partition: self.partition, queue }
    }

    pub(super) fn broker(&self) -> &str {
        &self.target().queue.broker
    }

    /// The stored name of the topic, and the partition.
    pub(super) fn place(&self) -> (&str, i32) {
        (&self.topic.name, self.partition)
    }
}
