//! The traits through which a query reads rows, and the description of a scan.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::error::Error;
use crate::row::Row;
use crate::tables::TableKind;

/// The stored messages that one user's query can read. Its methods may block, but must observe the query's meter.
pub trait Source: Send + Sync {
    /// Fails unless the object exists and the user may read it.
    fn check(&self, table: TableKind, name: &str) -> Result<(), Error>;

    /// Returns at least the rows that `scan` selects, in its order. It must check the permission.
    fn scan(&self, scan: &Scan) -> Result<Box<dyn Rows>, Error>;

    /// The decoder for bodies of this topic or bus that are not stored as JSON.
    fn decoder(&self, _table: TableKind, _name: &str) -> Option<Arc<dyn Decoder>> {
        None
    }

    /// The number that Kafka's clients use for the queue of a row of this topic.
    fn partition(&self, _topic: &str, _row: &Row) -> Result<Option<i32>, Error> {
        Ok(None)
    }
}

pub trait Rows {
    /// Returns `None` only after all rows. Missing messages are an error.
    fn next(&mut self) -> Result<Option<Row>, Error>;
}

/// Converts bodies to JSON for the columns `body` and `data`. It is called only for rows whose body the query uses.
pub trait Decoder: Send + Sync {
    /// Returns `None` if the body has no known format. The stored body is then used if it is JSON.
    fn to_json(&self, row: &Row) -> Option<Body>;

    /// Converts the key of a row. Returns `None` if the key has no schema.
    fn key_to_json(&self, _row: &Row, _key: &[u8]) -> Option<Body> {
        None
    }

    /// Whether the keys of the topic have a subject. Only then is the column `key` decoded, which an index cannot find.
    fn has_key_subject(&self) -> bool {
        false
    }
}

/// The result of a [`Decoder`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Valid JSON, which is not checked again.
    Json(String),
    /// The column is NULL. The decoder counts these rows.
    Damaged,
}

/// The rows that a query needs from one table. `None` selects all values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    pub table: TableKind,
    pub name: String,
    pub stored_ms: RangeInclusive<i64>,
    pub offsets: RangeInclusive<i64>,
    pub brokers: Option<BTreeSet<String>>,
    pub queues: Option<BTreeSet<i64>>,
    /// The tags of messages, or the types of events.
    pub tags: Option<BTreeSet<String>>,
    pub lookup: Option<(Lookup, BTreeSet<String>)>,
    pub order: Order,
    /// Without it, the query uses only the places and the store times of the rows.
    pub needs_content: bool,
}

/// The column whose values a scan may look up in the key index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    Key,
    Id,
    Subject,
}

/// The order of the rows by their store time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Any,
    Ascending,
    Descending,
}

impl Scan {
    pub fn all(table: TableKind, name: String) -> Self {
        Self {
            table,
            name,
            stored_ms: i64::MIN..=i64::MAX,
            offsets: i64::MIN..=i64::MAX,
            brokers: None,
            queues: None,
            tags: None,
            lookup: None,
            order: Order::Any,
            needs_content: true,
        }
    }

    /// Whether the conditions exclude every row.
    pub fn is_empty(&self) -> bool {
        let mut texts = self.brokers.iter().chain(&self.tags);
        self.stored_ms.is_empty()
            || self.offsets.is_empty()
            || texts.any(BTreeSet::is_empty)
            || self.queues.as_ref().is_some_and(BTreeSet::is_empty)
            || self.lookup.as_ref().is_some_and(|(_, values)| values.is_empty())
    }
}
