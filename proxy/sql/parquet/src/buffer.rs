//! Collects the values of one column in one row group.

use bytes::Bytes;
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DoubleType, FixedLenByteArray, FixedLenByteArrayType,
    Int32Type, Int64Type,
};
use parquet::errors::ParquetError;
use parquet::file::writer::SerializedColumnWriter;

use crate::column::{Kind, Value, decimal_bytes};

/// The values of one column. Only the lists that belong to its type are used.
#[derive(Debug)]
pub(crate) struct Buffer {
    kind: Kind,
    decimal_bytes: usize,
    /// Parquet's definition levels: 0 for a null, and 1 for a value.
    levels: Vec<i16>,
    booleans: Vec<bool>,
    integers: Vec<i64>,
    dates: Vec<i32>,
    doubles: Vec<f64>,
    /// The values of all other types, one after another.
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Buffer {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            decimal_bytes: match kind {
                Kind::Decimal { precision, .. } => decimal_bytes(precision).into(),
                _ => 0,
            },
            levels: Vec::new(),
            booleans: Vec::new(),
            integers: Vec::new(),
            dates: Vec::new(),
            doubles: Vec::new(),
            bytes: Vec::new(),
            ends: Vec::new(),
        }
    }

    /// Adds a value that fits the column.
    pub(crate) fn push(&mut self, value: Value<'_>) {
        self.levels.push(i16::from(!matches!(value, Value::Null)));
        match value {
            Value::Null => {}
            Value::Boolean(value) => self.booleans.push(value),
            Value::Integer(value) | Value::Timestamp(value) => self.integers.push(value),
            Value::Date(value) => self.dates.push(value),
            Value::Double(value) => self.doubles.push(value),
            Value::Decimal(value) => self.append(&value.to_be_bytes()[16 - self.decimal_bytes..]),
            Value::Text(text) | Value::Json(text) => self.append(text.as_bytes()),
            Value::Bytes(bytes) => self.append(bytes),
        }
    }

    fn append(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.ends.push(self.bytes.len());
    }

    /// Writes all values, and empties the buffer.
    pub(crate) fn drain(&mut self, mut to: SerializedColumnWriter<'_>) -> Result<(), ParquetError> {
        let full = std::mem::replace(self, Self::new(self.kind));
        let levels = Some(full.levels.as_slice());
        let bytes = Bytes::from(full.bytes);
        let starts = [0].into_iter().chain(full.ends.iter().copied());
        let arrays =
            starts.zip(&full.ends).map(|(start, end)| ByteArray::from(bytes.slice(start..*end)));
        match self.kind {
            Kind::Boolean => to.typed::<BoolType>().write_batch(&full.booleans, levels, None),
            Kind::Integer | Kind::Timestamp => {
                to.typed::<Int64Type>().write_batch(&full.integers, levels, None)
            }
            Kind::Date => to.typed::<Int32Type>().write_batch(&full.dates, levels, None),
            Kind::Double => to.typed::<DoubleType>().write_batch(&full.doubles, levels, None),
            Kind::Decimal { .. } => {
                let values: Vec<_> = arrays.map(FixedLenByteArray::from).collect();
                to.typed::<FixedLenByteArrayType>().write_batch(&values, levels, None)
            }
            Kind::Text | Kind::Json | Kind::Bytes => {
                to.typed::<ByteArrayType>().write_batch(&arrays.collect::<Vec<_>>(), levels, None)
            }
        }?;
        to.close()
    }
}
