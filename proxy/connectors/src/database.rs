//! What a flow can ask of a source that captures the changes of a database.

use std::fmt;

use events::event::Event;
use serde::{Deserialize, Serialize};

use crate::tables::{Asked, Cascade, KeyPage, Shape, TableName, Tables};

/// The attribute of the events of a snapshot that runs beside the stream, and its value. Such an event can repeat a row.
pub const INCREMENTAL: (&str, &str) = ("snapshot", "incremental");

/// The additional methods of a [`Source`](crate::Source) that has one partition and writes change events.
pub trait Database: Send + Sync {
    /// The tables that the source reads now.
    fn tables(&self) -> Asked<'_, Vec<TableName>>;

    fn connect(&self) -> Asked<'_, Box<dyn Tables>>;

    /// An event of this table without a row. The parameters of a target can be computed from it.
    fn probe(&self, table: &TableName) -> Event;

    /// Whether an event with this subject belongs to a table that the parameter `exclude` names.
    fn is_excluded(&self, subject: &str) -> bool;

    /// Whether the source leaves out one of [`Self::tables`] when it first meets this definition.
    fn leaves_out(&self, _table: &TableName, _shape: &Shape) -> bool {
        false
    }

    /// Whether tables in several namespaces can have the same name, and must not share a copy.
    fn separates_namesakes(&self) -> bool;

    /// The current end of the server's log.
    fn mark(&self) -> Asked<'_, String>;

    /// Whether all commits before a mark precede a position. That must become true within seconds, even if the server is idle.
    fn has_passed(&self, position: &str, mark: &str) -> bool;

    fn snapshots(&self, position: &str) -> SnapshotStatus;

    /// Returns `None` if the server keeps no log for this position.
    fn log_use<'a>(&'a self, position: &'a str) -> Asked<'a, Option<LogUse>>;
}

/// The part of a server's log that a flow still needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogUse {
    pub bytes: u64,
    /// Whether the server keeps this part only for the flow, so that it can fill the disk.
    pub is_held: bool,
    /// How much more the server can write before it deletes something that the flow needs, if it has such a limit.
    pub bytes_left: Option<u64>,
    /// The time until the server may delete something that the flow needs, if it has such a limit.
    pub seconds_left: Option<u64>,
}

/// A user's request for a new snapshot of one table. The flow stores it until the source has finished it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotRequest {
    /// Higher for every later request of the flow.
    pub number: i64,
    pub table: TableName,
    /// The keys of the rows to read again. Without keys, the whole table is read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    pub removal: Removal,
    /// The request fills a new target, so no user has chosen its `removal`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
}

/// The way in which a snapshot removes the rows that the table no longer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Removal {
    None,
    /// The keys of the table's copies are looked up, and a delete is written for each missing one.
    Deletes,
    /// A truncation precedes the rows.
    Truncation,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// The number of the last request that is finished.
    pub finished: i64,
    /// The tables whose snapshots the source has taken up, each with the number of rows that it has read.
    pub tables: Vec<(TableName, u64)>,
    pub omitted: Vec<Omission>,
}

/// A table that a source does not read, although the user can expect that. Positions store it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredOmission", into = "StoredOmission")]
pub struct Omission {
    pub table: TableName,
    pub cause: OmissionCause,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OmissionCause {
    /// It has no key, and only a wildcard selects it.
    Keyless,
    /// The same for a table that was read while it had a key.
    KeyDropped,
    /// It was read under another name, which the source may no longer know.
    Renamed(Option<TableName>),
    /// It is a system-versioned table of MariaDB, whose changes cannot be read.
    #[serde(skip)]
    Versioned { was_read: bool },
}

/// A versioned table is stored as one without a key, which every proxy of a cluster can read.
#[derive(Serialize, Deserialize)]
struct StoredOmission {
    table: TableName,
    cause: OmissionCause,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    versioned: bool,
}

impl Omission {
    pub fn keyless(table: TableName) -> Self {
        Self { table, cause: OmissionCause::Keyless }
    }

    /// Whether the table was read earlier, so that its copies are out of date.
    pub fn is_stale(&self) -> bool {
        !matches!(self.cause, OmissionCause::Keyless | OmissionCause::Versioned { was_read: false })
    }

