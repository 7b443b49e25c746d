//! Reads the stored events of a bus: listings, event types, dry runs of rules, and schema inference.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::{Duration, Instant};

use backend::{Backend, Failed, PullResult};
use bytes::Bytes;
use events::event::Event;
use events::schema::infer::Sample;
use http::StatusCode;
use protocol::header::pull::PullMessage;
use protocol::record::Record;
use remoting::clock;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use worker::offsets;
use worker::topics::{self, Queue};

use crate::bus::Buses;
use crate::bus::shown::CloudEvent;
use crate::bus::stored::read_event;
use crate::names::GROUP;
use crate::plan::compiled::CompiledRule;
use crate::problem::Problem;

/// One scan stops after this many messages or after this time.
const SCANNED_MAX: u64 = 2_000_000;
const SCAN_TIME_MAX: Duration = Duration::from_secs(30);
/// Messages fetched by one pull.
pub(crate) const BATCH: i32 = 32;
/// The maximum number of messages in one step of a backward scan.
const STEP_MAX: i64 = 50_000;
/// Maximum number of (source, type) pairs in one listing.
const TYPES_MAX: usize = 10_000;

/// A range of store times. `from_ms` is inclusive and `until_ms` is exclusive.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeRange {
    pub(crate) from_ms: i64,
    pub(crate) until_ms: i64,
}

/// An event with its position and store time, as the API returns it.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredEvent {
    pub(crate) event: CloudEvent,
    /// The queue that stores the event, as `BROKER/QUEUE`.
    pub(crate) queue: String,
    pub(crate) offset: i64,
    pub(crate) stored_ms: i64,
}

/// The stored events that a rule would have matched.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RuleDryRun {
    events: u64,
    matched: u64,
    /// False if the scan stopped at its limit of messages or time.
    complete: bool,
    samples: Vec<StoredEvent>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InferredSchema {
    /// The number of events from which the schema was inferred.
    events: u64,
    /// The number of events that were skipped, because their data is not JSON.
    passed_over: u64,
    schema: Value,
}

/// The events of a time range that a listing returns.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection {
    pub(crate) range: TimeRange,
    pub(crate) limit: usize,
    /// Whether the listing begins with the newest event instead of the oldest.
    pub(crate) newest_first: bool,
}

/// The number of events with one source and type, and the store times of the first and the last.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TypeStats {
    pub(crate) count: u64,
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
}

impl StoredEvent {
    pub(crate) fn new(record: &Record<'_>, broker: &str, event: &Event) -> Self {
        Self {
            event: event.into(),
            queue: format!("{broker}/{}", record.queue_id),
            offset: record.queue_offset,
            stored_ms: record.store_timestamp,
        }
    }
}

