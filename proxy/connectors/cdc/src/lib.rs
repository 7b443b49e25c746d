//! Change events of databases: the envelopes of Debezium and Canal, and the rows that SQL targets write.

mod key;
mod logical;
mod parameters;
mod pattern;
mod plan;
mod reader;
mod row;
mod schema;
mod snapshots;
mod value;
mod writer;

pub use key::{changes_no_row, key_of_row, key_values};
pub use parameters::{
    COLUMNS_EXCLUDED, ENVELOPE, KEY, KEYS, MODE, Mode, SCHEMA_CHANGES, SNAPSHOT, TABLES,
    TABLES_EXCLUDED, TOMBSTONES, TRUNCATE, UNKNOWN_FIELDS, UnknownFields,
};
pub use pattern::TablePatterns;
pub use plan::{Action, Destination, Plan, Statement};
pub use reader::Change;
pub use row::Row;
pub use schema::{SchemaChange, read_schema};
pub use snapshots::{Progress, Snapshots, Step};
pub use value::{Envelope, Field, Op, Value, field, parse_row, row_to_json};
pub use writer::{Column, Format, Header, Table, Writer, sql_type};

#[cfg(test)]
mod tests;
