//! Reads the committed records of one partition, and turns them into chunks.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use connector::{CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Outlet};
use events::event::Event;
use kafka_protocol::error::ResponseError;
use protocol::kafka::batch::{Batch, Record};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use tokio::sync::watch;

use crate::cluster::{Cluster, PAUSES, Topic};
use crate::error::{Error, Result, malformed};
use crate::events::Origin;
use crate::fetcher::{Fetcher, Lane};
use crate::offsets::{self, EARLIEST, LATEST};
use crate::position::Position;
use crate::responses::Fetched;
use crate::serdes::Deserializer;
use crate::start::{Place, Start};

/// A partition without records for this long moves to the idle lane.
const ACTIVE_TIME: Duration = Duration::from_secs(3);
/// The pause after a failed request to the schema registry.
const REGISTRY_PAUSE: Duration = Duration::from_secs(1);
/// The number of offsets that one step of the search for a flow's first record examines.
const SEARCH_OFFSETS: i64 = 4096;
/// How far a producer's clock can be ahead of the proxy's while its records still count as just written.
const CLOCK_SKEW_MS: i64 = 1000;

#[derive(Debug)]
pub(crate) struct PartitionReader<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) fetcher: &'a Fetcher,
    pub(crate) deserializer: Option<&'a Deserializer>,
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) start: Start<'a>,
    pub(crate) skips_gaps: bool,
    /// The position behind the last chunk.
    pub(crate) position: Option<Position>,
    pub(crate) outlet: Outlet,
    /// The number of the last chunk, and the offset behind it.
    pub(crate) progress: watch::Sender<(u64, i64)>,
}

