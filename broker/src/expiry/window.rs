//! The newest messages of a queue that a limit in bytes keeps. Its memory does not depend on their number.

use std::collections::VecDeque;
use std::io;

use store::{QueueRef, Store, Stretch};

use super::copies::{self, Meter};

/// The window moves in steps of the limit divided by this number.
const STEPS: u64 = 64;
/// Messages are added in parts of at least the remaining backlog divided by this number, because each part costs a read.
const BACKLOG_PARTS: i64 = 256;

/// The messages at the end of a queue that have at least the size of the limit, and at most one step more.
#[derive(Debug)]
pub(crate) struct Window {
    limit: u64,
    start: i64,
    steps: VecDeque<Stretch>,
    bytes: u64,
    meter: Meter,
}

impl Window {
    /// An empty window at an offset.
    pub(crate) fn new(limit: u64, start: i64) -> Window {
        Window { limit, start, steps: VecDeque::new(), bytes: 0, meter: Meter::default() }
    }

    /// The first offset that is kept.
    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    /// Adds the messages of a queue before the offset `until`. Reads the disk.
    pub(crate) fn fill(&mut self, store: &Store, queue: QueueRef, until: i64) -> io::Result<()> {
        let mut part = Stretch { end: self.end(), bytes: 0 };
        while part.end < until {
            let sizes = store.sizes(queue, part.end, self.step_bytes())?;
            if sizes.is_empty() {
                break;
            }

            for stretch in sizes {
                let is_long = part.end - self.end() >= (until - part.end) / BACKLOG_PARTS;
                if is_long && stretch.bytes > 0 && part.bytes >= self.part_bytes() {
                    self.add(store, queue, part)?;
                    part.bytes = 0;
                }
                part = Stretch { end: stretch.end, bytes: part.bytes + stretch.bytes };
            }
        }

        if part.end > self.end() {
            self.add(store, queue, part)?;
        }
        Ok(())
    }

    /// The stored size from which messages are added together. They complete a step, unless they are copies.
    fn part_bytes(&self) -> u64 {
        let step_bytes = self.step_bytes().max(1);
        let is_open = |last: &&Stretch| last.bytes < step_bytes && !self.meter.has_seen_copies();
        step_bytes - self.steps.back().filter(is_open).map_or(0, |last| last.bytes)
    }

    fn add(&mut self, store: &Store, queue: QueueRef, part: Stretch) -> io::Result<()> {
        let offsets = self.end()..part.end;
        let mut read = |offset: i64| copies::total_at(store, queue, offset);
        let bytes = self.meter.count(offsets, part.bytes, self.limit, &mut read)?;
        self.push(Stretch { end: part.end, bytes });
        Ok(())
    }

    /// The offset of the next message to add.
    fn end(&self) -> i64 {
        self.steps.back().map_or(self.start, |last| last.end)
    }

    /// The size of the steps in which the window moves.
    fn step_bytes(&self) -> u64 {
        self.limit / STEPS
    }

    fn push(&mut self, stretch: Stretch) {
        let step_bytes = self.step_bytes();
        self.bytes += stretch.bytes;
        match self.steps.back_mut() {
            // A stretch without bytes continues a batch, which must not be split.
            Some(last) if last.bytes < step_bytes || stretch.bytes == 0 => {
                *last = Stretch { end: stretch.end, bytes: last.bytes + stretch.bytes };
            }
            _ => self.steps.push_back(stretch),
        }

        while let Some(first) = self.steps.front()
            && self.bytes - first.bytes >= self.limit
        {
            self.bytes -= first.bytes;
            self.start = first.end;
            self.steps.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_keeps_at_least_its_limit_and_at_most_a_step_more() {
        for (limit, size) in [(6400_u64, 1), (6400, 33), (6400, 10_000), (1, 5), (1 << 20, 100)] {
            let mut window = Window::new(limit, 0);
            for end in 1..=30_000 {
                window.push(Stretch { end, bytes: size });

                let kept = (end - window.start()).unsigned_abs() * size;
                let all = end.unsigned_abs() * size;
                assert!(kept >= limit.min(all), "{limit} {size} {end}");
                assert!(kept < limit + limit / STEPS + size, "{limit} {size} {end}");
                assert!(window.steps.len() as u64 <= STEPS + 2);
            }
        }
    }
}
