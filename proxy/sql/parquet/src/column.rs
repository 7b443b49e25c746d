//! Columns, their types and their values.

use std::fmt;

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::ParquetError;
use parquet::schema::types::Type;

/// The largest number of digits of a decimal. Most readers support no more.
pub const PRECISION_MAX: u8 = 38;

/// One column of a file. Every column accepts nulls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub kind: Kind,
}

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    /// A signed integer of 64 bits.
    Integer,
    Double,
    /// An exact number with at most `precision` digits, of which `scale` follow the decimal point.
    Decimal {
        precision: u8,
        scale: u8,
    },
    Text,
    Json,
    Bytes,
    /// An instant, with a resolution of one microsecond.
    Timestamp,
    /// A day of the calendar.
    Date,
}

/// One value of a row. Its variant must match the [`Kind`] of its column, unless it is `Null`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    Null,
    Boolean(bool),
    Integer(i64),
    Double(f64),
    /// The number multiplied by ten to the power of the column's scale. See [`parse_decimal`](crate::parse_decimal).
    Decimal(i128),
    Text(&'a str),
    /// The caller guarantees that the text is valid JSON.
    Json(&'a str),
    Bytes(&'a [u8]),
    /// Microseconds since 1970-01-01 00:00:00 UTC.
    Timestamp(i64),
    /// Days since 1970-01-01.
    Date(i32),
}

impl Column {
    pub fn new(name: impl Into<String>, kind: Kind) -> Self {
        Self { name: name.into(), kind }
    }

    pub(crate) fn to_parquet(&self) -> Result<Type, ParquetError> {
        let of = |physical, logical| {
            Type::primitive_type_builder(&self.name, physical)
                .with_repetition(Repetition::OPTIONAL)
                .with_logical_type(logical)
        };
        let builder = match self.kind {
            Kind::Boolean => of(Physical::BOOLEAN, None),
            Kind::Integer => of(Physical::INT64, None),
            Kind::Double => of(Physical::DOUBLE, None),
            Kind::Decimal { precision, scale } => {
                let logical = LogicalType::decimal(scale.into(), precision.into());
                of(Physical::FIXED_LEN_BYTE_ARRAY, Some(logical))
                    .with_length(decimal_bytes(precision).into())
                    .with_precision(precision.into())
                    .with_scale(scale.into())
            }
            Kind::Text => of(Physical::BYTE_ARRAY, Some(LogicalType::String)),
            Kind::Json => of(Physical::BYTE_ARRAY, Some(LogicalType::Json)),
            Kind::Date => of(Physical::INT32, Some(LogicalType::Date)),
            Kind::Bytes => of(Physical::BYTE_ARRAY, None),
            Kind::Timestamp => {
                of(Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS)))
            }
        };
        builder.build()
    }
}

/// The smallest number of bytes that holds every signed number with this many digits.
pub(crate) fn decimal_bytes(precision: u8) -> u8 {
    let limit = 10_u128.pow(precision.into());
    (1..16).find(|bytes| limit <= 1 << (8 * bytes - 1)).unwrap_or(16)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Double => "double",
            Self::Decimal { precision, scale } => return write!(f, "decimal({precision},{scale})"),
            Self::Text => "text",
            Self::Json => "json",
            Self::Bytes => "bytes",
            Self::Timestamp => "timestamp",
            Self::Date => "date",
        })
    }
}
