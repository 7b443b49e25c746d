//! The bodies of a request that appends the batches of Kafka's producers (code 300270).
//!
//! ```text
//! entry:    topic length u16 | topic | queue i32 | partition i32 | topic id u64 |
//!           address length u8 | address | port u16 | largest value u32 | has labels u8 |
//!           history u8 | [state] | body length u32 | body
//! state:    complete u8 | length u32 | JSON
//! outcome:  kind u8 | [offset i64] | [code i32 | remark length u16 | remark]
//! ```
//!
//! The request has the header of a group append without a condition, and the response has one
//! outcome for each entry. Entries are judged and stored in their order, and share one flush or
//! replication. Each is atomic, but the request as a whole is not.

use std::borrow::Cow;
use std::net::SocketAddr;

use crate::append::{GroupError, check_size, header, take};
use crate::copies::{put_host, take_host};
use crate::frame::Command;
use crate::kafka::producer_state::State;
use crate::reply::{Refusal, ReplyCode};
use crate::request::RequestCode;

/// The number of batches in one request. Their bodies have at most the size of a group append.
pub const ENTRIES_MAX: usize = 4096;
/// The size of an entry without its topic, state and body, if the born host has IPv6.
const ENTRY_OVERHEAD: usize = 47;
const REMARK_BYTES_MAX: usize = 1024;

/// One batch for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchEntry<'a> {
    /// The stored name.
    pub topic: &'a str,
    pub queue_id: i32,
    pub partition: i32,
    /// The low 64 bits of the topic's id.
    pub topic_id: u64,
    pub born_host: SocketAddr,
    /// The size of the largest value, to which `maxMessageSize` applies.
    pub largest_value: u32,
    /// A record has a tag or an event type, which the catalogue counts.
    pub has_labels: bool,
    pub history: History,
    /// The body of a stored batch, which the sender has validated.
    pub body: &'a [u8],
}

/// What the sender knows about the producer's earlier batches in the partition. A broker uses it
/// only if it has no current state of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// They are all on this broker group.
    Here,
    /// The same, but the producer is so old that its state may have expired.
    Expired,
    /// The partition has moved since the producer began, so another group may have the state.
    Moved,
    /// The newest state of all groups. `is_complete` says that no newer one can have been lost.
    Found { state: Box<State>, is_complete: bool },
}

impl History {
    /// The state by which a broker with the state `own` judges a batch, and whether it is complete.
    /// It is borrowed unless the sender has supplied it. Returns `None` if the sender must do that.
    pub fn resolve<'s>(&self, own: &'s State) -> Option<(Cow<'s, State>, bool)> {
        if own.moved.is_none() && *own != State::default() {
            return Some((Cow::Borrowed(own), true));
        }
        match self {
            Self::Found { state, is_complete } => {
                let mut newest = own.clone();
                if state.serial > own.serial {
                    newest.take_over(State::clone(state));
                }
                Some((Cow::Owned(newest), *is_complete))
            }
            Self::Here if own.moved.is_none() => Some((Cow::Borrowed(own), true)),
            Self::Expired if own.moved.is_none() => Some((Cow::Borrowed(own), false)),
            _ => None,
        }
    }
}

/// The result of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The batch is committed at this offset, by this request or by an earlier one. The offset of
    /// a duplicate is -1 if it is no longer known.
    Stored {
        offset: i64,
    },
    OldEpoch,
    OutOfOrder,
    /// The producer has an open transaction in the partition.
    InTransaction,
    /// Nothing was stored. The sender must repeat the entry with [`History::Found`].
    StateElsewhere,
    /// The batch is in the master's log, but was not flushed or replicated in time.
    Unconfirmed,
    /// Unless the code is `MessageIllegal`, the later entries of the partition get this refusal too.
    Refused(Refusal),
}

/// Builds the request that appends `entries` on the broker group named `broker`.
pub fn request(
    broker: &str,
    entries: &[BatchEntry<'_>],
    now_ms: i64,
) -> Result<Command<'static>, GroupError> {
    let code = RequestCode::AppendBatches.to_wire();
    Ok(Command::request(code, &header(broker, None, now_ms)).with_body(encode(entries)?))
}

