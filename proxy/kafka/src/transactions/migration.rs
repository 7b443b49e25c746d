//! Stages and commits the transactions that begin at level 1. Their pieces are the batches as they
//! were sent, each with a state and a tombstone of its own. The proxy converts them to messages.

use std::net::SocketAddr;
use std::sync::Arc;

use backend::append::{AppendError, CopyEntry, GroupEntry};
use bytes::Bytes;
use kafka_core::batches::{BATCH_BYTES_MAX, Converted, INLINE_BYTES_MAX, convert};
use kafka_core::context::concurrently;
use kafka_core::error::Refusal;
use kafka_core::handlers::StagedBatch;
use kafka_core::producers::{Row, Staging};
use kafka_core::topics::Topic;
use protocol::header::send::ReadKey;
use protocol::kafka::batch::Batch;
use protocol::kafka::staged_topic;
use protocol::kafka::staging::{PIECE_BYTES_MAX, STEP_BYTES_MAX};
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::blocking::spawn_blocking;

use super::client::if_group_exists;
use crate::server::Server;
use crate::staged::Writer;

const STEP_BATCHES_MAX: u32 = 64;
const STEP_TOMBSTONES_MAX: u32 = 256;

/// A batch or a piece of one.
pub(super) struct Piece {
    bytes: Bytes,
    /// The address of its producer.
    host: SocketAddr,
}

/// The size of a batch as messages. Fails if its commit could not append them.
pub(super) fn converted_bytes(
    topic: &Topic,
    partition: i32,
    batch: &StagedBatch<'_>,
) -> Result<usize, Refusal> {
    if batch.converted_bytes > 0 {
        return Ok(batch.converted_bytes);
    }
    // The level was raised during the transaction.
    Ok(to_messages(batch.bytes.clone(), topic, partition)?.bytes)
}

/// Appends the pieces of a batch together with the producer's new state, and returns the forecast
/// for its offset.
pub(super) async fn stage(
    writer: Writer<'_>,
    (topic_id, host): (u64, SocketAddr),
    row: &mut Row,
    batch: &StagedBatch<'_>,
    converted_bytes: usize,
) -> Result<i64, AppendError> {
    let pieces = batch.bytes.chunks(PIECE_BYTES_MAX);
    let topic = staged_topic(&writer.slot.group);
    let staging = row.state.transaction.as_mut().expect("the caller has begun it");
    let indexes = staging.count..staging.count + pieces.len() as u32;
    let tag = staging.number.to_string();
    staging.largest = staging.largest.max(batch.bytes.len()).max(converted_bytes);
    row.state.pieces = row.state.pieces.max(indexes.end);
    let offset = row.state.stage(topic_id, batch.sequence, pieces.len() as u32);

    let keys = |index| {
        let key = piece_key(&writer.slot.key, index);
        properties::encode([(name::KEYS, &*key), (name::TAGS, &*tag)])
    };
    let keys = Vec::from_iter(indexes.map(keys));
    let copies = Vec::from_iter(pieces.zip(&keys).map(|(piece, keys)| CopyEntry {
        born_host: Some(host),
        ..GroupEntry::plain(&topic, -1, piece, keys).into()
    }));

    writer.append(row, &copies).await?;
    Ok(offset)
}

/// Reads and converts the next batches, and advances the cursor. If one is missing, the cursor skips
/// all the rest.
pub(super) async fn read_step(
    server: &Server,
    (topic, partition): (&Arc<Topic>, i32),
    key: &str,
    staging: &mut Staging,
    batches_max: u32,
) -> Result<Vec<(Converted, SocketAddr)>, Refusal> {
    let read = read(server, key, staging, batches_max.min(STEP_BATCHES_MAX)).await?;
    let is_small = read.len() * staging.largest <= INLINE_BYTES_MAX;

    let topic = topic.clone();
    let work = move || -> Result<Vec<_>, Refusal> {
        let mut all = Vec::new();
        for Piece { bytes, host } in read {
            all.push((to_messages(bytes, &topic, partition)?, host));
        }
        Ok(all)
    };
    if is_small { work() } else { spawn_blocking(work).await.map_err(Refusal::unavailable)? }
}

