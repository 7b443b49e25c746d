//! The checker: compares the messages that arrive on a path with the messages that its producer has sent.
//!
//! A ledger remembers only the messages that have not arrived yet, and none for longer than its deadline.

use std::collections::BTreeMap;

/// What a path promises, besides delivering every acknowledged message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Promise {
    /// First deliveries keep the order of the sends. The producer must send one message at a time.
    pub(crate) ordered: bool,
    pub(crate) exactly_once: bool,
    /// How long after its due time a message may arrive.
    pub(crate) deadline_ms: i64,
}

/// What a message says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Stamp {
    /// Counts the sends of one producer. A failed send is not repeated.
    pub(crate) number: u64,
    /// The time of the send, or the delivery time of a delayed message.
    pub(crate) due_ms: i64,
    /// Whether the producer rolls the transaction back.
    pub(crate) rolled_back: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("the acknowledged message {0} has not arrived")]
    Lost(u64),
    #[error(
        "message {arrived} arrived before the acknowledged message {missing}, which is lost or reordered"
    )]
    Overtaken { missing: u64, arrived: u64 },
    #[error("message {0} arrived twice")]
    Duplicate(u64),
    #[error("message {0} arrived, but was never sent")]
    NeverSent(u64),
    #[error("message {0} arrived, but was rolled back")]
    RolledBack(u64),
    #[error("message {number} arrived {ms} ms early")]
    Early { number: u64, ms: i64 },
    #[error("message {number} arrived {ms} ms after its due time")]
    Late { number: u64, ms: i64 },
    #[error("message {number} has moved from {places}")]
    Moved { number: u64, places: String },
    #[error("message {0} has not got its first receipt")]
    NewReceipt(u64),
    #[error("message {number} went to the client {client}, which is in another lane")]
    OtherLane { number: u64, client: &'static str },
    #[error("a Kafka client has failed: {0}")]
    Kafka(String),
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
    pub(crate) rolled_back: u64,
    pub(crate) arrived: u64,
    pub(crate) duplicates: u64,
    pub(crate) longest_delay_ms: i64,
}

/// The messages of one producer on one path.
#[derive(Debug, Clone)]
pub(crate) struct Ledger {
    pub(crate) promise: Promise,
    /// The order holds among the numbers that have the same remainder by this one.
    pub(crate) message_groups: u64,
    /// The due times of acknowledged messages, which must arrive.
    owed: BTreeMap<u64, i64>,
    /// The due times of sends without a successful answer. These can arrive once, and in any order.
    unconfirmed: BTreeMap<u64, i64>,
    last_sent: u64,
    pub(crate) counts: Counts,
}

impl Ledger {
    pub(crate) fn new(promise: Promise) -> Self {
        let (owed, unconfirmed) = Default::default();
        Self {
            promise,
            message_groups: 1,
            owed,
            unconfirmed,
            last_sent: 0,
            counts: Counts::default(),
        }
    }

    /// Call this before the send, because the message can arrive before the answer.
    pub(crate) fn send(&mut self, stamp: Stamp) {
        self.last_sent = stamp.number;
        self.counts.sent += 1;
        if !stamp.rolled_back {
            self.unconfirmed.insert(stamp.number, stamp.due_ms);
        }
    }

    pub(crate) fn acknowledge(&mut self, stamp: Stamp) {
        self.counts.acknowledged += 1;
        self.counts.rolled_back += u64::from(stamp.rolled_back);
        self.owed.extend(self.unconfirmed.remove_entry(&stamp.number));
    }

    pub(crate) fn arrive(&mut self, stamp: Stamp, now_ms: i64) -> Result<(), Violation> {
        let number = stamp.number;
        let delay_ms = now_ms - stamp.due_ms;
        if number > self.last_sent {
            return Err(Violation::NeverSent(number));
        } else if stamp.rolled_back {
            return Err(Violation::RolledBack(number));
        } else if delay_ms < 0 {
            return Err(Violation::Early { number, ms: -delay_ms });
        } else if delay_ms > self.promise.deadline_ms {
            return Err(Violation::Late { number, ms: delay_ms });
        }
        if self.owed.remove(&number).or_else(|| self.unconfirmed.remove(&number)).is_none() {
            self.counts.duplicates += 1;
            return if self.promise.exactly_once {
                Err(Violation::Duplicate(number))
            } else {
                Ok(())
            };
        }
        self.counts.arrived += 1;
        self.counts.longest_delay_ms = self.counts.longest_delay_ms.max(delay_ms);
        let mut earlier = self.owed.range(..number).map(|(missing, _)| *missing);
        match earlier.find(|missing| (number - missing).is_multiple_of(self.message_groups)) {
            Some(missing) if self.promise.ordered => {
                Err(Violation::Overtaken { missing, arrived: number })
            }
            _ => Ok(()),
        }
    }