/// Fails unless the entries fit into one request.
pub fn check_limits(entries: &[BatchEntry<'_>]) -> Result<(), GroupError> {
    if entries.len() > ENTRIES_MAX {
        return Err(GroupError::TooMany);
    }
    check_size(entries.iter().map(|entry| entry.body.len()).sum())
}

/// Encodes the body of a request.
pub fn encode(entries: &[BatchEntry<'_>]) -> Result<Vec<u8>, GroupError> {
    check_limits(entries)?;
    let size = |entry: &BatchEntry<'_>| ENTRY_OVERHEAD + entry.topic.len() + entry.body.len();
    let mut out = Vec::with_capacity(entries.iter().map(size).sum());

    for (index, entry) in entries.iter().enumerate() {
        entry.encode_into(&mut out).ok_or(GroupError::FieldTooLong(index))?;
    }
    Ok(out)
}

/// Decodes the body of a request.
pub fn decode(mut body: &[u8]) -> Result<Vec<BatchEntry<'_>>, GroupError> {
    let mut entries = Vec::new();
    while !body.is_empty() && entries.len() <= ENTRIES_MAX {
        entries.push(BatchEntry::decode(&mut body).ok_or(GroupError::Malformed(entries.len()))?);
    }
    check_limits(&entries)?;
    Ok(entries)
}

impl<'a> BatchEntry<'a> {
    fn encode_into(&self, out: &mut Vec<u8>) -> Option<()> {
        out.extend_from_slice(&u16::try_from(self.topic.len()).ok()?.to_be_bytes());
        out.extend_from_slice(self.topic.as_bytes());
        out.extend_from_slice(&self.queue_id.to_be_bytes());
        out.extend_from_slice(&self.partition.to_be_bytes());
        out.extend_from_slice(&self.topic_id.to_be_bytes());
        put_host(out, Some(self.born_host));
        out.extend_from_slice(&self.largest_value.to_be_bytes());
        out.push(u8::from(self.has_labels));

        match &self.history {
            History::Here => out.push(0),
            History::Expired => out.push(1),
            History::Moved => out.push(2),
            History::Found { state, is_complete } => {
                out.extend([3, u8::from(*is_complete)]);
                put_sized(out, &state.encode());
            }
        }
        put_sized(out, self.body);
        Some(())
    }

    fn decode(rest: &mut &'a [u8]) -> Option<Self> {
        let topic = take_text(rest)?;
        let queue_id = i32::from_be_bytes(take(rest)?);
        let partition = i32::from_be_bytes(take(rest)?);
        let topic_id = u64::from_be_bytes(take(rest)?);
        let born_host = take_host(rest)??;
        let largest_value = u32::from_be_bytes(take(rest)?);
        let has_labels = take::<1>(rest)? != [0];

        let history = match take(rest)? {
            [0] => History::Here,
            [1] => History::Expired,
            [2] => History::Moved,
            [3] => {
                let is_complete = take::<1>(rest)? != [0];
                let state = serde_json::from_slice(take_sized(rest)?).ok()?;
                History::Found { state, is_complete }
            }
            _ => return None,
        };
        let body = take_sized(rest)?;
        Some(Self {
            topic,
            queue_id,
            partition,
            topic_id,
            born_host,
            largest_value,
            has_labels,
            history,
            body,
        })
    }
}

impl BatchOutcome {
    /// Encodes the body of a response.
    pub fn encode_all(outcomes: &[Self]) -> Vec<u8> {
        let mut out = Vec::with_capacity(outcomes.len() * (1 + size_of::<i64>()));
        for outcome in outcomes {
            match outcome {
                Self::Stored { offset } => {
                    out.push(0);
                    out.extend_from_slice(&offset.to_be_bytes());
                }
                Self::OldEpoch => out.push(1),
                Self::OutOfOrder => out.push(2),
                Self::InTransaction => out.push(3),
                Self::StateElsewhere => out.push(4),
                Self::Unconfirmed => out.push(5),
                Self::Refused(Refusal { code, remark }) => {
                    let fits = |length: &usize| remark.is_char_boundary(*length);
                    let length = (0..=remark.len().min(REMARK_BYTES_MAX)).rfind(fits).unwrap_or(0);
                    out.push(6);
                    out.extend_from_slice(&code.to_wire().to_be_bytes());
                    out.extend_from_slice(&(length as u16).to_be_bytes());
                    out.extend_from_slice(&remark.as_bytes()[..length]);
                }
            }
        }
        out
    }

    /// Decodes the body of a response. Returns `None` unless it has exactly `count` outcomes.
    pub fn decode_all(mut body: &[u8], count: usize) -> Option<Vec<Self>> {
        let outcomes = (0..count).map(|_| Self::decode(&mut body)).collect::<Option<_>>()?;
        body.is_empty().then_some(outcomes)
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(match take(rest)? {
            [0] => Self::Stored { offset: i64::from_be_bytes(take(rest)?) },
            [1] => Self::OldEpoch,
            [2] => Self::OutOfOrder,
            [3] => Self::InTransaction,
            [4] => Self::StateElsewhere,
            [5] => Self::Unconfirmed,
            [6] => {
                let code = ReplyCode::from_wire(i32::from_be_bytes(take(rest)?))?;
                Self::Refused(Refusal::new(code, take_text(rest)?.to_owned()))
            }
            _ => return None,
        })
    }
}

fn put_sized(out: &mut Vec<u8>, field: &[u8]) {
    out.extend_from_slice(&(field.len() as u32).to_be_bytes());
    out.extend_from_slice(field);
}

fn take_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_be_bytes(take(rest)?);
    rest.split_off(..length as usize)
}

