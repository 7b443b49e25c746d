//! Random sends, purges, deletions, cleanups and crashes, against a list of the messages that must exist.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{
    LATER, Sent, Site, UNTIL_PURGED, assert_found_by_id, assert_has, clean, purge, try_send,
};
use crate::common::NOW;

const TOPICS: [&str; 3] = ["a", "b", "c"];

/// The messages of a topic that are not purged, and the offset before which the others are.
#[derive(Default)]
struct Topic {
    messages: Vec<Sent>,
    purged: i64,
}

#[test]
fn every_message_that_is_not_purged_exists_after_every_step() {
    let seed = rand::rng().random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);

    let site = Site::new(&TOPICS.map(|topic| (topic, UNTIL_PURGED)));
    let mut store = site.open();
    let mut model = BTreeMap::from(TOPICS.map(|topic| (topic, Topic::default())));
    for step in 0..150 {
        let name = TOPICS[random.random_range(0..TOPICS.len())];
        let topic = model.get_mut(name).unwrap();
        let time_ms = NOW - 1000 + step;

        match random.random_range(0..20) {
            0..10 => {
                for _ in 0..random.random_range(1..20) {
                    topic.messages.push(
                        try_send(&store, name, random.random_range(20..4000), time_ms).unwrap(),
                    );
                }
            }
            10..13 => {
                let count = random.random_range(0..=topic.messages.len());
                let last = topic.messages.drain(..count).next_back();
                topic.purged = last.map_or(topic.purged, |last| last.offset + 1);
                purge(&store, name, topic.purged);
            }
            13 => {
                store.delete_topic(name, time_ms).unwrap();
                *topic = Topic::default();
            }
            14..16 => clean(&store, NOW),
            16..18 => clean(&store, LATER),
            _ => {
                drop(store);
                store = site.open();
                // A broker restores the purges from its state.
                model.iter().for_each(|(name, topic)| purge(&store, name, topic.purged));
            }
        }

        for (name, topic) in &model {
            assert_has(&store, name, &topic.messages);
            assert_found_by_id(&store, &topic.messages);
        }
    }
}
