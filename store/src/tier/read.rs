//! Reading messages that are in the object store: from memory, or by one request for many of them.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::light;
use protocol::record::Record;
use smallvec::SmallVec;

use crate::queue::QueueRef;
use crate::read::types::{Access, Entry as Found, Filter, Limits, Read, Status};
use crate::shared::{Core, Store};
use crate::tier::cache::{CachedRecord, Chunk};
use crate::tier::catalog::{Span, is_own};
use crate::tier::damaged::Damaged;
use crate::tier::manifest::Entry;
use crate::tier::object::{Index, Run};
use crate::tier::settings::Level;
use crate::tier::state::{Failure, Tier};

/// Threads that wait for the object store at the same time; there are others who only want the local disk.
const READERS_MAX: usize = 64;
/// A topic that takes no more than this in an object is read at once, with all of its queues.
const WHOLE_TOPIC_BYTES: u64 = 1 << 20;

impl Store {
    /// Brings old messages into memory before they are asked for; see [`Read::ahead`]. Waits for the object store.
    /// A failure is left to the read that needs them.
    pub fn read_ahead(&self, queue_ref: QueueRef, offset: i64) {
        let Some(tier) = &self.core.tier else { return };
        let queue = self.core.queues.queue(queue_ref);
        let is_local = offset >= queue.state.lock().min && tier.settings.level != Level::Force;
        // Readers that wait keep half of the threads.
        if is_local || tier.loading.lock().len() >= READERS_MAX / 2 {
            return;
        }
        let topic = &self.core.queues.topic(queue).name;
        let span = tier.catalog.read().find(topic, queue.queue_id, offset);
        if let Some(span) = span.filter(|span| span.first <= offset) {
            let _ = self.core.load_chunk(tier, queue_ref, &span, offset);
        }
    }
}

impl Tier {
    /// Counts a read, and says in it what is worth reading ahead.
    fn note_read(&self, queue: QueueRef, chunk: &Chunk, read: &mut Read) {
        self.counts.cache_reads.fetch_add(1, Ordering::Relaxed);
        if self.settings.reads_ahead && self.chunks.lock().claim_next(queue, chunk, &self.settings)
        {
            read.ahead = Some(chunk.end);
        }
    }
}