impl PartitionReader<'_> {
    /// Follows changes of the leader, and returns any other error.
    pub(crate) async fn run(mut self) -> Error {
        let mut pauses = PAUSES.iter();
        let mut failed = clock::instant();
        loop {
            let error = match self.cluster.topic(self.topic).await {
                Ok(topic) => {
                    let Err(error) = self.follow(&topic).await;
                    self.cluster.forget(&topic);
                    error
                }
                Err(error) => error,
            };
            if clock::instant() - failed > PAUSES.iter().sum::<Duration>() {
                pauses = PAUSES.iter();
            }
            failed = clock::instant();
            match pauses.next() {
                Some(pause) if error.is_stale_metadata() => tokio::time::sleep(*pause).await,
                _ => return error,
            }
        }
    }

    async fn follow(&mut self, topic: &Arc<Topic>) -> Result<std::convert::Infallible> {
        let mut position = self.first_position(topic).await?;
        let mut origin = Origin::new(self.topic, topic.id, self.partition);
        let mut active = clock::instant();
        let mut reported_end = None;
        let mut pending = self.fetcher.start(topic, self.partition, position, Lane::Backlog)?;
        loop {
            let fetched = pending.wait().await?;
            if let Some(offset) = self.gap(topic, position, &fetched).await? {
                position = self.move_to(offset, topic).await;
                pending = self.fetcher.start(topic, self.partition, position, Lane::Backlog)?;
                continue;
            }
            let end = fetched.stable_offset;
            let before = position;
            let batches = committed_batches(fetched, &mut position)?;
            if position != before {
                active = clock::instant();
            }
            let lane = match () {
                () if position != before && position.offset < end => Lane::Backlog,
                () if clock::instant() - active < ACTIVE_TIME => Lane::Active,
                () => Lane::Idle,
            };
            // The next records arrive while these are converted.
            pending = self.fetcher.start(topic, self.partition, position, lane)?;
            if position != before || (end >= 0 && reported_end != Some(end)) {
                let chunk = self.convert(&mut origin, batches, before, end).await?;
                self.send(chunk, position, end).await;
                reported_end = Some(end);
            }
        }
    }

    async fn first_position(&mut self, topic: &Arc<Topic>) -> Result<Position> {
        let at_time = |time_ms| offsets::at_time(self.cluster, topic, self.partition, time_ms);
        let offset = match self.position {
            Some(it) if it.topic == topic.id || it.topic == 0 || topic.id == 0 => {
                return Ok(Position { topic: topic.id.max(it.topic), ..it });
            }
            Some(it) => {
                let offset = it.offset;
                self.allow_gap(&format!(
                    "was deleted and created again, so any records from offset {offset} on are lost"
                ))?;
                at_time(EARLIEST).await?
            }
            None => {
                let stored = match self.start.group {
                    Some(group) => {
                        offsets::of_group(self.cluster, group, self.topic, self.partition).await?
                    }
                    None => None,
                };
                match (stored, self.start.place) {
                    (Some(offset), _) => offset,
                    (None, Place::Earliest) => at_time(EARLIEST).await?,
                    (None, Place::Latest(started_ms)) => self.end_at(topic, started_ms).await?,
                    (None, Place::Time(time_ms)) => {
                        // The end is read first, so that a record that arrives between the requests is not missed.
                        let end = at_time(LATEST).await?;
                        let found = at_time(time_ms).await?;
                        if found < 0 { end } else { found }
                    }
                }
            }
        };
        Ok(self.move_to(offset, topic).await)
    }

    /// The end that the partition had when the flow was created, which was a little earlier than now. It precedes the
    /// last records whose timestamps all lie between then and now. Producers choose timestamps, so no others count.
    async fn end_at(&self, topic: &Arc<Topic>, started_ms: i64) -> Result<i64> {
        let at_time = |time_ms| offsets::at_time(self.cluster, topic, self.partition, time_ms);
        let mut end = at_time(LATEST).await?;
        let first = at_time(started_ms).await?;
        let since_start = started_ms..=clock::now_ms() + CLOCK_SKEW_MS;
        while (0..end).contains(&first) {
            let from = first.max(end - SEARCH_OFFSETS);
            let mut position = Position { offset: from, epoch: -1, topic: topic.id };
            let mut last_other = None;
            while position.offset < end {
                let before = position.offset;
                let pending = self.fetcher.start(topic, self.partition, position, Lane::Backlog)?;
                let fetched = pending.wait().await?;
                Error::check(fetched.code, || format!("read the topic `{}`", self.topic))?;
                let batches = committed_batches(fetched, &mut position)?;
                let offsets = from..end;
                let times = since_start.clone();
                let search = move || {
                    let records = batches.into_iter().flat_map(Batch::records);
                    let records = records.flat_map(|it| it.map_while(kafka_wire::Result::ok));
                    let records = records.filter(|it| offsets.contains(&it.offset));
                    records.filter(|it| !times.contains(&it.time_ms)).map(|it| it.offset).max()
                };
                last_other = last_other.max(spawn_blocking(search).await.map_err(Error::new)?);
                if position.offset == before {
                    tokio::time::sleep(PAUSES[0]).await;
                }
            }
            if let Some(offset) = last_other {
                return Ok(offset + 1);
            }
            end = from;
        }
        Ok(end)
    }

    /// Returns the offset at which reading continues, if the broker no longer has the position.
    async fn gap(
        &self,
        topic: &Topic,
        position: Position,
        fetched: &Fetched,
    ) -> Result<Option<i64>> {
        let offset = position.offset;
        if fetched.code == ResponseError::OffsetOutOfRange.code() {
            let first = offsets::at_time(self.cluster, topic, self.partition, EARLIEST).await?;
            self.allow_gap(&if offset < first {
                format!("no longer has the offsets {offset} to {}, which were deleted before they were read", first - 1)
            } else {
                format!("ends before offset {offset}, so it has lost records or was created again")
            })?;
            return Ok(Some(first));
        }
        Error::check(fetched.code, || {
            format!("read partition {} of the topic `{}`", self.partition, self.topic)
        })?;
        let Some(end) = fetched.diverges_at else { return Ok(None) };
        if end < offset {
            self.allow_gap(&format!(
                "was truncated to offset {end} after it had been read up to offset {offset}"
            ))?;
        }
        Ok(Some(end.min(offset)))
    }

    fn allow_gap(&self, problem: &str) -> Result<()> {
        let problem =
            format!("partition {} of the Kafka topic `{}` {problem}", self.partition, self.topic);
        if !self.skips_gaps {
            return Err(Error::new(format!(
                "{problem}; set `onGap: skip` to continue, or reset the flow"
            )));
        }
        tracing::warn!("{problem}; the flow continues because of `onGap: skip`");
        Ok(())
    }

    async fn move_to(&mut self, offset: i64, topic: &Topic) -> Position {
        let position = Position { offset, epoch: -1, topic: topic.id };
        self.send(Chunk::default(), position, -1).await;
        position
    }

    /// Sends the full chunks of the batches, and returns the rest.
    async fn convert(
        &mut self,
        origin: &mut Origin,
        batches: Vec<Batch>,
        from: Position,
        end: i64,
    ) -> Result<Chunk> {
        let mut chunk = Chunk::default();
        let mut bytes = 0;
        for batch in batches {
            let base = batch.base_offset;
            let epoch = batch.leader_epoch;
            let records = match batch.small_records() {
                Some(records) => Ok(records),
                None => spawn_blocking(|| batch.records()).await.map_err(Error::new)?,
            };
            let (records, mut failure) = match records {
                Ok(records) => (Some(records), None),
                Err(error) => (None, Some(error)),
            };
            for record in records.into_iter().flatten() {
                let record = match record {
                    Ok(record) if record.offset < from.offset => continue,
                    Ok(record) => record,
                    Err(error) => {
                        failure = Some(error);
                        break;
                    }
                };
                let offset = record.offset + 1;
                bytes += record.bytes();
                chunk.stored_ms = (record.time_ms >= 0).then_some(record.time_ms);
                let (mut event, mut problem) = origin.event(record);
                if let Some(deserializer) = self.deserializer.filter(|_| problem.is_none()) {
                    problem = decode(deserializer, &mut event, &self.outlet).await;
                    bytes += event.data.as_ref().map_or(0, |it| it.len());
                }
                match problem {
                    None => chunk.events.push(event),
                    Some(reason) => chunk.rejected.push((event, reason)),
                }
                if bytes >= CHUNK_BYTES_MAX
                    || chunk.events.len() + chunk.rejected.len() >= CHUNK_EVENTS_MAX
                {
                    // The next chunk probably has as many events.
                    let next = Chunk {
                        events: Vec::with_capacity(chunk.events.len()),
                        ..Chunk::default()
                    };
                    self.send(
                        std::mem::replace(&mut chunk, next),
                        Position { offset, epoch, ..from },
                        end,
                    )
                    .await;
                    bytes = 0;
                }
            }
            if let Some(error) = failure {
                let problem =
                    format!("has a record batch at offset {base} that cannot be read: {error}");
                self.allow_gap(&problem)?;
                let record = Record {
                    offset: base,
                    time_ms: -1,
                    value: Some("".into()),
                    ..Record::default()
                };
                chunk.rejected.push((origin.event(record).0, format!("the partition {problem}")));
            }
        }
        Ok(chunk)
    }

    /// `end` is the offset behind the last committed record, or -1 if it is unknown.
    async fn send(&mut self, mut chunk: Chunk, position: Position, end: i64) {
        chunk.position = position.to_string();
        chunk.backlog =
            (end >= 0).then(|| u64::try_from(end.saturating_sub(position.offset)).unwrap_or(0));
        chunk.is_at_end = chunk.backlog == Some(0);
        let number = self.outlet.send(chunk).await;
        self.position = Some(position);
        self.progress.send_replace((number, position.offset));
    }
}

