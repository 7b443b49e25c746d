//! Reads the tables of a SQL database, so that a flow can compare a copy with its source.
//!
//! A row or a key is a JSON object with one member for each requested column, in the requested order. Its values have
//! the form of Debezium's envelope. A key may come from another kind of database, so it is converted as a target
//! converts it.

use std::fmt;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::source_error::SourceError;

/// The result of a request to a database.
pub type Asked<'a, T> = BoxFuture<'a, Result<T, SourceError>>;

/// Some keys of a copy, and the place behind them unless they are the last ones.
pub type KeyPage = (Vec<String>, Option<String>);

/// A schema or database, and a table in it. Positions and flows store this form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableName(pub String, pub String);

/// The definition of a table, without the columns that a source excludes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shape {
    /// `postgresql`, `mysql` or `mariadb`.
    pub engine: String,
    /// The columns that identify a row, in the order of their index. It is empty if the table has no such index.
    pub key: Vec<String>,
    /// The columns that the event of a delete has.
    pub identity: Vec<String>,
    pub columns: Vec<ColumnShape>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnShape {
    pub name: String,
    /// The whole type as the server writes it, such as `numeric(12,2)` or `int unsigned`.
    pub type_name: String,
    pub kind: ColumnKind,
    pub is_nullable: bool,
    /// Whether existing rows get a value other than null when the column is added.
    pub fills_rows: bool,
    /// The collation, if it makes different texts equal, such as `ab` and `AB`.
    pub loose_collation: Option<String>,
    /// A number that stays the same when the column is renamed, if the source is certain of it.
    pub id: Option<u64>,
    /// The name in the table's previous definition, if a logged statement has renamed the column.
    pub former_name: Option<String>,
}

/// The way in which two values of a column are compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ColumnKind {
    /// By its characters.
    #[default]
    Text,
    /// Text whose trailing spaces mean nothing.
    PaddedText,
    Bytes,
    /// An integer or a decimal.
    Number,
    Float32,
    Float64,
    Boolean,
    Bits,
    /// A date, a time of day, or both.
    Time,
    /// A JSON column or an array.
    Json,
}

/// A rule by which a foreign key passes a delete or an update of its parent on. The columns are in lowercase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cascade {
    pub columns: Vec<String>,
    pub parent: TableName,
    pub referenced: Vec<String>,
    pub is_on_delete: bool,
    pub sets_null: bool,
}

/// The columns to read from a table, and the key by which its rows are ordered and found.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    pub table: &'a TableName,
    pub key: &'a [String],
    pub columns: &'a [String],
}

/// A session with a database. Every request sees the latest committed rows, holds no lock afterwards, and writes nothing.
pub trait Tables: Send {
    /// Returns `None` if the table does not exist.
    fn shape<'a>(&'a mut self, table: &'a TableName) -> Asked<'a, Option<Shape>>;

    /// The rules of the table's foreign keys that apply to the writes of this user.
    fn cascades<'a>(&'a mut self, table: &'a TableName) -> Asked<'a, Vec<Cascade>>;

    /// Returns the next rows behind the key `after`, in the server's order. There are at most `count`, and fewer if they
    /// are large. Only an empty result means that the table has ended.
    fn page<'a>(
        &'a mut self,
        selection: Selection<'a>,
        after: Option<&'a str>,
        count: usize,
    ) -> Asked<'a, Vec<String>>;

    /// Returns the rows that the server finds for these keys, in any order. A key that the columns cannot hold finds none.
    fn find<'a>(
        &'a mut self,
        selection: Selection<'a>,
        keys: &'a [String],
    ) -> Asked<'a, Vec<String>>;

    /// Lets the server compute a checksum of the rows behind the key `after`, up to and including `until`. It is equal for
    /// equal rows only if the engines and the types of the columns are equal too.
    fn checksum<'a>(
        &'a mut self,
        selection: Selection<'a>,
        after: Option<&'a str>,
        until: &'a str,
    ) -> Asked<'a, String>;
}

impl fmt::Display for TableName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.0, self.1)
    }
}

impl Shape {
    pub fn column(&self, name: &str) -> Option<&ColumnShape> {
        self.columns.iter().find(|column| column.name == name)
    }
}

impl fmt::Debug for dyn Tables + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Tables")
    }
}
