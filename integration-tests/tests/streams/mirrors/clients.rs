//! The official Java client at a site, and comparisons of what two sites store.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::mirrors::harness::{Site, Stored};
use integration_tests::load::{Consumer, Producer};

/// The round trip of a link between two regions.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(100);

impl Site {
    pub(crate) fn producer(&self, topic: &str, flags: &str) -> Producer {
        Producer::start(self.nameserver, topic, &self.signed(flags))
    }

    /// A consumer with the client's default start, which skips the messages of a queue without an offset.
    pub(crate) fn consumer(&self, topic: &str, group: &str, flags: &str) -> Consumer {
        Consumer::start(
            self.nameserver,
            topic,
            group,
            &self.signed(&format!("{flags} --from-last")),
        )
    }

    /// Creates a topic, and groups that start at its beginning.
    pub(crate) fn create_consumed_topic(&self, topic: &str, queues: i32, groups: &[&str]) {
        self.create_topic(topic, queues);
        for group in groups {
            self.create_group(group);
            (0..self.queues(topic).len()).for_each(|queue| self.commit(group, topic, queue, 0));
        }
    }

    /// The offset of a group in each queue, or -1.
    pub(crate) fn offsets(&self, group: &str, topic: &str) -> Vec<i64> {
        let queues = 0..self.queues(topic).len();
        queues.map(|queue| self.offset(group, topic, queue).unwrap_or(-1)).collect()
    }

    pub(crate) fn ends(&self, topic: &str) -> Vec<i64> {
        (0..self.queues(topic).len()).map(|queue| self.end(topic, queue)).collect()
    }

    /// Waits until a group has at least these offsets, and returns its offsets.
    #[track_caller]
    pub(crate) fn wait_for_offsets(&self, group: &str, topic: &str, least: &[i64]) -> Vec<i64> {
        self.wait(&format!("the offsets {least:?} of {group}"), || {
            Some(self.offsets(group, topic)).filter(|offsets| reaches(offsets, least))
        })
    }

    /// Waits until each queue is at least as long as it is at `source` now.
    #[track_caller]
    pub(crate) fn wait_for_copies(&self, source: &Site, topic: &str) {
        let least = source.ends(topic);
        self.wait(&format!("copies up to {least:?}"), || {
            reaches(&self.ends(topic), &least).then_some(())
        });
    }

    /// Waits until a mirror has seen the end of its source and has nothing to copy.
    #[track_caller]
    pub(crate) fn wait_for_no_lag(&self, mirror: &str) {
        self.wait_for_status(mirror, |status| {
            status["state"] == "copying"
                && status["isLagCurrent"] == true
                && status["lagMessages"] == 0
        });
    }

    fn signed(&self, flags: &str) -> String {
        let Some(user) = &self.user else { return flags.to_owned() };
        let key = &user.access_key;
        let secret = user.secret.reveal();
        format!("{flags} FERROMQ_ACCESS_KEY={key} FERROMQ_SECRET_KEY={secret}")
    }
}

fn reaches(offsets: &[i64], least: &[i64]) -> bool {
    offsets.len() >= least.len() && offsets.iter().zip(least).all(|(offset, least)| offset >= least)
}

/// The number in a message of the Java producer.
pub(crate) fn number(message: &Stored) -> u64 {
    message.text().trim_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap()
}

pub(crate) fn stored_numbers(queues: &[Vec<Stored>]) -> BTreeSet<u64> {
    queues.iter().flatten().map(number).collect()
}

/// Checks that each queue of the target has exactly the messages of the source's queue, in their order.
#[track_caller]
pub(crate) fn assert_same_queues(source: &[Vec<Stored>], target: &[Vec<Stored>]) {
    let kept = |message: &Stored| {
        let [id, keys] = ["UNIQ_KEY", "KEYS"].map(|name| message.properties.get(name).cloned());
        // A copy that reaches RocketMQ in a batch has its own born time in this property.
        let born_ms = message.property("BORN_TIMESTAMP").map(|text| text.parse().unwrap());
        (message.text(), id, keys, born_ms.unwrap_or(message.born_ms))
    };
    for (queue, originals) in source.iter().enumerate() {
        for (original, copy) in originals.iter().zip(&target[queue]) {
            assert_eq!(kept(original), kept(copy), "queue {queue}, offset {}", original.offset);
        }
        assert_eq!(originals.len(), target[queue].len(), "the length of queue {queue}");
    }
    assert!(target[source.len()..].iter().all(Vec::is_empty), "a further queue has messages");
}

/// Removes the repetitions that a mirror into RocketMQ may cause, and keeps each first copy.
pub(crate) fn first_copies(mut queues: Vec<Vec<Stored>>) -> Vec<Vec<Stored>> {
    for queue in &mut queues {
        let mut seen = BTreeSet::new();
        queue.retain(|copy| {
            copy.property("MIRROR_FROM").is_none_or(|it| seen.insert(it.to_owned()))
        });
    }
    queues
}
