//! Counts the events of an archive, and those that it has yet to copy.

use std::ops::Range;
use std::sync::Arc;

use admin::masters::MissingBroker;
use admin::scan::Direction;
use api::{Missing, Result};
use api_types::archives::{Archive, ArchiveQueue, ArchiveStatus};
use backend::{Backend, Failed};
use protocol::archives::{self, Part};
use protocol::header::topic::GetTopicSize;
use remoting::clock;
use worker::{Queue, offsets, topics};

use super::{brokers, checkpoint};
use crate::bus::{Buses, missing, search};

/// Whether all messages of an archive's topic that are new enough are its events.
pub(super) fn is_exact(archive: &Archive) -> bool {
    archive.copy_topic.is_some() || !archive.has_filter()
}

pub(crate) async fn of(buses: &Buses, archive: &Archive) -> Result<ArchiveStatus> {
    let backend = &buses.backend;
    let bus = buses.definitions.bus(&archive.bus)?;
    let mut status = ArchiveStatus {
        storage: archive.storage(),
        topic: archive.copy_topic.as_deref().unwrap_or_else(|| bus.topic()).to_owned(),
        events: 0,
        bytes: 0,
        is_exact: is_exact(archive),
        waiting: 0,
        missed: 0,
        queues: Vec::new(),
        missing: Vec::new(),
        warnings: Vec::new(),
    };
    let oldest_ms = archive.oldest_ms(clock::now_ms());
    let mut silent = Vec::new();
    let of_bus = brokers::reachable_queues(backend, bus.topic(), &mut silent).await?;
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
            let end = offsets::max(backend, queue).await?;
            status.waiting += offsets::count(backend, queue, next..end).await?;
        }
    }
    let stored = brokers::reachable_queues(backend, &status.topic, &mut silent).await?;
    for queues in stored.chunk_by(|a, b| a.broker == b.broker) {
        add_broker(&mut status, backend, archive, queues, oldest_ms).await?;
    }
    for part in &archive.moved {
        let queues = brokers::reachable_queues(backend, &part.topic, &mut silent).await?;
        if queues.is_empty() {
            let holder = &part.holder;
            let warning = format!("the moved events on the broker `{holder}` cannot be counted");
            status.warnings.push(warning);
        } else {
            add_broker(&mut status, backend, archive, &queues, oldest_ms).await?;
        }
    }
    for queues in of_bus.chunk_by(|a, b| a.broker == b.broker) {
        let broker = &queues[0].broker;
        let retention = brokers::retention(backend, broker).await?;
        status.warnings.extend(retention.check(broker, archive.retention_hours()).err());

        let config = topics::config(backend, broker, bus.topic()).await?;
        let limit = config.and_then(|config| brokers::check_bytes(archive, &config).err());
        let limit = limit.filter(|limit| !status.warnings.contains(limit));
        status.warnings.extend(limit);
    }
    for MissingBroker { broker, error } in missing::with_silent(buses, bus.topic(), silent).await? {
        status.warnings.push(format!("the events on {broker} are not counted, because {error}"));
        status.missing.push(Missing { broker, error });
    }
    Ok(status)
}

async fn add_broker(
    status: &mut ArchiveStatus,
    backend: &Arc<Backend>,
    archive: &Archive,
    queues: &[Queue],
    oldest_ms: i64,
) -> Result<(), Failed> {
    let mut stored = 0;
    let mut events = 0;
    for queue in queues {
        let offsets = between(backend, archive, queue, oldest_ms..i64::MAX).await?;
        let all = offsets::min(backend, queue).await?..offsets.end;
        stored += offsets::count(backend, queue, all).await?;
        events += offsets::count(backend, queue, offsets.clone()).await?;
        status.queues.push(shown(backend, archive, queue, offsets).await?);
    }
    let request = GetTopicSize { topic: queues[0].topic.clone() };
    let bytes = match backend.ask(&queues[0].broker, &request, Vec::new()).await {
        // RocketMQ's brokers do not report the size of a topic.
        Err(Failed::Refused { .. }) => 0,
        reply => reply?.0.bytes,
    };
    status.events += events;
    status.bytes += (bytes as f64 * events as f64 / stored.max(1) as f64) as i64;
    Ok(())
}

/// Gives some offsets of a queue the label and the positions that they have for readers.
async fn shown(
    backend: &Arc<Backend>,
    archive: &Archive,
    queue: &Queue,
    Range { start, end }: Range<i64>,
) -> Result<ArchiveQueue, Failed> {
    let Some(part) = archive.moved.iter().find(|it| it.topic == queue.topic) else {
        let broker = Part::label_of_unmoved(&archive.moved, &queue.broker);
        return Ok(ArchiveQueue { broker, queue: queue.id, start, end });
    };
    let mut reader = search::reader(backend, queue, start..end, Direction::Forward);
    let records = reader.next_records().await.map_err(search::failed)?;
    let end = part.end(queue.id);
    let start = records.first().map_or(end, |it| archives::position(&it.record()));
    Ok(ArchiveQueue { broker: part.label(), queue: queue.id, start, end })
}

/// The offsets of an archive's events with some original store times, in a queue of its topic or of a moved part.
async fn between(
    backend: &Backend,
    archive: &Archive,
    queue: &Queue,
    stored_ms: Range<i64>,
) -> Result<Range<i64>, Failed> {
    let mut start = search::offset_at(backend, queue, stored_ms.start).await?;
    let end = match stored_ms.end {
        i64::MAX => offsets::max(backend, queue).await?,
        until_ms => search::offset_at(backend, queue, until_ms).await?,
    };
    if !archives::is_moved(&queue.topic) {
        start = search::first_unmoved(backend, queue, start..end, &archive.moved).await?;
    }
    Ok(start..end.max(start))
}

/// The number of stored messages of an archive with some original store times. `topic` has those that have not moved.
pub(super) async fn count(
    backend: &Backend,
    archive: &Archive,
    topic: &str,
    stored_ms: Range<i64>,
) -> Result<i64, Failed> {
    let moved = count_moved(backend, archive, stored_ms.clone()).await?;
    Ok(moved + count_in(backend, archive, topic, stored_ms).await?)
}

pub(super) async fn count_moved(
    backend: &Backend,
    archive: &Archive,
    stored_ms: Range<i64>,
) -> Result<i64, Failed> {
    let mut count = 0;
    for part in archive.moved.iter().filter(|_| !stored_ms.is_empty()) {
        count += count_in(backend, archive, &part.topic, stored_ms.clone()).await?;
    }
    Ok(count)
}

async fn count_in(
    backend: &Backend,
    archive: &Archive,
    topic: &str,
    stored_ms: Range<i64>,
) -> Result<i64, Failed> {
    let mut count = 0;
    for queue in brokers::queues(backend, topic).await? {
        let offsets = between(backend, archive, &queue, stored_ms.clone()).await?;
        count += offsets::count(backend, &queue, offsets).await?;
    }
    Ok(count)
}
