//! Reads the numbers and byte ranges of a body. A length is compared with the remaining bytes before it is used.

use protocol::varint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The bytes that precede the encoded value in a body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "BinaryFraming")]
pub enum Framing {
    /// Confluent's prefix and Avro's single-object encoding are recognized in each body.
    #[default]
    Auto,
    /// No body has a prefix.
    None,
    /// Every body has Confluent's prefix.
    Confluent,
}

pub(crate) const NO_PREFIX: &str = "the body does not begin with Confluent's prefix";
const TRUNCATED: &str = "the body ends in the middle of a value";

/// The reason why a body cannot be decoded. It contains no value of the body.
pub(crate) type Damage = &'static str;

/// The id in Confluent's prefix, which is a zero and four bytes, and the bytes after it.
pub fn split_prefix(body: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = body.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest))
}

/// The bytes that have not been read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    pub(crate) fn take(&mut self, length: u64) -> Result<&'a [u8], Damage> {
        let split = usize::try_from(length).ok().and_then(|it| self.0.split_at_checked(it));
        let (taken, rest) = split.ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Damage> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, Damage> {
        // The last of ten bytes has room for one bit. `varint::get` would drop the others.
        let last = self.0.get(varint::BYTES_MAX - 1).copied();
        let length = self.0.len();
        let value = varint::get(&mut self.0);

        if length - self.0.len() == varint::BYTES_MAX && last.is_some_and(|byte| byte > 1) {
            return Err("an integer has more than 64 bits");
        }
        value.ok_or(TRUNCATED)
    }

    pub(crate) fn signed(&mut self) -> Result<i64, Damage> {
        self.varint().map(varint::from_zigzag)
    }

    /// A signed integer that is a length or an index.
    pub(crate) fn count(&mut self) -> Result<u64, Damage> {
        u64::try_from(self.signed()?).map_err(|_| "a length or an index is negative")
    }
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, Damage> {
    std::str::from_utf8(bytes).map_err(|_| "a string is not UTF-8")
}

/// The item at an index that a body has given.
pub(crate) fn item<T>(items: &[T], index: u64) -> Option<&T> {
    items.get(usize::try_from(index).ok()?)
}
