//! Reads messages from kept files or the object store, through a cache. One request fetches many
//! messages.

use std::io;
use std::iter::once;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::light;
use protocol::record::Record;
use protocol::whole_batch::{self, Kind};
use smallvec::SmallVec;

use crate::queue::{Queue, QueueRef};
use crate::read::types::{
    Access, Entry as Found, Filter, Limits, Read, Status, Tally, passes_record,
};
use crate::shared::{Core, Store};
use crate::tier::cache::{CachedRecord, Chunk, Damage};
use crate::tier::catalog::Span;
use crate::tier::cursors::Share;
use crate::tier::damaged::Damaged;
use crate::tier::manifest::Entry;
use crate::tier::object::{Index, Run, salvage};
use crate::tier::piece::{Part, Piece};
use crate::tier::settings::Level;
use crate::tier::state::{Failure, Tier};

/// Limit (Tiered storage): Threads that wait for an object store.
///
/// This leaves threads for reads from the local disk.
const READERS_MAX: usize = 64;
/// A topic that takes at most this many bytes of an object is fetched whole, with all its queues.
const WHOLE_TOPIC_BYTES: u64 = 1 << 20;

/// Why records are fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A consumer reads sequentially and will need the following records too.
    Consume,
    Search,
}

impl Store {
    /// Prefetches old messages into the cache; see [`Read::ahead`]. Blocks on the object store.
    /// Errors are ignored, because the later read reports them.
    pub fn read_ahead(&self, queue_ref: QueueRef, offset: i64) {
        let queue = self.core.queues.queue(queue_ref);
        let Some((tier, span)) = self.core.span_from(queue, offset) else { return };
        let is_local = offset >= queue.state.lock().min && tier.settings.level != Level::Force;
        // Prefetching leaves half of the threads to readers that are waiting.
        if is_local || tier.loading.lock().len() >= READERS_MAX / 2 {
            return;
        }
        if span.first <= offset {
            let _ = self.core.load_chunk(tier, queue_ref, &span, offset, Purpose::Consume);
        }
    }
}

impl Tier {
    fn check_known(&self) -> io::Result<()> {
        if self.known.load(Ordering::Acquire) {
            return Ok(());
        }

        let place = format!("{} {}", self.noun(), self.settings.remote.location());
        Err(io::Error::other(format!(
            "the list of old messages has not yet been loaded from {place}"
        )))
    }

    /// Counts a read, and sets `read.ahead` if the next chunk should be prefetched.
    fn note_read(&self, queue: QueueRef, chunk: &Chunk, read: &mut Read, now_ms: i64) {
        self.counts.cache_reads.fetch_add(1, Ordering::Relaxed);
        let mut chunks = self.chunks.lock();
        let is_sequential = chunks.enter(queue, chunk, now_ms);
        if is_sequential
            && self.settings.reads_ahead
            && chunks.lacks_next(queue, chunk, &self.settings)
        {
            read.ahead = Some(chunk.end);
        }
    }
}

impl Core {
    /// The offset range with the queue's first message at or after `offset` outside the log. Kept
    /// files are preferred.
    pub(crate) fn span_from(&self, queue: &Queue, offset: i64) -> Option<(&Tier, Span)> {
        let topic = &self.queues.topic(queue).name;
        let find = |tier| Some((tier, Tier::find(tier, topic, queue.queue_id, offset)?));
        self.readable_tiers().filter_map(find).min_by_key(|(_, span)| span.first.max(offset))
    }

    /// The tier that answers a read at `offset`, in a queue whose messages in the log begin at
    /// `min`.
    fn tier_for(&self, queue: &Queue, offset: i64, min: i64) -> &Tier {
        let Some(remote) = &self.tier else { return &self.kept.tier };
        if offset >= min {
            return remote;
        }

        // An object store that has not been listed yet may have the messages before the next kept
        // one.
        let may_skip = remote.known.load(Ordering::Acquire);
        match self.span_from(queue, offset) {
            Some((tier, span)) if may_skip || span.first <= offset => tier,
            None if may_skip => &self.kept.tier,
            _ => remote,
        }
    }

