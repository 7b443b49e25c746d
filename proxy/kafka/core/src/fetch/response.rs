//! Encodes the response to Fetch. The encoder of `kafka-protocol` would copy all record batches.

use bytes::BufMut as _;
use kafka_wire::put_unsigned;

use super::parts::Parts;
use crate::context::{ByTopic, Encode, Frame};
use crate::reads::Slice;

pub(crate) struct Response {
    pub(super) error: i16,
    pub(super) topics: ByTopic<Partition>,
    /// The ids that take the place of the names of the topics, if the request had them.
    pub(super) ids: Vec<u128>,
}

pub(super) struct Partition {
    pub(super) index: i32,
    pub(super) error: i16,
    pub(super) batches: Slice,
    /// The node from which the client should fetch, or -1.
    pub(super) preferred_replica: i32,
}

impl Encode for Response {
    fn frame(self, correlation: i32, version: i16) -> kafka_wire::Result<Frame> {
        let is_flexible = version >= 12;
        let put_tags = |out: &mut Vec<u8>| out.put_bytes(0, is_flexible.into());
        let put_length = |out: &mut Vec<u8>, length: usize, width| {
            if is_flexible {
                put_unsigned(out, length as u64 + 1);
            } else {
                out.put_uint(length as u64, width);
            }
        };

        let throttle_ms = 0;
        let session = 0;
        let aborted_transactions = 0;

        let mut frame = Parts::with_capacity(512);
        let mut out = frame.tail();
        out.put_i32(correlation);
        put_tags(out);
        out.put_i32(throttle_ms);
        if version >= 7 {
            out.put_i16(self.error);
            out.put_i32(session);
        }

        put_length(out, self.topics.len(), 4);
        for (index, (name, partitions)) in self.topics.into_iter().enumerate() {
            if let Some(id) = self.ids.get(index) {
                out.put_u128(*id);
            } else {
                put_length(out, name.len(), 2);
                out.put_slice(name.as_bytes());
            }
            put_length(out, partitions.len(), 4);
            for Partition { index, error, batches, preferred_replica } in partitions {
                out.put_i32(index);
                out.put_i16(error);
                // The end is both the high watermark and the last stable offset.
                out.put_i64(batches.end);
                out.put_i64(batches.end);
                if version >= 5 {
                    out.put_i64(batches.start);
                }
                put_length(out, aborted_transactions, 4);
                if version >= 11 {
                    out.put_i32(preferred_replica);
                }

                put_length(out, batches.bytes(), 4);
                for part in batches.records {
                    frame.push(part);
                }
                out = frame.tail();
                put_tags(out);
            }
            put_tags(out);
        }

        put_tags(out);
        Ok(frame.finish())
    }
}
