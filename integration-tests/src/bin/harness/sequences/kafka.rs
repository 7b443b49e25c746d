//! The Kafka clients of a topic. Besides the promises of the model, each record must keep its partition and offset.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use kafka_protocol::error::ResponseError::{OffsetOutOfRange, PolicyViolation};
use protocol::kafka::batch::Record;
use remoting::clock;
use serde_json::json;

use crate::kafka::client::record;
use crate::kafka::{Proxies, has_code, is_temporary};
use crate::sequences::client::Body;
use crate::sequences::kinds::Sending;
use crate::sequences::model::{self, KEYS, KafkaState, Topic};
use crate::soak::ledger::{Stamp, Violation};

const OPEN_MS: i64 = 3000;
const BATCH_RECORDS_MAX: usize = 3;

/// Repeats the last batch, and sends the next one. A failed send is repeated before any other.
pub(crate) fn send(proxies: &mut Proxies, topic: &mut Topic) -> Result<()> {
    flush(proxies, topic, 0)?;
    let first = topic.count() + 1;
    let now_ms = clock::now_ms();
    let sending = topic.kind.sending;
    let count = proxies.partitions(topic.kind.name)?;
    let batches = topic.kafka.producer.batches;
    let (partition, records) = match sending {
        Sending::Ordered => (count - 1, 1 + batches % BATCH_RECORDS_MAX),
        // A key must always have the same partition.
        Sending::Keyed => (first as i32 % count, 1),
        _ => (batches as i32 % count, 1 + batches % BATCH_RECORDS_MAX),
    };

    let rolled_back = sending == Sending::Transactional && topic.kafka.transactions % 3 == 2;
    let stamps =
        (first..).take(records).map(|number| Stamp { number, due_ms: now_ms, rolled_back });
    let stamps = Vec::from_iter(stamps);
    stamps.iter().for_each(|stamp| topic.send(*stamp));
    topic.kafka.pending = Some((stamps, partition));
    flush(proxies, topic, 0)
}

/// Completes a send, and ends the transaction if it should be ended by a time. A final error is returned by all later calls.
pub(crate) fn flush(proxies: &mut Proxies, topic: &mut Topic, time_ms: i64) -> Result<()> {
    if topic.kafka.failure.is_none() {
        match complete_send(proxies, topic).and_then(|()| end_transaction(proxies, topic, time_ms))
        {
            Err(error) if !is_temporary(&error) => {
                topic.kafka.failure = Some(format!("{}: {error:#}", topic.kind.name))
            }
            outcome => return outcome,
        }
    }
    Err(Violation::Kafka(topic.kafka.failure.clone().unwrap_or_default()).into())
}

fn complete_send(proxies: &mut Proxies, topic: &mut Topic) -> Result<()> {
    let state = &mut topic.kafka;
    let has_lost_queues = topic.before_removal > 0;
    let Some((stamps, partition)) = state.pending.clone() else { return Ok(()) };
    let is_removed = |error: &anyhow::Error| has_lost_queues && has_code(error, PolicyViolation);
    state.producer.repeat(proxies).or_else(|it| if is_removed(&it) { Ok(()) } else { Err(it) })?;
    let records = Vec::from_iter(stamps.iter().map(|stamp| {
        let key = Some((stamp.number % KEYS).to_string().into());
        Record { key, time_ms: stamp.due_ms, ..record(json!({"number": stamp.number})) }
    }));
    let offset = match state.producer.send(proxies, partition, &records) {
        Err(error) if is_removed(&error) => {
            state.pending = None;
            return Ok(());
        }
        offset => offset?,
    };
    state.pending = None;
    if let Some(offset) = offset {
        let mut earlier = state.places.range(..stamps[0].number).map(|it| it.1);
        ensure!(
            earlier.all(|it| it.0 != partition || it.1 < offset),
            "partition {partition} went back to offset {offset}"
        );
        for (stamp, offset) in stamps.iter().zip(offset..) {
            check_place(&mut state.places, stamp.number, (partition, offset))?;
        }
    }
    if topic.kind.sending == Sending::Transactional {
        state.open.extend(stamps);
    } else {
        stamps.into_iter().for_each(|stamp| topic.acknowledge(stamp));
    }
    Ok(())
}

