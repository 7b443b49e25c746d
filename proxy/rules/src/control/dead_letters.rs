//! Lists, purges and redrives dead letters. A redrive means that their delivery is tried again.

use std::collections::BTreeMap;
use std::time::Duration;

use api::Result;
use bytes::Bytes;
use protocol::header::pull::PullMessage;
use protocol::offsets::Offsets;
use protocol::properties::{self, name};
use protocol::record::Record;
use remoting::clock;
use schemars::JsonSchema;
use serde::Serialize;
use worker::offsets;
use worker::topics::{self, Queue};

use super::settled;
use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::past::{Selection, queues_of};
use crate::bus::shown::CloudEvent;
use crate::bus::stored::read_event;
use crate::delivery::stored::{STATUS, StoredDelivery, WHY};
use crate::names::{GROUP, QUEUES, RETRY_TOPIC, dead_letter_topic};
use backend::{Entry, PullResult};

/// The number of dead letters that one step of a redrive reads.
const BATCH: i32 = 32;

/// An event that could not be delivered to a target.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventDeadLetter {
    rule: String,
    target: String,
    /// The id of the delivery.
    delivery: String,
    attempts: u32,
    /// The error of the last attempt.
    error: Option<String>,
    /// The reason why the delivery was abandoned.
    why: Option<String>,
    /// The HTTP status of the last attempt.
    status: Option<u16>,
    died_ms: i64,
    event: CloudEvent,
    /// The same event with JSON in place of its data, if a schema has decoded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<CloudEvent>,
}

/// The dead letters of a bus, each with the reason why its delivery failed.
pub(crate) async fn list(
    buses: &Buses,
    bus: &str,
    selection: Selection,
) -> Result<Vec<EventDeadLetter>> {
    buses.configuration.bus(bus)?;
    let decoder = Decoder::new(&buses.configuration, bus);
    let pick = |_: &Queue, record: &Record<'_>, records: &Bytes| {
        let delivery = StoredDelivery::read(record.properties)?;
        let text = |name| properties::get_str(record.properties, name);
        let event = decoder.read(record, records).ok()?;
        Some(EventDeadLetter {
            rule: delivery.rule,
            target: delivery.target,
            delivery: delivery.id,
            attempts: delivery.failures,
            error: delivery.error,
            why: text(WHY).map(str::to_owned),
            status: text(STATUS).and_then(|status| status.parse().ok()),
            died_ms: record.store_timestamp,
            event: (&event).into(),
            decoded: CloudEvent::decoded(&event),
        })
    };
    buses.select(&queues_of(&buses.backend, &dead_letter_topic(bus)).await?, selection, pick).await
}

/// A redrive or a purge of the pending dead letters of a bus.
#[derive(Debug, Default)]
pub struct Settlement<'a> {
    pub rule: Option<&'a str>,
    pub target: Option<&'a str>,
    /// The offsets of the selected dead letters. `None` selects all.
    pub only: Option<BTreeMap<Queue, Offsets>>,
    pub purges: bool,
    pub dry_run: bool,
}

/// Returns the number of redriven or purged dead letters. A dry run only counts them.
pub(crate) async fn settle(buses: &Buses, bus: &str, request: &Settlement<'_>) -> Result<usize> {
    buses.configuration.bus(bus)?;
    // Read all end offsets first, so that an event that fails again is not redriven twice by this request.
    let mut queues = Vec::new();
    match &request.only {
        Some(only) => queues.extend(only.iter().map(|(queue, it)| (queue.clone(), it.clone()))),
        None => {
            for queue in queues_of(&buses.backend, &dead_letter_topic(bus)).await? {
                let end = offsets::max(&buses.backend, &queue).await?;
                queues.push((queue, std::iter::once(0..end).collect::<Offsets>()));
            }
        }
    }
    let _turn = if request.dry_run { None } else { buses.redrives.acquire().await.ok() };
    let mut count = 0;
    for (queue, selected) in queues {
        if request.only.is_some() {
            // A copy must not be sent if the broker cannot record it.
            settled::add(&buses.backend, &queue, &selected, true).await?;
        }
        let before = settled::read(&buses.backend, &queue).await?;
        let selected = selected.ranges().flat_map(|it| before.gaps(it)).collect();
        count += Redrive { buses, request, queue, selected, done: BTreeMap::new() }.run().await?;
    }
    Ok(count)
}

