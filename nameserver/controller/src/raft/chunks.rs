//! Splits a snapshot into chunks for a follower, and joins the chunks there.

use openraft::SnapshotMeta;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::types::{LogId, Snapshot, StoredMembership, Vote};

/// The bytes of a snapshot in one request.
pub(super) const CHUNK_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) vote: Vote,
    meta: Meta,
    offset: usize,
    data: Vec<u8>,
    done: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Meta {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
    /// Distinguishes the chunks of two snapshots.
    snapshot_id: String,
}

/// The chunks in their order.
pub(super) fn split(
    vote: Vote,
    snapshot: &Snapshot,
    bytes_max: usize,
) -> impl Iterator<Item = Chunk> {
    let SnapshotMeta { last_log_id, last_membership } = snapshot.meta.clone();
    let snapshot_id = last_log_id.map_or_else(
        || "empty".to_owned(),
        |last| format!("T{}-N{}-{}", last.leader_id.term, last.leader_id.node_id, last.index),
    );
    let meta = Meta { last_log_id, last_membership, snapshot_id };

    let bytes = &snapshot.snapshot;
    (0..bytes.len()).step_by(bytes_max).map(move |offset| {
        let end = bytes.len().min(offset + bytes_max);
        let data = bytes[offset..end].to_vec();
        Chunk { vote, meta: meta.clone(), offset, data, done: end == bytes.len() }
    })
}

/// The part of a snapshot that a follower has received.
#[derive(Debug, Default)]
pub(super) struct Transfer {
    /// The sender and the snapshot's id.
    source: Option<(Vote, String)>,
    bytes: Vec<u8>,
}

/// A chunk does not continue the received bytes, for example after a restart. The leader then starts again.
#[derive(Debug)]
pub(super) struct Mismatch {
    snapshot_id: String,
    offset: usize,
}

impl Transfer {
    /// Adds a chunk, and returns the snapshot if that was its last one. A leader may repeat a chunk.
    pub(super) fn add(&mut self, chunk: Chunk) -> Result<Option<Snapshot>, Mismatch> {
        let Chunk { vote, meta, offset, data, done } = chunk;
        let Meta { last_log_id, last_membership, snapshot_id } = meta;
        let source = Some((vote, snapshot_id.clone()));
        if offset > 0 && (source != self.source || offset > self.bytes.len()) {
            return Err(Mismatch { snapshot_id, offset });
        }

        self.source = source;
        self.bytes.truncate(offset);
        self.bytes.extend(data);

        let meta = SnapshotMeta { last_log_id, last_membership };
        Ok(done.then(|| Snapshot { meta, snapshot: std::mem::take(self).bytes }))
    }
}

impl Mismatch {
    /// The error in the reply.
    pub(super) fn to_json(&self) -> serde_json::Value {
        let at = |offset: usize| json!({ "id": self.snapshot_id, "offset": offset });
        json!({ "APIError": { "SnapshotMismatch": { "expect": at(0), "got": at(self.offset) } } })
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::super::types::Types;
    use super::*;

    /// One of the three chunks of a snapshot, which the leader of `term` sends.
    fn chunk(term: u64, last: u64, number: usize) -> Chunk {
        let last_log_id = Some(log_id::<Types>(1, 1, last));
        let meta = SnapshotMeta { last_log_id, ..SnapshotMeta::default() };
        let snapshot = Snapshot { meta, snapshot: b"abcde".to_vec() };
        split(Vote::new_committed(term, 1), &snapshot, 2).nth(number).unwrap()
    }

    #[test]
    fn a_snapshot_arrives_whole_although_chunks_are_repeated() {
        let mut transfer = Transfer::default();
        for number in [0, 1, 0, 1, 1] {
            assert!(transfer.add(chunk(1, 7, number)).unwrap().is_none());
        }

        let snapshot = transfer.add(chunk(1, 7, 2)).unwrap().unwrap();
        assert_eq!(snapshot.snapshot, b"abcde");
        assert_eq!(snapshot.meta.last_log_id, Some(log_id::<Types>(1, 1, 7)));
        assert!(transfer.add(chunk(1, 7, 2)).is_err(), "the transfer has ended");
    }

    #[test]
    fn a_chunk_that_does_not_continue_the_transfer_is_refused() {
        let cases = [
            ("a gap", chunk(1, 7, 2)),
            ("another snapshot", chunk(1, 8, 1)),
            ("another leader", chunk(2, 7, 1)),
        ];
        for (case, next) in cases {
            let mut transfer = Transfer::default();
            transfer.add(chunk(1, 7, 0)).unwrap();
            assert!(transfer.add(next).is_err(), "{case}");
        }
    }
}
