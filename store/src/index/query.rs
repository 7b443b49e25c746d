//! Finding messages by key, in the local log, the kept files and the object store.

use std::collections::HashSet;
use std::io;

use bytes::Bytes;
use protocol::properties::KEY_SEPARATOR;
use protocol::record::{Record, key_prefix, sys_flag};

use crate::index::keys::{KeyKind, KeyPage, KeyQuery, mix, seconds, tag_key};
use crate::log::repairs::Tolerance;
use crate::read::types::Access;
use crate::shared::{Core, Store};

impl Store {
    /// Finds the messages of a topic with the given key and time range, newest first. Reads the disk.
    pub fn query(&self, query: &KeyQuery<'_>) -> io::Result<Vec<Bytes>> {
        Ok(self.core.query(query, u64::MAX)?.0)
    }

    /// Like [`Store::query`], for the messages before a log position. If there may be more messages, it also returns the
    /// position at which to continue.
    pub fn query_before(
        &self,
        query: &KeyQuery<'_>,
        before: u64,
    ) -> io::Result<(Vec<Bytes>, Option<u64>)> {
        self.core.query(query, before)
    }
}

/// The index has the words of `KEYS`, so a key with blanks is found through one of them. The longest is the most
/// likely to be rare.
fn indexed_word(key: &[u8]) -> &[u8] {
    key.split(|byte| *byte == KEY_SEPARATOR).max_by_key(|word| word.len()).unwrap_or(key)
}

impl Core {
    fn query(&self, query: &KeyQuery<'_>, before: u64) -> io::Result<KeyPage> {
        let prefix = key_prefix(query.topic);
        let key = query.key.as_bytes();
        let hash = match query.kind {
            KeyKind::Tags => tag_key(prefix, key),
            KeyKind::Any => prefix.with(indexed_word(key)),
            KeyKind::Unique => prefix.with(key),
        };
        let hash = mix(hash.for_index());
        let from = seconds(query.begin_ms);
        let to = seconds(query.end_ms);
        let candidates = query.candidates_max();
        let mut found = Vec::new();
        let positions = self.keys.find(hash, (from, to), before, candidates)?;
        // Retention deletes log files before their keys, so no key from this position on was missing above.
        let min_position = self.segments.min_position();
        for &position in &positions {
            if found.len() >= query.max {
                break;
            }
            if position < min_position {
                continue;
            }
            if let Some(bytes) = self.message_at(position, Access::Blocking)?
                && Record::decode(&bytes).is_ok_and(|(record, _)| query.is_answered_by(&record))
                && self.is_current(&bytes)?
            {
                found.extend(self.unless_damaged(Some(bytes), Tolerance::Stops)?);
            }
        }
        let stopped_at = self.query_objects(query, hash, before, min_position, &mut found)?;
        let last = found.last().filter(|_| found.len() >= query.max);
        let last = last.and_then(|bytes| Record::decode(bytes).ok());
        let last_found = last.map(|(record, _)| record.physical_offset.cast_unsigned());
        let last_examined = positions.last().copied();
        let last_examined =
            last_examined.filter(|it| positions.len() >= candidates && *it >= min_position);
        Ok((found, last_found.max(last_examined).max(stopped_at)))
    }

    /// Adds the messages outside the log to `found`. Returns the position at which a search stopped early, if one did.
    fn query_objects(
        &self,
        query: &KeyQuery<'_>,
        hash: u32,
        before: u64,
        min_position: u64,
        found: &mut Vec<Bytes>,
    ) -> io::Result<Option<u64>> {
        let in_log = found.len();
        let mut stopped_at = None;
        for tier in self.readable_tiers() {
            // Adopted messages are in kept files while their positions are still in the log.
            let last = tier.catalog.read().manifest.entries.last().copied();
            let overlaps = tier.is_local && last.is_some_and(|last| last.position >= min_position);
            let max = if overlaps { query.max } else { query.max - in_log };
            if max > 0 {
                let before = if overlaps { before } else { before.min(min_position) };
                let (records, rest) = self.remote_query(tier, query, hash, before, max)?;
                for bytes in records {
                    found.extend(self.unless_damaged(Some(bytes), Tolerance::Stops)?);
                }
                stopped_at = stopped_at.max(rest);
            }
        }

        if found.len() > in_log {
            let position = |bytes: &Bytes| {
                Record::decode(bytes).map_or(0, |(record, _)| record.physical_offset)
            };
            found.sort_by_cached_key(|bytes| std::cmp::Reverse(position(bytes)));

            // A message that was adopted twice has two positions.
            let mut seen = HashSet::new();
            found.retain(|bytes| {
                let Ok((record, _)) = Record::decode(bytes) else { return false };
                !sys_flag::enters_queue(record.sys_flag)
                    || seen.insert((record.queue_id, record.queue_offset))
            });
            found.truncate(query.max);
        }
        Ok(stopped_at)
    }

    /// Whether the message is still in its queue, which is false if its topic was deleted later.
    fn is_current(&self, bytes: &[u8]) -> io::Result<bool> {
        let Ok((record, _)) = Record::decode(bytes) else { return Ok(false) };
        if !sys_flag::enters_queue(record.sys_flag) {
            return Ok(true);
        }
        if self.queues.find(record.topic, record.queue_id).is_none() {
            return Ok(false);
        }
        let is_local = self.is_in_local_queue(bytes, Access::Blocking)?;
        // Retention may have deleted the local log file during the query.
        Ok(is_local || self.readable_tiers().any(|tier| tier.is_kept(&record)))
    }
}
