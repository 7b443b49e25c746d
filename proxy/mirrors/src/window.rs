//! Plans the pulls that read one queue over a link with a long round trip, and puts their responses in order.
//!
//! A broker limits a response to a few messages or bytes, and does not announce its limits. The window therefore asks for
//! many ranges of offsets at once, learns how long a range may be, and asks again for the rest of a short response.

use std::collections::BTreeMap;

/// RocketMQ's default limit for messages in memory.
const FIRST_STEP: i64 = 32;
const COUNT_MAX: i64 = 1024;
/// One pull in so many asks for more than its range, to find out whether the broker now returns more.
const PROBE_PERIOD: u32 = 512;
/// A short response of this size may have been limited by bytes, and the next messages may be a little larger.
const LIMITED_BYTES: usize = 48 << 10;

/// The sizes of the responses for one queue, as far as they are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizes {
    /// The number of offsets that one response covers.
    step: i64,
    /// The average size of the messages in the last response.
    message_bytes: Option<usize>,
}

/// One request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pull {
    pub from: i64,
    /// The end of the range that no other pull covers. It equals `from` for a pull at the end of the queue.
    pub until: i64,
    /// The number of messages to ask for.
    pub count: i64,
    /// The expected size of the response.
    pub bytes: usize,
}

/// The extent of a response.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    /// The response has all messages from the start of its pull up to this offset.
    pub until: i64,
    pub bytes: usize,
}

/// `P` is the content of a response.
#[derive(Debug)]
pub struct Window<P> {
    /// Everything below this offset has left the window.
    next: i64,
    /// Everything below this offset has been requested.
    requested: i64,
    /// The highest known end of the queue.
    end: i64,
    sizes: Sizes,
    until_probe: u32,
    /// The responses that wait for earlier ones, by their first offset and their end.
    waiting: BTreeMap<(i64, i64), P>,
}

impl Default for Sizes {
    fn default() -> Self {
        Self { step: FIRST_STEP, message_bytes: None }
    }
}

impl Sizes {
    /// Uses the size of one message as the first estimate.
    pub fn sample(&mut self, message_bytes: usize) {
        if message_bytes > 0 {
            self.message_bytes.get_or_insert(message_bytes);
        }
    }

    /// Whether the size of a response can be estimated. Until then, only one pull should be in flight.
    pub fn is_known(self) -> bool {
        self.message_bytes.is_some()
    }

    fn message_bytes(self) -> usize {
        self.message_bytes.unwrap_or(1024)
    }
}

impl<P> Window<P> {
    pub fn new(next: i64, end: i64, sizes: Sizes) -> Self {
        Self { next, requested: next, end, sizes, until_probe: 0, waiting: BTreeMap::new() }
    }

    pub fn sizes(&self) -> Sizes {
        self.sizes
    }

    /// Returns the pull for the next range of about `bytes_max` at most, or `None` if all known messages are requested.
    pub fn next_range(&self, bytes_max: usize) -> Option<Pull> {
        let mut pull =
            (self.requested < self.end).then(|| self.range(self.requested, self.end, bytes_max))?;
        if self.until_probe == 0 {
            pull.count = self.fitting(bytes_max).min(COUNT_MAX);
        }
        Some(pull)
    }

    /// Records that the pull from [`Self::next_range`] is sent.
    pub fn sent(&mut self, pull: Pull) {
        self.requested = self.requested.max(pull.until);
        self.until_probe = self.until_probe.checked_sub(1).unwrap_or(PROBE_PERIOD);
    }

    /// Returns the pull for messages that are not known yet, or `None` while known messages are not requested.
    pub fn at_end(&self) -> Option<Pull> {
        let from = self.requested;
        (from >= self.end).then_some(Pull { from, until: from, count: COUNT_MAX, bytes: 0 })
    }

    /// Records an end of the queue that the broker has reported.
    pub fn saw_end(&mut self, end: i64) {
        self.end = self.end.max(end);
    }

    /// Learns from a response, which need not be kept.
    pub fn learn(&mut self, pull: Pull, Extent { until, bytes }: Extent) {
        let covered = until - pull.from;
        if covered <= 0 || bytes == 0 {
            return;
        }
        self.sizes.message_bytes = Some(bytes.div_ceil(covered as usize));
        let is_limited = covered < pull.count && bytes >= LIMITED_BYTES;
        let safe = if is_limited { covered - covered / 8 } else { covered };
        let step = if until < pull.until { safe } else { safe.max(self.sizes.step) };
        self.sizes.step = step.min(COUNT_MAX);
    }

    /// Takes a response, and returns the pulls for the part of its range that it lacks. The caller must send them.
    pub fn insert(&mut self, pull: Pull, until: i64, content: P, bytes_max: usize) -> Vec<Pull> {
        self.requested = self.requested.max(until);
        if until > self.next.max(pull.from) {
            self.waiting.insert((pull.from, until), content);
        }
        let mut from = until.max(pull.from).max(self.next);
        let mut rest = Vec::new();
        while from < pull.until {
            let part = self.range(from, pull.until, bytes_max);
            from = part.until;
            rest.push(part);
        }
        rest
    }

    /// Returns the next response in the order of offsets. It may begin with messages that were returned before.
    pub fn pop(&mut self) -> Option<P> {
        loop {
            let first = self.waiting.first_entry().filter(|it| it.key().0 <= self.next)?;
            let ((_, until), content) = first.remove_entry();
            if until > self.next {
                self.next = until;
                return Some(content);
            }
        }
    }

    fn range(&self, from: i64, end: i64, bytes_max: usize) -> Pull {
        let count = self.sizes.step.min(self.fitting(bytes_max)).min(end - from);
        Pull {
            from,
            until: from + count,
            count,
            bytes: count as usize * self.sizes.message_bytes(),
        }
    }

    fn fitting(&self, bytes_max: usize) -> i64 {
        i64::try_from(bytes_max / self.sizes.message_bytes()).unwrap_or(i64::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 512 << 10;

    /// Reads `total` messages of 1 KiB with 32 MiB in flight. Returns the round trips and the transferred messages.
    fn read(total: i64, per_response: i64) -> (u32, i64) {
        let mut window = Window::new(0, total, Sizes::default());
        let mut next = 0;
        let mut trips = 0;
        let mut transferred = 0;
        let mut pulls = Vec::<Pull>::new();
        while next < total {
            let mut bytes: usize = pulls.iter().map(|it| it.bytes).sum();
            while let Some(pull) = window.next_range(BYTES_MAX).filter(|_| bytes < 32 << 20) {
                window.sent(pull);
                bytes += pull.bytes;
                pulls.push(pull);
            }
            trips += 1;
            for pull in std::mem::take(&mut pulls) {
                let count = pull.count.min(per_response).min(total - pull.from);
                let until = pull.from + count;
                transferred += count;
                window.learn(pull, Extent { until, bytes: count as usize * 1024 });
                pulls.extend(window.insert(pull, until, pull.from..until, BYTES_MAX));
            }
            while let Some(range) = window.pop() {
                assert!(range.contains(&next));
                next = range.end;
            }
        }
        (trips, transferred)
    }

    #[test]
    fn the_round_trips_of_a_backlog_do_not_depend_on_the_limits_of_the_broker() {
        let total = 10 * 32 * 1024;
        for per_response in [1, 8, 32, 256, 1024] {
            let (trips, transferred) = read(total, per_response);
            assert!(trips <= 12, "{trips} round trips with {per_response} messages each");
            assert!(transferred <= total + total / 50, "{transferred} with {per_response}");
        }
    }
}
