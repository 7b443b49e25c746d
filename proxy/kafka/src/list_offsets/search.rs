//! Finds a record by its own timestamp. Brokers index only the store time, so this reads the
//! records. The header of a stored batch has its latest time, so only one batch is decoded.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_core::error::Refusal;
use kafka_core::topics::Topic;
use kafka_protocol::error::ResponseError;
use protocol::kafka::batch;
use protocol::kafka::records;
use protocol::kafka::stored_batch::{self, Head};
use protocol::record::Record;
use protocol::whole_batch::{self, Kind};
use remoting::budget;
use tracing::warn;
use worker::Queue;

use super::read;
use crate::server::Server;

/// A search begins at the topic's [lead](Topic::lead_ms) before the wanted time. It also includes
/// about this many bytes of the records before that, whose timestamps may be in any order.
const LOOK_BACK_BYTES: usize = 2 << 20;
const STEP_BYTES: u32 = 512 << 10;
/// The time for all searches of a request. Java's clients give up on a request after 30 seconds.
const TIME_MAX: Duration = Duration::from_secs(20);
/// Each partition may read 64 MiB even after that time, so that one long search does not fail the
/// others.
const STEPS_GRANTED: u32 = 128;

/// A queue of a partition, with its first offset and its end.
#[derive(Clone, Copy)]
pub(super) struct Span<'a> {
    pub(super) queue: &'a Queue,
    pub(super) start: i64,
    pub(super) end: i64,
}

/// An offset, and the time of its record. Either is -1 if there is none.
#[derive(Clone, Copy)]
pub(crate) struct Found {
    pub(crate) offset: i64,
    pub(super) time_ms: i64,
}

impl Found {
    pub(super) const NONE: Self = Self::boundary(-1);

    /// The first offset or the end of a partition, which is reported without a time.
    pub(super) const fn boundary(offset: i64) -> Self {
        Self { offset, time_ms: -1 }
    }
}

/// A message, or a stored batch with its first offset and its latest time.
struct Candidate {
    offset: i64,
    time_ms: i64,
    batch: Option<Bytes>,
}

impl Candidate {
    /// Its first record whose time is not earlier, which must exist.
    async fn first_since(self, time_ms: i64) -> Result<Found, Refusal> {
        let Some(body) = self.batch else {
            return Ok(Found { offset: self.offset, time_ms: self.time_ms });
        };

        let search = move || -> batch::Result<Found> {
            for record in stored_batch::batch(body, self.offset)?.records()? {
                let record = record?;
                if record.time_ms >= time_ms {
                    return Ok(Found { offset: record.offset, time_ms: record.time_ms });
                }
            }
            Err(batch::Error::Malformed)
        };
        let found = Box::pin(budget::decompress(search)).await.map_err(Refusal::unavailable)?;
        found.map_err(Refusal::unavailable)
    }
}

/// The result of one read.
struct Step {
    records: Vec<Candidate>,
    bytes: usize,
    next: i64,
}

/// The search in one partition.
pub(super) struct Search<'a> {
    server: &'a Server,
    topic: &'a Topic,
    /// The start of the request.
    started: Instant,
    steps: u32,
}

impl<'a> Search<'a> {
    pub(super) fn new(server: &'a Server, topic: &'a Topic, started: Instant) -> Self {
        Self { server, topic, started, steps: 0 }
    }

