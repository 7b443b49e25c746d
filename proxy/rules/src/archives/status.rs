//! Counts the events of an archive, and those that it has yet to copy.

use api::Result;
use backend::{Backend, Failed};
use protocol::header::topic::GetTopicSize;
use remoting::clock;
use schemars::JsonSchema;
use serde::Serialize;
use worker::{Queue, offsets};

use super::definition::{Archive, Storage};
use super::{brokers, checkpoint};
use crate::bus::{Buses, search};

/// The contents of an archive on the brokers that have a master.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ArchiveStatus {
    storage: Storage,
    /// The topic that stores the events.
    topic: String,
    /// The number of events within the retention.
    pub(crate) events: i64,
    /// An estimate of their stored size.
    pub(crate) bytes: i64,
    /// If it is false, `events` and `bytes` also count the events of the bus that the pattern does not match.
    pub(crate) is_exact: bool,
    /// The number of events on the bus that have yet to be examined for copying.
    waiting: i64,
    /// The number of events that the bus deleted before they were examined.
    missed: i64,
    queues: Vec<ArchiveQueue>,
    /// The reasons why events can be lost early.
    warnings: Vec<String>,
}

/// The offsets of an archive's events in one queue of its topic. `end` is exclusive.
#[derive(Debug, Serialize, JsonSchema)]
struct ArchiveQueue {
    broker: String,
    queue: i32,
    start: i64,
    end: i64,
}

/// Whether all messages of an archive's topic that are new enough are its events.
pub(super) fn is_exact(archive: &Archive) -> bool {
    archive.copy_topic.is_some() || archive.pattern.is_none()
}

pub(crate) async fn of(buses: &Buses, archive: &Archive) -> Result<ArchiveStatus> {
    let (backend, bus) = (&buses.backend, buses.configuration.bus(&archive.bus)?);
    let mut status = ArchiveStatus {
        storage: archive.storage(),
        topic: archive.copy_topic.as_deref().unwrap_or_else(|| bus.topic()).to_owned(),
        events: 0,
        bytes: 0,
        is_exact: is_exact(archive),
        waiting: 0,
        missed: 0,
        queues: Vec::new(),
        warnings: Vec::new(),
    };
    let oldest_ms = archive.oldest_ms(clock::now_ms());
    let of_bus = brokers::queues(backend, bus.topic()).await?;
    // A copy moves from `waiting` to `events`. In this order, it is never absent from both.
    if let Some(topic) = &archive.copy_topic {
        for queue in &of_bus {
            let next = match checkpoint::read(backend, topic, queue)
                .await
                .map_err(checkpoint::unavailable)?
            {
                Some((checkpoint, _)) => {
                    status.missed += checkpoint.missed;
                    checkpoint.next
                }
                None => offsets::at_time(backend, queue, oldest_ms).await?,
            };
            status.waiting += (offsets::max(backend, queue).await? - next).max(0);
        }
    }
    for queues in
        brokers::queues(backend, &status.topic).await?.chunk_by(|a, b| a.broker == b.broker)
    {
        status.add_broker(backend, queues, oldest_ms).await?;
    }
    for queues in of_bus.chunk_by(|a, b| a.broker == b.broker) {
        let broker = &queues[0].broker;
        let retention = brokers::retention(backend, broker).await?;
        status.warnings.extend(retention.check(broker, archive.retention_hours()).err());
    }
    Ok(status)
}

impl ArchiveStatus {
    async fn add_broker(
        &mut self,
        backend: &Backend,
        queues: &[Queue],
        oldest_ms: i64,
    ) -> Result<(), Failed> {
        let (mut stored, mut events) = (0, 0);
        for queue in queues {
            let start = search::offset_at(backend, queue, oldest_ms).await?;
            let end = offsets::max(backend, queue).await?.max(start);
            stored += end - offsets::min(backend, queue).await?.min(start);
            events += end - start;
            self.queues.push(ArchiveQueue {
                broker: queue.broker.clone(),
                queue: queue.id,
                start,
                end,
            });
        }
        let request = GetTopicSize { topic: self.topic.clone() };
        let bytes = match backend.ask(&queues[0].broker, &request, Vec::new()).await {
            // RocketMQ's brokers do not report the size of a topic.
            Err(Failed::Refused { .. }) => 0,
            reply => reply?.0.bytes,
        };
        self.events += events;
        self.bytes += (bytes as f64 * events as f64 / stored.max(1) as f64) as i64;
        Ok(())
    }
}

/// The number of messages of a topic with an original store time from `from_ms` until before `until_ms`.
pub(super) async fn count(
    backend: &Backend,
    topic: &str,
    from_ms: i64,
    until_ms: i64,
) -> Result<i64, Failed> {
    let mut count = 0;
    for queue in brokers::queues(backend, topic).await? {
        let start = search::offset_at(backend, &queue, from_ms).await?;
        let end = match until_ms {
            i64::MAX => offsets::max(backend, &queue).await?,
            _ => search::offset_at(backend, &queue, until_ms).await?,
        };
        count += (end - start).max(0);
    }
    Ok(count)
}
