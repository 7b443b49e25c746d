//! The model: the messages that each reader must receive, and the losses and repeats that operations have allowed.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use remoting::clock;

use crate::kafka::Producer;
use crate::sequences::deliveries::Delivery;
use crate::sequences::kinds::{Kind, Reader, Sending};
use crate::soak::ledger::{Ledger, Promise, Stamp, Violation};

/// The number of keys in a compacted topic.
pub(crate) const KEYS: u64 = 8;

/// The messages of one topic. They are numbered from 1.
#[derive(Debug, Clone)]
pub(crate) struct Topic {
    pub(crate) kind: &'static Kind,
    pub(crate) stamps: Vec<Stamp>,
    /// The messages up to this number had been sent at the last complete check.
    pub(crate) checked: u64,
    /// The messages up to this number were sent before the mirror got its present direction.
    pub(crate) before_mirror: u64,
    /// The messages up to this number were sent before the last removal of messages or queues.
    pub(crate) before_removal: u64,
    pub(crate) open_transactions: Vec<Transaction>,
    pub(crate) paths: Vec<Path>,
    pub(crate) kafka: KafkaState,
    /// The offset in the receipt of each send that the topic's deduplication window must know.
    pub(crate) receipts: BTreeMap<u64, i64>,
    /// The place of each message of a topic with its own retention.
    places: BTreeMap<u64, Place>,
}

/// The position of a message at the active site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) broker: String,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
}

/// The state of a topic's Kafka clients. They start again at another site, and in a topic that is created again.
#[derive(Debug, Clone, Default)]
pub(crate) struct KafkaState {
    pub(crate) producer: Producer,
    /// The batch that is not confirmed yet, with its partition.
    pub(crate) pending: Option<(Vec<Stamp>, i32)>,
    /// The records of the open transaction.
    pub(crate) open: Vec<Stamp>,
    pub(crate) is_ending: bool,
    pub(crate) transactions: u64,
    /// The partition and the offset of each record.
    pub(crate) places: BTreeMap<u64, (i32, i64)>,
    pub(crate) failure: Option<String>,
}