fn take_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = u16::from_be_bytes(take(rest)?);
    std::str::from_utf8(rest.split_off(..usize::from(length))?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::append::GROUP_BYTES_MAX;

    fn entry(history: History, body: &[u8]) -> BatchEntry<'_> {
        let born_host = "1.2.3.4:5".parse().unwrap();
        BatchEntry {
            topic: "t",
            queue_id: 1,
            partition: 2,
            topic_id: 3,
            born_host,
            largest_value: 6,
            has_labels: true,
            history,
            body,
        }
    }

    #[test]
    fn the_bodies_have_their_documented_bytes() {
        let bytes = b"\0\x01t\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\x04\x01\x02\x03\x04\0\x05\
            \0\0\0\x06\x01\x02\0\0\0\x02hi";
        assert_eq!(encode(&[entry(History::Moved, b"hi")]).unwrap(), bytes);

        let outcomes = [
            BatchOutcome::Stored { offset: 258 },
            BatchOutcome::OldEpoch,
            BatchOutcome::OutOfOrder,
            BatchOutcome::InTransaction,
            BatchOutcome::StateElsewhere,
            BatchOutcome::Unconfirmed,
            BatchOutcome::Refused(Refusal::new(ReplyCode::SystemBusy, "no")),
        ];
        let bytes = b"\0\0\0\0\0\0\0\x01\x02\x01\x02\x03\x04\x05\x06\0\0\0\x02\0\x02no";
        assert_eq!(BatchOutcome::encode_all(&outcomes), bytes);
        assert_eq!(BatchOutcome::decode_all(bytes, 7).unwrap(), outcomes);
        assert_eq!(BatchOutcome::decode_all(bytes, 6), None);
        assert_eq!(BatchOutcome::decode_all(bytes, 8), None);
    }

    #[test]
    fn a_request_decodes_only_if_it_is_complete() {
        let state = Box::new(State { serial: 7, batches: vec![(0, 1, 2)], ..State::default() });
        let found = History::Found { state, is_complete: true };
        for history in [History::Here, History::Expired, History::Moved, found] {
            let entries = [entry(history, b"hi")];
            let body = encode(&entries).unwrap();
            assert_eq!(decode(&body).unwrap(), entries);
            for length in 1..body.len() {
                assert_eq!(decode(&body[..length]), Err(GroupError::Malformed(0)), "{length}");
            }
        }
    }

    #[test]
    fn the_limits_apply_in_both_directions() {
        let large = vec![0; GROUP_BYTES_MAX];
        let entries = [entry(History::Here, &large), entry(History::Here, b"x")];
        assert!(encode(&entries[..1]).is_ok());
        assert_eq!(encode(&entries), Err(GroupError::TooLarge(GROUP_BYTES_MAX + 1)));

        let many = encode(&entries[1..]).unwrap().repeat(ENTRIES_MAX + 1);
        assert_eq!(decode(&many), Err(GroupError::TooMany));
        assert_eq!(decode(&[]), Err(GroupError::Empty));
    }
}
