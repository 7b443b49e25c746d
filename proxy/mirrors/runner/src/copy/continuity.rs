//! Decides whether the response to a pull continues a queue or reveals a gap. It does no I/O.

use std::time::Duration;

use bytes::Bytes;
use protocol::record::Record;

use super::source::Response;

/// The facts about a source queue that decide how its responses are read.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueueTraits {
    /// FerroMQ ends a long poll when its topic is deleted, and reports all deleted messages by the
    /// oldest offset.
    pub(super) is_ferromq: bool,
    pub(super) is_compacted: bool,
    pub(super) round_trip: Duration,
}

/// The part of a response that follows the requested offset without a loss.
#[derive(Debug)]
pub(super) struct Continuation {
    pub(super) records: Bytes,
    /// The offset after the records, or after the gap.
    pub(super) until: i64,
    /// The source has deleted the messages from the requested offset up to `until`.
    pub(super) is_gap: bool,
}

impl Continuation {
    /// Reads the response to a pull that began at `from`.
    pub(super) fn of(response: &Response, from: i64, traits: QueueTraits) -> Self {
        let QueueTraits { is_ferromq, is_compacted, .. } = traits;
        if response.min > from && !is_compacted && response.records.is_empty() {
            return Self::gap(response.min);
        }

        let has_no_loss = (is_ferromq || response.is_static) && response.min <= from;
        if is_compacted || has_no_loss {
            return Self { records: response.records.clone(), until: response.next, is_gap: false };
        }

        // RocketMQ deletes a log file before it raises the oldest offset, and meanwhile leaves out
        // those messages.
        let mut until = from;
        let mut length = 0;
        let mut next_found = response.next;
        while let Ok((record, bytes)) = Record::decode(&response.records[length..]) {
            if record.queue_offset > until {
                next_found = record.queue_offset;
                break;
            }
            until = record.queue_offset + 1;
            length += bytes;
        }

        if until <= from && next_found > from {
            return Self::gap(next_found);
        }
        Self { records: response.records.slice(..length), until, is_gap: false }
    }

    fn gap(until: i64) -> Self {
        Self { records: Bytes::new(), until, is_gap: true }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[derive(Clone, Copy, PartialEq)]
    enum Kind {
        Stock,
        Static,
        Ferromq,
        Compacted,
    }

    fn records(offsets: &[i64]) -> Bytes {
        let host = SocketAddr::from(([127, 0, 0, 1], 10911));
        let mut encoded = Vec::new();
        for &queue_offset in offsets {
            let record = Record {
                body_crc: 0,
                queue_id: 0,
                flag: 0,
                queue_offset,
                physical_offset: 0,
                sys_flag: 0,
                born_timestamp: 0,
                born_host: host,
                store_timestamp: 0,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body: b"",
                topic: "orders",
                properties: b"",
            };
            record.encode_into(&mut encoded).unwrap();
        }
        encoded.into()
    }

    #[test]
    fn missing_offsets_are_a_gap_unless_the_kind_of_queue_explains_them() {
        use Kind::{Compacted, Ferromq, Static, Stock};

        let gap = |until: i64| (Bytes::new(), until, true);
        let copy = |offsets: &[i64], until: i64| (records(offsets), until, false);

        // Each pull begins at offset 10.
        for (case, kind, min, offsets, next, expected) in [
            ("consecutive messages", Stock, 0, vec![10, 11], 12, copy(&[10, 11], 12)),
            ("the end of the queue", Stock, 0, vec![], 10, copy(&[], 10)),
            ("retention at RocketMQ", Stock, 15, vec![], 15, gap(15)),
            ("retention at FerroMQ", Ferromq, 15, vec![], 15, gap(15)),
            ("the oldest offset is still low", Stock, 0, vec![13, 14], 15, gap(13)),
            ("all messages are left out", Stock, 0, vec![], 20, gap(20)),
            ("a later hole", Stock, 0, vec![10, 11, 14], 15, copy(&[10, 11], 12)),
            ("FerroMQ reports no loss", Ferromq, 0, vec![10, 14], 15, copy(&[10, 14], 15)),
            ("FerroMQ reports a loss", Ferromq, 13, vec![13, 14], 15, gap(13)),
            ("a static queue has moved", Static, 0, vec![10_000], 10_001, copy(&[10_000], 10_001)),
            ("compaction leaves holes", Compacted, 0, vec![13, 17], 18, copy(&[13, 17], 18)),
            ("compaction removes the start", Compacted, 15, vec![], 15, copy(&[], 15)),
        ] {
            let is_static = kind == Static;
            let response =
                Response { records: records(&offsets), bytes: 0, next, min, end: next, is_static };
            let traits = QueueTraits {
                is_ferromq: kind == Ferromq,
                is_compacted: kind == Compacted,
                round_trip: Duration::ZERO,
            };

            let found = Continuation::of(&response, 10, traits);
            assert_eq!((found.records, found.until, found.is_gap), expected, "{case}");
        }
    }
}