    pub fn is_versioned(&self) -> bool {
        matches!(self.cause, OmissionCause::Versioned { .. })
    }
}

impl From<StoredOmission> for Omission {
    fn from(StoredOmission { table, cause, versioned }: StoredOmission) -> Self {
        let was_read = cause != OmissionCause::Keyless;
        Self { table, cause: if versioned { OmissionCause::Versioned { was_read } } else { cause } }
    }
}

impl From<Omission> for StoredOmission {
    fn from(omission: Omission) -> Self {
        let versioned = omission.is_versioned();
        let cause = match omission.cause {
            OmissionCause::Versioned { was_read: true } => OmissionCause::KeyDropped,
            OmissionCause::Versioned { was_read: false } => OmissionCause::Keyless,
            cause => cause,
        };
        Self { table: omission.table, cause, versioned }
    }
}

/// The cause and the remedy.
impl fmt::Display for Omission {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = &self.table;
        match &self.cause {
            OmissionCause::Keyless | OmissionCause::KeyDropped => write!(
                out,
                "{table} has no primary key, so the flow leaves it out; add a primary key, or list \
                 the table in `exclude`"
            ),
            OmissionCause::Versioned { .. } => write!(
                out,
                "{table} is system-versioned, which the source does not support, so the flow \
                 leaves it out; list the table in `exclude`, or drop its system versioning"
            ),
            OmissionCause::Renamed(former) => write!(
                out,
                "{} was renamed to {table}, so the flow no longer reads it; add {table} to the \
                 source's `tables` or `exclude`",
                former.as_ref().map_or_else(|| "a table".to_owned(), TableName::to_string)
            ),
        }
    }
}

/// The tables, indexes and caches of a flow's targets in the mode `cdc`.
pub trait Copies: Send + Sync {
    /// Waits briefly until the targets have written most of the rows that precede the next ones of
    /// this table. An error means that they have not.
    fn await_room<'a>(&'a self, table: &'a TableName) -> Asked<'a, ()>;

    /// The names of the targets that have a copy of this table and of no other table, and identify its rows by `key`.
    /// A copy outside a SQL database does not record its writers, so it counts only if the user has confirmed deletions.
    fn targets<'a>(
        &'a self,
        table: &'a TableName,
        key: &'a [String],
        is_confirmed: bool,
    ) -> Asked<'a, Vec<String>>;

    /// The reason why a copy of this table is not among [`Self::targets`], and the remedy, if there is such a copy.
    fn unlisted<'a>(
        &'a self,
        table: &'a TableName,
        key: &'a [String],
        is_confirmed: bool,
    ) -> Asked<'a, Option<String>>;

    /// Whether every copy of this table has such a rule towards the copy of the parent.
    fn have_cascade<'a>(&'a self, table: &'a TableName, cascade: &'a Cascade) -> Asked<'a, bool>;

    /// The next keys of a target's copy, as [`Tables::page`] returns them. The members have the names in `key`. Only
    /// a page without keys is the last one.
    fn keys<'a>(
        &'a self,
        target: &'a str,
        table: &'a TableName,
        key: &'a [String],
        after: Option<&'a str>,
        count: usize,
    ) -> Asked<'a, KeyPage>;
}

/// A table of a flow's source, for [`Sink::check_copies`](crate::Sink::check_copies).
#[derive(Debug, Clone)]
pub struct SourceTable {
    pub name: TableName,
    pub shape: Shape,
    /// See [`Database::probe`].
    pub probe: Event,
}

impl fmt::Debug for dyn Copies + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Copies")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_versioned_table_is_stored_as_one_without_a_key() {
        for (cause, stored) in [
            (OmissionCause::Keyless, r#""keyless""#),
            (OmissionCause::Versioned { was_read: false }, r#""keyless","versioned":true"#),
            (OmissionCause::Versioned { was_read: true }, r#""keyDropped","versioned":true"#),
        ] {
            let omission = Omission { table: TableName("a".into(), "b".into()), cause };
            let stored = format!(r#"{{"table":["a","b"],"cause":{stored}}}"#);
            assert_eq!(serde_json::to_string(&omission).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Omission>(&stored).unwrap(), omission);
        }
    }
}