impl Buses {
    /// Calls `each` for the messages stored in a time range, one queue after another, until `each` breaks. Returns
    /// false if the scan stopped early at its message or time limit.
    pub(crate) async fn scan(
        &self,
        queues: &[Queue],
        range: TimeRange,
        each: impl FnMut(&Queue, &Record<'_>, &Bytes) -> ControlFlow<()>,
    ) -> Result<bool, Problem> {
        self.scan_from(queues, &BTreeMap::new(), range, each).await
    }

    /// Like [`Self::scan`], but a queue listed in `offsets` is read from that offset.
    pub(crate) async fn scan_from(
        &self,
        queues: &[Queue],
        offsets: &BTreeMap<Queue, i64>,
        range: TimeRange,
        mut each: impl FnMut(&Queue, &Record<'_>, &Bytes) -> ControlFlow<()>,
    ) -> Result<bool, Problem> {
        let started = clock::instant();
        let mut seen = 0u64;
        for queue in queues {
            let mut next = match offsets.get(queue) {
                Some(offset) => *offset,
                None => offsets::at_time(&self.backend, queue, range.from_ms).await?,
            };
            'queue: loop {
                if seen >= SCANNED_MAX || started.elapsed() >= SCAN_TIME_MAX {
                    return Ok(false);
                }
                let request = PullMessage::everything(GROUP, &queue.topic, queue.id, next, BATCH);
                let backend = &self.backend;
                match topics::pull(backend, &queue.broker, request, Duration::ZERO).await? {
                    PullResult::Found { records, next_offset } => {
                        next = next_offset;
                        let mut rest = records;
                        while let Ok((record, bytes)) = Record::decode(&rest) {
                            if record.store_timestamp >= range.until_ms {
                                break 'queue;
                            }
                            seen += 1;
                            let early = record.store_timestamp < range.from_ms;
                            if !early && each(queue, &record, &rest).is_break() {
                                return Ok(true);
                            }
                            rest = rest.slice(bytes..);
                        }
                    }
                    PullResult::Moved { next_offset } if next_offset > next => next = next_offset,
                    PullResult::Nothing { .. } | PullResult::Moved { .. } => break 'queue,
                }
            }
        }
        Ok(true)
    }

    /// The queues of a bus; none if its topic does not exist yet.
    pub(crate) async fn queues(&self, bus: &str) -> Result<Vec<Queue>, Problem> {
        Ok(queues_of(&self.backend, self.configuration.bus(bus)?.topic()).await?)
    }

    /// Converts the oldest or the newest records that `pick` accepts, in the order of their store times.
    pub(crate) async fn select<T>(
        &self,
        queues: &[Queue],
        selection: Selection,
        pick: impl Fn(&Queue, &Record<'_>, &Bytes) -> Option<T>,
    ) -> Result<Vec<T>, Problem> {
        let (mut all, started) = (Vec::new(), clock::instant());
        for queue in queues {
            let timed = |record: &Record<'_>, records: &Bytes| {
                Some((record.store_timestamp, pick(queue, record, records)?))
            };
            if selection.newest_first {
                all.extend(self.newest_of(queue, selection, started, timed).await?);
                all.sort_by_key(|(stored_ms, _): &(i64, T)| Reverse(*stored_ms));
            } else {
                let enough = all.len() + selection.limit;
                self.scan(std::slice::from_ref(queue), selection.range, |_, record, records| {
                    all.extend(timed(record, records));
                    if all.len() < enough { Continue(()) } else { Break(()) }
                })
                .await?;
                all.sort_by_key(|(stored_ms, _)| *stored_ms);
            }
            all.truncate(selection.limit);
        }
        Ok(all.into_iter().map(|(_, found)| found).collect())
    }

    /// Reads a queue backwards in growing steps, and returns the newest accepted records first.
    async fn newest_of<T>(
        &self,
        queue: &Queue,
        Selection { range, limit, .. }: Selection,
        started: Instant,
        pick: impl Fn(&Record<'_>, &Bytes) -> Option<T>,
    ) -> Result<Vec<T>, Problem> {
        let first = offsets::at_time(&self.backend, queue, range.from_ms).await?;
        let mut start = offsets::at_time(&self.backend, queue, range.until_ms).await?;
        let (mut found, mut end, mut step) = (Vec::new(), i64::MAX, limit as i64);
        while found.len() < limit && end > first {
            if started.elapsed() >= SCAN_TIME_MAX {
                let message =
                    "the search for the newest events took too long; choose a shorter time range";
                return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, message));
            }
            start = (start - step).max(first);
            let (offsets, mut part) = ([(queue.clone(), start)].into(), VecDeque::new());
            self.scan_from(std::slice::from_ref(queue), &offsets, range, |_, record, records| {
                if record.queue_offset >= end {
                    return Break(());
                }
                part.extend(pick(record, records));
                part.drain(..part.len().saturating_sub(limit));
                Continue(())
            })
            .await?;
            found.extend(part.into_iter().rev());
            (end, step) = (start, (step * 4).min(STEP_MAX));
        }
        Ok(found)
    }

