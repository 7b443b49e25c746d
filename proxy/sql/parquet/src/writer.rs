//! Checks rows, and writes row groups and the footer of a file.

use std::collections::HashSet;
use std::io::{self, Write};
use std::sync::Arc;

use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;

use crate::buffer::Buffer;
use crate::column::{Column, Kind, PRECISION_MAX, Value};

/// A size of row groups that suits most readers and needs little memory.
pub const ROW_GROUP_BYTES: usize = 16 << 20;
/// The library copies a page several times while it compresses it, so a small row group needs small pages.
const PAGES_PER_ROW_GROUP: usize = 16;
pub const COLUMNS_MAX: usize = 2000;
/// The limit of one text, JSON or bytes value. Parquet limits a page to 2 GiB.
pub const VALUE_BYTES_MAX: usize = 1 << 30;
/// The memory that each value needs in addition to its text or bytes.
const VALUE_OVERHEAD_BYTES: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The columns or a row are invalid. An invalid row is not written, and the writer remains usable.
    #[error("{0}")]
    Invalid(String),
    /// The output failed. The file is incomplete.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<ParquetError> for Error {
    fn from(error: ParquetError) -> Self {
        // Callers need the kind of an I/O error, for example to recognize a closed pipe.
        Self::Io(match error {
            ParquetError::External(cause) => {
                cause.downcast::<io::Error>().map_or_else(io::Error::other, |cause| *cause)
            }
            other => io::Error::other(other),
        })
    }
}

/// Writes one Parquet file. The same rows always result in the same bytes. The file is readable only after
/// [`Self::finish`].
#[derive(Debug)]
pub struct Writer<W: Write + Send> {
    file: SerializedFileWriter<W>,
    columns: Vec<Column>,
    buffers: Vec<Buffer>,
    buffered_bytes: usize,
    row_group_bytes: usize,
}

impl<W: Write + Send> Writer<W> {
    /// Starts a file. A row group holds at most `row_group_bytes` of uncompressed values, or else a single row.
    pub fn new(output: W, columns: &[Column], row_group_bytes: usize) -> Result<Self, Error> {
        check_columns(columns).map_err(Error::Invalid)?;
        let fields = columns.iter().map(|column| column.to_parquet().map(Arc::new));
        let fields = fields.collect::<Result<_, _>>()?;
        let schema = Type::group_type_builder("schema").with_fields(fields).build()?;
        let page_bytes = (row_group_bytes / PAGES_PER_ROW_GROUP).clamp(64 << 10, 1 << 20);
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_data_page_size_limit(page_bytes)
            .set_dictionary_page_size_limit(page_bytes)
            .build();
        Ok(Self {
            file: SerializedFileWriter::new(output, Arc::new(schema), Arc::new(properties))?,
            columns: columns.to_vec(),
            buffers: columns.iter().map(|column| Buffer::new(column.kind)).collect(),
            buffered_bytes: 0,
            row_group_bytes,
        })
    }

    /// Adds a row with one value for each column.
    pub fn push(&mut self, row: &[Value<'_>]) -> Result<(), Error> {
        if row.len() != self.columns.len() {
            let values = row.len();
            let columns = self.columns.len();
            return Err(Error::Invalid(format!("a row has {values} values for {columns} columns")));
        }
        let mut bytes = 0;
        for (column, value) in self.columns.iter().zip(row) {
            bytes += VALUE_OVERHEAD_BYTES + checked_size(column, *value).map_err(Error::Invalid)?;
        }
        if self.buffered_bytes + bytes > self.row_group_bytes {
            self.write_row_group()?;
        }
        self.buffers.iter_mut().zip(row).for_each(|(buffer, value)| buffer.push(*value));
        self.buffered_bytes += bytes;
        Ok(())
    }

    /// The size that the file would have without its footer, if its last rows could not be compressed.
    pub fn bytes(&self) -> usize {
        self.file.bytes_written() + self.buffered_bytes
    }

    /// The output, for making room in it. Writing to it would damage the file.
    pub fn output_mut(&mut self) -> &mut W {
        self.file.inner_mut()
    }

    /// Writes the remaining rows and the footer, and returns the flushed output.
    pub fn finish(mut self) -> Result<W, Error> {
        self.write_row_group()?;
        let mut output = self.file.into_inner()?;
        output.flush()?;
        Ok(output)
    }

    fn write_row_group(&mut self) -> Result<(), Error> {
        if std::mem::take(&mut self.buffered_bytes) == 0 {
            return Ok(());
        }
        let mut group = self.file.next_row_group()?;
        for buffer in &mut self.buffers {
            buffer.drain(group.next_column()?.expect("the schema has a column for each buffer"))?;
        }
        group.close()?;
        Ok(())
    }
}

/// Checks the number, the names and the types of columns. Names must differ in more than their case, because most
/// readers ignore it.
pub fn check_columns(columns: &[Column]) -> Result<(), String> {
    if !(1..=COLUMNS_MAX).contains(&columns.len()) {
        return Err(format!("a file needs 1 to {COLUMNS_MAX} columns, not {}", columns.len()));
    }
    let mut names = HashSet::new();
    for Column { name, kind } in columns {
        if name.is_empty() {
            return Err("the name of a column cannot be empty".to_owned());
        }
        if !names.insert(name.to_lowercase()) {
            return Err(format!("two columns have the name {name:?}; rename one of them"));
        }
        if let Kind::Decimal { precision, scale } = *kind
            && (!(1..=PRECISION_MAX).contains(&precision) || scale > precision)
        {
            return Err(format!(
                "the column {name:?} has the type {kind}; the precision must be 1 to {PRECISION_MAX}, and the scale \
                 must not exceed it"
            ));
        }
    }
    Ok(())
}

/// Checks that a value fits its column, and returns the length of its text or bytes.
fn checked_size(column: &Column, value: Value<'_>) -> Result<usize, String> {
    let Column { name, kind } = column;
    let size = match (*kind, value) {
        (_, Value::Null)
        | (Kind::Boolean, Value::Boolean(_))
        | (Kind::Integer, Value::Integer(_))
        | (Kind::Double, Value::Double(_))
        | (Kind::Date, Value::Date(_))
        | (Kind::Timestamp, Value::Timestamp(_)) => 0,
        (Kind::Decimal { precision, .. }, Value::Decimal(value))
            if value.unsigned_abs() < 10_u128.pow(precision.into()) =>
        {
            size_of::<i128>()
        }
        (Kind::Text, Value::Text(text)) | (Kind::Json, Value::Json(text)) => text.len(),
        (Kind::Bytes, Value::Bytes(bytes)) => bytes.len(),
        _ => return Err(format!("a value does not fit the column {name:?} of type {kind}")),
    };
    if size > VALUE_BYTES_MAX {
        return Err(format!("a value of the column {name:?} exceeds {VALUE_BYTES_MAX} bytes"));
    }
    Ok(size)
}