    /// Fails if an acknowledged message has missed the deadline, and forgets the failed sends of that age.
    pub(crate) fn expire(&mut self, now_ms: i64) -> Result<(), Violation> {
        let oldest_ms = now_ms - self.promise.deadline_ms;
        self.unconfirmed.retain(|_, due_ms| *due_ms >= oldest_ms);
        let overdue = self.owed.iter().find(|(_, due_ms)| **due_ms < oldest_ms);
        overdue.map_or(Ok(()), |(number, _)| Err(Violation::Lost(*number)))
    }

    /// The number of acknowledged messages that have not arrived yet.
    pub(crate) fn owed(&self) -> usize {
        self.owed.len()
    }

    /// The numbers and the due times of these messages.
    pub(crate) fn owed_messages(&self) -> impl Iterator<Item = (u64, i64)> {
        self.owed.iter().map(|(number, due_ms)| (*number, *due_ms))
    }

    /// The selected messages need not arrive any more, but they still can.
    pub(crate) fn excuse(&mut self, is_selected: impl Fn(u64, i64) -> bool) {
        let is_excused = |(number, due_ms): &(u64, i64)| is_selected(*number, *due_ms);
        let (excused, owed): (BTreeMap<_, _>, _) = self.owed_messages().partition(is_excused);
        self.owed = owed;
        self.unconfirmed.extend(excused);
    }

    /// The message must arrive, even if it has arrived before.
    pub(crate) fn owe(&mut self, stamp: Stamp) {
        self.unconfirmed.remove(&stamp.number);
        self.owed.insert(stamp.number, stamp.due_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::Violation::*;
    use super::*;

    const STRICT: Promise = Promise { ordered: true, exactly_once: true, deadline_ms: 1000 };
    const ORDERED: Promise = Promise { exactly_once: false, ..STRICT };
    const ANY_ORDER: Promise = Promise { ordered: false, ..ORDERED };

    fn stamp(number: u64) -> Stamp {
        Stamp { number, due_ms: 100, rolled_back: number == 5 }
    }

    /// Messages 1, 2 and 4 are acknowledged, the send of 3 fails, and 5 is rolled back.
    fn check(promise: Promise, arrivals: &[u64], now_ms: i64) -> Result<(), Violation> {
        let mut ledger = Ledger::new(promise);
        for number in 1..=5 {
            ledger.send(stamp(number));
            if number != 3 {
                ledger.acknowledge(stamp(number));
            }
        }
        arrivals.iter().try_for_each(|number| ledger.arrive(stamp(*number), now_ms))?;
        ledger.expire(2000)
    }

    #[test]
    fn loss_reordering_and_forbidden_messages_are_detected() {
        let cases: [(Promise, &[u64], _); 14] = [
            (STRICT, &[1, 2, 4], Ok(())),
            (STRICT, &[1, 2, 3, 4], Ok(())),
            (STRICT, &[1, 2, 4, 3], Ok(())),
            (STRICT, &[1, 2], Err(Lost(4))),
            (STRICT, &[1, 4], Err(Overtaken { missing: 2, arrived: 4 })),
            (STRICT, &[2, 1, 4], Err(Overtaken { missing: 1, arrived: 2 })),
            (STRICT, &[1, 2, 2, 4], Err(Duplicate(2))),
            (STRICT, &[1, 2, 3, 4, 3], Err(Duplicate(3))),
            (ORDERED, &[1, 2, 1, 2, 4], Ok(())),
            (ORDERED, &[1, 1, 4, 2], Err(Overtaken { missing: 2, arrived: 4 })),
            (ANY_ORDER, &[4, 1, 4, 2], Ok(())),
            (ANY_ORDER, &[4, 1, 1], Err(Lost(2))),
            (ANY_ORDER, &[1, 2, 4, 5], Err(RolledBack(5))),
            (ANY_ORDER, &[1, 2, 4, 6], Err(NeverSent(6))),
        ];
        for (promise, arrivals, expected) in cases {
            assert_eq!(check(promise, arrivals, 100), expected, "{promise:?} {arrivals:?}");
        }
    }

    #[test]
    fn a_message_arrives_between_its_due_time_and_the_deadline() {
        assert_eq!(check(ANY_ORDER, &[1], 99), Err(Early { number: 1, ms: 1 }));
        assert_eq!(check(ANY_ORDER, &[1], 1101), Err(Late { number: 1, ms: 1001 }));
    }

    #[test]
    fn the_ledger_does_not_grow() {
        let mut ledger = Ledger::new(STRICT);
        for number in 1..100_000 {
            let stamp = Stamp { number, due_ms: number as i64 * 100, rolled_back: false };
            ledger.send(stamp);
            // Every other send fails. The others arrive before their answers.
            if number % 2 == 0 {
                ledger.arrive(stamp, stamp.due_ms).unwrap();
                ledger.acknowledge(stamp);
            }
            ledger.expire(stamp.due_ms).unwrap();
            assert!(ledger.owed() == 0 && ledger.unconfirmed.len() <= 6);
        }
    }
}
