//! Counts each topic's incoming messages by type and size, and the outcomes of its transactions.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use telemetry::{Counter, Histogram};

use super::fetched::Fetched;
use super::names::{self, SIZES};

/// The type of a message, as producers know it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MessageType {
    #[default]
    Normal,
    Fifo,
    Delay,
    Transaction,
}

impl MessageType {
    pub const ALL: [Self; 4] = [Self::Normal, Self::Fifo, Self::Delay, Self::Transaction];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Fifo => "fifo",
            Self::Delay => "delay",
            Self::Transaction => "transaction",
        }
    }
}

/// The traffic of one topic. Most topics see one type of message, so that each is made when it first comes.
#[derive(Debug, Default)]
pub struct Traffic {
    pub sizes: [OnceLock<Box<Histogram>>; MessageType::ALL.len()],
    pub transactions: OnceLock<Box<Transactions>>,
    pub delayed: OnceLock<Box<Delayed>>,
    pub fetched: Fetched,
}

/// Messages that wait for their time.
#[derive(Debug)]
pub struct Delayed {
    pub came: Counter,
    pub delivered: Counter,
    pub waits: Histogram,
    last_sent_ms: AtomicI64,
}

#[derive(Debug)]
pub struct Transactions {
    pub committed: Counter,
    pub rolled_back: Counter,
    pub finished: Histogram,
}

/// Messages of one type that are not counted yet: connections would fight for the counters of a topic over each.
#[derive(Debug, Default)]
pub struct Uncounted {
    of: MessageType,
    counts: [u64; SIZES.len() + 1],
    bytes: u64,
}

impl Uncounted {
    /// Keeps a message for later; what is kept of another type goes to `traffic` first.
    #[inline]
    pub fn add(&mut self, traffic: &Traffic, of: MessageType, messages: u64, bytes: u64) {
        if self.of != of {
            self.count(traffic);
            self.of = of;
        }
        let size = bytes / messages.max(1);
        let class = SIZES.iter().position(|bound| size <= *bound).unwrap_or(SIZES.len());
        self.counts[class] += messages;
        self.bytes += bytes;
    }

    /// Brings the topic's traffic up to date.
    #[inline]
    pub fn count(&mut self, traffic: &Traffic) {
        if self.bytes > 0 {
            traffic.of(self.of).merge(&self.counts, self.bytes);
            (self.counts, self.bytes) = ([0; SIZES.len() + 1], 0);
        }
    }
}

impl Traffic {
    fn of(&self, of: MessageType) -> &Histogram {
        self.sizes[of as usize].get_or_init(|| Box::new(Histogram::of(&names::MESSAGE_SIZE)))
    }

    /// One message entered the topic.
    #[inline]
    pub fn add(&self, of: MessageType, bytes: u64) {
        self.of(of).observe(bytes);
    }

    fn delayed(&self) -> &Delayed {
        self.delayed.get_or_init(|| {
            Box::new(Delayed {
                came: Counter::new(),
                delivered: Counter::new(),
                waits: Histogram::of(&names::DELAY),
                last_sent_ms: AtomicI64::new(0),
            })
        })
    }

    /// A message has begun to wait for its time, so long from when it was sent.
    pub fn waits(&self, stored_ms: i64, wait_ms: i64) {
        let delayed = self.delayed();
        delayed.came.add(1);
        delayed.last_sent_ms.store(stored_ms, Ordering::Relaxed);
        delayed.waits.observe(u64::try_from(wait_ms / 1000).unwrap_or(0));
    }

    /// When the last delayed message was sent, if one was since the broker started.
    pub fn last_delayed_ms(&self) -> Option<i64> {
        Some(self.delayed.get()?.last_sent_ms.load(Ordering::Relaxed)).filter(|it| *it > 0)
    }

    /// The time of a message has come.
    pub fn delivered(&self) {
        self.delayed().delivered.add(1);
    }

    /// A transaction has ended, so long after its half message came.
    pub fn finished(&self, committed: bool, after_ms: i64) {
        let transactions = self.transactions.get_or_init(|| {
            Box::new(Transactions {
                committed: Counter::new(),
                rolled_back: Counter::new(),
                finished: Histogram::of(&names::FINISH_TIME),
            })
        });
        if committed {
            transactions.committed.add(1);
        } else {
            transactions.rolled_back.add(1);
        }
        transactions.finished.observe(u64::try_from(after_ms).unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_by_type_and_size() {
        let traffic = Traffic::default();
        let mut uncounted = Uncounted::default();
        uncounted.add(&traffic, MessageType::Normal, 1, 100);
        uncounted.add(&traffic, MessageType::Normal, 10, 50_000);
        assert!(traffic.sizes[0].get().is_none(), "nothing is shared yet");
        uncounted.add(&traffic, MessageType::Fifo, 1, 5_000_000);
        assert_eq!(traffic.of(MessageType::Normal).read(), (vec![1, 0, 10, 0, 0, 0, 0], 50_100));
        uncounted.count(&traffic);
        uncounted.count(&traffic);
        assert_eq!(traffic.of(MessageType::Fifo).read(), (vec![0, 0, 0, 0, 0, 0, 1], 5_000_000));
    }
}
