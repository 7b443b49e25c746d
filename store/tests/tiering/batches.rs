//! Kafka's batches in the object store.

use super::*;
use crate::common::mixed::{Mixed, ROUND, TOPIC};

#[test]
fn batches_stay_whole_through_an_upload_a_rewrite_a_restore_and_a_purge() {
    let [dir, remote, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let hands = Hands::new();
    let open = |root: &Path| {
        let tier = Some(Settings { delete_interval_ms: 1, ..settings(remote.path()) });
        open_when_free(&Config { clock: hands.clock(), tier, ..config(root) })
    };

    let store = open(dir.path());
    let mut mixed = Mixed::default();
    mixed.fill(&store, 40);
    for _ in 0..20 {
        send(&store, "busy", 0, &[b'x'; 10_000]);
    }
    upload(&store);
    assert!(delete_local(&store) > 5);
    mixed.assert_whole(&store, 0);
    mixed.assert_found_by_id(&store, 0);

    // The objects lose the other topic.
    store.delete_topic("busy", NOW).unwrap();
    store.flush().unwrap();
    hands.set(NOW + 1000);
    let bytes_max = mixed.batch_bytes * 12 / 10 + 3 * (64 << 10);
    wait_for(|| store.tier_stats().unwrap().object_bytes < bytes_max, &store);
    mixed.assert_whole(&store, 0);
    mixed.assert_found_by_id(&store, 0);

    let inside = 7 * ROUND + 30;
    store.set_purged(store.queue(TOPIC, 0).unwrap(), inside as i64);
    mixed.assert_whole(&store, inside);
    drop(store);

    let root = restored.path();
    restore(root, &root.join("commitlog"), &Directory::new(remote.path()), None, |_| ()).unwrap();
    let store = open(root);
    assert!(bodies(&store, TOPIC, 0, 0) == mixed.bodies);
}