    /// The first record whose time is not earlier.
    pub(super) async fn first_since(
        mut self,
        spans: &[Span<'_>],
        time_ms: i64,
    ) -> Result<Option<Found>, Refusal> {
        for &span in spans {
            let mut offset = self.beginning(span, time_ms).await?;
            while offset < span.end {
                let step = self.step(span.queue, offset, STEP_BYTES).await?;
                let found = step.records.into_iter().find(|record| record.time_ms >= time_ms);
                if let Some(found) = found {
                    return found.first_since(time_ms).await.map(Some);
                }
                offset = step.next;
            }
        }
        Ok(None)
    }

    /// The first record with the largest time.
    pub(super) async fn latest(mut self, spans: &[Span<'_>]) -> Result<Option<Found>, Refusal> {
        let mut latest = None::<Candidate>;
        for &Span { queue, start: mut offset, end } in spans {
            while offset < end {
                let step = self.step(queue, offset, STEP_BYTES).await?;
                for record in step.records {
                    if record.time_ms > latest.as_ref().map_or(-1, |found| found.time_ms) {
                        latest = Some(record);
                    }
                }
                offset = step.next;
            }
        }

        let Some(latest) = latest else { return Ok(None) };
        let time_ms = latest.time_ms;
        latest.first_since(time_ms).await.map(Some)
    }

    /// The offset from which the records must be read.
    async fn beginning(
        &mut self,
        Span { queue, start, end }: Span<'_>,
        time_ms: i64,
    ) -> Result<i64, Refusal> {
        let stored_ms = (time_ms - self.topic.lead_ms).max(0);
        let near = Box::pin(worker::offsets::at_time(&self.server.backend, queue, stored_ms));
        let near = near.await?.min(end).max(start);
        if near == start || self.topic.has_append_time() {
            return Ok(near);
        }

        // Timestamps can be any distance ahead of the store time, so go back until a record is
        // earlier.
        let last = self.step(queue, near - 1, 1).await?;
        let count = last.records.first().map_or(1, |first| last.next - first.offset).max(1);
        let record_bytes = last.bytes / count as usize;
        let mut distance = LOOK_BACK_BYTES.checked_div(record_bytes).unwrap_or(1).max(1) as i64;
        while distance < near - start {
            let probe = self.step(queue, near - distance, 1).await?;
            if probe.records.first().is_some_and(|record| record.time_ms < time_ms) {
                return Ok(near - distance);
            }
            distance = distance.saturating_mul(2);
        }
        Ok(start)
    }

    async fn step(&mut self, queue: &Queue, offset: i64, bytes_max: u32) -> Result<Step, Refusal> {
        self.steps += 1;
        if self.steps > STEPS_GRANTED && self.started.elapsed() > TIME_MAX {
            let message = format!(
                "the search for a timestamp has reached offset {offset} within the limit of {} \
                 seconds; ask for fewer partitions at once, or use offsets",
                TIME_MAX.as_secs()
            );
            // The response has no field for the message.
            warn!(
                topic = self.topic.name,
                queue = queue.id,
                reason = message,
                "cannot list an offset"
            );
            return Err(Refusal::new(ResponseError::PolicyViolation, message));
        }

        // Retention may have removed the offset meanwhile, and then the client must ask again.
        let slice = read(self.server, queue, offset, bytes_max).await;
        let slice = slice.map_err(|refusal| Refusal::unavailable(refusal.message))?;
        if slice.next <= offset {
            return Err(Refusal::unavailable(format!("the offset {offset} cannot be read yet")));
        }

        let mut records = Vec::new();
        for buffer in &slice.records {
            self.add_candidates(buffer, offset, &mut records)?;
        }
        Ok(Step { records, bytes: slice.bytes(), next: slice.next })
    }

    fn add_candidates(
        &self,
        buffer: &Bytes,
        from: i64,
        all: &mut Vec<Candidate>,
    ) -> Result<(), Refusal> {
        let mut rest = &buffer[..];
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest).map_err(Refusal::unavailable)?;
            let offset = record.queue_offset;
            match Kind::of(record.sys_flag) {
                Some(Kind::Kafka) => {
                    let head = Head::of(record.body);
                    let head = head.ok_or_else(|| Refusal::unavailable(batch::Error::Malformed))?;
                    let batch = Some(buffer.slice_ref(record.body));
                    all.push(Candidate { offset, time_ms: head.max_time_ms, batch });
                }
                // A broker of release 0.5.0 sends such a batch whole.
                Some(Kind::RocketMq) => {
                    let messages = whole_batch::open_from(buffer.slice_ref(&rest[..size]), from);
                    self.add_candidates(&messages.map_err(Refusal::unavailable)?, from, all)?;
                }
                None if self.topic.has_append_time() => {
                    all.push(Candidate { offset, time_ms: record.store_timestamp, batch: None });
                }
                None => {
                    all.push(Candidate { offset, time_ms: records::time_ms(&record), batch: None });
                }
            }
            rest = &rest[size..];
        }
        Ok(())
    }
}
