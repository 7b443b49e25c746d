//! The newest messages of a queue that a limit in bytes keeps. Its memory does not depend on their number.

use std::collections::VecDeque;

use store::Stretch;

/// The window moves in steps of the limit divided by this number.
const STEPS: u64 = 64;

/// The messages at the end of a queue that have at least the size of the limit, and at most one step more.
#[derive(Debug)]
pub(crate) struct Window {
    limit: u64,
    start: i64,
    steps: VecDeque<Stretch>,
    bytes: u64,
}

impl Window {
    /// An empty window at an offset.
    pub(crate) fn new(limit: u64, start: i64) -> Window {
        Window { limit, start, steps: VecDeque::new(), bytes: 0 }
    }

    /// The first offset that is kept.
    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    /// The offset of the next message to add.
    pub(crate) fn end(&self) -> i64 {
        self.steps.back().map_or(self.start, |last| last.end)
    }

    /// The size of the steps in which the window moves.
    pub(crate) fn step_bytes(&self) -> u64 {
        self.limit / STEPS
    }

    pub(crate) fn push(&mut self, stretch: Stretch) {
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
