//! Finding messages in kept files and the object store by time, by key, and by their position in the log.

use std::collections::{BTreeSet, BinaryHeap};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use protocol::record::Record;
use protocol::whole_batch;

use crate::index::keys::{KeyItem, KeyPage, KeyQuery};
use crate::log::repairs::Tolerance;
use crate::log::segment::store_timestamp;
use crate::queue::{Queue, QueueRef, Unit};
use crate::read::types::{Access, Boundary, ReadError};
use crate::shared::Core;
use crate::tier::cache::Chunk;
use crate::tier::catalog::Span;
use crate::tier::damaged::Damaged;
use crate::tier::manifest::Entry;
use crate::tier::object::ROW_BYTES;
use crate::tier::parallel::{PARALLEL_REQUESTS, run_parallel};
use crate::tier::read::Purpose;
use crate::tier::settings::Search;
use crate::tier::state::Tier;
use crate::tier::table::Table;

/// Reports the duration of a search to the broker when it is dropped.
struct SearchTimer<'a> {
    core: &'a Core,
    tier: &'a Tier,
    search: Search,
    topic: &'a str,
    begun_ms: i64,
}

impl Drop for SearchTimer<'_> {
    fn drop(&mut self) {
        let took_ms = self.core.config.clock.now_ms().saturating_sub(self.begun_ms);
        let took_ms = u64::try_from(took_ms).unwrap_or(0);
        self.tier.settings.owner.answered(self.search, self.topic, took_ms);
    }
}

