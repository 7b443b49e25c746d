//! A queue knows which of its offsets may be in Kafka batches, also when they have left the log.

use store::{Batch, Store};

use super::{LATER, NOW, Site, UNTIL_PURGED, clean, fill, purge};
use crate::batch_entries::{open_raised, push_batch};

#[test]
fn the_offsets_of_batches_are_known_after_a_restart_and_assumed_after_a_rebuild() {
    let site = Site::new(&[("mixed", UNTIL_PURGED), ("plain", UNTIL_PURGED)]);
    let known = |store: &Store| {
        ["mixed", "plain"].map(|topic| store.kafka_batches(store.queue(topic, 0).unwrap()))
    };

    let store = open_raised(site.config());
    let mut batch = Batch::new();
    push_batch(&store, &mut batch, store.queue("mixed", 0).unwrap(), 10);
    store.append(&mut batch, NOW).unwrap();
    fill(&store, ["mixed", "plain"], 20);
    clean(&store, LATER);
    assert!(store.local_min_offset(store.queue("mixed", 0).unwrap()) > 10);
    assert_eq!(known(&store), [0..10, 0..0]);

    drop(store);
    let store = site.open();
    assert_eq!(known(&store), [0..10, 0..0]);
    purge(&store, "mixed", 4);
    assert_eq!(known(&store)[0], 4..10);
    purge(&store, "mixed", 10);
    assert!(known(&store)[0].is_empty());

    drop(store);
    std::fs::remove_dir_all(site.root().join("ferromq")).unwrap();
    let store = site.open();
    let outside_the_log = 0..store.local_min_offset(store.queue("mixed", 0).unwrap());
    assert_eq!(known(&store)[0], outside_the_log);

    store.delete_topic("mixed", NOW).unwrap();
    fill(&store, ["mixed"], 1);
    assert!(known(&store)[0].is_empty());
}
