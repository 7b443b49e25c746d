//! Numbers and byte strings in stored records.

use protocol::varint;

use crate::error::Error;

/// Appends values to a record.
pub(crate) trait Writer {
    /// Writes LEB128.
    fn unsigned(&mut self, number: u64);

    /// Writes the length, then the bytes.
    fn bytes(&mut self, bytes: &[u8]);

    /// Writes zigzag LEB128.
    fn signed(&mut self, number: i64) {
        self.unsigned(varint::to_zigzag(number));
    }

    /// Writes whether there is a value, then the value.
    fn optional(&mut self, bytes: Option<&[u8]>) {
        self.unsigned(bytes.is_some().into());
        if let Some(bytes) = bytes {
            self.bytes(bytes);
        }
    }
}

impl Writer for Vec<u8> {
    fn unsigned(&mut self, number: u64) {
        varint::put(self, number);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.unsigned(bytes.len() as u64);
        self.extend_from_slice(bytes);
    }
}

/// Eight bytes that sort as the number does.
pub(crate) fn sortable(number: i64) -> [u8; 8] {
    (number ^ i64::MIN).to_be_bytes()
}

/// The unread part of a record.
#[derive(Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn version(&mut self, known: u8) -> Result<(), Error> {
        match self.byte()? {
            version if version == known => Ok(()),
            version => Err(Error::Version(version)),
        }
    }

    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(Error::Damaged)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        Ok(self.take(1)?[0])
    }

    pub(crate) fn unsigned(&mut self) -> Result<u64, Error> {
        varint::get(&mut self.0).ok_or(Error::Damaged)
    }

    pub(crate) fn size(&mut self) -> Result<usize, Error> {
        self.unsigned()?.try_into().map_err(|_| Error::Damaged)
    }

    pub(crate) fn signed(&mut self) -> Result<i64, Error> {
        self.unsigned().map(varint::from_zigzag)
    }

    pub(crate) fn sortable(&mut self) -> Result<i64, Error> {
        let bytes = self.take(8)?.try_into().map_err(|_| Error::Damaged)?;
        Ok(i64::from_be_bytes(bytes) ^ i64::MIN)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Error> {
        let length = self.size()?;
        self.take(length)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, Error> {
        text(self.bytes()?)
    }

    pub(crate) fn optional(&mut self) -> Result<Option<&'a [u8]>, Error> {
        (self.byte()? != 0).then(|| self.bytes()).transpose()
    }

    pub(crate) fn optional_text(&mut self) -> Result<Option<&'a str>, Error> {
        self.optional()?.map(text).transpose()
    }

    /// Reads text up to a zero byte, which is skipped.
    pub(crate) fn terminated(&mut self) -> Result<&'a str, Error> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or(Error::Damaged)?;
        text(&self.take(length + 1)?[..length])
    }
}

pub(crate) fn text(bytes: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(bytes).map_err(|_| Error::Damaged)
}