    /// Reads from a kept file or the object store. Returns `None` if the offset should be read from
    /// the local log.
    pub(crate) fn read_remote(
        &self,
        queue_ref: QueueRef,
        offset: i64,
        limits: Limits,
        access: Access,
        filter: &mut dyn Filter,
        tally: &mut Tally,
    ) -> io::Result<Option<Read>> {
        let queue = self.queues.queue(queue_ref);
        let (min, oldest, min_offset) = {
            let state = queue.state.lock();
            (state.min, state.oldest(), self.restored.min_offset(&state))
        };
        let max = queue.max.load(Ordering::Acquire);

        let tier = self.tier_for(queue, offset, min);
        // At these levels, the tier also serves offsets that the log still has.
        let reads_local_offsets = matches!(tier.settings.level, Level::Force | Level::NotInMemory);
        if offset < min {
            tier.check_known()?;
            self.kept.tier.check_known()?;
            self.check_indexed(queue, offset)?;
        }

        let mut read = Read {
            status: Status::NoMatch,
            next_offset: offset,
            min_offset,
            max_offset: max,
            slices: SmallVec::new(),
            entries: Vec::new(),
            bytes: 0,
            is_remote: true,
            ahead: None,
        };
        if (0..oldest).contains(&offset)
            && self.tier.iter().any(|tier| tier.begins_queues_at(oldest))
        {
            // The queue starts at a high offset after a restore. Skip to that offset silently,
            // because clients pause for many seconds after an "offset is invalid" response.
            return Ok(Some(Read { next_offset: oldest, ..read }));
        }

        if offset < oldest || offset >= max || (offset >= min && !reads_local_offsets) {
            return Ok(None);
        }

        let topic = &self.queues.topic(queue).name;
        let span = tier.find(topic, queue.queue_id, offset);
        if offset >= min {
            let wanted = |span: &Span| {
                let cold = tier.settings.level == Level::Force || span.position < self.hot_from();
                span.first <= offset && cold && !light::is_light(topic)
            };
            if !span.as_ref().is_some_and(wanted) {
                return Ok(None);
            }
        }
        let Some(span) = span.filter(|span| span.first < min || offset >= min) else {
            // The messages between the last uploaded one and the oldest local one are lost, so skip
            // them.
            read.next_offset = min;
            return Ok(Some(read));
        };

        let from = offset.max(span.first);
        let cached = {
            let mut chunks = tier.chunks.lock();
            let now_ms = self.config.clock.now_ms();
            chunks.cursors.note_read(queue_ref, from, now_ms);
            chunks.get(queue_ref, from, now_ms)
        };
        let chunk = match cached {
            Some(chunk) => {
                tier.counts.cache_hits.fetch_add(1, Ordering::Relaxed);
                chunk
            }
            None if access == Access::Cached => {
                return Ok(Some(Read { status: Status::Cold, ..read }));
            }
            None => self.load_chunk(tier, queue_ref, &span, from, Purpose::Consume)?,
        };

        let offsets = self
            .deliverable(tier, queue, &span, &chunk, from, filter)
            // The next read finds out whether the damage is still there.
            .inspect_err(|_| tier.chunks.lock().forget(queue_ref))?;
        choose(&chunk, offsets, limits, filter, &mut read, tally);
        tier.note_read(queue_ref, &chunk, &mut read, self.config.clock.now_ms());
        Ok(Some(read))
    }

    /// The offsets of a chunk that a read at `from` may return: those up to the next damage. If the damage is at `from`,
    /// the read fails, or else passes it.
    fn deliverable(
        &self,
        tier: &Tier,
        queue: &Queue,
        span: &Span,
        chunk: &Chunk,
        from: i64,
        filter: &dyn Filter,
    ) -> io::Result<Range<i64>> {
        let Some(Damage { offsets, position }) = chunk.damage_from(from) else {
            return Ok(from..chunk.end);
        };
        if offsets.start > from {
            return Ok(from..offsets.start);
        }

        let is_wanted_as_is = position.is_some() && filter.takes_damaged();
        let position = position.unwrap_or_else(|| span.object());
        let place = if tier.is_local { "a kept file" } else { "the object store" };
        let subject = format!("{} in {place}", self.describe_message(queue, from));
        if !tier.is_local {
            // All replicas read the same object store.
            self.repairs.note_final(position, &subject);
        }
        let is_returned = self.meet_in_queue(queue, position, &subject, is_wanted_as_is)?;
        Ok(if is_returned { from..offsets.end } else { offsets.end..offsets.end })
    }

