//! The stored position of a source.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use cdc::Progress;
use connector::POSITION_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::client::{Error, Result};

/// The number of names that are remembered of tables that are no longer read.
pub(super) const FORMER_MAX: usize = 200;

/// A place in the write-ahead log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Lsn(pub(super) u64);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The system identifier of the server.
    pub(super) system: String,
    /// All transactions whose commit record begins before this place have been read.
    pub(super) lsn: Lsn,
    /// The number of changes that have been read of the transaction whose commit record begins at `lsn`.
    pub(super) row: u64,
    /// The OID of each table that is read, and the place of its snapshot, which includes all earlier commits. The place
    /// is 0 before the snapshot begins, and again when `lsn` has passed it.
    pub(super) tables: BTreeMap<u32, Lsn>,
    /// The tables whose first snapshots are not complete, in the order in which they are read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) pending: Vec<u32>,
    /// The name and the value of each key column in the last row that was read of the first pending table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) after: Vec<(String, String)>,
    /// The tables that match but cannot be read. Each of them has been reported.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) refused: BTreeSet<u32>,
    /// With `snapshot: false`, a digest of the patterns by which `tables` was selected.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) patterns: String,
    /// The timeline to which `lsn` belongs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) timeline: Option<u32>,
    #[serde(default, skip_serializing_if = "Progress::is_empty")]
    pub(super) snapshots: Progress,
    /// The tables whose snapshots beside the stream have yet to begin.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) due: BTreeMap<u32, Due>,
    /// For each table with partitions or children, the highest OID among them and a hash of their files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) parts: BTreeMap<u32, (u32, u32)>,
    /// For each type or table with entries on which rows depend, the highest number among them and their hash.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) entries: BTreeMap<u32, (u32, u32)>,
    /// The highest OID among the publication's entries for tables, or 0 while it omits some kinds of change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) published: Option<u32>,
    /// The hash of the name, and the OID, of tables that are no longer read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<(u32, u32)>,
    /// One for each of `tables`, or none.
    #[serde(skip)]
    pub(super) marks: BTreeMap<u32, Mark>,
    /// The marks in the order of `tables`, in Base64.
    #[serde(default, rename = "marks", skip_serializing_if = "String::is_empty")]
    pub(super) packed_marks: String,
}

/// The reason why a table needs a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Due {
    /// No row has been read under its name. Its changes are left out until the snapshot, which includes them.
    New,
    /// Another table had its name. A truncation precedes its rows, and its changes are left out until then.
    Replaced,
    /// Its rows have changed without events.
    Stale,
}

/// Hashes of a table's entries in the catalog: four bytes for its name, two for its file and two for the versions of its
/// columns. The low bytes of the numbers of its dropped columns and of all its columns follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark(pub(super) [u8; 10]);

impl Mark {
    pub(super) fn name(self) -> u32 {
        u32::from_be_bytes([self.0[0], self.0[1], self.0[2], self.0[3]])
    }

    /// Whether `ALTER TABLE` has rewritten the table or exchanged a column. `VACUUM FULL` changes only the file.
    pub(super) fn is_rewritten_since(self, old: Self) -> bool {
        let differs = |part: std::ops::Range<usize>| self.0[part.clone()] != old.0[part];
        self.has_other_file(old) && differs(6..8) || differs(8..9) && differs(9..10)
    }

    pub(super) fn has_other_file(self, old: Self) -> bool {
        self.0[4..6] != old.0[4..6]
    }
}

