//! Loads and validates the state file.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::Ordering;

use protocol::record::{self, Record, at};
use tracing::{info, warn};

use crate::queue::{BatchEnds, Place, Queue, QueueRef, State, UNIT, UNKNOWN};
use crate::read::types::Access;
use crate::recovery::state::{Marker, StateEntry, StateFile};
use crate::shared::Core;

/// The log position up to which the state file is complete. Recovery replays the log from this position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Coverage {
    pub(crate) position: u64,
    pub(crate) store_timestamp: i64,
}

struct Loader<'a> {
    core: &'a Core,
    by_id: Vec<QueueRef>,
    covered: Option<Coverage>,
    marker: Marker,
    fingerprint: Option<u32>,
    /// The saved end offsets of queues that were being rebuilt, by queue number in the state file.
    lost_ends: HashMap<u32, i64>,
    /// The first inconsistency found in the state file.
    problem: Option<&'static str>,
}

impl Core {
    /// Loads the state file. Returns `None` if it is missing or does not match the log; the whole log is then replayed.
    pub(crate) fn load(&self, file: &mut StateFile) -> io::Result<Option<Coverage>> {
        let mut loader = Loader {
            core: self,
            by_id: Vec::new(),
            covered: None,
            marker: Marker::default(),
            fingerprint: None,
            lost_ends: HashMap::new(),
            problem: None,
        };
        file.load(|entry| loader.entry(&entry))?;
        let Loader { by_id, covered, marker, fingerprint, lost_ends, mut problem, .. } = loader;
        file.marker = marker;
        let known = |(id, end)| Some((*by_id.get(id as usize)?, end));
        file.lost_ends = lost_ends.into_iter().filter_map(known).collect();
        file.next_id = u32::try_from(by_id.len()).expect("numbers are 32 bits");
        let Some(covered) = covered else {
            self.forget(file)?;
            return Ok(None);
        };
        if problem.is_none() {
            problem = self.mismatch(covered.position, marker);
        }
        let is_another = problem.is_none() && self.is_another_log(marker, fingerprint);
        if is_another {
            problem = Some(
                "the last message listed in the state file differs from the message at that position in the log",
            );
        }
        if let Some(problem) = problem {
            file.is_restored = marker.size == Marker::SIZE_OF_RESTORE;
            if file.is_restored {
                info!("the store was restored; rebuilding its queues from the log");
            } else {
                warn!(
                    wrong = problem,
                    "the state file does not match the log; rebuilding the queues and the key index"
                );
            }
            self.forget(file)?;
            if covered.position < self.segments.min_position() && self.has_stock_queues() {
                // A RocketMQ broker may have recreated topics since the checkpoint, so use the end offsets of its queues
                // instead.
                file.lost_ends.clear();
            }
            if is_another {
                // The saved end offsets of the queues belong to a different log, so discard them.
                file.lost_ends.clear();
            }
            return Ok(None);
        }
        *self.keys.saved.lock() = self.keys.buffer.lock().len();
        Ok(Some(covered))
    }

    /// Discards all derived state except the end offsets of the queues, so that it is rebuilt from the log.
    pub(crate) fn forget(&self, file: &mut StateFile) -> io::Result<()> {
        file.give_up();
        file.marker = Marker::default();
        for (queue_ref, queue) in self.queues.all() {
            let mut state = queue.state.lock();
            let end = file.lost_ends.entry(queue_ref).or_default();
            *end = state.end().max(*end);
            self.reset_queue(queue, &mut state, 0);
            state.reset_at = None;
            state.file_id = UNKNOWN;
        }
        self.keys.clear()?;
        self.files.clear()
    }

    /// The reason why the loaded state does not match the log or the queue files, if there is one.
    fn mismatch(&self, covered: u64, marker: Marker) -> Option<&'static str> {
        // FerroMQ deletes only log files that a checkpoint covers, so another broker must have deleted the missing ones.
        if covered < self.segments.min_position() {
            return Some("the log files after the last checkpoint have been deleted");
        }
        for (_, queue) in self.queues.all() {
            let state = queue.state.lock();
            if !state.extents.iter().all(|extent| self.files.holds(extent)) {
                return Some("a queue file is missing or too short");
            }
        }
        let Marker { position, size } = marker;
        if size == 0 || position < self.segments.min_position() {
            return None;
        }
        if position + u64::from(size) > covered {
            return Some(
                "the state file is inconsistent: it lists a message that is newer than the last checkpoint",
            );
        }
        // If the log ends before the last checkpointed record, data was lost. The caller reports that as a separate
        // error.
        let segment = self.segments.find(position)?;
        let mut head = [0; record::FIXED_HEAD];
        segment.read(position, &mut head).ok()?;
        let there = head[at::PHYSICAL_OFFSET..][..8] == position.to_be_bytes()
            && head[at::TOTAL_SIZE..][..4] == size.to_be_bytes();
        (!there).then_some("the last message listed in the state file was not found in the log")
    }

    /// Whether the log has a different, intact record at the position of the last checkpointed record.
    fn is_another_log(&self, marker: Marker, known: Option<u32>) -> bool {
        let there = self.fingerprint(marker);
        if known.is_none() || there.is_none() || there == known {
            return false;
        }
        // A damaged record does not prove that the log was replaced.
        let found = self.segments.find(marker.position).and_then(|segment| {
            let end = segment.end();
            self.read_record(&segment, marker.position, end, Access::Blocking).ok()?
        });
        found.is_some_and(|bytes| {
            Record::decode(&bytes).is_ok_and(|(record, _)| record.check_body().is_ok())
        })
    }
}

