//! Reads Kafka's primitive types. No length is trusted before the bytes are there.

use bytes::{Buf as _, Bytes};
use protocol::kafka::error::{Error, Result};
use protocol::varint;

/// The maximum number of elements in an array.
const ELEMENTS_MAX: usize = 1_000_000;

#[derive(Debug, Clone)]
pub struct Reader {
    bytes: Bytes,
    /// Whether lengths are compact and structures end with tagged fields.
    is_flexible: bool,
    /// The number of elements in all arrays so far, and its limit.
    elements: usize,
    elements_max: usize,
}

impl Reader {
    pub fn new(bytes: Bytes, is_flexible: bool) -> Self {
        Self { bytes, is_flexible, elements: 0, elements_max: usize::MAX }
    }

    /// Continues with the body of a request, whose arrays may have `elements_max` elements in all.
    pub fn into_body(self, is_flexible: bool, elements_max: usize) -> Self {
        Self { is_flexible, elements_max, ..self }
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub fn take(&mut self, length: usize) -> Result<Bytes> {
        if length > self.bytes.len() {
            Err(Error::Malformed)
        } else {
            Ok(self.bytes.split_to(length))
        }
    }

    pub fn skip(&mut self, length: usize) -> Result<()> {
        if length > self.bytes.len() {
            return Err(Error::Malformed);
        }
        self.bytes.advance(length);
        Ok(())
    }

    pub fn i8(&mut self) -> Result<i8> {
        self.bytes.try_get_i8().map_err(|_| Error::Malformed)
    }

    pub fn bool(&mut self) -> Result<bool> {
        Ok(self.i8()? != 0)
    }

    pub fn i16(&mut self) -> Result<i16> {
        self.bytes.try_get_i16().map_err(|_| Error::Malformed)
    }

    pub fn i32(&mut self) -> Result<i32> {
        self.bytes.try_get_i32().map_err(|_| Error::Malformed)
    }

    pub fn i64(&mut self) -> Result<i64> {
        self.bytes.try_get_i64().map_err(|_| Error::Malformed)
    }

    pub fn uuid(&mut self) -> Result<u128> {
        self.bytes.try_get_u128().map_err(|_| Error::Malformed)
    }

    fn unsigned(&mut self) -> Result<u64> {
        let mut rest = &self.bytes[..];
        let value = varint::get(&mut rest).ok_or(Error::Malformed)?;

        let size = self.bytes.len() - rest.len();
        self.bytes.advance(size);
        Ok(value)
    }

    /// The length of an array, a string or a byte string, unless it is null.
    fn length(&mut self, is_short: bool) -> Result<Option<usize>> {
        Ok(match (self.is_flexible, is_short) {
            (true, _) => usize::try_from(self.unsigned()?).unwrap_or(usize::MAX).checked_sub(1),
            (false, true) => usize::try_from(self.i16()?).ok(),
            (false, false) => usize::try_from(self.i32()?).ok(),
        })
    }

    /// A string for display, without control characters. Null counts as empty.
    pub fn text(&mut self) -> Result<String> {
        let length = self.length(true)?.unwrap_or(0);
        Ok(String::from_utf8_lossy(&self.take(length)?).replace(char::is_control, " "))
    }

    /// An unchanged string. Null counts as empty.
    pub fn string(&mut self) -> Result<String> {
        self.nullable_string().map(Option::unwrap_or_default)
    }

    pub fn nullable_string(&mut self) -> Result<Option<String>> {
        let Some(length) = self.length(true)? else { return Ok(None) };
        if length > i16::MAX as usize {
            return Err(Error::Malformed);
        }
        String::from_utf8(self.take(length)?.to_vec()).map(Some).map_err(|_| Error::Malformed)
    }

    pub fn blob(&mut self) -> Result<Bytes> {
        let length = self.length(false)?.unwrap_or(0);
        self.take(length)
    }

    /// Null counts as empty.
    pub fn array<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.nullable_array(read).map(Option::unwrap_or_default)
    }

    pub fn nullable_array<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        self.count()?.map(|count| (0..count).map(|_| read(self)).collect()).transpose()
    }

    /// Like [`Self::array`], but also reads the tagged fields of each element.
    pub fn structs<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.nullable_structs(read).map(Option::unwrap_or_default)
    }

    pub fn nullable_structs<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        let Some(count) = self.count()? else { return Ok(None) };
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(read(self)?);
            self.tags()?;
        }
        Ok(Some(elements))
    }

    fn count(&mut self) -> Result<Option<usize>> {
        let Some(count) = self.length(false)? else { return Ok(None) };
        if count > ELEMENTS_MAX.min(self.bytes.len()) {
            return Err(Error::Malformed);
        }
        self.elements += count;
        if self.elements > self.elements_max {
            return Err(Error::TooManyElements(self.elements_max));
        }
        Ok(Some(count))
    }

    /// Reads the tagged fields at the end of a structure, and returns the one with the tag 0.
    pub fn tags(&mut self) -> Result<Option<Self>> {
        let mut first = None;
        for _ in 0..if self.is_flexible { self.unsigned()? } else { 0 } {
            let tag = self.unsigned()?;
            let length = self.unsigned()?;
            let field = self.take(usize::try_from(length).unwrap_or(usize::MAX))?;
            if tag == 0 {
                first = Some(Self::new(field, true));
            }
        }
        Ok(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_beyond_the_input_is_an_error() {
        let reader = |is_flexible| Reader::new(vec![0x7f, 0xff, 0xff, 0xff, 1].into(), is_flexible);
        for is_flexible in [false, true] {
            assert_eq!(reader(is_flexible).array(Reader::i16), Err(Error::Malformed));
            assert_eq!(reader(is_flexible).blob(), Err(Error::Malformed));
            assert_eq!(reader(is_flexible).text(), Err(Error::Malformed));
        }
    }
}