impl Core {
    /// Reads from the object store, if this offset is to be read there.
    pub(crate) fn read_remote(
        &self,
        tier: &Tier,
        queue_ref: QueueRef,
        offset: i64,
        limits: Limits,
        access: Access,
        filter: &mut dyn Filter,
    ) -> io::Result<Option<Read>> {
        let queue = self.queues.queue(queue_ref);
        let (min, oldest) = {
            let state = queue.state.lock();
            (state.min, state.oldest())
        };
        let max = queue.max.load(Ordering::Acquire);
        let everything = matches!(tier.settings.level, Level::Force | Level::NotInMemory);
        if offset < min && !tier.known.load(Ordering::Acquire) {
            let location = tier.settings.remote.location();
            let why = format!(
                "the object store {location} has not said yet which old messages there are"
            );
            return Err(io::Error::other(why));
        }
        let mut read = Read {
            status: Status::NoMatch,
            next_offset: offset,
            min_offset: oldest,
            max_offset: max,
            slices: SmallVec::new(),
            entries: Vec::new(),
            bytes: 0,
            is_remote: true,
            ahead: None,
        };
        if (0..oldest).contains(&offset) && tier.begins_queues_at(oldest) {
            // Nothing has expired, and clients pause for many seconds when they are told that their offset is wrong.
            return Ok(Some(Read { next_offset: oldest, ..read }));
        }
        if offset < oldest || offset >= max || (offset >= min && !everything) {
            return Ok(None);
        }
        let topic = &self.queues.topic(queue).name;
        let span = tier.catalog.read().find(topic, queue.queue_id, offset);
        let span = span.filter(|_| !is_own(topic));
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
            // What was between the newest that was uploaded and the oldest that is here is lost.
            read.next_offset = min;
            return Ok(Some(read));
        };
        let from = offset.max(span.first);
        let cached = tier.chunks.lock().get(queue_ref, from, self.config.clock.now_ms());
        let chunk = match cached {
            Some(chunk) => {
                tier.counts.cache_hits.fetch_add(1, Ordering::Relaxed);
                chunk
            }
            None if access == Access::Cached => {
                return Ok(Some(Read { status: Status::Cold, ..read }));
            }
            None => self.load_chunk(tier, queue_ref, &span, from)?,
        };
        choose(&chunk, from, limits, filter, &mut read);
        tier.note_read(queue_ref, &chunk, &mut read);
        Ok(Some(read))
    }

    /// Brings the records around an offset into memory. Others who want them wait for this.
    pub(crate) fn load_chunk(
        &self,
        tier: &Tier,
        queue_ref: QueueRef,
        span: &Span,
        offset: i64,
    ) -> io::Result<Arc<Chunk>> {
        let queue = self.queues.queue(queue_ref);
        let topic = &self.queues.topic(queue).name;
        let entry = tier.catalog.read().manifest.entry_at(span.position).copied();
        let expired = || io::Error::new(io::ErrorKind::NotFound, "the messages have just expired");
        let entry = entry.ok_or_else(expired)?;
        let index = tier.index(&entry)?;
        let runs = index.of_topic(topic);
        let Some(number) = index.run_at(topic, queue.queue_id, span.position) else {
            // The object was written anew without them.
            let (data, records) = Default::default();
            return Ok(Arc::new(Chunk { first: span.first, end: span.end, data, records }));
        };
        let run = &index.runs[number];
        let window = tier.chunks.lock().window(queue_ref, offset, &tier.settings);
        let topic_bytes: u64 = index.runs[runs.clone()].iter().map(Run::bytes).sum();
        let whole = !light::is_light(topic) && topic_bytes <= window.max(WHOLE_TOPIC_BYTES);
        let runs = if whole { runs } else { number..number + 1 };
        let key = (entry.position, runs.start);
        let reader = self.queues.find(topic, index.runs[runs.start].queue_id).unwrap_or(queue_ref);
        let mut others = Failure::default();
        let own = loop {
            let now_ms = self.config.clock.now_ms();
            if let Some(chunk) = tier.chunks.lock().get(queue_ref, offset, now_ms) {
                return Ok(chunk);
            }
            // To ask in vain one after the other would take each a thread for as long as all of them need.
            if let Some(why) = others.get() {
                return Err(io::Error::other(why.clone()));
            }
            let mut loading = tier.loading.lock();
            let Some(failure) = loading.get(&key) else {
                let own = Failure::default();
                loading.insert(key, own.clone());
                break own;
            };
            others = failure.clone();
            tier.loaded.wait(&mut loading);
        };
        let _loading = Loading { tier, key };
        if tier.loading.lock().len() > READERS_MAX {
            let why = format!("{READERS_MAX} reads wait for the object store already; ask again");
            return Err(io::Error::other(why));
        }
        let loaded = if run.is_light() {
            self.load_light(tier, &entry, &index, run, offset)
                .map(|chunk| vec![(run.queue_id, chunk)])
        } else {
            self.load_runs(tier, &entry, &index, runs, whole, offset, window)
        };
        let loaded = loaded.inspect_err(|error| drop(own.set(error.to_string())))?;
        let mut wanted = None;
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
            chunks.ahead.insert(owner, (chunk.end, bytes.max(window)));
            if owner == queue_ref && (chunk.first..chunk.end).contains(&offset) {
                wanted = Some(chunk.clone());
            }
            chunks.put(owner, chunk, now_ms, tier.settings.cache_bytes);
        }
        wanted.ok_or_else(|| Damaged("a queue lacks the offset its index names").into())
    }

    #[expect(clippy::too_many_arguments, reason = "one request, described once")]
    fn load_runs(
        &self,
        tier: &Tier,
        entry: &Entry,
        index: &Index,
        runs: Range<usize>,
        whole: bool,
        offset: i64,
        window: u64,
    ) -> io::Result<Vec<(i32, Chunk)>> {
        let mut parts = Vec::new();
        let mut start = None;
        let mut end = 0;
        for run in &index.runs[runs] {
            let blocks = if whole { 0..run.blocks.len() } else { blocks(run, offset, window) };
            let skipped: u64 = run.blocks[..blocks.start].iter().map(|b| u64::from(b.bytes)).sum();
            let from = u64::from(run.start) + skipped;
            start.get_or_insert(from);
            end = from + run.blocks[blocks.clone()].iter().map(|b| u64::from(b.bytes)).sum::<u64>();
            parts.push((run, blocks));
        }
        let start = start.unwrap_or(end);
        let checked = |bytes: &Bytes| {
            let mut rest = &bytes[..];
            let blocks = parts.iter().flat_map(|(run, blocks)| &run.blocks[blocks.clone()]);
            let mut all = blocks.map(|block| {
                let (now, later) = rest.split_at_checked(block.bytes as usize)?;
                rest = later;
                (crc32fast::hash(now) == block.crc).then_some(())
            });
            all.all(|block| block.is_some())
        };
        let data = tier.fetch(entry, start..end, checked)?;
        let mut at = 0;
        let mut chunks = Vec::new();
        for (run, blocks) in parts {
            let bytes: usize = run.blocks[blocks.clone()].iter().map(|b| b.bytes as usize).sum();
            let data = data.slice(at..at + bytes);
            at += bytes;
            if run.end > run.first {
                let first = run.blocks[blocks.start].offset;
                let end = run.blocks.get(blocks.end).map_or(run.end, |next| next.offset);
                chunks.push((run.queue_id, self.chunk(data, first, end)?));
            }
        }
        Ok(chunks)
    }

    fn chunk(&self, data: Bytes, first: i64, end: i64) -> io::Result<Chunk> {
        let mut records = Vec::new();
        let mut keys = Vec::new();
        let mut topic = None;
        let mut at = 0;
        while at < data.len() {
            let (record, size) = Record::decode(&data[at..])
                .map_err(|_| io::Error::from(Damaged("what it holds is no message")))?;
            let topic = topic.get_or_insert_with(|| crate::queue::Topic::new(record.topic));
            keys.clear();
            let meaning = self.meaning(topic, record.sys_flag, record.properties, &mut keys);
            records.push(CachedRecord {
                offset: record.queue_offset,
                offsets: meaning.offsets.max(1),
                position: record.physical_offset.cast_unsigned(),
                tags_code: meaning.tags.code(record.store_timestamp),
                at: at as u32,
                size: size as u32,
            });
            at += size;
        }
        Ok(Chunk { first, end, data, records })
    }
}

