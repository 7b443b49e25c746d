//! The stored position of a source.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::renames::Renames;
use crate::binlog::gtid::{Domains, GtidSet};
use crate::column::TableName;

/// The size limit of the names in [`Gone`].
const GONE_BYTES_MAX: usize = 12 * 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// All transactions before this place are complete in the flow.
    pub at: Boundary,
    /// For each transaction behind `at` that is partly in the flow, the number of such rows of each table.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub partial: BTreeMap<String, BTreeMap<String, u64>>,
    /// The XA transactions before `at` that have changed captured tables and have not ended, by their identifier.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub prepared: BTreeMap<String, Prepared>,
    /// The tables that need no snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<Selection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Progress>,
    /// The snapshots beside the stream.
    #[serde(default, skip_serializing_if = "cdc::Progress::is_empty")]
    pub snapshots: cdc::Progress,
    #[serde(default, skip_serializing_if = "Gone::is_empty")]
    pub gone: Gone,
    /// The place of `at` in the files of one server, if `at` has GTIDs. It only serves to measure the unread binlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<FileOffset>,
    /// The end of the binlog after the first snapshot, until `at` has reached it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Boundary>,
    /// The tables that cascades can have changed, and whose snapshots have not begun. Parents come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cascaded: Vec<Cascaded>,
    #[serde(default, skip_serializing_if = "Renames::is_empty")]
    pub renames: Renames,
    /// Whether `snapshots` has a definition of every table that has had events.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_shapes: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Cascaded {
    pub table: TableName,
    pub has_deletes: bool,
    pub has_updates: bool,
    /// Whether even a copy with the same foreign keys can differ.
    pub is_forced: bool,
}

/// The databases, tables and columns that were dropped or renamed, and whose contents a copy can still have. Names that do
/// not apply are empty. An entry without any name means that others were forgotten.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gone(BTreeSet<[String; 3]>);

/// A place in the binlog between two transactions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Boundary {
    Gtids(GtidSet),
    File(FileOffset),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileOffset {
    /// MySQL's `server_uuid`, or MariaDB's `server_id`. It is empty while only `gtids` say where to continue.
    pub server: String,
    pub name: String,
    /// The time at which the file was created, in seconds, or 0 if it is not known yet. It tells a file from an earlier
    /// one with the same name.
    pub created: u32,
    pub offset: u64,
    /// The same place in MariaDB's GTIDs, by which another server can continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtids: Option<Domains>,
}

/// The place of the rows of a prepared XA transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Prepared {
    pub at: Boundary,
    pub transaction: String,
}

/// The values of the parameters that select tables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    pub tables: Vec<String>,
    pub exclude: Vec<String>,
}

/// A snapshot copies the tables of `selection` in the order of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub selection: Selection,
    pub table: Option<TableName>,
    /// The columns of the key with their types, each with its value in the last copied row, in hexadecimal.
    pub key: Vec<(String, String)>,
    /// The number of copied rows of `table`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub rows: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(super) fn file_number(name: &str) -> Option<u64> {
    name.rsplit_once('.')?.1.parse().ok()
}

impl Boundary {
    /// Whether all transactions before the other place are also before this one.
    pub(super) fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Gtids(own), Self::Gtids(other)) => own.contains(other),
            (Self::File(own), Self::File(other))
                if own.server == other.server && !own.server.is_empty() =>
            {
                own.order() >= other.order()
            }
            (Self::File(own), Self::File(other)) => own
                .gtids
                .as_ref()
                .zip(other.gtids.as_ref())
                .is_some_and(|(own, other)| own.contains(other)),
            _ => false,
        }
    }
}

impl FileOffset {
    pub(super) fn order(&self) -> (Option<u64>, u64) {
        (file_number(&self.name), self.offset)
    }
}

impl Gone {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, name: &TableName, column: &str) {
        self.0.insert([name.database.clone(), name.table.clone(), column.to_owned()]);
        if self.0.iter().flatten().map(|it| it.len() + 4).sum::<usize>() > GONE_BYTES_MAX {
            self.0 = BTreeSet::from([Default::default()]);
        }
    }

    /// Removes an entry, and returns whether it was there.
    pub(super) fn take(&mut self, name: &TableName, column: &str) -> bool {
        self.0.remove(&[name.database.clone(), name.table.clone(), column.to_owned()])
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.0.contains(&<[String; 3]>::default())
    }

    /// Whether a table without an entry of its own can have existed before.
    pub(super) fn may_have(&self, name: &TableName) -> bool {
        self.is_incomplete()
            || self.0.contains(&[name.database.clone(), String::new(), String::new()])
    }
}

impl Position {
    pub(super) fn new(at: Boundary) -> Self {
        let partial = BTreeMap::new();
        let prepared = BTreeMap::new();
        let (snapshots, gone) = Default::default();
        Self {
            at,
            partial,
            prepared,
            copied: None,
            snapshot: None,
            snapshots,
            gone,
            file: None,
            overlap: None,
            cascaded: Vec::new(),
            renames: Renames::default(),
            has_all_shapes: false,
        }
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_str(text)
            .map_err(|error| format!("the stored position is invalid ({error}); reset the flow"))
    }

    pub(super) fn text(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.snapshot {
            Some(Progress { table: Some(table), .. }) => write!(f, "snapshot of {table}, then ")?,
            Some(_) => f.write_str("snapshot, then ")?,
            None => {}
        }
        write!(f, "{}", self.at)
    }
}

impl fmt::Display for Boundary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gtids(set) => write!(f, "GTIDs {set}"),
            Self::File(FileOffset { server, gtids: Some(gtids), .. }) if server.is_empty() => {
                write!(f, "GTIDs {gtids}")
            }
            Self::File(file) => write!(f, "{}:{}", file.name, file.offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_positions_keep_their_format() {
        let golden = [
            (
                r#"{"at":{"file":{"server":"1","name":"b.000002","created":1798402675,"offset":1267}},"snapshot":{"selection":{"tables":["shop.*"],"exclude":[]},"table":{"database":"shop","table":"orders"},"key":[["id bigint","3432"]]}}"#,
                "snapshot of shop.orders, then b.000002:1267",
            ),
            (
                r#"{"at":{"gtids":"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9"},"partial":{"3e11fa47-71ca-11e1-9e33-c80aa9429562:10":{"shop.orders":2048}},"prepared":{"X'61',X'',1":{"at":{"gtids":"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-7"},"transaction":"3e11fa47-71ca-11e1-9e33-c80aa9429562:8"}},"copied":{"tables":["shop.*"],"exclude":["shop.log"]}}"#,
                "GTIDs 3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9",
            ),
            (
                r#"{"at":{"file":{"server":"","name":"","created":0,"offset":4,"gtids":"0-1-5,1-2-9"}},"gone":[["shop","orders",""]]}"#,
                "GTIDs 0-1-5,1-2-9",
            ),
        ];
        for (text, description) in golden {
            let position = Position::parse(text).unwrap();
            assert_eq!((position.text(), position.to_string()), (text.into(), description.into()));
        }
    }
}
