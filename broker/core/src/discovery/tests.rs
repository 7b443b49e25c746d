use protocol::body::catalog::{EXPIRY_MS, ProducerKind, Sampled, Sent};
use protocol::perm;

use super::memory::Log;
use super::tally::{Labels, Pending, Producer};
use super::*;
use crate::testing::blank;

const HOUR_MS: i64 = 3_600_000;

fn with_topic(root: &std::path::Path) -> std::sync::Arc<Broker> {
    let broker = blank(root);
    broker.create_topic(topics::plain("orders", 1, perm::READ_WRITE)).unwrap();
    broker
}

fn send(broker: &Broker, tag: &str, group: &str, now_ms: i64) {
    let mut pending = Pending::new([127, 0, 0, 1].into());
    let labels = Labels { tag: tag.as_bytes(), ..Labels::default() };
    pending.add("orders", labels, Producer(ProducerKind::Group, group.as_bytes()), 0, 10);
    broker.discovery.stored(&broker.discovery.tallies.here(), &pending, now_ms);
}

fn sent(broker: &Broker, now_ms: i64) -> Vec<Sent> {
    requests::observations(broker, "", now_ms).topics.into_iter().flat_map(|it| it.sent).collect()
}

/// Forgets what is in memory, as a restart does.
fn forget(broker: &Broker) {
    *broker.discovery.table.lock() = Table::default();
    *broker.discovery.log.lock() = Log::default();
}

#[test]
fn steady_traffic_is_written_once_an_hour_and_expires_after_35_days() {
    let root = tempfile::tempdir().unwrap();
    let broker = with_topic(root.path());
    let start_ms = remoting::clock::now_ms();
    let mut writes = 0;
    for period in 0..=720 {
        let now_ms = start_ms + period * 10_000;
        let before = broker.store.appended_position();
        send(&broker, "paid", "shop", now_ms);
        step(&broker, now_ms, false, true);
        writes += usize::from(broker.store.appended_position() != before);
    }
    assert_eq!(writes, 3);
    let last_ms = start_ms + 2 * HOUR_MS;
    let end = broker.store.appended_position();
    step(&broker, last_ms + 24 * HOUR_MS, true, true);
    assert_eq!(broker.store.appended_position(), end, "an idle broker writes nothing");
    forget(&broker);
    assert_eq!(sent(&broker, last_ms + EXPIRY_MS - 1)[0].messages, 721);
    assert_eq!(sent(&broker, last_ms + EXPIRY_MS), []);
}

#[test]
fn types_and_producers_beyond_the_limits_count_as_other_also_after_a_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let broker = with_topic(root.path());
    let now_ms = remoting::clock::now_ms();
    (0..10_000).for_each(|n| send(&broker, &format!("id-{n}"), &format!("p{}", n % 500), now_ms));
    broker.discovery.log.lock().has_failed = true;
    step(&broker, now_ms, false, true);
    forget(&broker);
    let rows = sent(&broker, now_ms);
    assert_eq!(rows.iter().filter(|it| it.type_name.is_some()).count(), 1000);
    assert_eq!(rows.iter().map(|it| it.messages).sum::<u64>(), 10_000);
    let named = rows.iter().filter(|it| it.kind == ProducerKind::Group).map(|it| &it.producer);
    assert!(named.collect::<std::collections::BTreeSet<_>>().len() <= 100);
}

#[test]
fn names_that_differ_in_any_one_byte_are_counted_separately() {
    let root = tempfile::tempdir().unwrap();
    let broker = with_topic(root.path());
    let now_ms = remoting::clock::now_ms();
    let name = |length: usize, at: usize| {
        String::from_iter((0..length).map(|index| if index == at { 'b' } else { 'a' }))
    };
    let names = (0..=20).flat_map(|length| (0..=length).map(move |at| name(length, at)));
    let names = Vec::from_iter(names);
    let mut pending = Pending::new([127, 0, 0, 1].into());
    for tag in names.iter().flat_map(|it| [it, it]) {
        let labels = Labels { tag: tag.as_bytes(), ..Labels::default() };
        pending.add("orders", labels, Producer(ProducerKind::Group, b"shop"), 0, 10);
    }
    broker.discovery.stored(&broker.discovery.tallies.here(), &pending, now_ms);
    let counts = Vec::from_iter(sent(&broker, now_ms).iter().map(|it| it.messages));
    assert_eq!(counts, vec![2; names.len()]);
}

#[test]
fn observations_outlive_the_log_file_that_held_them() {
    let root = tempfile::tempdir().unwrap();
    let broker = with_topic(root.path());
    let now_ms = remoting::clock::now_ms();
    send(&broker, "monthly", "job", now_ms);
    step(&broker, now_ms, false, true);
    for _ in 0..30 {
        let mut batch = store::Batch::new();
        let body = vec![0; 100_000];
        let message = store::NewMessage::plain(broker.store_host, now_ms, &body);
        broker.store.push(&mut batch, broker.queue("orders", 0).unwrap(), &message).unwrap();
        broker.append(&mut batch).unwrap();
    }
    crate::testing::delete_expired(&broker);
    assert!(broker.store.min_position() > 0);
    step(&broker, now_ms, false, true);
    forget(&broker);
    assert_eq!(sent(&broker, now_ms)[0].type_name.as_deref(), Some("monthly"));
}

#[test]
fn a_shape_that_grows_and_shrinks_never_exhausts_the_budget() {
    let mut table = Table::default();
    for round in 0..1000 {
        let shape = "x".repeat(if round % 2 == 0 { 30_000 } else { 10 });
        let sampled = Sampled { type_name: "paid".to_owned(), last_ms: round, digest: 0, shape };
        assert!(table.set_shape("orders", sampled), "round {round}");
    }
}
