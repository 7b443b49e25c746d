//! Collects the changes of a transaction until it is known which of them are committed.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use connector::Shape;
use parking_lot::Mutex;

use super::convert::Converter;
use crate::binlog::ddl::Effect;
use crate::binlog::rows::RowEvent;
use crate::binlog::table_map::TableMap;
use crate::column::TableName;

/// The changes of a larger transaction are not kept. They are read a second time after its commit.
pub(super) const BUFFER_BYTES_MAX: usize = 8 << 20;
/// The binlog does not say when a savepoint is released, so the oldest ones are forgotten.
const SAVEPOINTS_MAX: usize = 65_536;

/// A table whose changes the flow reads.
#[derive(Debug)]
pub(super) struct Captured {
    pub name: String,
    pub table: TableName,
    /// Other tables are read only because their changes can cascade.
    pub is_selected: bool,
    pub shape: Shape,
    /// Whether `shape` has been compared with the last known definition.
    pub is_announced: AtomicBool,
    pub map: TableMap,
    pub converter: Mutex<Converter>,
}

#[derive(Debug)]
pub(super) struct Change {
    pub content: Content,
    pub changed_ms: i64,
    /// The members of the field `source` that say where the change is in the binlog.
    pub log: String,
}

#[derive(Debug)]
pub(super) enum Content {
    Rows(Arc<Captured>, RowEvent, Vec<u8>),
    Truncate(TableName),
    Ddl(TableName, Effect),
    /// Rows without column names, of a table that has been altered since.
    Outdated(TableName),
    /// Rows of a system-versioned table.
    Versioned(TableName),
    /// The reason why a change cannot be read.
    Unreadable(String),
}

/// A part of a transaction.
#[derive(Debug)]
pub(super) enum Step {
    Change(Change),
    Savepoint(String),
    RollbackTo(String),
    /// The identifier of an XA transaction.
    Xid(String),
}

#[derive(Debug, Default)]
pub(super) struct Transaction {
    pub id: String,
    pub xid: Option<String>,
    /// The number of changes, including those that were rolled back.
    pub count: u64,
    /// The size of all changes.
    pub bytes: usize,
    /// All changes, unless they exceed [`BUFFER_BYTES_MAX`].
    pub changes: Vec<Change>,
    savepoints: VecDeque<(String, u64)>,
    /// The numbers of the changes that were rolled back, in ascending order. The binlog has such changes if the
    /// transaction has also written to a table without transactions.
    undone: Vec<Range<u64>>,
}

impl Transaction {
    pub(super) fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn add(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Xid(xid) => self.xid = Some(xid),
            Step::Change(change) => {
                self.count += 1;
                self.bytes += size_of::<Change>() + change.log.len();
                self.bytes +=
                    if let Content::Rows(.., rows) = &change.content { rows.len() } else { 0 };
                match self.is_buffered() {
                    true => self.changes.push(change),
                    false => self.changes = Vec::new(),
                }
            }
            Step::Savepoint(name) => {
                if self.savepoints.len() == SAVEPOINTS_MAX {
                    self.savepoints.pop_front();
                }
                self.savepoints.push_back((name, self.count));
            }
            Step::RollbackTo(name) => {
                let first = match self.savepoints.iter().rfind(|(known, _)| *known == name) {
                    Some((_, first)) => *first,
                    None if self.savepoints.len() < SAVEPOINTS_MAX => 0,
                    None => {
                        let id = &self.id;
                        return Err(format!(
                            "the transaction {id} rolls back more than {SAVEPOINTS_MAX} savepoints"
                        ));
                    }
                };
                self.undone.truncate(self.undone.partition_point(|range| range.start < first));
                self.undone.extend((first < self.count).then_some(first..self.count));
            }
        }
        Ok(())
    }

    pub(super) fn is_buffered(&self) -> bool {
        self.bytes <= BUFFER_BYTES_MAX
    }

    /// Whether the change with this number, counted from 0, has not been rolled back.
    pub(super) fn keeps(&self, number: u64) -> bool {
        let next = self.undone.partition_point(|range| range.end <= number);
        !self.undone.get(next).is_some_and(|range| range.contains(&number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(bytes: usize) -> Step {
        let content = Content::Unreadable(String::new());
        Step::Change(Change { content, changed_ms: 0, log: "x".repeat(bytes) })
    }

    /// A dot is a change, a lowercase letter is a savepoint, and its capital letter is a rollback to it.
    fn kept(script: &str) -> Vec<u64> {
        let mut transaction = Transaction::default();
        for letter in script.chars() {
            let step = match letter {
                '.' => change(0),
                'a'..='z' => Step::Savepoint(letter.into()),
                _ => Step::RollbackTo(letter.to_ascii_lowercase().into()),
            };
            transaction.add(step).expect("a known savepoint");
        }
        (0..transaction.count).filter(|number| transaction.keeps(*number)).collect()
    }

    #[test]
    fn a_rollback_removes_the_changes_behind_its_savepoint() {
        assert_eq!(kept(".a..A."), [0, 3]);
        assert_eq!(kept(".a.b.B.A.c.C"), [0, 4]);
        assert_eq!(kept("a.a.A.A."), [0, 3]);
        assert_eq!(kept("..A."), [2]);
    }

    #[test]
    fn a_large_transaction_is_only_counted() {
        let mut transaction = Transaction::default();
        for _ in 0..9 {
            transaction.add(change(1 << 20)).unwrap();
        }
        assert_eq!((transaction.count, transaction.changes.len()), (9, 0));
        assert!(!transaction.is_buffered());
    }
}
