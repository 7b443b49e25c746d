//! Finds queue offsets by store time, and store times by offset.

use std::io;
use std::sync::atomic::Ordering;

use protocol::record::at;

use crate::log::end::STORE_TIME_LEAD_MAX_MS;
use crate::log::segment::store_timestamp;
use crate::queue::{Queue, QueueRef, Unit};
use crate::read::types::Boundary;
use crate::shared::{Core, Store};
use crate::tier::state::Tier;

impl Store {
    /// Finds the offset in a queue that corresponds to a store time. Reads the disk.
    pub fn offset_by_time(
        &self,
        queue: QueueRef,
        time_ms: i64,
        boundary: Boundary,
    ) -> io::Result<i64> {
        loop {
            let min = self.local_min_offset(queue);
            let found = self.core.offset_by_time(queue, time_ms, boundary);
            // Retry if retention deleted local messages during the search, because the search may have missed them.
            if !self.core.has_objects() || self.local_min_offset(queue) == min {
                return found.map(|offset| offset.max(self.purged(queue)));
            }
        }
    }

    /// The store time of the message at `offset`. Reads the disk.
    pub fn store_time_at(&self, queue: QueueRef, offset: i64) -> io::Result<Option<i64>> {
        if let Some((first, time)) = self.core.remote_time(queue, offset)? {
            return Ok((first == offset).then_some(time));
        }
        self.core.local_time_at(queue, offset)
    }

    /// Like [`Store::store_time_at`], without a request to the object store. For a message that is only in the object
    /// store or a kept file, this returns the time of the queue's first message in the same file.
    pub fn store_time_near(&self, queue: QueueRef, offset: i64) -> io::Result<Option<i64>> {
        match self.core.remote_before(self.core.queues.queue(queue), offset) {
            Some((_, span)) => Ok(Some(span.first_ms)),
            None => self.core.local_time_at(queue, offset),
        }
    }

    /// The store time of the newest message in the queue. Reads the disk, but not the object store.
    pub fn latest_store_time(&self, queue_ref: QueueRef) -> io::Result<Option<i64>> {
        let queue = self.core.queues.queue(queue_ref);
        let end = {
            let state = queue.state.lock();
            let max = queue.max.load(Ordering::Acquire);
            // The last offsets of the queue may have no messages, so look for the last entry that has one.
            let last = state.extents.last().filter(|_| max <= state.tail_base);
            last.map_or(max, |extent| extent.end().min(max))
        };
        let remote = || {
            let topic = &self.core.queues.topic(queue).name;
            let last =
                |tier: &Tier| tier.catalog.read().spans(topic, queue.queue_id).last().copied();
            let tiers = self.core.tier.iter().chain([&self.core.kept.tier]);
            tiers.filter_map(last).map(|span| span.newest_ms).max()
        };
        Ok(self.core.local_time_at(queue_ref, end - 1)?.or_else(remote))
    }

    /// The store time of the oldest message in the queue. Reads the disk.
    pub fn earliest_store_time(&self, queue: QueueRef) -> io::Result<Option<i64>> {
        let from = Some(self.purged(queue)).filter(|offset| *offset > 0).unwrap_or(i64::MIN);
        if let Some((_, time)) = self.core.remote_time(queue, from)? {
            return Ok(Some(time));
        }
        let queue = self.core.queues.queue(queue);
        match self.core.unit_from(queue, from)? {
            Some((_, unit)) => self.core.time_of(&unit),
            None => Ok(None),
        }
    }

    /// The offset after the oldest ranges of a queue, outside the log, that have no message of this time or later. It
    /// reads nothing, so it also passes damaged blocks.
    pub fn offset_after_older_ranges(&self, queue: QueueRef, time_ms: i64) -> i64 {
        let mut next = self.purged(queue);
        let queue = self.core.queues.queue(queue);
        while let Some((_, span)) = self.core.remote_before(queue, next)
            && span.newest_ms < time_ms
        {
            next = span.end;
        }
        next
    }