impl Loader<'_> {
    fn entry(&mut self, entry: &StateEntry<'_>) {
        match *entry {
            StateEntry::Queue { id, queue_id, base, topic } => {
                self.queue(id, queue_id, base, topic)
            }
            StateEntry::Units { id, base, units } => self.change(id, |core, queue, state| {
                if state.tail.is_empty() {
                    // The queue's offsets may have a gap between the entries in files and the entries in memory.
                    state.tail_base = state.tail_base.max(base);
                }
                let end = state.end();
                if base > end {
                    return Err("the state file lacks some entries of a queue");
                }
                let known = Place::find(units, usize::try_from(end - base).unwrap_or(usize::MAX));
                let new = &units[known.entries * UNIT..];
                core.tails.add(new.len() / UNIT);
                state.tail.extend(new);
                publish(queue, state);
                Ok(())
            }),
            StateEntry::Extent { id, extent } => self.change(id, |core, queue, state| {
                // A queue's first range of entries may start before its minimum offset. Later ranges may follow a gap.
                let is_behind = state.extents.is_empty() || extent.base > state.tail_base;
                if state.tail.is_empty() && is_behind {
                    state.tail_base = extent.base;
                }
                if extent.base != state.tail_base {
                    return Err("the state file lists ranges of a queue that are not consecutive");
                }
                core.files.refer(&extent);
                let moved = state.move_to_extent(extent);
                core.tails.sub(moved);
                publish(queue, state);
                Ok(())
            }),
            StateEntry::Reset { id } => {
                self.lost_ends.remove(&id);
                self.change(id, |core, queue, state| {
                    core.reset_queue(queue, state, 0);
                    state.reset_at = None;
                    state.saved_min = 0;
                    state.saved_batch_ends = BatchEnds::default();
                    Ok(())
                });
            }
            StateEntry::Min { id, min } => self.change(id, |core, queue, state| {
                core.trim(state, min);
                state.saved_min = state.min;
                publish(queue, state);
                Ok(())
            }),
            StateEntry::BatchEnds { id, ends } => self.change(id, |_, _, state| {
                state.batch_ends = ends;
                state.saved_batch_ends = ends;
                Ok(())
            }),
            StateEntry::Key(item) => self.core.keys.buffer.lock().push(item),
            StateEntry::Run(run) => {
                self.core.keys.buffer.lock().clear();
                let gone = run.end <= self.core.segments.min_position();
                if !gone && !self.core.keys.attach(run) {
                    self.problem = self.problem.or(Some("a key index file is missing"));
                }
            }
            StateEntry::Covered { position, store_timestamp, marker } => {
                (self.marker, self.fingerprint) = (marker, None);
                self.covered = Some(Coverage { position, store_timestamp });
            }
            StateEntry::Fingerprint(crc) => self.fingerprint = Some(crc),
            StateEntry::LostEnd { id, end } => {
                self.lost_ends.insert(id, end);
            }
        }
    }

    fn queue(&mut self, id: u32, queue_id: i32, base: i64, topic: &str) {
        if id as usize != self.by_id.len() {
            self.problem =
                self.problem.or(Some("the state file does not number its queues consecutively"));
            return;
        }
        let Ok(queue_ref) = self.core.queues.intern(topic, queue_id) else {
            self.problem =
                self.problem.or(Some("the state file lists more queues than the store allows"));
            return;
        };
        self.by_id.push(queue_ref);
        let queue = self.core.queues.queue(queue_ref);
        let mut state = queue.state.lock();
        self.core.start_queue_at(&mut state, base);
        state.file_id = id;
        state.saved_min = base;
        publish(queue, &mut state);
    }

    fn change(
        &mut self,
        id: u32,
        change: impl FnOnce(&Core, &Queue, &mut State) -> Result<(), &'static str>,
    ) {
        let Some(queue_ref) = self.by_id.get(id as usize) else {
            self.problem =
                self.problem.or(Some("the state file refers to a queue that it does not define"));
            return;
        };
        let queue = self.core.queues.queue(*queue_ref);
        if let Err(problem) = change(self.core, queue, &mut queue.state.lock()) {
            self.problem = self.problem.or(Some(problem));
        }
    }
}

fn publish(queue: &Queue, state: &mut State) {
    state.saved = state.end();
    queue.next.store(state.saved, Ordering::Relaxed);
    queue.max.store(state.saved, Ordering::Release);
}
