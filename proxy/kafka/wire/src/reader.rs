//! Reads Kafka's primitive types. No length is trusted before the bytes are there.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::error::{Error, Result};

/// The maximum number of elements in an array of a response.
const ELEMENTS_MAX: usize = 1_000_000;

#[derive(Debug)]
pub(crate) struct Reader {
    bytes: Bytes,
    /// Whether lengths are compact and structures end with tagged fields.
    is_flexible: bool,
}

pub(crate) fn malformed() -> Error {
    Error::new("the server has sent data that does not follow Kafka's protocol")
}

impl Reader {
    pub(crate) fn new(bytes: Bytes, is_flexible: bool) -> Self {
        Self { bytes, is_flexible }
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<Bytes> {
        if length > self.bytes.len() { Err(malformed()) } else { Ok(self.bytes.split_to(length)) }
    }

    pub(crate) fn skip(&mut self, length: usize) -> Result<()> {
        if length > self.bytes.len() {
            return Err(malformed());
        }
        self.bytes.advance(length);
        Ok(())
    }

    pub(crate) fn i16(&mut self) -> Result<i16> {
        self.bytes.try_get_i16().map_err(|_| malformed())
    }

    pub(crate) fn i32(&mut self) -> Result<i32> {
        self.bytes.try_get_i32().map_err(|_| malformed())
    }

    pub(crate) fn i64(&mut self) -> Result<i64> {
        self.bytes.try_get_i64().map_err(|_| malformed())
    }

    pub(crate) fn uuid(&mut self) -> Result<u128> {
        self.bytes.try_get_u128().map_err(|_| malformed())
    }

    fn unsigned(&mut self) -> Result<u64> {
        let mut value = 0;
        for (index, byte) in self.bytes.iter().copied().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.bytes.advance(index + 1);
                return Ok(value);
            }
        }
        Err(malformed())
    }

    /// A zigzag-encoded integer of a record.
    pub(crate) fn varint(&mut self) -> Result<i64> {
        self.unsigned().map(|value| (value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// A key, a value or a part of a header in a record.
    pub(crate) fn field(&mut self) -> Result<Option<Bytes>> {
        usize::try_from(self.varint()?).ok().map(|length| self.take(length)).transpose()
    }

    /// The length of an array, a string or a byte string. Null counts as empty.
    fn length(&mut self, is_short: bool) -> Result<usize> {
        Ok(match (self.is_flexible, is_short) {
            (true, _) => usize::try_from(self.unsigned()?.saturating_sub(1)).unwrap_or(usize::MAX),
            (false, true) => usize::try_from(self.i16()?).unwrap_or(0),
            (false, false) => usize::try_from(self.i32()?).unwrap_or(0),
        })
    }

    pub(crate) fn text(&mut self) -> Result<String> {
        let length = self.length(true)?;
        Ok(String::from_utf8_lossy(&self.take(length)?).replace(char::is_control, " "))
    }

    pub(crate) fn blob(&mut self) -> Result<Bytes> {
        let length = self.length(false)?;
        self.take(length)
    }

    pub(crate) fn array<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let length = self.length(false)?;
        if length > ELEMENTS_MAX.min(self.bytes.len()) {
            return Err(malformed());
        }
        (0..length).map(|_| read(self)).collect()
    }

    /// Reads the tagged fields at the end of a structure, and returns the one with the tag 0.
    pub(crate) fn tags(&mut self) -> Result<Option<Self>> {
        let mut first = None;
        for _ in 0..if self.is_flexible { self.unsigned()? } else { 0 } {
            let (tag, length) = (self.unsigned()?, self.unsigned()?);
            let field = self.take(usize::try_from(length).unwrap_or(usize::MAX))?;
            if tag == 0 {
                first = Some(Self::new(field, true));
            }
        }
        Ok(first)
    }
}

pub(crate) fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

pub(crate) fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_survive_a_round_trip() {
        for value in [0, -1, 63, 64, -65, i64::from(i32::MAX), i64::MIN, i64::MAX] {
            let mut out = Vec::new();
            put_varint(&mut out, value);
            assert_eq!(Reader::new(out.into(), false).varint(), Ok(value));
        }
    }

    #[test]
    fn a_length_beyond_the_input_is_an_error() {
        let reader = |is_flexible| Reader::new(vec![0x7f, 0xff, 0xff, 0xff, 1].into(), is_flexible);
        for is_flexible in [false, true] {
            assert_eq!(reader(is_flexible).array(Reader::i16), Err(malformed()));
            assert_eq!(reader(is_flexible).blob(), Err(malformed()));
            assert_eq!(reader(is_flexible).text(), Err(malformed()));
        }
    }
}