/// Those who want the same wait as long as this exists.
struct Loading<'a> {
    tier: &'a Tier,
    key: (u64, usize),
}

impl Drop for Loading<'_> {
    fn drop(&mut self) {
        self.tier.loading.lock().remove(&self.key);
        self.tier.loaded.notify_all();
    }
}

/// The blocks of a run to read for an offset.
fn blocks(run: &Run, offset: i64, window: u64) -> Range<usize> {
    let first = run.blocks.partition_point(|block| block.offset <= offset).saturating_sub(1);
    let left: u64 = run.blocks[first..].iter().map(|block| u64::from(block.bytes)).sum();
    if left <= window + window / 4 {
        // A small rest is not worth a request of its own.
        return first..run.blocks.len();
    }
    let mut bytes = 0;
    let more = run.blocks[first..].iter().take_while(|block| {
        let fits = bytes == 0 || bytes + u64::from(block.bytes) <= window;
        bytes += u64::from(block.bytes);
        fits
    });
    first..first + more.count()
}

/// Decides what to return of a chunk, by the same rules as for the local log.
fn choose(chunk: &Chunk, from: i64, limits: Limits, filter: &mut dyn Filter, read: &mut Read) {
    let (mut messages, mut scanned) = (0, 0);
    let mut open: Option<Range<usize>> = None;
    read.next_offset = from;
    for cached in chunk.from(from) {
        if messages >= limits.messages || scanned >= limits.scan {
            return finish(chunk, open, read);
        }
        let offset = cached.offset.max(from);
        let end = cached.end();
        let count = usize::try_from(end - offset).unwrap_or(1);
        let record = cached.at as usize..(cached.at + cached.size) as usize;
        let wanted = filter.by_tags(cached.tags_code)
            && (!filter.wants_records() || filter.by_record(&chunk.data[record.clone()]));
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
            open = Some(match open.take() {
                Some(open) if open.end == record.start => open.start..record.end,
                other => {
                    read.slices.extend(other.map(|open| chunk.data.slice(open)));
                    record
                }
            });
        }
        scanned += count;
        read.next_offset = end;
    }
    read.next_offset = read.next_offset.max(chunk.end);
    finish(chunk, open, read);
}

fn finish(chunk: &Chunk, open: Option<Range<usize>>, read: &mut Read) {
    read.slices.extend(open.map(|open| chunk.data.slice(open)));
    if !read.entries.is_empty() {
        read.status = Status::Found;
    }
}
