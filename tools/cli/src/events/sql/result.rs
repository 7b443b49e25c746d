//! Reads the lines of a query's result. A stream without its last line is an error.

use std::borrow::Cow;
use std::io::{BufRead, Read as _};

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::progress::Progress;

/// A proxy's lines are shorter, even with the largest row.
const LINE_BYTES_MAX: u64 = 64 << 20;
const CUT_OFF: &str = "the connection to the proxy ended before the result was complete";

#[derive(Debug, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: Type,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Type {
    Integer,
    Timestamp,
    Text,
    Json,
    Bytes,
    #[serde(other)]
    Any,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Summary {
    pub(crate) rows: u64,
    pub(super) truncated: bool,
    pub(super) messages: u64,
    pub(super) bytes: u64,
    scanned: u64,
    total: u64,
    pub(super) elapsed_ms: u64,
    pub(super) not_json: u64,
    pub(crate) unreadable: u64,
    pub(crate) damaged: u64,
    pub(crate) first_damage: String,
}

#[derive(Debug, Deserialize)]
struct Line<'a> {
    columns: Option<Vec<Column>>,
    #[serde(borrow, default)]
    rows: Vec<Vec<&'a RawValue>>,
    progress: Option<Summary>,
    done: Option<Summary>,
    error: Option<String>,
    code: Option<String>,
    #[serde(default)]
    values: Value,
}

/// One value of a row.
#[derive(Debug)]
pub(super) enum Cell<'a> {
    Null,
    /// All digits, as the proxy wrote them.
    Number(&'a str),
    Text(Cow<'a, str>),
    Base64(String),
}

impl<'a> Cell<'a> {
    pub(super) fn of(value: &'a RawValue) -> Result<Self> {
        #[derive(Deserialize)]
        struct Bytes {
            base64: String,
        }
        let json = value.get();
        Ok(match json.as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b'"') if !json.contains('\\') => Self::Text(json[1..json.len() - 1].into()),
            Some(b'"') => Self::Text(serde_json::from_str::<String>(json)?.into()),
            Some(b'{') => Self::Base64(serde_json::from_str::<Bytes>(json)?.base64),
            _ => Self::Number(json),
        })
    }

    /// The value as text. NULL is empty.
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Null => "",
            Self::Number(digits) => digits,
            Self::Text(text) => text,
            Self::Base64(text) => text,
        }
    }
}

/// A compound query can put other text into a column of the type `json`.
pub(super) fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

pub(super) struct Stream {
    input: Box<dyn BufRead>,
    width: usize,
    progress: Progress,
}

impl Stream {
    /// Reads the first line, which has the columns or an error.
    pub(super) fn open(status: u16, input: impl BufRead + 'static) -> Result<(Self, Vec<Column>)> {
        let progress = Progress::start("reading messages");
        let mut stream = Self { input: Box::new(input), width: 0, progress };
        let mut text = Vec::new();
        stream.read(&mut text)?;
        match serde_json::from_slice::<Line<'_>>(&text) {
            Ok(Line { columns: Some(columns), .. }) if status == 200 => {
                stream.width = columns.len();
                Ok((stream, columns))
            }
            Ok(line) if line.error.is_some() => Err(failure(status, &line).into()),
            _ => {
                let said = format!("the proxy responded with HTTP status {status} and no result");
                Err(Failure::Http { status, said }.into())
            }
        }
    }

    /// Calls `each` for all rows, and returns the last line.
    pub(super) fn rows(
        mut self,
        mut each: impl FnMut(&[&RawValue]) -> Result<()>,
    ) -> Result<Summary> {
        let mut text = Vec::new();
        loop {
            self.read(&mut text)?;
            if !text.ends_with(b"\n") {
                bail!(CUT_OFF);
            }
            let line: Line<'_> = serde_json::from_slice(&text).context("cannot read the result")?;
            if line.error.is_some() {
                return Err(failure(200, &line).into());
            }
            if line.rows.iter().any(|row| row.len() != self.width) {
                bail!("cannot read the result: a row does not have one value for each column");
            }
            line.rows.iter().try_for_each(|row| each(row))?;
            if let Some(progress) = line.progress {
                self.progress.set(progress.scanned, Some(progress.total).filter(|it| *it > 0));
            }
            if let Some(summary) = line.done {
                return Ok(summary);
            }
        }
    }

    fn read(&mut self, line: &mut Vec<u8>) -> Result<()> {
        line.clear();
        // The error is not kept as a cause, because a broken pipe would count as a closed standard output.
        let read = self.input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', line);
        read.map(drop).map_err(|error| anyhow::anyhow!("{CUT_OFF}: {error}"))
    }
}

fn failure(status: u16, line: &Line<'_>) -> Failure {
    let mut said = line.error.clone().unwrap_or_default();
    if let (Some(row), Some(column)) =
        (line.values["line"].as_u64(), line.values["column"].as_u64())
    {
        said = format!("line {row}, column {column}: {said}");
    }
    if said.ends_with("unrecognized token: \"$\"") {
        said.push_str("; a query reads a field with `body ->> '$.total'`, or in events with `data ->> '$.total'`");
    }
    match line.code.as_deref() {
        Some("invalidSql") => Failure::Wrong(crate::printable::one_line(&said)),
        Some("forbidden") => Failure::Http { status: 403, said },
        Some("notFound") => Failure::Http { status: 404, said },
        _ => Failure::Http { status, said },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_complete_only_with_its_last_line() {
        let whole = "{\"columns\":[{\"name\":\"n\",\"type\":\"any\"}]}\n{\"rows\":[[1],[2]]}\n{\"done\":{\"rows\":2}}\n";
        let read =
            |length: usize| Stream::open(200, &whole.as_bytes()[..length])?.0.rows(|_| Ok(()));
        assert_eq!(read(whole.len()).unwrap().rows, 2);
        assert!((0..whole.len()).all(|length| read(length).is_err()));
    }
}