/// Waits while the registry is unavailable. Returns the reason if the event cannot be decoded.
async fn decode(deserializer: &Deserializer, event: &mut Event, outlet: &Outlet) -> Option<String> {
    let mut failure = deserializer.decode(event).await.err();
    while let Some(outage) = failure.take_if(|it| it.is_retryable) {
        outlet.set_waiting(Some(outage.message));
        tokio::time::sleep(REGISTRY_PAUSE).await;
        failure = deserializer.decode(event).await.err();
        if failure.as_ref().is_none_or(|it| !it.is_retryable) {
            outlet.set_waiting(None);
        }
    }
    failure.map(|it| it.message)
}

/// Returns the batches that hold committed data, and moves the position behind all complete batches.
pub(crate) fn committed_batches(fetched: Fetched, position: &mut Position) -> Result<Vec<Batch>> {
    let Fetched { mut aborted, mut records, .. } = fetched;
    aborted.sort_unstable_by_key(|(_, first_offset)| std::cmp::Reverse(*first_offset));
    let mut aborting = HashSet::new();
    let mut batches = Vec::new();
    while let Some(batch) = Batch::split(&mut records)? {
        while let Some((producer, _)) = aborted.pop_if(|(_, first)| *first < batch.next_offset) {
            aborting.insert(producer);
        }
        if batch.next_offset > position.offset {
            (position.offset, position.epoch) = (batch.next_offset, batch.leader_epoch);
        }
        if batch.is_control() {
            // Only the marker of an abort ends an aborted transaction. Its key is a version and the type 0.
            // A marker has a few bytes, so a large batch is refused before it blocks the thread.
            let mut markers = batch.small_records().ok_or_else(malformed)?;
            let marker = markers.next().transpose()?.and_then(|record| record.key);
            if marker.is_some_and(|key| key.get(2..4) == Some(&[0, 0])) {
                aborting.remove(&batch.producer);
            }
        } else if !(batch.is_transactional() && aborting.contains(&batch.producer)) {
            batches.push(batch);
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::kafka::codec::Codec;

    #[test]
    fn a_control_batch_that_decompresses_to_a_large_size_is_refused() {
        for (bytes, is_accepted) in [(6, true), (1 << 20, false)] {
            let marker = Record { value: Some(vec![0; bytes].into()), ..Record::default() };
            let mut batch =
                protocol::kafka::batch::encode(&[marker], Codec::Zstd).unwrap().to_vec();
            batch[22] |= 0x20;
            let checksum = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&checksum.to_be_bytes());
            let fetched = Fetched { records: batch.into(), ..Fetched::default() };
            let mut position = Position { offset: 0, epoch: -1, topic: 0 };
            assert_eq!(committed_batches(fetched, &mut position).is_ok(), is_accepted);
        }
    }
}