fn end_transaction(proxies: &mut Proxies, topic: &mut Topic, time_ms: i64) -> Result<()> {
    let state = &mut topic.kafka;
    let Some(&first) = state.open.first() else { return Ok(()) };
    state.is_ending |= first.due_ms + OPEN_MS <= time_ms;
    if state.is_ending {
        state.producer.end_transaction(proxies, !first.rolled_back)?;
        (state.is_ending, state.transactions) = (false, state.transactions + 1);
        for stamp in std::mem::take(&mut state.open) {
            topic.acknowledge(stamp);
        }
    }
    Ok(())
}

/// One step of the topic's first group, which starts at its committed offsets. Returns the errors of the partitions.
pub(crate) fn consume(proxies: &mut Proxies, topic: &mut Topic) -> Vec<anyhow::Error> {
    let name = topic.kind.name;
    let group = topic.paths[0].name;
    let mut errors = Vec::new();
    for partition in 0..proxies.partitions(name).map_err(|it| errors.push(it)).unwrap_or(0) {
        let commit = |proxies: &mut Proxies, offset| proxies.commit(group, name, partition, offset);
        let outcome = consume_partition(proxies, topic, partition, commit).map_err(final_error);
        errors.extend(outcome.with_context(|| format!("partition {partition} of {name}")).err());
    }
    errors
}

pub(super) fn consume_partition(
    proxies: &mut Proxies,
    topic: &mut Topic,
    partition: i32,
    commit: impl FnOnce(&mut Proxies, i64) -> Result<()>,
) -> Result<()> {
    let name = topic.kind.name;
    let path = &mut topic.paths[0];
    let committed = proxies.committed(path.name, name, partition)?;
    let (numbers, next) = read(proxies, &mut topic.kafka, name, partition, committed.max(0))?;
    for number in &numbers {
        let outcome = path.arrive(model::stamp(&topic.stamps, *number)?, clock::now_ms());
        outcome.with_context(|| format!("after the committed offset {committed}"))?;
    }
    if next == committed {
        return Ok(());
    }
    commit(proxies, next).inspect_err(|_| path.repeatable.extend(numbers))
}

/// The sorted numbers of all records.
pub(crate) fn numbers(proxies: &mut Proxies, topic: &mut Topic) -> Result<Vec<u64>> {
    let name = topic.kind.name;
    let mut all = Vec::new();
    for partition in 0..proxies.partitions(name)? {
        all.extend(read(proxies, &mut topic.kafka, name, partition, 0).map_err(final_error)?.0);
    }
    all.sort_unstable();
    Ok(all)
}

/// Reads like a consumer with `auto.offset.reset=earliest`. Returns the numbers, and the offset after them.
fn read(
    proxies: &mut Proxies,
    state: &mut KafkaState,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<(Vec<u64>, i64)> {
    let (records, next) = match proxies.read(topic, partition, offset) {
        Err(error) if has_code(&error, OffsetOutOfRange) => {
            let first = proxies.first_offset(topic, partition)?;
            proxies.read(topic, partition, first)?
        }
        outcome => outcome?,
    };
    let mut numbers = Vec::new();
    for Record { offset, value, .. } in records {
        let Body { number, .. } = serde_json::from_slice(&value.unwrap_or_default())?;
        let is_open = !state.is_ending && state.open.iter().any(|it| it.number == number);
        ensure!(!is_open, "record {number} is visible before its commit");
        check_place(&mut state.places, number, (partition, offset))?;
        numbers.push(number);
    }
    Ok((numbers, next))
}

pub(super) fn check_place(
    places: &mut BTreeMap<u64, (i32, i64)>,
    number: u64,
    place: (i32, i64),
) -> Result<()> {
    let known = *places.entry(number).or_insert(place);
    ensure!(
        known == place,
        "record {number} has the partitions and offsets {known:?} and {place:?}"
    );
    Ok(())
}

/// An error that would stop a consumer breaks a promise.
pub(super) fn final_error(error: anyhow::Error) -> anyhow::Error {
    if is_temporary(&error) || has_code(&error, OffsetOutOfRange) {
        return error;
    }
    Violation::Kafka(format!("{error:#}")).into()
}