impl Position {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let invalid = |error: &dyn fmt::Display| {
            Error::new(format!("the stored position is invalid ({error}); reset the flow"))
        };
        let mut position: Self = serde_json::from_str(text).map_err(|it| invalid(&it))?;
        let bytes = BASE64_STANDARD.decode(&position.packed_marks).map_err(|it| invalid(&it))?;
        let marks = bytes.as_chunks::<10>().0.iter().map(|it| Mark(*it));
        position.marks = position.tables.keys().copied().zip(marks).collect();
        Ok(position)
    }

    pub(super) fn encode(&mut self) -> String {
        let bytes: Vec<u8> = self.marks.values().flat_map(|mark| mark.0).collect();
        self.packed_marks = BASE64_STANDARD.encode(bytes);
        let write = |it: &Self| serde_json::to_string(it).expect("only text and numbers");
        let text = write(self);
        if text.len() <= POSITION_BYTES_MAX {
            return text;
        }
        // With more than a thousand tables, the hashes may not fit. They stay in memory.
        let mut short = Self { entries: BTreeMap::new(), ..self.clone() };
        if write(&short).len() > POSITION_BYTES_MAX {
            short.packed_marks.clear();
        }
        write(&short)
    }

    /// Notes that rows have been read under a name that its table no longer has.
    pub(super) fn remember(&mut self, name: u32, oid: u32) {
        self.former.retain(|it| it.0 != name);
        self.former.insert(0, (name, oid));
        self.former.truncate(FORMER_MAX);
    }

    pub(super) fn describe(&self) -> String {
        match (self.pending.len(), self.row) {
            (0, 0) => format!("LSN {}", self.lsn),
            (0, row) => format!("LSN {}, row {row}", self.lsn),
            (pending, _) => format!("snapshot, {pending} of {} tables left", self.tables.len()),
        }
    }

    /// Notes that all transactions before `lsn` have been read.
    pub(super) fn advance(&mut self, lsn: Lsn) {
        if lsn > self.lsn {
            (self.lsn, self.row) = (lsn, 0);
        }
    }

    /// Makes the position shorter by removing the places of snapshots that it has passed.
    pub(super) fn compact(&mut self) {
        self.tables
            .values_mut()
            .filter(|since| **since <= self.lsn)
            .for_each(|since| *since = Lsn(0));
    }

    /// Makes these the tables that are read.
    pub(super) fn select(&mut self, tables: &[u32], keeps_pending: bool) {
        let first = self.pending.first().copied();
        let selected = BTreeSet::from_iter(tables);
        let since = |oid: &u32| (*oid, self.tables.get(oid).copied().unwrap_or_default());
        self.tables = tables.iter().map(since).collect();
        self.pending.retain(|oid| keeps_pending && selected.contains(oid));
        self.due.retain(|oid, _| selected.contains(oid));
        self.parts.retain(|oid, _| selected.contains(oid));
        if self.pending.first().copied() != first {
            self.after.clear();
        }
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

impl FromStr for Lsn {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (high, low) = text.split_once('/').ok_or(())?;
        let half = |digits| u32::from_str_radix(digits, 16).map(u64::from).map_err(drop);
        Ok(Self(half(high)? << 32 | half(low)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"system":"7724081212146469695","lsn":4318795592,"row":3,"tables":{"16384":0,"16390":4318795600,"16400":0},"pending":[16390,16400],"after":[["id","7"]],"refused":[16500],"patterns":"5d41402abc4b2a76"}"#;

    #[test]
    fn the_stored_form_does_not_change() {
        let mut position = Position::parse(STORED).unwrap();
        assert_eq!(position.encode(), STORED);
        assert_eq!(
            (position.lsn.to_string(), "1/16B9748".parse()),
            ("1/16B9748".into(), Ok(position.lsn))
        );
        assert_eq!(position.describe(), "snapshot, 2 of 3 tables left");
        let short = Position::parse(r#"{"system":"1","lsn":16,"row":2,"tables":{}}"#).unwrap();
        assert_eq!(short.describe(), "LSN 0/10, row 2");
    }

    #[test]
    fn the_stored_form_with_snapshots_beside_the_stream_does_not_change() {
        let stored = r#"{"system":"1","lsn":16,"row":0,"tables":{"7":0},"timeline":2,"snapshots":{"finished":3},"due":{"7":"replaced"},"parts":{"7":[9,5]},"entries":{"8":[9,5]},"published":10,"former":[[4,6]],"marks":"AAAAAQIDBAUGBw=="}"#;
        let mut position = Position::parse(stored).unwrap();
        assert_eq!((position.marks[&7].name(), position.encode().as_str()), (1, stored));
    }

    #[test]
    fn the_last_key_is_kept_only_for_its_own_table() {
        let mut position = Position::parse(STORED).unwrap();
        position.select(&[1, 16390, 16400], true);
        assert_eq!((&position.pending, position.after.len()), (&vec![16390, 16400], 1));
        position.select(&[1, 16400], true);
        assert_eq!((&position.pending, position.after.len()), (&vec![16400], 0));
    }
}