impl Core {
    fn timed<'a>(&'a self, tier: &'a Tier, search: Search, topic: &'a str) -> SearchTimer<'a> {
        SearchTimer { core: self, tier, search, topic, begun_ms: self.config.clock.now_ms() }
    }

    /// The queue's offset range at or after `offset` in an object, if that offset is no longer in the log.
    pub(crate) fn remote_before(&self, queue: &Queue, offset: i64) -> Option<(&Tier, Span)> {
        if !self.has_objects() {
            return None;
        }

        let min = queue.state.lock().min;
        if offset >= min {
            return None;
        }
        self.span_from(queue, offset).filter(|(_, span)| span.first < min)
    }

    /// Loads the chunk with the first message at or after `offset` from the object store.
    pub(crate) fn remote_chunk(
        &self,
        queue_ref: QueueRef,
        offset: i64,
    ) -> io::Result<Option<(i64, Arc<Chunk>)>> {
        let queue = self.queues.queue(queue_ref);
        let Some((tier, span)) = self.remote_before(queue, offset) else { return Ok(None) };
        let from = offset.max(span.first);
        Ok(Some((from, self.load_chunk(tier, queue_ref, &span, from, Purpose::Search)?)))
    }

    /// Up to `count` queue entries from `offset` on, for messages that are only in the object store.
    pub(crate) fn remote_units(
        &self,
        queue_ref: QueueRef,
        offset: i64,
        count: usize,
    ) -> io::Result<Option<(i64, Vec<Unit>)>> {
        let Some((from, chunk)) = self.remote_chunk(queue_ref, offset)? else { return Ok(None) };
        let mut units = Vec::new();
        let mut next = chunk.from(from).first().map_or(from, |cached| cached.offset.max(from));
        let first = next;
        for cached in chunk.from(from) {
            // Stop at a gap in the offsets, as a read from the local disk does.
            if cached.offset > next {
                break;
            }
            let unit =
                Unit { position: cached.position, size: cached.size, tags_code: cached.tags_code };
            while next < cached.offset + i64::from(cached.offsets) && units.len() < count {
                units.push(unit);
                next += 1;
            }
        }
        Ok(Some((first, units)))
    }

    /// The record at a position before the start of the log.
    pub(crate) fn object_message_at(
        &self,
        position: u64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        if let Some(record) = self.kept_message_at(position, access)? {
            return Ok(Some(record));
        }

        let Some(tier) = self.readable_remote() else { return Ok(None) };
        let entry = tier.catalog.read().manifest.entry_at(position).copied();
        match entry {
            Some(_) if access == Access::Cached => Err(ReadError::Cold),
            Some(entry) => Ok(Self::message_in(tier, entry, position)?),
            None => Ok(None),
        }
    }

    /// The record at this position of the log, from a kept file.
    pub(crate) fn kept_message_at(
        &self,
        position: u64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        let tier = &self.kept.tier;
        // The ranges of kept files overlap if a log file has both adopted and other messages.
        let entries: Vec<Entry> = {
            let catalog = tier.catalog.read();
            let entries = catalog.manifest.entries.iter();
            entries
                .filter(|entry| (entry.position..entry.end()).contains(&position))
                .copied()
                .collect()
        };
        if access == Access::Cached && !entries.is_empty() {
            return Err(ReadError::Cold);
        }

        for entry in entries {
            let found = Self::message_in(tier, entry, position);
            if let Some(bytes) = found.inspect_err(|_| self.suspect(tier, &entry))? {
                // The first messages of a batch may have expired.
                let is_kept = Record::decode(&bytes).is_ok_and(|(record, _)| {
                    let index = (position.cast_signed() - record.physical_offset).max(0);
                    tier.is_kept(&Record { queue_offset: record.queue_offset + index, ..record })
                });
                return Ok(is_kept.then_some(bytes));
            }
        }
        Ok(None)
    }

    /// The record at an offset of a queue, from a kept file.
    pub(crate) fn kept_message(
        &self,
        queue_ref: QueueRef,
        offset: i64,
        access: Access,
    ) -> Result<Option<Bytes>, ReadError> {
        let tier = &self.kept.tier;
        let queue = self.queues.queue(queue_ref);
        let span = tier.find(&self.queues.topic(queue).name, queue.queue_id, offset);
        let Some(span) = span.filter(|span| span.first <= offset) else { return Ok(None) };
        if access == Access::Cached {
            return Err(ReadError::Cold);
        }

        let chunk = self.load_chunk(tier, queue_ref, &span, offset, Purpose::Search)?;
        if chunk
            .damage_from(offset)
            .is_some_and(|it| it.offsets.start <= offset && it.position.is_none())
        {
            let subject = self.describe_message(queue, offset);
            self.repairs.meet(span.object(), &subject, Tolerance::Stops)?;
        }
        let cached = chunk.from(offset).first().filter(|cached| cached.offset <= offset);
        Ok(cached.map(|cached| chunk.record(cached)))
    }

    /// The record of an object that has the message with this position. In a batch, that is not the record's start.
    pub(crate) fn message_in(
        tier: &Tier,
        entry: Entry,
        position: u64,
    ) -> io::Result<Option<Bytes>> {
        let index = tier.cached_index(&entry)?;
        let at = position - entry.position;
        let mut rows = Table::new(tier, &entry, &index, index.rows_at..index.rest_at, ROW_BYTES);
        let long = |row: &[u8]| row.first_chunk().map_or(0, |row| u64::from_be_bytes(*row));
        let guess =
            (u128::from(at) * u128::from(rows.items) / u128::from(entry.file_bytes.max(1))) as u64;
        let after = rows.first(guess, |row| long(row) >> 32 <= at)?;
        let Some(number) = after.checked_sub(1) else { return Ok(None) };

        let row = long(&rows.item(number)?);
        let distance = at - (row >> 32);
        if distance >= u64::from(u16::MAX) {
            return Ok(None);
        }
        let record = tier.record_at(&entry, &index, row & u64::from(u32::MAX))?;
        Ok((distance < whole_batch::count(&record) as u64).then_some(record))
    }

    /// The offset of the first message in the object store at or after a time (`Lower`), or strictly after it (`Upper`).
    pub(crate) fn remote_by_time(
        &self,
        tier: &Tier,
        queue_ref: QueueRef,
        time_ms: i64,
        boundary: Boundary,
    ) -> io::Result<Option<i64>> {
        let queue = self.queues.queue(queue_ref);
        let topic = &self.queues.topic(queue).name;
        let is_new = |time: i64| match boundary {
            Boundary::Lower => time >= time_ms,
            Boundary::Upper => time > time_ms,
        };
        let min = queue.state.lock().min;
        // One lock for both, because a merge replaces kept files.
        let found = {
            let catalog = tier.catalog.read();
            let spans = catalog.spans(topic, queue.queue_id).iter();
            let span =
                spans.take_while(|span| span.first < min).find(|span| is_new(span.newest_ms));
            span.and_then(|span| Some((*span, catalog.entry_of(span)?)))
        };
        let Some((span, entry)) = found.filter(|_| tier.serves(topic)) else { return Ok(None) };
        let _timed = self.timed(tier, Search::OffsetByTime, topic);
        let index = tier.cached_index(&entry)?;
        let run = index.run_at(topic, queue.queue_id, span.position).map(|run| &index.runs[run]);
        let Some(run) = run else { return Ok(None) };
        if run.is_light() {
            return self.light_by_time(tier, queue_ref, &span, is_new).map(Some);
        }
        let later = run.blocks.partition_point(|block| !is_new(block.time_ms));
        let Some(before) = later.checked_sub(1) else { return Ok(Some(span.first)) };
        let next = run.blocks.get(later).map_or(run.end, |block| block.offset);
        let mut offset = run.blocks[before].offset;
        while offset < next {
            let chunk = self.load_chunk(tier, queue_ref, &span, offset, Purpose::Search)?;
            for cached in chunk.from(offset) {
                if store_timestamp(&chunk.record(cached)).is_some_and(is_new) {
                    // The time of an unreadable message is unknown, and the earlier offset cannot skip it.
                    return Ok(Some(chunk.before_damage(cached.offset)));
                }
            }
            offset = chunk.end;
            if offset >= next {
                return Ok(Some(chunk.before_damage(next)));
            }
        }
        Ok(Some(next))
    }

    /// Searches a light queue by time. The object index has no store times for light queues, so this reads records.
    fn light_by_time(
        &self,
        tier: &Tier,
        queue_ref: QueueRef,
        span: &Span,
        is_new: impl Fn(i64) -> bool,
    ) -> io::Result<i64> {
        let mut low = span.first;
        let mut high = span.end;
        while low < high {
            let middle = low + (high - low) / 2;
            let chunk = self.load_chunk(tier, queue_ref, span, middle, Purpose::Search)?;
            let time = chunk
                .from(middle)
                .first()
                .and_then(|cached| store_timestamp(&chunk.record(cached)));
            // If the messages have expired, prefer the earlier offset, which cannot skip a message.
            if time.is_none_or(&is_new) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(low)
    }

    /// The offset and store time of the first message at or after `offset` in the object store.
    pub(crate) fn remote_time(
        &self,
        queue_ref: QueueRef,
        offset: i64,
    ) -> io::Result<Option<(i64, i64)>> {
        let queue = self.queues.queue(queue_ref);
        let Some((tier, span)) = self.remote_before(queue, offset) else { return Ok(None) };
        let search = if offset == i64::MIN { Search::EarliestTime } else { Search::TimeByOffset };
        let _timed = self.timed(tier, search, &self.queues.topic(queue).name);
        let from = offset.max(span.first);
        // Expiry asks this for every queue, which must not fill the cache with their records.
        if tier.is_local && self.begins_run(tier, queue, &span, from)? {
            return Ok(Some((from, span.first_ms)));
        }

        let chunk = self.load_chunk(tier, queue_ref, &span, from, Purpose::Search)?;
        let Some(cached) = chunk.from(from).first() else {
            let damaged = chunk.damage_from(from).map(|_| Damaged("a block of records is lost"));
            return damaged.map_or(Ok(None), |error| Err(error.into()));
        };
        let time = store_timestamp(&chunk.record(cached));
        Ok(time.map(|time| (cached.offset.max(from), time)))
    }

    /// Whether an offset is the first of its queue's range in an object. The catalog may list only a later part.
    fn begins_run(&self, tier: &Tier, queue: &Queue, span: &Span, offset: i64) -> io::Result<bool> {
        let entry = tier.catalog.read().entry_of(span);
        let Some(entry) = entry.filter(|_| offset == span.first) else { return Ok(false) };
        let index = tier.cached_index(&entry)?;
        let run = index.run_at(&self.queues.topic(queue).name, queue.queue_id, span.position);
        Ok(run
            .map(|run| &index.runs[run])
            .is_some_and(|run| !run.is_light() && run.first == offset))
    }

    /// Up to `max` messages with the key that start before the log position `before`, newest first. If the search has
    /// examined too many other messages, it also returns the position at which it stopped.
    pub(crate) fn remote_query(
        &self,
        tier: &Tier,
        query: &KeyQuery<'_>,
        hash: u32,
        before: u64,
        max: usize,
    ) -> io::Result<KeyPage> {
        let entries: Vec<Entry> = {
            let catalog = tier.catalog.read();
            let queues = catalog.queues().filter(|(topic, ..)| ***topic == *query.topic);
            let spans = queues.flat_map(|(.., spans)| spans);
            let spans =
                spans.filter(|span| span.position < before && span.newest_ms >= query.begin_ms);
            let positions: BTreeSet<u64> = spans.map(Span::object).collect();
            let entries = positions.iter().rev();
            entries.filter_map(|position| catalog.manifest.find(*position)).copied().collect()
        };
        let _timed = (!entries.is_empty()).then(|| self.timed(tier, Search::ByKey, query.topic));
        let mut found = Vec::new();
        for entries in entries.chunks(PARALLEL_REQUESTS) {
            let search = |entry: &Entry| {
                query_object(tier, entry, query, hash, before, max)
                    .inspect_err(|_| self.suspect(tier, entry))
            };
            for (records, stopped_at) in run_parallel(entries, search)? {
                found.extend(records);
                if found.len() >= max || stopped_at.is_some() {
                    found.truncate(max);
                    return Ok((found, stopped_at));
                }
            }
        }
        Ok((found, None))
    }
}

