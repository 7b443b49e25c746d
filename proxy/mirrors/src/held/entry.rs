//! The keys and values of the topic that holds waiting messages. Clusters store them, so their format must not change.
//!
//! ```text
//! m/NAME/SEND/NUMBER    a held message          numbers are hexadecimal
//! d/NAME/SEND           its copy has arrived
//! r/NAME/TIME/NUMBER    it was recalled
//! p/INDEX/KEY           a leading part of a large value, stored directly before the key with the last part
//!
//! value: due time i64, delivery time at the source i64, length of the source broker's name u16, name, record
//! ```

use std::fmt;

use bytes::{Buf as _, BufMut as _};
use protocol::record::Record;

/// Limit (Mirror copying): Size of a delayed message that a mirror holds. A larger one is counted
/// in a warning, and copied only when it is due.
///
/// All parts of a value must fit into one group append.
pub const MESSAGE_BYTES_MAX: usize = 7 << 20;
/// A value is larger than its message, so it is stored in parts that every broker accepts.
const PART_BYTES: usize = 128 << 10;

/// The key of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Message {
        name: u64,
        send: u64,
        number: u64,
    },
    Delivered {
        name: u64,
        send: u64,
    },
    /// The number `u64::MAX` stands for all sends.
    Recalled {
        name: u64,
        out_ms: i64,
        number: u64,
    },
}

impl Key {
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('/');
        let kind = parts.next()?;
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        let name = next()?;
        let second = next()?;
        match kind {
            "m" => Some(Self::Message { name, send: second, number: next()? }),
            "d" => Some(Self::Delivered { name, send: second }),
            "r" => Some(Self::Recalled { name, out_ms: second.cast_signed(), number: next()? }),
            _ => None,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message { name, send, number } => write!(out, "m/{name:x}/{send:x}/{number:x}"),
            Self::Delivered { name, send } => write!(out, "d/{name:x}/{send:x}"),
            Self::Recalled { name, out_ms, number } => {
                write!(out, "r/{name:x}/{out_ms:x}/{number:x}")
            }
        }
    }
}

/// The value of a key.
#[derive(Debug, Clone)]
pub struct Entry<'a> {
    pub due_ms: i64,
    pub out_ms: i64,
    /// The source broker.
    pub broker: &'a str,
    /// A held message, with the topic and the queue that it was sent to at the source.
    pub record: Option<Record<'a>>,
}

impl<'a> Entry<'a> {
    /// Returns `None` if the entry is too large.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let mut value = Vec::new();
        value.put_i64(self.due_ms);
        value.put_i64(self.out_ms);
        value.put_u16(u16::try_from(self.broker.len()).ok()?);
        value.put_slice(self.broker.as_bytes());
        if let Some(record) = &self.record {
            record.encode_into(&mut value).ok().filter(|bytes| *bytes <= MESSAGE_BYTES_MAX)?;
        }
        Some(value)
    }

    pub fn decode(mut value: &'a [u8]) -> Option<Self> {
        let due_ms = value.try_get_i64().ok()?;
        let out_ms = value.try_get_i64().ok()?;
        let length = value.try_get_u16().ok()?;
        let (broker, rest) = value.split_at_checked(length.into())?;
        let record = if rest.is_empty() { None } else { Some(Record::decode(rest).ok()?.0) };
        Some(Self { due_ms, out_ms, broker: str::from_utf8(broker).ok()?, record })
    }
}

/// A change to the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    Put { key: Key, value: Vec<u8> },
    Delete { key: Key, parts: u8 },
}

impl Write {
    /// Returns the key and the body of each message that stores the change. An empty body deletes its key.
    pub fn messages(&self) -> Vec<(String, &[u8])> {
        let (key, bodies): (_, Vec<&[u8]>) = match self {
            Self::Put { key, value } => (key, value.chunks(PART_BYTES).collect()),
            Self::Delete { key, parts } => (key, vec![&[]; usize::from(*parts)]),
        };
        let count = bodies.len();
        let name =
            |at: usize| if at + 1 == count { key.to_string() } else { format!("p/{at}/{key}") };
        bodies.into_iter().enumerate().map(|(at, body)| (name(at), body)).collect()
    }
}

/// Returns the number of messages that store a value.
pub(super) fn parts(value: &[u8]) -> u8 {
    u8::try_from(value.len().div_ceil(PART_BYTES)).unwrap_or(u8::MAX)
}

/// Joins the parts of values while the topic is read in order.
#[derive(Debug, Default)]
pub struct Assembler {
    /// The key, the offset of the first part, and the parts so far.
    partial: Option<(Key, i64, Vec<u8>)>,
}

impl Assembler {
    /// Takes the next message. Returns the key, the first offset and the value of an entry that is now complete. The
    /// value of a deleted key is empty.
    pub fn push(&mut self, key: &str, offset: i64, body: &[u8]) -> Option<(Key, i64, Vec<u8>)> {
        let part = key.strip_prefix("p/").and_then(|it| it.split_once('/'));
        let key = Key::parse(part.map_or(key, |(_, key)| key))?;
        let is_first = body.is_empty() || part.is_some_and(|(index, _)| index == "0");
        let earlier = self.partial.take().filter(|it| it.0 == key && !is_first);
        let mut entry = earlier.unwrap_or((key, offset, Vec::new()));
        entry.2.extend_from_slice(body);
        if part.is_none() {
            return Some(entry);
        }
        self.partial = (!body.is_empty()).then_some(entry);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_does_not_change() {
        for (key, text) in [
            (Key::Message { name: 10, send: 11, number: 0 }, "m/a/b/0"),
            (Key::Delivered { name: 10, send: 11 }, "d/a/b"),
            (Key::Recalled { name: 10, out_ms: 255, number: 3 }, "r/a/ff/3"),
        ] {
            assert_eq!((key.to_string().as_str(), Key::parse(text)), (text, Some(key)));
        }
        let value = Entry { due_ms: 1, out_ms: 2, broker: "b", record: None }.encode().unwrap();
        assert_eq!(value, b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\x01b");
    }

    #[test]
    fn a_large_value_is_stored_and_deleted_in_parts() {
        let key = Key::Message { name: 1, send: 2, number: 3 };
        let value: Vec<u8> = (0..2 * PART_BYTES + 1).map(|it| (it % 251) as u8).collect();
        let delete = Write::Delete { key, parts: parts(&value) };
        let put = Write::Put { key, value: value.clone() };
        let messages = [put.messages(), delete.messages()].concat();
        assert!((0..3).all(|at| messages[at].0 == messages[at + 3].0));
        let mut assembler = Assembler::default();
        let read =
            messages.iter().zip(5..).filter_map(|((key, body), at)| assembler.push(key, at, body));
        assert_eq!(read.collect::<Vec<_>>(), [(key, 5, value), (key, 10, Vec::new())]);
    }
}