/// The part of a request that concerns one queue.
struct Redrive<'a> {
    buses: &'a Buses,
    request: &'a Settlement<'a>,
    queue: Queue,
    selected: Offsets,
    /// The offset that earlier redrives reached, by the consumer group of each target.
    done: BTreeMap<String, i64>,
}

impl Redrive<'_> {
    async fn run(mut self) -> Result<usize> {
        let backend = &self.buses.backend;
        let mut next = offsets::min(backend, &self.queue).await?;
        let mut count = 0;
        while let Some(first) = self.selected.first_from(next) {
            let Queue { topic, broker, id } = &self.queue;
            let request = PullMessage::everything(GROUP, topic, *id, first, BATCH);
            next = match topics::pull(backend, broker, request, Duration::ZERO).await? {
                PullResult::Found { records, next_offset } => {
                    count += self.send(&records).await?;
                    next_offset
                }
                PullResult::Nothing { next_offset } | PullResult::Moved { next_offset }
                    if next_offset > first =>
                {
                    next_offset
                }
                PullResult::Nothing { .. } | PullResult::Moved { .. } => break,
            };
        }
        Ok(count)
    }

    /// Copies the selected records to the retry topic and commits the progress, so that an interrupted request can be
    /// repeated.
    async fn send(&mut self, records: &Bytes) -> Result<usize> {
        let backend = &self.buses.backend;
        let mut rest = &records[..];
        let mut messages = Vec::new();
        let mut reached = BTreeMap::new();
        let mut handled = Offsets::default();
        while let Ok((record, bytes)) = Record::decode(rest) {
            rest = &rest[bytes..];
            let Some(delivery) =
                StoredDelivery::read(record.properties).filter(|it| self.selects(it))
            else {
                continue;
            };
            let group = redriven(&delivery);
            if !self.done.contains_key(&group) {
                let done = offsets::committed(backend, &group, &self.queue).await?;
                self.done.insert(group.clone(), done.unwrap_or(0));
            }
            if self.done[&group] <= record.queue_offset
                && self.selected.contains(record.queue_offset)
                && let Ok(event) = read_event(&self.queue.topic, &record, records)
            {
                let fresh = StoredDelivery {
                    failures: 0,
                    first_ms: clock::now_ms(),
                    error: None,
                    ..delivery
                };
                let (mut stored, body) = fresh.message(&event);
                properties::append(&mut stored, name::UNIQ_KEY, self.buses.message_id().as_bytes());
                messages.push((None, Entry { body, properties: stored, reconsume_times: 0 }));
                handled.insert(record.queue_offset..record.queue_offset + 1);
                reached.insert(group, record.queue_offset + 1);
            }
        }
        let count = messages.len();
        if self.request.dry_run || count == 0 {
            return Ok(count);
        }
        if !self.request.purges {
            let route = topics::ensure(backend, RETRY_TOPIC, QUEUES).await?;
            for outcome in topics::store(backend, RETRY_TOPIC, &route, messages).await {
                outcome?;
            }
        }
        // A consumer offset would also cover the dead letters between the selected ones.
        if self.request.only.is_some() {
            return settled::add(backend, &self.queue, &handled, false).await.map(|()| count);
        }
        for (group, position) in reached {
            offsets::commit(backend, &group, &self.queue, position).await?;
        }
        Ok(count)
    }

    fn selects(&self, delivery: &StoredDelivery) -> bool {
        self.request.rule.is_none_or(|rule| delivery.rule == rule)
            && self.request.target.is_none_or(|target| delivery.target == target)
    }
}

/// The consumer group whose offset records which dead letters of a target have been redriven.
pub(crate) fn redriven(delivery: &StoredDelivery) -> String {
    let StoredDelivery { bus, rule, target, .. } = delivery;
    protocol::deliveries::redriven_group(bus, rule, target)
}
