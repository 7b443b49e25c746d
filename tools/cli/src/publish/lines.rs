//! Reads the lines of a text file as editors and shells save it: with a byte-order mark, CRLF or CR, or in UTF-16.

use std::collections::VecDeque;
use std::io::{BufRead, Read as _};

use anyhow::{Context as _, Result, ensure};

const UTF8_MARK: &[u8] = b"\xEF\xBB\xBF";
const GZIP_MAGIC: &[u8] = b"\x1F\x8B\x08";

/// Converts two bytes to a UTF-16 code unit.
type ByteOrder = fn([u8; 2]) -> u16;

/// The lines of an input, without their line ends. Bytes that are not UTF-8 are kept as they are.
pub(super) struct Lines<R> {
    input: R,
    bytes_max: usize,
    utf16: Option<ByteOrder>,
    is_first: bool,
    /// The remaining lines of an input whose lines end with CR alone.
    ready: VecDeque<Vec<u8>>,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(mut input: R, bytes_max: usize) -> Result<Self> {
        let start = input.fill_buf()?;
        ensure!(
            !start.starts_with(GZIP_MAGIC),
            "the input is compressed; pipe it through `gunzip`, or add `--input raw` to send it as one message"
        );
        let utf16: Option<ByteOrder> = match start {
            [0xFF, 0xFE, ..] => Some(u16::from_le_bytes),
            [0xFE, 0xFF, ..] => Some(u16::from_be_bytes),
            _ => None,
        };
        Ok(Self { input, bytes_max, utf16, is_first: true, ready: VecDeque::new() })
    }

    pub(super) fn read(&mut self) -> Result<Option<Vec<u8>>> {
        if let Some(line) = self.ready.pop_front() {
            return Ok(Some(line));
        }
        let mut line = Vec::new();
        match self.utf16 {
            Some(order) => line = self.read_utf16(order)?,
            None => {
                (&mut self.input).take(self.bytes_max as u64 + 1).read_until(b'\n', &mut line)?;
            }
        }
        if line.is_empty() {
            return Ok(None);
        }
        ensure!(line.len() <= self.bytes_max, "it is longer than {} bytes", self.bytes_max);
        let has_line_feed = line.pop_if(|last| *last == b'\n').is_some();
        // Some Windows programs convert an existing CRLF to CR CR LF.
        while line.pop_if(|last| *last == b'\r').is_some() {}
        // Joined files have a mark at the start of each part.
        if line.starts_with(UTF8_MARK) {
            line.drain(..UTF8_MARK.len());
        }
        if std::mem::take(&mut self.is_first) && !has_line_feed && str::from_utf8(&line).is_ok() {
            self.ready = line.split(|byte| *byte == b'\r').map(<[u8]>::to_vec).collect();
            return Ok(self.ready.pop_front());
        }
        Ok(Some(line))
    }

    /// Reads up to and including a line feed, and converts the text to UTF-8.
    fn read_utf16(&mut self, order: ByteOrder) -> Result<Vec<u8>> {
        const INVALID: &str =
            "the input begins with the byte-order mark of UTF-16, but is not valid UTF-16";
        let mut units = Vec::new();
        while units.last() != Some(&u16::from(b'\n'))
            && units.len() <= self.bytes_max
            && !self.input.fill_buf()?.is_empty()
        {
            let mut unit = [0; 2];
            self.input.read_exact(&mut unit).context(INVALID)?;
            units.push(order(unit));
        }
        Ok(String::from_utf16(&units).ok().context(INVALID)?.into_bytes())
    }
}
