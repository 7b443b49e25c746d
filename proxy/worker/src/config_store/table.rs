//! The record format of a configuration topic, and the local copy that is built from the records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Included, Unbounded};

use backend::Entry;
use json::Exact;
use protocol::properties::{self, name};
use protocol::record::Record;
use serde::{Deserialize, Serialize};

/// How many rejected changes are remembered, so that their writers can detect the conflict.
const REJECTED_MAX: usize = 1024;

/// The JSON body of a record.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Change {
    /// The configuration key. It is stored as the message key, not in the body.
    #[serde(skip)]
    pub(super) key: String,
    /// The revision that this change replaces, or `None` for a new key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) after: Option<i64>,
    /// True if the record only repeats the current value to protect it from retention.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) renewed: bool,
    /// The cluster that has created the key. Without one, all clusters of the nameservers share the
    /// key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cluster: Option<String>,
    /// The new value; `None` deletes the key. Long numbers are stored with every digit.
    pub(super) value: Option<Exact>,
}

impl Change {
    pub(super) fn encode(&self, compacted: bool) -> Entry {
        let mut stored = Vec::new();
        properties::append(&mut stored, name::KEYS, self.key.as_bytes());

        let body = match &self.value {
            // On a compacted topic, an empty body deletes the key.
            None if compacted => Vec::new(),
            _ => serde_json::to_vec(self).unwrap_or_default(),
        };

        if compacted {
            let after = self.after.map_or_else(|| "none".to_owned(), |after| after.to_string());
            properties::append(&mut stored, name::EXPECTED_KEY_OFFSET, after.as_bytes());
        }
        Entry { body: body.into(), properties: stored, reconsume_times: 0 }
    }

    fn decode(record: &Record<'_>) -> Result<Self, serde_json::Error> {
        let key = properties::get_str(record.properties, name::KEYS).unwrap_or_default().to_owned();
        if record.body.is_empty() {
            return Ok(Self { key, ..Self::default() });
        }
        serde_json::from_slice(record.body).map(|change| Self { key, ..change })
    }
}

/// A value with its revision.
#[derive(Debug, Clone, PartialEq)]
pub struct Versioned {
    pub revision: i64,
    stored_ms: i64,
    pub(super) cluster: Option<String>,
    pub value: Exact,
}

/// One proxy's in-memory copy of the configuration store.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) entries: BTreeMap<String, Versioned>,
    /// The offset of the next record to read.
    pub(super) next: i64,
    /// The highest offset and the latest store time of the records that were read.
    pub(super) newest: Option<(i64, i64)>,
    /// True after a failed pull, when the topic may have been truncated.
    pub(super) has_failed: bool,
    /// The offsets of changes that were ignored because their revision was outdated.
    pub(super) rejected: VecDeque<i64>,
    /// The keys whose changes have not been reported to the caller yet.
    pub(super) changed: Vec<String>,
    /// True if the broker compares revisions and deletes only superseded records.
    pub(super) compacted: bool,
    /// True once the topic has been read to its end.
    pub(super) is_loaded: bool,
    /// Reads to the end of the topic are numbered from 1 when they begin.
    pub(super) reads_begun: u64,
    pub(super) last_complete_read: u64,
    /// The broker that stores the records.
    pub(super) holder: Option<String>,
    /// The brokers that were asked to create the marker topic.
    pub(super) marked: BTreeSet<String>,
}

impl Table {
    /// Iterates over the values whose keys start with `prefix`.
    pub(super) fn under(&self, prefix: &str) -> impl Iterator<Item = &Exact> {
        self.entries_under(prefix).map(|(_, value)| value)
    }

    /// The values whose keys start with `prefix`, each with the rest of its key.
    pub(super) fn entries_under(&self, prefix: &str) -> impl Iterator<Item = (&str, &Exact)> {
        let from = self.entries.range::<str, _>((Included(prefix), Unbounded));
        from.map_while(move |(key, entry)| Some((key.strip_prefix(prefix)?, &entry.value)))
    }

    /// Discards all entries so that the topic is read again. No change is reported until the reload
    /// is complete.
    pub(super) fn reset(&mut self) {
        self.changed.extend(std::mem::take(&mut self.entries).into_keys());
        self.rejected.clear();
        self.next = 0;
        self.newest = None;
        self.is_loaded = false;
        self.last_complete_read = 0;
    }