/// [`Core::remote_query`] for one object.
fn query_object(
    tier: &Tier,
    entry: &Entry,
    query: &KeyQuery<'_>,
    hash: u32,
    before: u64,
    max: usize,
) -> io::Result<KeyPage> {
    let index = tier.cached_index(entry)?;
    if index.first_ms > query.end_ms {
        return Ok(KeyPage::default());
    }
    let mut keys = Table::keys(tier, entry, &index);
    let first = keys.first_key(KeyItem::new(hash, 0, query.begin_ms))?;
    let last = KeyItem::new(hash, u64::MAX, query.end_ms);
    let mut starts = Vec::new();
    for number in first..keys.items {
        let item = keys.key(number)?;
        if item > last {
            break;
        }
        starts.push(item.position);
    }
    starts.sort_unstable();
    starts.dedup();
    let read = |at: u64| -> io::Result<(u64, Bytes)> {
        let bytes = tier.record_at(entry, &index, at)?;
        let position = Record::decode(&bytes).map_or(0, |(record, _)| record.physical_offset);
        Ok((position.cast_unsigned(), bytes))
    };
    // An object is sorted by queue, so only the records of one run are in log order. The runs are merged from their ends.
    let run_of = |at: u64| index.runs.partition_point(|run| u64::from(run.start) <= at);
    let mut heads = BinaryHeap::new();
    for run in starts.chunk_by(|a, b| run_of(*a) == run_of(*b)) {
        let mut low = 0;
        let mut high = run.len();
        let mut head = None;
        // Most runs lie before the position as a whole, so the search looks at the last record first.
        let mut middle = high - 1;
        while low < high {
            let record = read(run[middle])?;
            if record.0 < before {
                (low, head) = (middle + 1, Some((record, &run[..middle])));
            } else {
                high = middle;
            }
            middle = low + (high - low) / 2;
        }
        heads.extend(head);
    }
    let mut found = Vec::new();
    let mut candidates = query.candidates_max();
    while let Some(((position, bytes), earlier)) = heads.pop() {
        let is_wanted = |record: &Record<'_>| query.is_answered_by(record) && tier.is_kept(record);
        if Record::decode(&bytes).is_ok_and(|(record, _)| is_wanted(&record)) {
            found.push(bytes);
        }
        candidates = candidates.saturating_sub(1);
        if found.len() >= max || candidates == 0 {
            return Ok((found, Some(position)));
        }
        if let Some((at, earlier)) = earlier.split_last() {
            heads.push((read(*at)?, earlier));
        }
    }
    Ok((found, None))
}
