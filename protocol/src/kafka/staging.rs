//! The staged batches of transactions, and the requests that write and read them (codes 300271 and
//! 300272).
//!
//! A batch waits in the staged topic as the body that its partition will store, in pieces with the
//! keys `STATE_KEY/NUMBER.INDEX`. All pieces of a producer's state are in the queue of that state's
//! key. The flag of a batch's last piece is its count of records, plus [`LABELS_FLAG`], and that of
//! other pieces is 0. One tombstone with the key `STATE_KEY/NUMBER<END` deletes all pieces below
//! `END`.
//!
//! A small first batch is stored in the record of the state instead; see
//! [`FirstPiece`](super::producer_state::FirstPiece). It becomes a piece if the state is stored again
//! before the commit has copied it.
//!
//! A small batch that continues an open transaction is stored without the producer's state. The
//! current state is then the stored one plus the pieces behind it, and each change checks that it
//! knows all of them.
//!
//! ```text
//! body:  length u32 | JSON of the request or the response | the bodies of its batches
//! ```

use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Guard;
use super::producer_state::State;
use crate::append::take;
use crate::frame::Command;
use crate::header::Empty;
use crate::request::RequestCode;

/// A larger batch is stored in several pieces, because it can exceed the limit of a message.
pub const PIECE_BYTES_MAX: usize = 1 << 20;
/// Limit (Kafka transactions): Staged batches of a transaction in one partition. A large batch
/// counts once for each MiB. The error is `POLICY_VIOLATION`.
///
/// The broker has a key in memory for each piece.
pub const PIECES_MAX: u32 = 1_000_000;
/// The bit of a piece's flag for [`Batch::has_labels`].
pub const LABELS_FLAG: i32 = 1 << 16;
/// One step of a commit ends with the batch that reaches this size.
pub const STEP_BYTES_MAX: usize = 1 << 20;

/// Changes a producer's state and its staged batches atomically, unless either has changed since
/// the sender read them. Once a closed transaction has no batch left to copy, the broker deletes
/// its pieces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The key of the state.
    pub key: String,
    /// The offset of the stored state, or `None` if there is none.
    pub expected: Option<i64>,
    /// The new state. Its field `staged` is as it was read, because only the broker changes that.
    pub state: State,
    pub guard: Option<Guard>,
    pub action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Action {
    /// Stores only the state.
    Save,
    /// Stores the batches of the request as the last pieces that the state counts. With `continues`,
    /// the state differs from the previous one only by these batches, so it need not be stored.
    Stage { continues: bool },
    /// Copies batches into the guard's partition, and advances the cursor. These are the batches of
    /// the request if it has any, and otherwise the next ones that the broker has.
    Commit { batches_max: u32, has_append_time: bool },
}

/// The response to a [`Change`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The offset that the next change expects.
    pub offset: Option<i64>,
    pub state: State,
}

/// Reads consecutive batches, up to the first missing piece. The response waits until they are
/// committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Read {
    /// The key of the state.
    pub key: String,
    /// The number of the transaction.
    pub number: u64,
    pub pieces: std::ops::Range<u32>,
    /// With bodies, the response has one step of a commit. Without them, it has one batch for each
    /// piece, which has no records if the piece is unreadable.
    pub takes_bodies: bool,
}

/// A batch in a request or a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch<'a> {
    pub born_host: SocketAddr,
    pub records: i32,
    /// A record has a header that the catalogue reads.
    pub has_labels: bool,
    /// The body of a [stored batch](super::stored_batch).
    pub body: &'a [u8],
}

impl Batch<'_> {
    pub fn pieces(&self) -> u32 {
        self.body.len().div_ceil(PIECE_BYTES_MAX) as u32
    }
}

