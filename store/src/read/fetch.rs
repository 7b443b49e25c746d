//! Fetches the records that a read has selected from the log files, through a memory mapping or
//! with system calls.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use protocol::record::{self, at};
use smallvec::SmallVec;

use crate::log::segment::{Segment, mapped};
use crate::queue::Unit;
use crate::read::types::{Access, ReadError};
use crate::shared::Core;

/// Non-adjacent records up to this size are copied into one buffer. A slice for each would cost
/// more than the copy, because all cores contend for the reference count of the mapping.
const GATHER_BYTES_MAX: usize = 2048;
/// The CPU cannot predict where the next record of a queue is, so records are prefetched this far
/// ahead.
const PREFETCH_RUNS: usize = 4;
/// This many bytes at the end of the log are assumed to be cached, so up-to-date consumers skip the
/// residency check.
const SURELY_CACHED_BYTES: u64 = 1 << 20;
/// Old records count as dense if the gaps between them average at most this many bytes. A page
/// fault maps 64 KiB, so with larger gaps each record would need a fault of its own, which costs
/// more than a system call.
const DENSE_GAP_BYTES_MAX: u64 = 24 << 10;
/// Fewer old runs than this are read with system calls, because the residency check is a system
/// call, too.
const MAPPED_RUNS_MIN: usize = 3;

type Slices = SmallVec<Bytes, 2>;

/// A range of the log with adjacent records of one queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) position: u64,
    pub(super) bytes: usize,
    pub(super) messages: usize,
}

impl Run {
    fn end(&self) -> u64 {
        self.position.saturating_add(self.bytes as u64)
    }

    /// The range of this run within the log file that contains it.
    fn within(&self, segment: &Segment) -> Range<usize> {
        let from = (self.position - segment.base) as usize;
        from..from + self.bytes
    }
}

pub(super) fn add_run(runs: &mut SmallVec<Run, 4>, unit: &Unit) {
    if let Some(last) = runs.last_mut()
        && last.position.checked_add(last.bytes as u64) == Some(unit.position)
    {
        last.bytes += unit.size as usize;
        last.messages += 1;
        return;
    }
    runs.push(Run { position: unit.position, bytes: unit.size as usize, messages: 1 });
}

impl Core {
    /// Reads the log ranges into `slices`.
    pub(super) fn fetch(
        &self,
        mut runs: &[Run],
        access: Access,
        slices: &mut Slices,
    ) -> Result<(), ReadError> {
        let hot_from = self.mapped_from(runs)?;
        let appended = self.durable.appended();
        let is_hot = |run: &Run| run.position >= hot_from;
        let has_mappings = hot_from != u64::MAX;

        // After an unreadable page, mappings contain zeros. The caller's retry uses system calls.
        let check_disk = || {
            if has_mappings && mapped::has_failed() {
                return Err(ReadError::Io(io::Error::other("the disk failed to read the log")));
            }
            Ok(())
        };

        while let Some(first) = runs.first() {
            let beyond = || damaged("a queue entry points beyond the end of the log");
            let segment = self.segments.find(first.position).ok_or_else(beyond)?;

            // Take the next runs that are in one file and can be read in the same way.
            let is_alike = |run: &&Run| {
                run.position >= first.position
                    && run.end() <= segment.end().min(appended)
                    && is_hot(run) == is_hot(first)
            };
            let alike;
            (alike, runs) = runs.split_at(runs.iter().take_while(is_alike).count());
            if alike.is_empty() {
                return Err(beyond());
            }

            if is_hot(first) {
                from_mapping(&segment, &segment.mapped()?, alike, slices);
                continue;
            }

            let before = slices.len();
            let may_map = has_mappings && self.config.hot_bytes_max > 0;
            match may_map.then(|| mapping_if_cached(&segment, alike)).flatten() {
                Some(map) => from_mapping(&segment, &map, alike, slices),
                None => slices.push(from_file(&segment, alike, access)?),
            }
            if let Err(error) = check_runs(alike, &slices[before..]) {
                slices.truncate(before);
                return check_disk().and(Err(error));
            }
        }
        check_disk()
    }

    /// The position from which the log is read through the memory mapping without further checks.
    /// Under memory pressure the kernel also evicts recent pages, and page faults would then block
    /// the worker thread.
    fn mapped_from(&self, runs: &[Run]) -> io::Result<u64> {
        let hot_from = self.hot_from();
        let maybe_evicted = hot_from..self.durable.position().saturating_sub(SURELY_CACHED_BYTES);
        // Check only the last log range: consumers read forward, so that range is the least likely
        // to be cached.
        if let Some(run) = runs.iter().rfind(|run| maybe_evicted.contains(&run.position))
            && let Some(segment) = self.segments.find(run.position)
            && let Some(byte) = segment.mapped()?.get((run.position - segment.base) as usize)
            && !mapped::is_resident(byte)
        {
            return Ok(maybe_evicted.end);
        }
        Ok(hot_from)
    }
}

