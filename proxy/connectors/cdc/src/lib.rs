//! Change events of databases: the envelopes of Debezium and Canal, and the rows that SQL targets write.

mod logical;
mod parameters;
mod pattern;
mod plan;
mod reader;
mod row;
mod value;
mod writer;

pub use parameters::{
    ENVELOPE, KEY, MODE, Mode, SNAPSHOT, TABLES, TABLES_EXCLUDED, TRUNCATE, UNKNOWN_FIELDS,
    UnknownFields,
};
pub use pattern::TablePatterns;
pub use plan::{Action, Destination, Plan, Statement};
pub use reader::Change;
pub use row::Row;
pub use value::{Envelope, Field, Op, Value, field, parse_row, row_to_json};
pub use writer::{Column, Header, Table, Writer, sql_type};

#[cfg(test)]
mod tests;