    /// Fetches the records around an offset into the cache. Concurrent readers of the same blocks
    /// wait for one fetch.
    pub(crate) fn load_chunk(
        &self,
        tier: &Tier,
        queue_ref: QueueRef,
        span: &Span,
        offset: i64,
        purpose: Purpose,
    ) -> io::Result<Arc<Chunk>> {
        let queue = self.queues.queue(queue_ref);
        let topic = &self.queues.topic(queue).name;
        let (span, entry) = {
            let catalog = tier.catalog.read();
            // A merge may have moved the messages to another kept file.
            let current = catalog.find(topic, queue.queue_id, offset);
            let span = current.filter(|it| tier.is_local && it.first <= offset).unwrap_or(*span);
            (span, catalog.entry_of(&span))
        };
        let expired = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                "the messages expired while they were being read",
            )
        };
        let entry = entry.ok_or_else(expired)?;
        let index = tier.cached_index(&entry)?;

        let Some(number) = index.run_at(topic, queue.queue_id, span.position) else {
            if tier.is_local {
                // Another kept file may have the messages now.
                return Err(expired());
            }
            // The object was rewritten without these messages.
            return Ok(Arc::new(Chunk { first: span.first, end: span.end, ..Chunk::default() }));
        };

        let run = &index.runs[number];
        let window = tier.chunks.lock().window(queue_ref, offset, &tier.settings);
        let runs = &index.runs[index.of_topic(topic)];
        let piece = if run.is_light() {
            Piece::whole(std::slice::from_ref(run))
        } else if runs.iter().map(Run::bytes).sum::<u64>() <= WHOLE_TOPIC_BYTES {
            Piece::whole(runs)
        } else {
            let shared = || self.shared_piece(tier, &index, run, offset);
            let shared = (purpose == Purpose::Consume).then(shared).flatten();
            shared.unwrap_or_else(|| Piece::of_queue(run, offset, window))
        };
        let first = piece.parts.first().map_or(run, |part| part.run);

        let reader = self.queues.find(topic, first.queue_id).unwrap_or(queue_ref);
        let key = (entry.position, reader);
        let mut shared_failure = Failure::default();
        let own_failure = loop {
            let now_ms = self.config.clock.now_ms();
            // Lock before checking the cache, so that a request that has just completed is not
            // repeated.
            let mut loading = tier.loading.lock();
            if let Some(chunk) = tier.chunks.lock().get(queue_ref, offset, now_ms) {
                return Ok(chunk);
            }
            // Return the error of the shared request. If each waiting reader retried in turn, their
            // threads would block for long.
            if let Some(why) = shared_failure.get() {
                return Err(io::Error::other(why.clone()));
            }
            let Some(failure) = loading.get(&key) else {
                let own_failure = Failure::default();
                loading.insert(key, own_failure.clone());
                break own_failure;
            };
            shared_failure = failure.clone();
            tier.loaded.wait(&mut loading);
        };

        let _loading = LoadGuard { tier, key };
        if tier.loading.lock().len() > READERS_MAX {
            let why =
                format!("{READERS_MAX} reads are already waiting for {}; try again", tier.noun());
            return Err(io::Error::other(why));
        }

        let loaded = if run.is_light() {
            self.load_light(tier, &entry, &index, run, offset)
                .map(|chunk| vec![(run.queue_id, chunk)])
                .inspect_err(|_| self.suspect(tier, &entry))
        } else {
            self.load_piece(tier, &entry, &piece)
        };
        let loaded = loaded.inspect_err(|error| drop(own_failure.set(error.to_string())))?;

        let mut cached = self.cache_chunks(tier, reader, loaded, window, purpose).into_iter();
        let wanted = cached.find(|(owner, chunk)| {
            *owner == queue_ref && (chunk.first..chunk.end).contains(&offset)
        });
        let (_, chunk) = wanted.ok_or(Damaged(
            "a message is missing from an uploaded log file, although the file's index lists it",
        ))?;
        Ok(chunk)
    }

    /// Caches the chunks that one request fetched. `reader` is the first of their queues.
    fn cache_chunks(
        &self,
        tier: &Tier,
        reader: QueueRef,
        loaded: Vec<(i32, Chunk)>,
        window: u64,
        purpose: Purpose,
    ) -> Vec<(QueueRef, Arc<Chunk>)> {
        let mut cached = Vec::new();
        let topic = &self.queues.topic(self.queues.queue(reader)).name;
        let deleted_at = tier.catalog.read().manifest.deleted.get(topic).copied().unwrap_or(0);
        let now_ms = self.config.clock.now_ms();

        let mut chunks = tier.chunks.lock();
        chunks.note_reader(reader, loaded.iter().map(|(_, chunk)| chunk.bytes()).sum(), now_ms);
        for (queue_id, chunk) in loaded {
            let Some(owner) = self.queues.find(topic, queue_id) else { continue };
            // The object may also hold these offsets of a deleted topic of the same name.
            let is_deleted = |cached: &CachedRecord| cached.position < deleted_at;
            if chunk.records.first().is_some_and(is_deleted) {
                continue;
            }

            let chunk = Arc::new(chunk);
            let bytes = chunk.data.len() as u64;
            if purpose == Purpose::Consume {
                chunks.cursors.note_fetched(owner, bytes, now_ms);
            }
            chunks.ahead.insert(owner, (chunk.end, bytes.max(window)));
            cached.push((owner, chunk.clone()));
            chunks.put(owner, chunk, now_ms, tier.settings.cache_bytes);
        }
        cached
    }

    /// The largest range of blocks around an offset that includes adjacent queues of the topic, or
    /// `None` if it is not worthwhile.
    fn shared_piece<'a>(
        &self,
        tier: &Tier,
        index: &'a Index,
        run: &Run,
        offset: i64,
    ) -> Option<Piece<'a>> {
        let bytes_max = tier.settings.request_bytes_max();
        // Combining requests gains nothing for an object store that prefers small reads, such as a
        // directory.
        if bytes_max.min(tier.settings.remote.piece_bytes()) <= WHOLE_TOPIC_BYTES {
            return None;
        }

        let mut piece = Piece::of_topic(index, run, offset, bytes_max);
        let own = piece.parts.iter().position(|part| std::ptr::eq(part.run, run))?;
        let queues = piece.parts.iter().map(|part| self.queues.find(&run.topic, part.run.queue_id));
        let queues: Vec<_> = queues.collect::<Option<_>>()?;

        let mut chunks = tier.chunks.lock();
        let shares = piece.parts.iter().zip(queues).map(|(part, queue)| {
            let is_cached = chunks.contains(queue, part.offsets().start);
            Share { queue, offsets: part.offsets(), bytes: part.bytes(), is_cached }
        });
        let shares = Vec::from_iter(shares);

        let now_ms = self.config.clock.now_ms();
        let chosen = chunks.cursors.reserve(&shares, own, &tier.settings, now_ms)?;
        Some(Piece { parts: piece.parts.drain(chosen).collect() })
    }

    fn load_piece(
        &self,
        tier: &Tier,
        entry: &Entry,
        piece: &Piece<'_>,
    ) -> io::Result<Vec<(i32, Chunk)>> {
        let range = piece.range();
        let bytes = range.end - range.start;
        tier.chunks.lock().expect(bytes, tier.settings.cache_bytes);
        let fetched = tier.fetch(entry, range, |bytes| piece.is_intact(bytes));
        tier.chunks.lock().arrived(bytes);

        let mut rest = match fetched {
            Ok(bytes) => bytes,
            Err(error) if tier.is_local || error.kind() == io::ErrorKind::InvalidData => {
                let parts = piece.parts.iter().filter(|part| !part.offsets().is_empty());
                return parts
                    .map(|part| Ok((part.run.queue_id, self.salvage_part(tier, entry, part)?)))
                    .collect();
            }
            Err(error) => return Err(error),
        };

        let mut chunks = Vec::new();
        for part in &piece.parts {
            let mut data = rest.split_to(part.bytes() as usize);
            let offsets = part.offsets();
            if piece.parts.len() > 1 {
                // Copy this queue's bytes: the cache evicts chunks separately, and a slice would
                // keep the whole response in memory.
                data = Bytes::copy_from_slice(&data);
            }
            if !offsets.is_empty() {
                chunks.push((part.run.queue_id, self.chunk(data, offsets.start, offsets.end)?));
            }
        }
        Ok(chunks)
    }

    /// Reads the blocks of a queue one by one, so that damage costs only the messages that it touches.
    fn salvage_part(&self, tier: &Tier, entry: &Entry, part: &Part<'_>) -> io::Result<Chunk> {
        let file = tier.is_local.then(|| self.kept.open(entry)).transpose()?;
        let mut data = Vec::new();
        let mut broken = Vec::new();
        for block in part.run.placed_blocks().take(part.blocks.end).skip(part.blocks.start) {
            let bytes = match &file {
                Some(file) => file.read(block.range.clone())?.into(),
                None => tier.read(entry, block.range.clone())?,
            };
            if block.is_intact(&bytes) {
                data.extend_from_slice(&bytes);
            } else {
                data.extend(salvage(&bytes, part.run, &block));
                broken.push(block.offsets);
            }
        }

        let Range { start, end } = part.offsets();
        let mut chunk = self.chunk(data.into(), start, end)?;
        let mut lost = Vec::new();
        for offsets in broken {
            let found = chunk.from(offsets.start).iter().take_while(|it| it.offset < offsets.end);
            let mut next = offsets.start;
            for present in found.map(|it| it.offset..it.end()).chain(once(offsets.end..offsets.end))
            {
                if next < present.start {
                    lost.push(Damage { offsets: next..present.start, position: None });
                }
                next = present.end;
            }
        }
        chunk.damage.extend(lost);
        chunk.damage.sort_by_key(|damage| damage.offsets.start);
        Ok(chunk)
    }

    fn chunk(&self, data: Bytes, first: i64, end: i64) -> io::Result<Chunk> {
        let mut records = Vec::new();
        let mut damage = Vec::new();
        let mut keys = Vec::new();
        let mut topic = None;
        let mut at = 0;
        while at < data.len() {
            let (record, size) = Record::decode(&data[at..])
                .map_err(|_| io::Error::from(Damaged("one of the object's records is invalid")))?;
            let topic = topic.get_or_insert_with(|| crate::queue::Topic::new(record.topic));

            machine::give_way();
            keys.clear();
            let index_fields =
                self.index_fields(topic, record.sys_flag, record.properties, &mut keys);
            let cached = CachedRecord {
                offset: record.queue_offset,
                offsets: index_fields.offsets.max(1),
                position: record.physical_offset.cast_unsigned(),
                tags_code: index_fields.tags.code(record.store_timestamp, record.queue_offset),
                at: at as u32,
                size: size as u32,
            };
            // The checksum of a block does not show that a body was already damaged in the log.
            damage.extend(cached.damage(&record));
            records.push(cached);
            at += size;
        }
        Ok(Chunk { first, end, data, records, damage })
    }
}

