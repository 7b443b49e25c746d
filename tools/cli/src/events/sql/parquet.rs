//! Writes a result as a Parquet file.
//!
//! A file declares its types first, but a computed column of SQLite has none. The rows of such a result therefore go
//! to a temporary file until all values have been seen.

use std::io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use anyhow::{Context as _, Result, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use parquet_writer::{Kind, ROW_GROUP_BYTES, Value, Writer};
use serde_json::value::RawValue;

use super::destination::Destination;
use super::result::{Cell, Column, Stream, Summary, Type, is_json};

/// The kinds of values that a column has had.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    integers: bool,
    floats: bool,
    /// Numbers that a double would round.
    long_numbers: bool,
    texts: bool,
    bytes: bool,
}

impl Seen {
    fn add(&mut self, json: &str) {
        match (json.as_bytes().first(), json.parse::<i64>()) {
            (Some(b'n'), _) => {}
            (Some(b'"'), _) => self.texts = true,
            (Some(b'{'), _) => self.bytes = true,
            (_, Ok(integer)) => {
                self.integers = true;
                self.long_numbers |= integer.unsigned_abs() > 1 << f64::MANTISSA_DIGITS;
            }
            (_, Err(_)) => {
                self.floats = true;
                self.long_numbers |= !json.parse().is_ok_and(|it: f64| format!("{it:?}") == json);
            }
        }
    }

    /// The type that holds all values exactly.
    fn kind(self) -> Kind {
        match self {
            Self { bytes: true, integers: false, floats: false, texts: false, .. } => Kind::Bytes,
            Self { texts: true, .. } | Self { bytes: true, .. } => Kind::Text,
            Self { floats: true, long_numbers: false, .. } => Kind::Double,
            Self { integers: true, floats: false, .. } => Kind::Integer,
            _ => Kind::Text,
        }
    }
}

pub(super) fn write(stream: Stream, columns: &[Column], out: &mut Destination) -> Result<Summary> {
    let mut seen = vec![Seen::default(); columns.len()];
    if columns.iter().all(|column| column.kind != Type::Any) {
        let mut file = ParquetFile::new(columns, &seen, out)?;
        let summary = stream.rows(|row| file.push(row))?;
        return file.finish().map(|()| summary);
    }
    let folder = out.folder();
    let context = || format!("cannot write a temporary file in {}", folder.display());
    let mut spool = BufWriter::new(tempfile::tempfile_in(&folder).with_context(context)?);
    let summary = stream.rows(|row| {
        seen.iter_mut().zip(row).for_each(|(seen, value)| seen.add(value.get()));
        serde_json::to_writer(&mut spool, row).with_context(context)?;
        spool.write_all(b"\n").with_context(context)
    })?;
    let mut spool = spool.into_inner().with_context(context)?;
    spool.rewind()?;
    let mut file = ParquetFile::new(columns, &seen, out)?;
    for line in BufReader::new(spool).lines() {
        file.push(&serde_json::from_str::<Vec<&RawValue>>(&line?)?)?;
    }
    file.finish().map(|()| summary)
}

struct ParquetFile<'a> {
    writer: Writer<&'a mut Destination>,
    columns: Vec<parquet_writer::Column>,
}

impl<'a> ParquetFile<'a> {
    fn new(columns: &[Column], seen: &[Seen], out: &'a mut Destination) -> Result<Self> {
        let column = |(column, seen): (&Column, &Seen)| {
            let kind = match column.kind {
                Type::Integer => Kind::Integer,
                Type::Timestamp => Kind::Timestamp,
                Type::Text => Kind::Text,
                Type::Json => Kind::Json,
                Type::Bytes => Kind::Bytes,
                Type::Any => seen.kind(),
            };
            parquet_writer::Column::new(&column.name, kind)
        };
        let columns: Vec<_> = columns.iter().zip(seen).map(column).collect();
        Ok(Self { writer: Writer::new(out, &columns, ROW_GROUP_BYTES).map_err(cause)?, columns })
    }

    fn push(&mut self, row: &[&RawValue]) -> Result<()> {
        let cells = row.iter().map(|value| Cell::of(value)).collect::<Result<Vec<_>>>()?;
        let decode = |cell: &Cell<'_>| match cell {
            Cell::Base64(text) => BASE64_STANDARD.decode(text).ok(),
            _ => None,
        };
        let bytes: Vec<Option<Vec<u8>>> = cells.iter().map(decode).collect();
        let mut values = Vec::with_capacity(cells.len());
        for ((parquet_writer::Column { name, kind }, cell), bytes) in
            self.columns.iter().zip(&cells).zip(&bytes)
        {
            let value = match (kind, cell) {
                (_, Cell::Null) => Some(Value::Null),
                (Kind::Text, _) => Some(Value::Text(cell.text())),
                (Kind::Json, Cell::Text(text)) => is_json(text).then_some(Value::Json(text)),
                (Kind::Bytes, _) => bytes.as_deref().map(Value::Bytes),
                (Kind::Integer, Cell::Number(digits)) => digits.parse().ok().map(Value::Integer),
                (Kind::Double, Cell::Number(digits)) => digits.parse().ok().map(Value::Double),
                (Kind::Timestamp, Cell::Number(digits)) => digits
                    .parse()
                    .ok()
                    .and_then(|ms: i64| ms.checked_mul(1000))
                    .map(Value::Timestamp),
                _ => None,
            };
            values.push(value.ok_or_else(|| {
                anyhow!("the column `{name}` has a value that is not of the type {kind}; convert it with CAST")
            })?);
        }
        self.writer.push(&values).map_err(cause)
    }

    fn finish(self) -> Result<()> {
        self.writer.finish().map(drop).map_err(cause)
    }
}

/// Exposes an I/O error, so that a closed pipe is recognized.
fn cause(error: parquet_writer::Error) -> anyhow::Error {
    match error {
        parquet_writer::Error::Io(error) => error.into(),
        invalid => invalid.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_computed_column_gets_a_type_that_keeps_its_values() {
        for (values, expected) in [
            ("1 null 9007199254740993", Kind::Integer),
            ("1 2.5 1e300", Kind::Double),
            ("2.5 9007199254740993", Kind::Text),
            ("123456789012345678901.25", Kind::Text),
            ("1 \"a\"", Kind::Text),
            ("{} null", Kind::Bytes),
            ("null", Kind::Text),
        ] {
            let mut seen = Seen::default();
            values.split(' ').for_each(|value| seen.add(value));
            assert_eq!(seen.kind(), expected, "{values}");
        }
    }
}
