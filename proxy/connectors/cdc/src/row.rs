//! A reusable buffer in which a source collects the column values of one row as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::value::Envelope;

/// The values of one row. Call [`Row::clear`], and then one method for each column of the table, in order.
#[derive(Debug, Clone)]
pub struct Row {
    envelope: Envelope,
    text: String,
    /// The end of each value in `text`. An absent value is empty.
    ends: Vec<usize>,
}

impl Row {
    pub fn new(envelope: Envelope) -> Self {
        Self { envelope, text: String::new(), ends: Vec::new() }
    }

    pub fn envelope(&self) -> Envelope {
        self.envelope
    }

    pub fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
    }

    /// A column whose value the server did not send. The event has no field for it.
    pub fn absent(&mut self) {
        self.raw(|_| {});
    }

    pub fn null(&mut self) {
        self.raw(|out| out.push_str("null"));
    }

    pub fn boolean(&mut self, truth: bool) {
        self.number(if truth { "true" } else { "false" });
    }

    pub fn integer(&mut self, number: impl itoa::Integer) {
        self.number(itoa::Buffer::new().format(number));
    }

    /// An integer or a finite float in JSON's syntax. Use [`Row::text`] for decimals, `NaN` and infinities.
    pub fn number(&mut self, digits: &str) {
        match self.envelope {
            Envelope::Debezium => self.raw(|out| out.push_str(digits)),
            Envelope::Canal => self.text(digits),
        }
    }

    /// A string. This is also the form of decimals, dates, times, enums and JSON columns.
    pub fn text(&mut self, text: &str) {
        self.raw(|out| write_text(text, out));
    }

    /// A timestamp given as `2026-01-31 08:15:00.5`, and its `zone`, which is `Z` or empty. Debezium's envelope gets a
    /// `T` in place of the space.
    pub fn timestamp(&mut self, text: &str, zone: &str) {
        let parts = text.split_once(' ').filter(|_| self.envelope == Envelope::Debezium);
        self.raw(|out| {
            out.push('"');
            match parts {
                Some((date, time)) => {
                    escape(date, out);
                    out.push('T');
                    escape(time, out);
                }
                None => escape(text, out),
            }
            out.push_str(zone);
            out.push('"');
        });
    }

    /// Base64 in Debezium's envelope, and one character for each byte in Canal's.
    pub fn bytes(&mut self, bytes: &[u8]) {
        match self.envelope {
            Envelope::Debezium => self.raw(|out| {
                out.push('"');
                STANDARD.encode_string(bytes, out);
                out.push('"');
            }),
            Envelope::Canal => {
                self.text(&bytes.iter().copied().map(char::from).collect::<String>())
            }
        }
    }

    /// A value that `write` appends as JSON.
    pub fn raw(&mut self, write: impl FnOnce(&mut String)) {
        write(&mut self.text);
        self.ends.push(self.text.len());
    }

    /// The JSON of a column, or `None` if it is absent.
    pub fn get(&self, column: usize) -> Option<&str> {
        let end = *self.ends.get(column)?;
        let start = column.checked_sub(1).map_or(0, |before| self.ends[before]);
        Some(&self.text[start..end]).filter(|json| !json.is_empty())
    }

    /// The size of all values in bytes.
    pub fn size(&self) -> usize {
        self.text.len()
    }
}

fn write_text(text: &str, out: &mut String) {
    out.push('"');
    escape(text, out);
    out.push('"');
}

fn escape(text: &str, out: &mut String) {
    // Without an early exit, the compiler checks many bytes at once.
    let is_special = |byte: u8| (byte < b' ') | (byte == b'"') | (byte == b'\\');
    if text.bytes().fold(false, |found, byte| found | is_special(byte)) {
        json::escape(text, out);
    } else {
        out.push_str(text);
    }
}