    /// The events of a bus, optionally filtered by type and source.
    pub(crate) async fn events(
        &self,
        bus: &str,
        selection: Selection,
        kind: Option<&str>,
        source: Option<&str>,
    ) -> Result<Vec<StoredEvent>, Problem> {
        let pick = |queue: &Queue, record: &Record<'_>, records: &Bytes| {
            let event = read_event(&queue.topic, record, records).ok()?;
            let is_wanted = kind.is_none_or(|kind| event.kind == kind)
                && source.is_none_or(|source| event.source == source);
            is_wanted.then(|| StoredEvent::new(record, &queue.broker, &event))
        };
        self.select(&self.queues(bus).await?, selection, pick).await
    }

    /// Counts the events of a bus by source and type.
    pub(crate) async fn types(
        &self,
        bus: &str,
        range: TimeRange,
    ) -> Result<BTreeMap<(String, String), TypeStats>, Problem> {
        let mut all: BTreeMap<(String, String), TypeStats> = BTreeMap::new();
        let queues = self.queues(bus).await?;
        self.scan(&queues, range, |queue, record, records| {
            if let Ok(event) = read_event(&queue.topic, record, records) {
                let at_ms = record.store_timestamp;
                let new = TypeStats { count: 0, first_ms: at_ms, last_ms: at_ms };
                let seen = all.entry((event.source, event.kind)).or_insert(new);
                seen.count += 1;
                seen.first_ms = seen.first_ms.min(at_ms);
                seen.last_ms = seen.last_ms.max(at_ms);
            }
            if all.len() < TYPES_MAX { Continue(()) } else { Break(()) }
        })
        .await?;
        Ok(all)
    }

    /// Counts the stored events that a rule would have matched, and returns up to `samples` of them.
    pub(crate) async fn dry_run(
        &self,
        compiled: &CompiledRule,
        range: TimeRange,
        samples: usize,
    ) -> Result<RuleDryRun, Problem> {
        let (mut events, mut matched, mut some) = (0u64, 0u64, Vec::new());
        let queues = self.queues(&compiled.rule.bus).await?;
        let whole = self
            .scan(&queues, range, |queue, record, records| {
                if let Ok(event) = read_event(&queue.topic, record, records) {
                    events += 1;
                    if compiled.matches(&event) {
                        matched += 1;
                        if some.len() < samples {
                            some.push(StoredEvent::new(record, &queue.broker, &event));
                        }
                    }
                }
                Continue(())
            })
            .await?;
        Ok(RuleDryRun { events, matched, complete: whole, samples: some })
    }

    /// Infers a schema from up to `events` stored events of one type, sampled evenly from all queues.
    pub(crate) async fn infer_schema(
        &self,
        bus: &str,
        kind: &str,
        range: TimeRange,
        events: usize,
    ) -> Result<InferredSchema, Problem> {
        let (mut sample, mut skipped, mut left) = (Sample::default(), 0u64, events);
        let queues = self.queues(bus).await?;
        for (at, queue) in queues.iter().enumerate() {
            let mut wanted = left.div_ceil(queues.len() - at);
            self.scan(std::slice::from_ref(queue), range, |queue, record, records| {
                if wanted == 0 {
                    return Break(());
                }
                let event = read_event(&queue.topic, record, records);
                if let Some(event) = event.ok().filter(|event| event.kind == kind) {
                    match event.json() {
                        Some(data) => sample.add(&data),
                        None => skipped += 1,
                    }
                    (wanted, left) = (wanted - 1, left - 1);
                }
                Continue(())
            })
            .await?;
        }
        if sample.events() == 0 {
            let message = format!(
                "the bus `{bus}` has no events of the type `{kind}` with JSON data in this time range"
            );
            return Err(Problem::missing(message));
        }
        Ok(InferredSchema {
            events: sample.events(),
            passed_over: skipped,
            schema: sample.schema(),
        })
    }
}

/// The readable queues of a topic; none if the topic does not exist.
pub(crate) async fn queues_of(backend: &Backend, topic: &str) -> Result<Vec<Queue>, Failed> {
    let route = backend.route(topic).await?;
    Ok(route.map(|route| topics::queues(topic, &route)).unwrap_or_default())
}