/// Marks a fetch as in progress. Dropping it wakes the readers that wait for the same blocks.
struct LoadGuard<'a> {
    tier: &'a Tier,
    key: (u64, QueueRef),
}

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.tier.loading.lock().remove(&self.key);
        self.tier.loaded.notify_all();
    }
}

/// Selects the messages of a chunk to return, with the same rules as a read of the local log.
fn choose(
    chunk: &Chunk,
    offsets: Range<i64>,
    limits: Limits,
    filter: &mut dyn Filter,
    read: &mut Read,
    tally: &mut Tally,
) {
    let from = offsets.start;
    let mut messages = 0;
    // Adjacent records are collected in one range, which becomes one slice.
    let mut open: Option<Range<usize>> = None;
    read.next_offset = from;
    for cached in chunk.from(from).iter().take_while(|cached| cached.offset < offsets.end) {
        if messages >= limits.messages || tally.scanned >= limits.scan {
            return finish(chunk, open, read);
        }

        let offset = cached.offset.max(from);
        let end = cached.end();
        let record = cached.at as usize..(cached.at + cached.size) as usize;
        let bytes = &chunk.data[record.clone()];
        let kind = whole_batch::kind(bytes);
        let is_kafka_batch = kind == Some(Kind::Kafka);
        let counts_once = is_kafka_batch && filter.takes_whole(Kind::Kafka);
        let count = if counts_once { 1 } else { usize::try_from(end - offset).unwrap_or(1) };

        let wanted = is_kafka_batch
            || (filter.by_tags(cached.tags_code)
                && (!filter.wants_records() || passes_record(filter, bytes)));
        if wanted {
            if !read.entries.is_empty() && read.bytes + record.len() > limits.bytes {
                return finish(chunk, open, read);
            }
            read.bytes += record.len();
            read.entries.push(Found {
                queue_offset: offset,
                position: cached.position,
                size: cached.size,
                tags_code: cached.tags_code,
            });
            messages += count;
            tally.has_batches |= kind.is_some();
            open = Some(match open.take() {
                Some(open) if open.end == record.start => open.start..record.end,
                other => {
                    read.slices.extend(other.map(|open| chunk.data.slice(open)));
                    record
                }
            });
        }

        tally.scan(offset, count, limits);
        read.next_offset = end;
    }

    read.next_offset = read.next_offset.max(offsets.end);
    finish(chunk, open, read);
}

fn finish(chunk: &Chunk, open: Option<Range<usize>>, read: &mut Read) {
    read.slices.extend(open.map(|open| chunk.data.slice(open)));
    if !read.entries.is_empty() {
        read.status = Status::Found;
    }
}
