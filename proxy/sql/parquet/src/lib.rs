//! A streaming writer of Parquet files with flat, nullable columns.

mod buffer;
mod column;
mod decimal;
#[cfg(test)]
mod tests;
mod writer;

pub use column::{Column, Kind, PRECISION_MAX, Value};
pub use decimal::parse_decimal;
pub use writer::{COLUMNS_MAX, Error, ROW_GROUP_BYTES, VALUE_BYTES_MAX, Writer, check_columns};