impl Change {
    pub fn command(&self, batches: &[Batch<'_>]) -> Command<'static> {
        let code = RequestCode::ChangeStaging.to_wire();
        Command::request(code, &Empty {}).with_body(encode(self, batches))
    }
}

impl Read {
    pub fn command(&self) -> Command<'static> {
        Command::request(RequestCode::ReadStaged.to_wire(), &Empty {}).with_body(encode(self, &[]))
    }
}

/// The fields of a [`Batch`], with the length in place of the body.
type Description = (SocketAddr, i32, bool, usize);

/// Encodes the body of a request or a response.
pub fn encode(value: &impl Serialize, batches: &[Batch<'_>]) -> Vec<u8> {
    let describe =
        |batch: &Batch<'_>| (batch.born_host, batch.records, batch.has_labels, batch.body.len());
    let described: Vec<Description> = batches.iter().map(describe).collect();
    let json = serde_json::to_vec(&(value, described)).expect("these types have no maps");

    let bodies: usize = batches.iter().map(|batch| batch.body.len()).sum();
    let mut out = Vec::with_capacity(size_of::<u32>() + json.len() + bodies);
    out.extend_from_slice(&(json.len() as u32).to_be_bytes());
    out.extend_from_slice(&json);
    for batch in batches {
        out.extend_from_slice(batch.body);
    }
    out
}

/// Returns `None` if the body is malformed.
pub fn decode<T: DeserializeOwned>(mut body: &[u8]) -> Option<(T, Vec<Batch<'_>>)> {
    let length = u32::from_be_bytes(take(&mut body)?);
    let json = body.split_off(..length as usize)?;
    let (value, described): (T, Vec<Description>) = serde_json::from_slice(json).ok()?;

    let mut batches = Vec::with_capacity(described.len());
    for (born_host, records, has_labels, length) in described {
        batches.push(Batch { born_host, records, has_labels, body: body.split_off(..length)? });
    }
    body.is_empty().then_some((value, batches))
}

pub fn piece_key(state_key: &str, number: u64, index: u32) -> String {
    format!("{state_key}/{number}.{index}")
}

/// The key of the tombstone for the pieces below `end`.
pub fn deletion_key(state_key: &str, number: u64, end: u32) -> String {
    format!("{state_key}/{number}<{end}")
}

/// The keys of the pieces that a tombstone deletes, if it has a [`deletion_key`].
pub fn deleted_keys(key: &[u8]) -> Option<impl Iterator<Item = String>> {
    let (prefix, end) = std::str::from_utf8(key).ok()?.rsplit_once('<')?;
    // The batch that reaches the limit can have several pieces.
    let end = end.parse::<u32>().ok()?.min(2 * PIECES_MAX);
    Some((0..end).map(move |index| format!("{prefix}.{index}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_its_documented_bytes_and_is_refused_with_any_other_length() {
        let read = Read { key: "7/t/0".into(), number: 5, pieces: 1..3, takes_bodies: true };
        let born_host = "1.2.3.4:5".parse().unwrap();
        let batches = [b"abc".as_slice(), b""].map(|body| Batch {
            born_host,
            records: 2,
            has_labels: false,
            body,
        });
        let json = concat!(
            r#"[{"key":"7/t/0","number":5,"pieces":{"start":1,"end":3},"takesBodies":true},"#,
            r#"[["1.2.3.4:5",2,false,3],["1.2.3.4:5",2,false,0]]]"#
        );
        let bytes = [&(json.len() as u32).to_be_bytes()[..], json.as_bytes(), b"abc"].concat();

        assert_eq!(encode(&read, &batches), bytes);
        assert_eq!(decode(&bytes), Some((read, batches.to_vec())));
        for length in 0..bytes.len() {
            assert_eq!(decode::<Read>(&bytes[..length]), None, "{length}");
        }
        assert_eq!(decode::<Read>(&[&bytes[..], b"d"].concat()), None);
    }

    #[test]
    fn one_tombstone_names_the_pieces_of_its_transaction() {
        let key = deletion_key("7/t/0", 5, 2);
        let deleted = Vec::from_iter(deleted_keys(key.as_bytes()).unwrap());

        assert_eq!(key, "7/t/0/5<2");
        assert_eq!(deleted, ["7/t/0/5.0", "7/t/0/5.1"]);
        assert_eq!(deleted[1], piece_key("7/t/0", 5, 1));
        assert!(deleted_keys(b"7/t/0/5.1").is_none() && deleted_keys(b"7/t/0/1").is_none());
    }
}
