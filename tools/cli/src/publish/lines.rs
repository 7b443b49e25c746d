//! Reads the lines of a text file as editors and shells save it: with a byte-order mark, CRLF or CR, or in UTF-16.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};

use anyhow::{Result, ensure};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const UTF8_MARK: &[u8] = b"\xEF\xBB\xBF";
const GZIP_MAGIC: &[u8] = b"\x1F\x8B\x08";

/// Converts a stream that begins with a mark of UTF-16. Any other stream is unchanged.
pub(crate) fn as_utf8<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    Ok(match Encoding::for_bom(input.fill_buf()?) {
        Some((encoding, _)) if encoding != UTF_8 => {
            let decoder = encoding.new_decoder_without_bom_handling();
            Box::new(BufReader::new(Utf16 { input, decoder, state: State::Open }))
        }
        _ => Box::new(input),
    })
}

/// The lines of an input, without their line ends. Bytes that are not UTF-8 are kept as they are.
pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    bytes_max: usize,
    is_first: bool,
    /// The remaining lines of an input whose lines end with CR alone.
    ready: VecDeque<Vec<u8>>,
}

impl<'a> Lines<'a> {
    pub(super) fn new(mut input: impl BufRead + 'a, bytes_max: usize) -> Result<Self> {
        let start = input.fill_buf()?;
        ensure!(
            !start.starts_with(GZIP_MAGIC),
            "the input is compressed; pipe it through `gunzip`, or add `--input raw` to send it as one message"
        );
        Ok(Self { input: as_utf8(input)?, bytes_max, is_first: true, ready: VecDeque::new() })
    }

    pub(super) fn read(&mut self) -> Result<Option<Vec<u8>>> {
        if let Some(line) = self.ready.pop_front() {
            return Ok(Some(line));
        }
        let mut line = Vec::new();
        (&mut self.input).take(self.bytes_max as u64 + 1).read_until(b'\n', &mut line)?;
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
}

/// Reads UTF-16 as UTF-8. The text before an invalid character is returned before the error.
struct Utf16<R> {
    input: R,
    decoder: Decoder,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Ended,
    Invalid,
}

impl<R: BufRead> Read for Utf16<R> {
    /// `out` must have room for one character.
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.state == State::Open {
            let bytes = self.input.fill_buf()?;
            let is_last = bytes.is_empty();
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(bytes, out, is_last);
            self.input.consume(read);

            self.state = match result {
                DecoderResult::Malformed(..) => State::Invalid,
                DecoderResult::InputEmpty if is_last => State::Ended,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Open,
            };
            if written > 0 {
                return Ok(written);
            }
        }

        let reason = "the input begins with the byte-order mark of UTF-16, but is not valid UTF-16";
        match self.state {
            State::Invalid => Err(io::Error::new(io::ErrorKind::InvalidData, reason)),
            State::Open | State::Ended => Ok(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_is_read_in_any_pieces_up_to_an_invalid_character() {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let units = "\u{feff}订单\r\n😀\n".encode_utf16().chain([0xDC00]);
            let bytes = Vec::from_iter(units.flat_map(order));
            for capacity in [2, 3, 100] {
                let input = BufReader::with_capacity(capacity, &bytes[..]);
                let mut lines = Lines::new(input, 100).unwrap();

                assert_eq!(lines.read().unwrap().unwrap(), "订单".as_bytes());
                assert_eq!(lines.read().unwrap().unwrap(), "😀".as_bytes());
                assert!(lines.read().unwrap_err().to_string().contains("not valid UTF-16"));
            }
        }
    }
}