/// The mapping of an old log file, if these runs are dense and all their pages are in memory.
fn mapping_if_cached(segment: &Segment, runs: &[Run]) -> Option<Bytes> {
    if runs.len() < MAPPED_RUNS_MIN || !is_dense(runs) {
        return None;
    }
    let map = segment.mapped_for_old_reads()?;
    mapped::are_resident(&map, runs.iter().map(|run| run.within(segment))).then_some(map)
}

/// The range of the log from the first of these runs to the end of the last.
fn span(runs: &[Run]) -> Range<u64> {
    let start = runs.first().map_or(0, |run| run.position);
    start..runs.iter().map(Run::end).max().unwrap_or(start)
}

fn is_dense(runs: &[Run]) -> bool {
    let span = span(runs);
    let wanted = runs.iter().map(|run| run.bytes as u64).sum::<u64>();
    (span.end - span.start).saturating_sub(wanted) <= DENSE_GAP_BYTES_MAX * runs.len() as u64
}

fn from_mapping(segment: &Segment, map: &Bytes, runs: &[Run], slices: &mut Slices) {
    let mut gathered = Vec::new();
    let is_small = |run: &&Run| run.bytes <= GATHER_BYTES_MAX;
    for run in runs.iter().take(PREFETCH_RUNS).skip(1).filter(is_small) {
        mapped::prefetch(&map[run.within(segment)]);
    }

    for (index, run) in runs.iter().enumerate() {
        if runs.len() > 1 && is_small(&run) {
            if gathered.is_empty() {
                let small_runs = runs[index..].iter().take_while(is_small);
                gathered.reserve(small_runs.map(|run| run.bytes).sum());
            }
            if let Some(ahead) = runs.get(index + PREFETCH_RUNS).filter(is_small) {
                mapped::prefetch(&map[ahead.within(segment)]);
            }
            gathered.extend_from_slice(&map[run.within(segment)]);
        } else {
            push_gathered(&mut gathered, slices);
            let slice = map.slice(run.within(segment));
            mapped::touch_pages(&slice);
            slices.push(slice);
        }
    }
    push_gathered(&mut gathered, slices);
}

fn push_gathered(gathered: &mut Vec<u8>, slices: &mut Slices) {
    if !gathered.is_empty() {
        slices.push(std::mem::take(gathered).into());
    }
}

/// Reads the runs into one buffer. At the first run that is not cached, it requests all remaining
/// runs from the disk at once, so that the disk reads them in parallel.
fn from_file(segment: &Segment, runs: &[Run], access: Access) -> Result<Bytes, ReadError> {
    let mut buffer = vec![0; runs.iter().map(|run| run.bytes).sum()];
    let mut rest = buffer.as_mut_slice();
    let mut is_requested = false;
    for (index, run) in runs.iter().enumerate() {
        let part;
        (part, rest) = rest.split_at_mut(run.bytes);

        if !is_requested {
            if segment.read_cached(run.position, part)? {
                continue;
            }
            if access == Access::Cached {
                return Err(ReadError::Cold);
            }
            request_from_disk(segment, &runs[index..]);
            is_requested = true;
        }
        segment.read(run.position, part)?;
    }
    Ok(buffer.into())
}

fn request_from_disk(segment: &Segment, runs: &[Run]) {
    // The kernel's own read-ahead serves dense runs with fewer and larger requests.
    if !is_dense(runs) {
        for run in runs {
            segment.read_ahead(run.position..run.end());
        }
    }
}

/// Verifies that the slices contain the records that the queue points to.
fn check_runs(runs: &[Run], slices: &[Bytes]) -> Result<(), ReadError> {
    let mut slices = slices.iter();
    let mut rest = &[][..];
    for run in runs {
        if rest.is_empty() {
            rest = slices.next().map(AsRef::as_ref).unwrap_or_default();
        }
        let bytes;
        (bytes, rest) = rest.split_at(run.bytes.min(rest.len()));
        check_records(bytes, run)?;
    }
    Ok(())
}

fn check_records(mut bytes: &[u8], run: &Run) -> Result<(), ReadError> {
    let mut position = run.position;
    for _ in 0..run.messages {
        let size = record::peek(bytes)
            .map_err(|_| damaged("a queue entry does not point to a message"))?;

        if bytes[at::PHYSICAL_OFFSET..][..8] != position.to_be_bytes() {
            return Err(damaged(
                "a queue entry points to a message whose header contains a different log position",
            ));
        }
        bytes = &bytes[size..];
        position += size as u64;
    }
    if bytes.is_empty() {
        Ok(())
    } else {
        Err(damaged("a queue entry and the log disagree on the size of a message"))
    }
}

fn damaged(what: &'static str) -> ReadError {
    ReadError::Io(io::Error::new(io::ErrorKind::InvalidData, what))
}