    /// The store time of the message at a log position. Reads the disk.
    pub fn store_time_of(&self, position: u64) -> io::Result<Option<i64>> {
        self.core.time_of(&Unit { position, size: 0, tags_code: 0 })
    }
}

impl Core {
    fn local_time_at(&self, queue: QueueRef, offset: i64) -> io::Result<Option<i64>> {
        match self.unit_from(self.queues.queue(queue), offset)? {
            Some((first, unit)) if first == offset => self.time_of(&unit),
            _ => Ok(None),
        }
    }

    fn offset_by_time(&self, queue: QueueRef, time_ms: i64, boundary: Boundary) -> io::Result<i64> {
        let mut remote = None;
        for tier in self.readable_tiers() {
            let found = self.remote_by_time(tier, queue, time_ms, boundary)?;
            remote = remote.into_iter().chain(found).min();
        }
        let queue = self.queues.queue(queue);
        let (min, oldest) = {
            let state = queue.state.lock();
            (state.min, state.oldest())
        };
        match (remote, boundary) {
            (None, _) => {}
            (Some(first), Boundary::Lower) => return Ok(first),
            (Some(first), Boundary::Upper) => return Ok((first - 1).max(oldest)),
        }
        let max = queue.max.load(Ordering::Acquire);
        let now_ms = self.config.clock.now_ms().saturating_add(STORE_TIME_LEAD_MAX_MS);
        // Binary search for the first message at or after the time (`Lower`), or strictly after it (`Upper`).
        let mut low = min;
        let mut high = max;
        while low < high {
            let middle = low + (high - low) / 2;
            let Some((offset, unit)) = self.unit_from(queue, middle)? else {
                high = middle;
                continue;
            };
            let mut time = self.time_of(&unit)?;
            let mut last = offset;
            if time.is_some_and(|time| time > now_ms)
                && let Some((behind, sane)) =
                    self.next_plausible_time(queue, offset, high, now_ms)?
            {
                // A future store time comes from a wrong clock. Use the time of the next message with a plausible one.
                (last, time) = (behind, Some(sane));
            }
            let too_new = match (time, boundary) {
                (Some(time), Boundary::Lower) => time >= time_ms,
                (Some(time), Boundary::Upper) => time > time_ms,
                (None, _) => false,
            };
            if too_new {
                high = middle;
            } else {
                low = last + 1;
            }
        }
        Ok(match boundary {
            Boundary::Lower => low,
            Boundary::Upper => (low - 1).max(oldest),
        })
    }

    /// The offset and store time of the first message after `offset` whose store time is not in the future.
    fn next_plausible_time(
        &self,
        queue: &Queue,
        offset: i64,
        high: i64,
        now_ms: i64,
    ) -> io::Result<Option<(i64, i64)>> {
        let sane = |at: i64| -> io::Result<Option<(i64, i64)>> {
            let Some((at, unit)) = self.unit_from(queue, at)? else { return Ok(None) };
            let time = self.time_of(&unit)?.filter(|time| *time <= now_ms);
            Ok(time.filter(|_| at < high).map(|time| (at, time)))
        };
        let mut found = sane(high - 1)?;
        let mut low = offset + 1;
        let mut high = high - 1;
        while found.is_some() && low < high {
            let middle = low + (high - low) / 2;
            match sane(middle)? {
                Some(earlier) => (found, high) = (Some(earlier), middle),
                None => low = middle + 1,
            }
        }
        Ok(found)
    }

    fn time_of(&self, unit: &Unit) -> io::Result<Option<i64>> {
        let Some(segment) = self.segments.find(unit.position) else { return Ok(None) };
        let left = segment.end().min(self.durable.appended()) - unit.position.min(segment.end());
        let mut head = [0; at::STORE_TIMESTAMP_END_MAX];
        if left < head.len() as u64 {
            return Ok(None);
        }
        segment.read(unit.position, &mut head)?;
        let here = head[at::PHYSICAL_OFFSET..][..8] == unit.position.to_be_bytes();
        Ok(store_timestamp(&head).filter(|_| here))
    }
}