    /// Whether the entries were read from another broker than this one.
    pub(super) fn is_elsewhere(&self, broker: &str) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder != broker)
    }

    /// The current holder, and the offset from which to read the topic on `broker`.
    pub(super) fn position_on(&self, broker: &str) -> (Option<String>, i64) {
        (self.holder.clone(), if self.is_elsewhere(broker) { 0 } else { self.next })
    }

    /// Starts again if `broker`, which has answered a pull, is a new holder. Returns false if the
    /// answer is outdated, because the holder was still `before` when the pull began.
    pub(super) fn switch(&mut self, before: Option<&String>, broker: &str) -> bool {
        if !self.is_elsewhere(broker) {
            return true;
        }
        if self.holder.as_ref() != before {
            return false;
        }
        self.reset();
        self.holder = Some(broker.to_owned());
        true
    }

    /// Returns the changes that rewrite all values stored before `before_ms`. A compacted topic
    /// needs none.
    pub(super) fn renewals(&self, before_ms: i64) -> Vec<Change> {
        let old =
            self.entries.iter().filter(|(_, entry)| !self.compacted && entry.stored_ms < before_ms);
        old.map(|(key, entry)| Change {
            key: key.clone(),
            after: Some(entry.revision),
            renewed: true,
            cluster: entry.cluster.clone(),
            value: Some(entry.value.clone()),
        })
        .collect()
    }

    pub(super) fn apply_record(&mut self, record: &Record<'_>) -> Result<(), serde_json::Error> {
        let offset = record.queue_offset;
        let stored_ms = record.store_timestamp;
        let (last, newest_ms) = self.newest.unwrap_or_default();
        self.newest = Some((last.max(offset), newest_ms.max(stored_ms)));
        Change::decode(record).map(|change| self.apply(offset, stored_ms, change))
    }

    fn apply(&mut self, offset: i64, stored_ms: i64, change: Change) {
        if offset < self.next {
            return;
        }
        self.next = offset + 1;

        let current = self.entries.get(&change.key).map(|entry| entry.revision);
        // Retention may have deleted the record that this rewrite of an unchanged value replaces.
        let follows = current == change.after || change.renewed && current.is_none();
        if !follows && !self.compacted {
            if self.rejected.len() == REJECTED_MAX {
                self.rejected.pop_front();
            }
            self.rejected.push_back(offset);
            return;
        }

        match change.value {
            Some(value) => {
                let entry =
                    Versioned { revision: offset, stored_ms, cluster: change.cluster, value };
                self.entries.insert(change.key.clone(), entry);
            }
            None => {
                self.entries.remove(&change.key);
            }
        }

        if !change.renewed || current.is_none() {
            self.changed.push(change.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change(key: &str, after: Option<i64>, value: i32) -> Change {
        Change {
            key: key.to_owned(),
            after,
            renewed: false,
            cluster: None,
            value: (value > 0).then(|| json!(value).into()),
        }
    }

    #[test]
    fn the_newest_conflict_is_remembered_after_many_others() {
        let mut table = Table::default();
        let last = 2 * REJECTED_MAX as i64;
        (0..=last).for_each(|offset| table.apply(offset, 0, change("a", None, 1)));
        assert_eq!((table.rejected.len(), table.rejected.back()), (REJECTED_MAX, Some(&last)));
    }

    #[test]
    fn a_long_number_is_stored_as_a_number_with_every_digit() {
        let body = r#"{"value":{"n":123456789012345678901234}}"#;
        let change: Change = serde_json::from_str(body).unwrap();
        assert_eq!(change.encode(false).body, body.as_bytes());
    }

    #[test]
    fn of_two_changes_to_the_same_revision_the_first_counts() {
        let mut table = Table::default();
        table.apply(0, 0, change("a", None, 1));
        table.apply(1, 0, change("a", None, 2));
        table.apply(2, 0, change("a", Some(0), 3));
        table.apply(3, 0, change("a", Some(0), 4));
        // A concurrent read applies the same offset again.
        table.apply(2, 0, change("a", Some(2), 5));
        assert_eq!(*table.entries["a"].value, 3);
        assert_eq!(table.rejected, [1, 3]);
        table.apply(4, 0, change("a", Some(2), 0));
        assert!(table.entries.is_empty());
        table.apply(5, 0, change("a", None, 6));
        assert_eq!(
            table.entries["a"],
            Versioned { revision: 5, stored_ms: 0, cluster: None, value: json!(6).into() }
        );
    }

    #[test]
    fn a_renewed_value_stands_without_its_predecessors() {
        let mut table = Table { next: 100, ..Table::default() };
        table.apply(100, 0, Change { renewed: true, ..change("a", Some(7), 1) });
        table.apply(101, 0, change("b", Some(8), 1));
        assert_eq!(table.entries.keys().collect::<Vec<_>>(), ["a"]);
        table.changed.clear();
        table.apply(102, 0, Change { renewed: true, ..change("a", Some(100), 1) });
        assert!(table.changed.is_empty(), "a renewal is not reported as a change");
    }
}
