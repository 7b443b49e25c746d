//! Change events of databases: the envelopes of Debezium and Canal, and the rows that SQL targets write.

mod alterations;
mod evolution;
mod findings;
mod instructions;
mod key;
mod logical;
mod origin;
mod parameters;
mod pattern;
mod plan;
mod positions;
mod reader;
mod renaming;
mod row;
mod schema;
mod snapshots;
mod steps;
mod types;
mod value;
mod writer;
mod zones;

pub use alterations::{Alteration, CopyShape, NewColumn};
pub use evolution::{Description, Evolution, SCHEMAS_TABLE};
pub use findings::{by_copy, trigger_warning};
pub use key::{changes_no_row, is_source_key, key_of_row, key_values};
pub use origin::Origin;
pub use parameters::{
    COLUMNS_EXCLUDED, ENVELOPE, EVOLVE_SCHEMA, FOLLOW_COLUMNS, KEY, KEYS, MERGE_SCHEMAS, MODE,
    Mode, SCHEMA_CHANGES, SNAPSHOT, TABLES, TABLES_EXCLUDED, TOMBSTONES, TRUNCATE, TargetOptions,
    UNIQUE_CONFLICTS, UNKNOWN_FIELDS, UnknownFields, VALUES,
};
pub use pattern::TablePatterns;
pub use plan::{Action, Destination, Plan, Statement};
pub use positions::StoredPosition;
pub use reader::Change;
pub use row::Row;
pub use schema::{SchemaChange, read_schema};
pub use snapshots::{KEYS_MAX, Progress, Snapshots, Step};
pub use steps::Work;
pub use types::{Engine, SqlType};
pub use value::{Envelope, Field, Op, Value, field, parse_row, row_to_json};
pub use writer::{Column, Format, Header, Table, Values, Writer, sql_type};
pub use zones::with_zones;

#[cfg(test)]
mod tests;
