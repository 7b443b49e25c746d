//! Writes the JSON of one body, within the limits of its size and depth.

use std::fmt::{Debug, Display, Write as _};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use json::write_text;

use crate::input::Damage;

/// Limit (Formats): Levels in the JSON of one body, and in an encoded Avro body.
///
/// JSON parsers of the proxy accept 128 levels.
pub(crate) const DEPTH_MAX: usize = 100;
pub(crate) const TOO_DEEP: &str = "the body is nested more than 100 levels deep";

/// Limit (Formats): JSON of one body.
const BYTES_MAX: usize = 16 << 20;
/// Limit (Formats): JSON that a body of any size may have. Each stored byte allows more.
///
/// A few bytes can stand for any number of nulls or default values, so the limit also depends on
/// the body's size.
const SMALL_BYTES_MAX: usize = 256 << 10;
/// Limit (Formats): Further bytes of JSON for each stored byte.
const EXPANSION_MAX: usize = 256;
const TOO_LARGE: &str =
    "the decoded body exceeds its limit of 256 KiB plus 256 times the stored size, or of 16 MiB";

#[derive(Debug)]
pub(crate) struct Output<'s> {
    text: String,
    bytes_max: usize,
    /// The work that has produced no text. It has the same limit as the text.
    steps: usize,
    depth: usize,
    /// The fields that are being written. After an error, they name its place.
    pub(crate) path: Vec<&'s str>,
}

impl Output<'_> {
    pub(crate) fn new(body: &[u8]) -> Self {
        let bytes_max = BYTES_MAX.min(SMALL_BYTES_MAX + body.len().saturating_mul(EXPANSION_MAX));
        let text = String::with_capacity(BYTES_MAX.min(body.len() * 2 + 128));
        Self { text, bytes_max, steps: 0, depth: 0, path: Vec::new() }
    }

    /// The text, or the error with its place.
    pub(crate) fn finish(self, result: Result<(), Damage>) -> Result<String, String> {
        match result.and_then(|()| self.expect(0)) {
            Ok(()) => Ok(self.text),
            Err(damage) if self.path.is_empty() => Err(damage.to_owned()),
            Err(damage) => Err(format!("{damage} (in the field `{:.200}`)", self.path.join("."))),
        }
    }

    /// Fails unless this many more bytes fit.
    pub(crate) fn expect(&self, bytes: u64) -> Result<(), Damage> {
        let total = bytes.saturating_add(self.text.len() as u64);
        if total > self.bytes_max as u64 { Err(TOO_LARGE) } else { Ok(()) }
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Damage> {
        self.steps += steps;
        if self.steps > self.bytes_max { Err(TOO_LARGE) } else { Ok(()) }
    }

    /// Begins a value or a key of about this size.
    fn next(&mut self, bytes: usize) -> Result<&mut String, Damage> {
        self.expect(bytes as u64)?;
        if !matches!(self.text.as_bytes().last(), None | Some(b'{' | b'[' | b':')) {
            self.text.push(',');
        }
        Ok(&mut self.text)
    }

    pub(crate) fn open(&mut self, bracket: char) -> Result<(), Damage> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        self.next(1).map(|text| text.push(bracket))
    }

    pub(crate) fn close(&mut self, bracket: char) {
        self.depth -= 1;
        self.text.push(bracket);
    }

    pub(crate) fn key(&mut self, name: &str) -> Result<(), Damage> {
        self.string(name).map(|()| self.text.push(':'))
    }

    pub(crate) fn string(&mut self, value: &str) -> Result<(), Damage> {
        self.next(value.len()).map(|text| write_text(value, text))
    }

    pub(crate) fn base64(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        let text = self.next(bytes.len())?;
        text.push('"');
        BASE64_STANDARD.encode_string(bytes, text);
        text.push('"');
        Ok(())
    }

    /// Writes a value whose text is JSON.
    pub(crate) fn literal(&mut self, value: &dyn Display) -> Result<(), Damage> {
        write!(self.next(1)?, "{value}").map_err(|_| TOO_LARGE)
    }

    /// Writes the shortest digits that identify the number. JSON has no literals for the special values.
    pub(crate) fn float<F: Into<f64> + Copy + Debug>(&mut self, value: F) -> Result<(), Damage> {
        match value.into() {
            wide if wide.is_finite() => self.literal(&format_args!("{value:?}")),
            f64::INFINITY => self.string("Infinity"),
            f64::NEG_INFINITY => self.string("-Infinity"),
            _ => self.string("NaN"),
        }
    }
}

/// The date and time this long after 1970, if it is in the years 1 to 9999.
pub(crate) fn date_time(seconds: i64) -> Option<DateTime> {
    let time = datetime(1970, 1, 1, 0, 0, 0, 0).checked_add(SignedDuration::from_secs(seconds));
    time.ok().filter(|it| it.year() > 0)
}