impl KafkaState {
    fn new(kind: &Kind) -> Self {
        let id = (kind.sending == Sending::Transactional).then_some(kind.name);
        Self { producer: Producer::new(kind.name, id), ..Self::default() }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Transaction {
    pub(crate) stamp: Stamp,
    pub(crate) end_ms: i64,
    pub(crate) broker: String,
    pub(crate) id: String,
    pub(crate) queue_offset: i64,
    pub(crate) log_offset: i64,
}

/// The messages of a topic for one reader.
#[derive(Debug, Clone)]
pub(crate) struct Path {
    pub(crate) name: &'static str,
    pub(crate) reader: Reader,
    /// The client id of a group that pops. Each instance of a broadcasting group has its own path.
    pub(crate) client: &'static str,
    /// The time of an instance's first connection to the active site.
    pub(crate) connected_ms: i64,
    /// The broker groups that must have the position of an instance.
    pub(crate) joined: BTreeSet<String>,
    /// The deliveries that must be recorded.
    pub(crate) received: Vec<Delivery>,
    /// A reader that is checked by its contents has no arrivals here; each check uses a copy.
    pub(crate) ledger: Ledger,
    /// Retries and open transactions, with the time at which they should arrive.
    pub(crate) waiting: BTreeMap<u64, i64>,
    /// The messages whose first delivery the reader has refused.
    pub(crate) failed: BTreeSet<u64>,
    pub(crate) dead: BTreeSet<u64>,
    /// These messages may arrive any number of times, and before the time of their retry.
    pub(crate) repeatable: BTreeSet<u64>,
    /// The messages that a reset has asked for again since the last complete check.
    pub(crate) rewound: BTreeSet<u64>,
    /// The site and the delivery id of each event that the target of a rule has accepted.
    pub(crate) deliveries: BTreeMap<u64, (usize, String)>,
    /// The events up to this number were sent before a failover. Both sites may have processed them.
    pub(crate) before_failover: u64,
    /// The failovers that have reported that the standby had no copy of this flow's state yet.
    pub(crate) lost_states: usize,
}

impl Topic {
    pub(crate) fn new(kind: &'static Kind) -> Self {
        let paths = kind.readers.iter().flat_map(|&(name, reader)| {
            kind.clients().iter().map(move |client| Path::new(kind, name, reader, client))
        });
        let stamps = Vec::new();
        let open_transactions = Vec::new();
        let paths = paths.collect();
        Self {
            kind,
            stamps,
            checked: 0,
            before_mirror: 0,
            before_removal: 0,
            open_transactions,
            paths,
            kafka: KafkaState::new(kind),
            receipts: BTreeMap::new(),
            places: BTreeMap::new(),
        }
    }

    /// The topic has other queues now, because it was created again or the clients use the other site.
    pub(crate) fn restart(&mut self) {
        self.places.clear();
        self.receipts.clear();
        for path in &mut self.paths {
            path.joined.clear();
            path.received.clear();
        }
        self.kafka =
            KafkaState { failure: self.kafka.failure.take(), ..KafkaState::new(self.kind) };
    }

    /// The clients use the other site, where each instance of a broadcasting group is new.
    pub(crate) fn switch(&mut self, now_ms: i64) {
        let count = self.count();
        for path in self.paths.iter_mut().filter(|_| self.kind.broadcasts()) {
            path.connected_ms = now_ms;
            path.ledger.excuse(|_, _| true);
            // An instance that returns to a site finds its old position there.
            if self.before_mirror > 0 {
                path.repeatable.extend(1..=count);
            }
        }
        self.before_mirror = count;
        self.restart();
    }

    /// A broker has crashed, or was copied while it ran. The newest records of deliveries were not in its log.
    pub(crate) fn allow_unrecorded(&mut self) {
        self.paths.iter_mut().for_each(|path| path.received.retain(|it| it.is_checked));
    }

    /// Notes the place of a message, which must be the known one. Only a static topic keeps it on another broker group.
    pub(crate) fn locate(&mut self, number: u64, place: Place) -> Result<(), Violation> {
        let Some(known) = self.places.insert(number, place.clone()) else { return Ok(()) };

        let must_stay = self.kind.is_static() || known.broker == place.broker;
        if must_stay && (known.queue_id, known.offset) != (place.queue_id, place.offset) {
            return Err(Violation::Moved { number, places: format!("{known:?} to {place:?}") });
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> u64 {
        self.stamps.len() as u64
    }

    pub(crate) fn send(&mut self, stamp: Stamp) {
        self.stamps.push(stamp);
        self.paths.iter_mut().for_each(|path| path.ledger.send(stamp));
    }

    pub(crate) fn acknowledge(&mut self, stamp: Stamp) {
        for path in &mut self.paths {
            if self.kind.sending == Sending::Keyed {
                path.ledger.excuse(|number, _| number % KEYS == stamp.number % KEYS);
            }
            let has_pattern = path.reader == Reader::Archive { has_pattern: true };
            if !has_pattern || stamp.number.is_multiple_of(2) {
                path.ledger.acknowledge(stamp);
            }
        }
    }

    /// Everything that was due has arrived, so an earlier change of the queues can affect the order only through a retry.
    pub(crate) fn finish_check(&mut self) {
        self.checked = self.kafka.open.first().map_or_else(|| self.count(), |it| it.number - 1);
        for path in &mut self.paths {
            path.rewound.clear();
            path.ledger.promise.ordered |=
                self.kind.sending == Sending::Ordered && path.overdue(i64::MAX).is_empty();
        }
    }

    pub(crate) fn allow_reordering(&mut self) {
        self.paths.iter_mut().for_each(|path| path.ledger.promise.ordered = false);
    }

    /// Consumer groups may receive all earlier messages again. Rules and flows keep their guarantees.
    pub(crate) fn allow_repeats(&mut self) {
        let count = self.count();
        for path in self.paths.iter_mut().filter(|path| path.is_group()) {
            path.repeatable.extend(1..=count);
        }
    }

    /// The selected readers may lose the messages that are in the topic's queues now.
    pub(crate) fn allow_removal(&mut self, now_ms: i64, is_selected: impl Fn(&Path) -> bool) {
        let checked = self.checked;
        self.before_removal = self.count();
        for path in self.paths.iter_mut().filter(|path| is_selected(path)) {
            let reader = path.reader;
            let waiting = &path.waiting;
            path.ledger.excuse(|number, due_ms| match reader {
                Reader::Stored | Reader::Archive { has_pattern: false } => true,
                Reader::Flow { .. } | Reader::Archive { has_pattern: true } => number > checked,
                // The retry of a pop stays in its queue. All other retries are copies.
                Reader::Pop => due_ms <= now_ms,
                Reader::Pull { .. } | Reader::Rule => {
                    due_ms <= now_ms && !waiting.contains_key(&number)
                }
            });
        }
    }

    /// The deletion of the topic has cancelled its open transactions, and the retries that were not due.
    pub(crate) fn cancel_waiting(&mut self) {
        for path in self.paths.iter_mut().filter(|path| path.is_group()) {
            let waiting = &path.waiting;
            path.ledger.excuse(|number, _| waiting.contains_key(&number));
        }
    }

    /// A failover loses the messages since the last check that are not among the `copied` ones, and can repeat any message.
    pub(crate) fn fail_over(&mut self, copied: &[u64]) {
        let checked = self.checked;
        let count = self.count();
        let open: Vec<_> = self.open_transactions.drain(..).map(|it| it.stamp.number).collect();
        self.allow_repeats();
        self.allow_reordering();
        for path in &mut self.paths {
            let rewound = &path.rewound;
            path.ledger.excuse(|number, _| {
                let is_uncopied = number > checked && !copied.contains(&number);
                is_uncopied || open.contains(&number) || rewound.contains(&number)
            });
            // The dead letters of the group are not awaited by a check of the standby.
            path.dead.clear();
            path.before_failover = count;
            if matches!(path.reader, Reader::Flow { .. }) {
                path.repeatable.extend(1..=count);
            }
        }
    }
}

impl Path {
    fn new(kind: &Kind, name: &'static str, reader: Reader, client: &'static str) -> Self {
        let ordered = kind.sending == Sending::Ordered;
        let promise = Promise { ordered, exactly_once: true, deadline_ms: i64::MAX };
        let (waiting, failed, dead, repeatable, rewound, deliveries) = Default::default();
        let mut ledger = Ledger::new(promise);
        ledger.message_groups = kind.message_groups();
        let before_failover = 0;
        Self {
            name,
            reader,
            client,
            connected_ms: clock::now_ms(),
            joined: BTreeSet::new(),
            received: Vec::new(),
            ledger,
            waiting,
            failed,
            dead,
            repeatable,
            rewound,
            deliveries,
            before_failover,
            lost_states: 0,
        }
    }

    pub(crate) fn is_group(&self) -> bool {
        matches!(self.reader, Reader::Pull { .. } | Reader::Pop)
    }

    pub(crate) fn arrive(&mut self, stamp: Stamp, now_ms: i64) -> Result<(), Violation> {
        let number = stamp.number;
        let early_ms = self.waiting.remove(&number).map_or(0, |due_ms| due_ms - now_ms);
        let is_repeatable = self.repeatable.contains(&number);
        match self.ledger.arrive(stamp, now_ms) {
            Err(Violation::Duplicate(_)) if is_repeatable => Ok(()),
            Ok(()) if early_ms > 0 && !is_repeatable => {
                Err(Violation::Early { number, ms: early_ms })
            }
            outcome => outcome,
        }
    }

    /// A rule may repeat a delivery with the same id. Only after a failover may the other site do that.
    pub(crate) fn deliver(&mut self, stamp: Stamp, by: (usize, String), now_ms: i64) -> Result<()> {
        let number = stamp.number;
        let Some(first) = self.deliveries.get(&number) else {
            self.deliveries.insert(number, by);
            return Ok(self.arrive(stamp, now_ms)?);
        };
        ensure!(
            first.1 == by.1 && (first.0 == by.0 || number <= self.before_failover),
            "event {number} was delivered twice, with the sites and delivery ids {first:?} and {by:?}"
        );
        Ok(())
    }

    /// The acknowledged messages that should have arrived by a time.
    pub(crate) fn overdue(&self, time_ms: i64) -> Vec<u64> {
        let owed = self.ledger.owed_messages();
        let due =
            owed.filter(|(number, due_ms)| self.waiting.get(number).unwrap_or(due_ms) <= &time_ms);
        due.map(|(number, _)| number).collect()
    }
}

pub(crate) fn stamp(stamps: &[Stamp], number: u64) -> Result<Stamp, Violation> {
    stamps.get((number as usize).wrapping_sub(1)).copied().ok_or(Violation::NeverSent(number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sequences::kinds::KINDS;

    /// A topic with four acknowledged messages, of which the first two were sent before the last check.
    fn topic(name: &str) -> Topic {
        let mut topic = Topic::new(KINDS.iter().find(|it| it.name == name).unwrap());
        for number in 1..=4 {
            let stamp = Stamp { number, due_ms: 0, rolled_back: false };
            topic.send(stamp);
            topic.acknowledge(stamp);
        }
        topic.checked = 2;
        topic
    }

    #[test]
    fn a_removal_excuses_only_the_messages_that_a_reader_has_in_the_topic() {
        let cases: [(&str, &[u64]); 6] = [
            ("pulled", &[1]),
            ("popped", &[]),
            ("rule", &[1]),
            ("flow", &[1, 2]),
            ("archive", &[]),
            ("pattern-archive", &[2]),
        ];
        for (name, owed) in cases {
            let mut topic = topic(name);
            topic.paths[0].waiting.insert(1, 5);
            topic.allow_removal(0, |_| true);
            assert_eq!(topic.paths[0].overdue(5), owed, "{name}");
        }
    }

    #[test]
    fn only_a_message_of_an_ordinary_topic_gets_another_offset_on_another_broker() {
        for (name, broker, offset, expected) in [
            ("weekly", "a", 5, true),
            ("weekly", "a", 6, false),
            ("weekly", "b", 6, true),
            ("static-yearly", "b", 5, true),
            ("static-yearly", "b", 6, false),
        ] {
            let place = |broker: &str, offset| Place { broker: broker.into(), queue_id: 0, offset };
            let mut topic = topic(name);
            topic.locate(1, place("a", 5)).unwrap();
            assert_eq!(topic.locate(1, place(broker, offset)).is_ok(), expected, "{name} {broker}");
        }
    }

    #[test]
    fn a_failover_excuses_only_recent_messages_that_were_not_copied() {
        let mut topic = topic("pulled");
        topic.fail_over(&[3]);
        assert_eq!(topic.paths[0].overdue(0), [1, 2, 3]);
    }

    #[test]
    fn a_switch_excuses_the_unread_messages_only_of_a_broadcasting_group() {
        let cases: [(&str, &[u64]); 3] =
            [("broadcast", &[]), ("lanes", &[1, 2, 3, 4]), ("deduplicated", &[1, 2, 3, 4])];
        for (name, owed) in cases {
            let mut topic = topic(name);
            topic.switch(0);
            for path in &topic.paths {
                assert_eq!(path.overdue(0), owed, "{name}");
                assert!(path.repeatable.is_empty(), "{name}");
            }
        }
    }

    #[test]
    fn the_other_site_repeats_a_delivery_only_after_a_failover_and_with_the_same_id() {
        let mut topic = topic("rule");
        let deliver = |topic: &mut Topic, site, id: &str| {
            topic.paths[0].deliver(topic.stamps[0], (site, id.to_owned()), 0).is_ok()
        };
        assert!(deliver(&mut topic, 0, "a") && deliver(&mut topic, 0, "a"));
        assert!(!deliver(&mut topic, 1, "a"));
        topic.fail_over(&[]);
        assert!(deliver(&mut topic, 1, "a") && !deliver(&mut topic, 1, "b"));
    }
}
