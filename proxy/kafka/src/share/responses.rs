//! Encodes the responses to ShareFetch and ShareAcknowledge. `kafka-protocol` lacks their version
//! 2, and would copy all record batches.

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes};
use kafka_core::context::{Encode, Frame};
use kafka_core::error::Refusal;
use kafka_core::share::conversion::Acquired;
use kafka_core::share::locks::PartitionId;
use kafka_wire::put_unsigned;

/// Batches up to this size are copied, which limits the number of parts in a frame.
const COPY_BYTES_MAX: usize = 16 << 10;
/// The end of a structure without tagged fields.
const NO_TAGS: u8 = 0;

#[derive(Default)]
pub(crate) struct Response {
    /// It answers a ShareFetch.
    pub(super) is_fetch: bool,
    pub(super) error: Option<Refusal>,
    pub(super) lock_ms: i32,
    pub(super) partitions: BTreeMap<PartitionId, Partition>,
}

#[derive(Default)]
pub(super) struct Partition {
    pub(super) fetch_error: Option<Refusal>,
    pub(super) acknowledge_error: Option<Refusal>,
    pub(super) batches: Vec<Bytes>,
    pub(super) acquired: Vec<Acquired>,
}

impl Response {
    pub(super) fn partition(&mut self, id: PartitionId) -> &mut Partition {
        self.partitions.entry(id).or_default()
    }

    pub(super) fn has_records(&self) -> bool {
        self.partitions.values().any(|partition| !partition.acquired.is_empty())
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = &Refusal> {
        let of_partitions = self.partitions.values();
        let of_partitions =
            of_partitions.flat_map(|part| [&part.fetch_error, &part.acknowledge_error]);
        of_partitions.chain([&self.error]).flatten()
    }
}

impl Encode for Response {
    fn frame(self, correlation: i32, version: i16) -> kafka_wire::Result<Frame> {
        let throttle_ms = 0;
        let node_endpoints = 0;

        let mut frame = Frame::new();
        let mut out = Vec::with_capacity(512);
        out.put_i32(correlation);
        out.push(NO_TAGS);
        out.put_i32(throttle_ms);
        put_error(&mut out, self.error.as_ref());
        if self.is_fetch || version >= 2 {
            out.put_i32(self.lock_ms);
        }

        let partitions = Vec::from_iter(self.partitions);
        let topics = partitions.chunk_by(|(one, _), (next, _)| one.topic == next.topic);
        put_length(&mut out, topics.clone().count());
        for topic in topics {
            out.put_u128(topic[0].0.topic);
            put_length(&mut out, topic.len());
            for (id, partition) in topic {
                out.put_i32(id.index);
                if self.is_fetch {
                    put_error(&mut out, partition.fetch_error.as_ref());
                }
                put_error(&mut out, partition.acknowledge_error.as_ref());
                // The leader and its epoch are unknown, so the client asks for metadata.
                out.put_bytes(0xff, 8);
                out.push(NO_TAGS);
                if self.is_fetch {
                    put_records(&mut frame, &mut out, partition);
                }
                out.push(NO_TAGS);
            }
            out.push(NO_TAGS);
        }

        put_length(&mut out, node_endpoints);
        out.push(NO_TAGS);
        frame.push(out.into());
        Ok(frame)
    }
}

fn put_records(frame: &mut Frame, out: &mut Vec<u8>, partition: &Partition) {
    put_length(out, partition.batches.iter().map(Bytes::len).sum());
    for batch in &partition.batches {
        if batch.len() <= COPY_BYTES_MAX {
            out.put_slice(batch);
        } else {
            frame.extend([Bytes::from(std::mem::take(out)), batch.clone()]);
        }
    }

    put_length(out, partition.acquired.len());
    for Acquired { lock, deliveries } in &partition.acquired {
        out.put_i64(lock.first);
        out.put_i64(lock.last);
        out.put_i16(*deliveries);
        out.push(NO_TAGS);
    }
}

/// Writes an error code, and its message or null.
fn put_error(out: &mut Vec<u8>, error: Option<&Refusal>) {
    out.put_i16(error.map_or(0, |refusal| refusal.code.code()));
    match error {
        Some(Refusal { message, .. }) => {
            put_length(out, message.len());
            out.put_slice(message.as_bytes());
        }
        None => put_unsigned(out, 0),
    }
}

fn put_length(out: &mut Vec<u8>, length: usize) {
    put_unsigned(out, length as u64 + 1);
}
