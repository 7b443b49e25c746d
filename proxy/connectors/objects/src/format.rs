//! Encodes events as a file of JSON lines or Parquet.

use std::io::Write as _;

use bytes::Bytes;
use connector::Settings;
use events::event::Event;
use events::rule::Invalid;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use parquet_writer::{Column, Error, Kind, Value, Writer};

use crate::columns::{Cell, Columns};

/// A row group is smaller than usual, because it is in memory together with its batch and its file.
const ROW_GROUP_BYTES: usize = parquet_writer::ROW_GROUP_BYTES / 4;

/// The columns of a Parquet file if the target declares none. Readers rely on them, so they must not change.
const DEFAULT_COLUMNS: [(&str, Kind); 9] = [
    ("id", Kind::Text),
    ("source", Kind::Text),
    ("type", Kind::Text),
    ("subject", Kind::Text),
    ("time", Kind::Timestamp),
    ("attributes", Kind::Json),
    ("properties", Kind::Json),
    ("data", Kind::Json),
    ("data_bytes", Kind::Bytes),
];

#[derive(Debug)]
pub(crate) enum Format {
    Lines,
    GzipLines,
    Parquet(Option<Columns>),
}

/// One event that is ready to be encoded.
#[derive(Debug)]
pub(crate) struct Record<'e> {
    pub(crate) event: &'e Event,
    pub(crate) stored: Timestamp,
    pub(crate) content: Bytes,
}

/// A file that is still growing.
pub(crate) enum Unfinished {
    /// They are compressed at the end, because a compressor for each folder would need more memory.
    Lines(Vec<u8>),
    Parquet(Box<Writer<Vec<u8>>>),
}

impl Format {
    pub(crate) fn new(settings: &Settings) -> Result<Self, Invalid> {
        match (settings.text("format"), Columns::new(settings)?) {
            (Some("parquet"), columns) => Ok(Self::Parquet(columns)),
            _ if settings.text("subject").is_some() => {
                Err(Invalid::new("config.subject", "needs `format: parquet`"))
            }
            (_, Some(_)) => Err(Invalid::new("config.columns", "needs `format: parquet`")),
            (Some("jsonl.gz"), None) => Ok(Self::GzipLines),
            (_, None) => Ok(Self::Lines),
        }
    }

    pub(crate) fn extension(&self) -> &'static str {
        match self {
            Self::Lines => "jsonl",
            Self::GzipLines => "jsonl.gz",
            Self::Parquet(_) => "parquet",
        }
    }

    pub(crate) fn content_type(&self) -> &'static str {
        match self {
            Self::Lines => "application/x-ndjson",
            Self::GzipLines => "application/gzip",
            Self::Parquet(_) => "application/vnd.apache.parquet",
        }
    }

    /// The columns of a Parquet file. The list is empty for other formats.
    pub(crate) fn columns(&self) -> Vec<Column> {
        match self {
            Self::Lines | Self::GzipLines => Vec::new(),
            Self::Parquet(Some(columns)) => columns.list.clone(),
            Self::Parquet(None) => DEFAULT_COLUMNS.map(|(name, it)| Column::new(name, it)).into(),
        }
    }

    /// Begins a file. The same records always result in the same bytes.
    pub(crate) fn begin(&self) -> Result<Unfinished, Error> {
        Ok(match self {
            Self::Lines | Self::GzipLines => Unfinished::Lines(Vec::new()),
            Self::Parquet(_) => Unfinished::Parquet(Box::new(Writer::new(
                Vec::new(),
                &self.columns(),
                ROW_GROUP_BYTES,
            )?)),
        })
    }

    /// Adds a record. After [`Error::Invalid`], the file is as it was.
    pub(crate) fn push(&self, file: &mut Unfinished, record: &Record<'_>) -> Result<(), Error> {
        match (file, self) {
            (Unfinished::Lines(lines), _) => push_line(lines, record),
            (Unfinished::Parquet(writer), Self::Parquet(Some(columns))) => {
                let database = record.event.kind.split_once('.').map(|(first, _)| first);
                let is_change = matches!(database, Some("postgres" | "mysql"));
                let row = columns.row(&record.content, is_change).map_err(Error::Invalid)?;
                writer.push(&Vec::from_iter(row.iter().map(Cell::value)))
            }
            (Unfinished::Parquet(writer), _) => push_event(writer, record),
        }
    }

    pub(crate) fn finish(&self, file: Unfinished) -> Result<Vec<u8>, Error> {
        match (file, self) {
            (Unfinished::Parquet(writer), _) => writer.finish(),
            (Unfinished::Lines(lines), Self::GzipLines) => {
                let mut out = GzEncoder::new(Vec::new(), Compression::default());
                out.write_all(&lines).and_then(|()| out.finish()).map_err(Error::Io)
            }
            (Unfinished::Lines(lines), _) => Ok(lines),
        }
    }
}

fn push_line(lines: &mut Vec<u8>, record: &Record<'_>) -> Result<(), Error> {
    if let Err(why) = json::parse(&record.content) {
        let reason = format!("the record is {why}; set `content: event` to store any data");
        return Err(Error::Invalid(reason));
    }
    // Valid JSON has line breaks only between its tokens.
    for part in record.content.trim_ascii().split(|byte| matches!(byte, b'\r' | b'\n')) {
        lines.extend_from_slice(part);
    }
    lines.push(b'\n');
    Ok(())
}

/// Adds a row of [`DEFAULT_COLUMNS`].
fn push_event(writer: &mut Writer<Vec<u8>>, record: &Record<'_>) -> Result<(), Error> {
    let Record { event, content, .. } = record;
    let time = event.time.as_deref().and_then(|it| it.parse::<Timestamp>().ok());
    let attributes = object(event.attributes().filter(|(name, _)| match *name {
        "specversion" | "id" | "source" | "type" | "subject" => false,
        "time" => time.is_none(),
        _ => true,
    }));
    let properties = object(event.others.iter().map(|(name, value)| (&**name, &**value)));
    let data = std::str::from_utf8(content).ok().filter(|_| json::parse(content).is_ok());
    let has_bytes = data.is_none() && (event.data.is_some() || !content.is_empty());
    let data =
        data.or_else(|| event.decoded_json().filter(|_| event.data.as_deref() == Some(content)));
    writer.push(&[
        Value::Text(&event.id),
        Value::Text(&event.source),
        Value::Text(&event.kind),
        event.subject.as_deref().map_or(Value::Null, Value::Text),
        Value::Timestamp(time.unwrap_or(record.stored).as_microsecond()),
        Value::Json(&attributes),
        Value::Json(&properties),
        data.map_or(Value::Null, Value::Json),
        if has_bytes { Value::Bytes(content) } else { Value::Null },
    ])
}

fn object<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::from("{");
    for (index, (name, value)) in members.enumerate() {
        out += if index == 0 { "" } else { "," };
        json::write_text(name, &mut out);
        out.push(':');
        json::write_text(value, &mut out);
    }
    out + "}"
}