async fn read(
    server: &Server,
    key: &str,
    staging: &mut Staging,
    batches_max: u32,
) -> Result<Vec<Piece>, Refusal> {
    let step = ((STEP_BYTES_MAX / staging.largest.max(1)) as u32).clamp(1, batches_max);
    let mut batches = Vec::new();
    let mut rest = Bytes::new();

    while batches.is_empty() && staging.copied < staging.count {
        let end = staging.count.min(staging.copied + step);
        let shared = &*staging;
        let pieces =
            concurrently(staging.copied..end, |index| piece(server, key, shared, index)).await;
        for piece in pieces {
            let Some(Piece { bytes, host }) = piece? else {
                staging.lose_rest();
                return Ok(batches);
            };
            rest = if rest.is_empty() { bytes } else { [rest, bytes].concat().into() };
            if Batch::whole_length(&rest).is_some() {
                batches.push(Piece { bytes: std::mem::take(&mut rest), host });
            }
        }
        staging.copied = end;
    }
    Ok(batches)
}

pub(super) async fn piece(
    server: &Server,
    key: &str,
    staging: &Staging,
    index: u32,
) -> Result<Option<Piece>, Refusal> {
    let Some((group, _)) = staging.source(index) else { return Ok(None) };
    let request = ReadKey {
        broker_name: Some(group.to_owned()),
        topic: staged_topic(group),
        key: piece_key(key, index),
    };
    let asked = server.backend.ask(group, &request, Vec::new()).await;
    if asked.as_ref().is_err_and(|failed| failed.has_code(ReplyCode::TopicNotExist)) {
        return Ok(None);
    }
    let Some((_, reply)) = if_group_exists(server, group, asked).await? else { return Ok(None) };

    let found = Bytes::from(reply.body.into_owned());
    let Ok((record, _)) = Record::decode(&found) else { return Ok(None) };
    let number =
        properties::get_str(record.properties, name::TAGS).and_then(|tag| tag.parse::<u64>().ok());
    // A piece with another number belongs to another transaction.
    let is_own = number == Some(staging.number);
    Ok(is_own.then(|| Piece { bytes: found.slice_ref(record.body), host: record.born_host }))
}

/// Stores records with the state. Once all batches are copied, it also deletes some of them.
pub(super) async fn write(
    writer: Writer<'_>,
    row: &mut Row,
    records: Vec<CopyEntry<'_>>,
) -> Result<(), AppendError> {
    let topic = staged_topic(&writer.slot.group);
    let end = row.state.pieces;
    let has_room = |staging: &Staging| records.is_empty() || staging.largest <= STEP_BYTES_MAX;
    let can_delete = |staging: &Staging| staging.copied == staging.count && has_room(staging);
    if row.state.transaction.as_ref().is_some_and(can_delete) {
        row.state.pieces = end.saturating_sub(STEP_TOMBSTONES_MAX);
    }

    let keys = |index| properties::encode([(name::KEYS, &*piece_key(&writer.slot.key, index))]);
    let keys = Vec::from_iter((row.state.pieces..end).map(keys));
    let mut all: Vec<CopyEntry<'_>> = records;
    all.extend(keys.iter().map(|keys| CopyEntry::from(GroupEntry::plain(&topic, -1, &[], keys))));
    writer.append(row, &all).await
}

fn piece_key(state_key: &str, index: u32) -> String {
    format!("{state_key}/{index}")
}

fn to_messages(mut bytes: Bytes, topic: &Topic, partition: i32) -> Result<Converted, Refusal> {
    let batch = Batch::split(&mut bytes)?.ok_or(kafka_wire::Error::Malformed)?;
    convert(batch.records_within(BATCH_BYTES_MAX)?, topic, partition, usize::MAX)
}
