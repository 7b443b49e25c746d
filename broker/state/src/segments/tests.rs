//! The rules for segments, by example and against a model.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn item(generation: i32, broker: &str, logic_offset: i64) -> Item {
    Item { r#gen: generation, bname: broker.to_owned(), logic_offset, ..Item::default() }
}

#[test]
fn a_list_that_is_out_of_order_is_refused() {
    let long = Item { end_offset: 11, ..item(0, "a", 0) };
    for (what, items) in [
        ("empty", vec![]),
        ("no first offset", vec![item(0, "a", -1)]),
        ("two moves at once", vec![item(0, "a", 0), item(1, "b", -1), item(2, "c", -1)]),
        ("the same generation", vec![item(0, "a", 0), item(0, "b", 5)]),
        ("offsets go back", vec![item(0, "a", 9), item(1, "b", 5)]),
        ("segments overlap", vec![long, item(1, "b", 10)]),
        ("a huge offset", vec![item(0, "a", i64::MAX)]),
        ("too many", (0..65).map(|at| item(at, "a", at.into())).collect()),
    ] {
        assert!(check(&items).is_err(), "{what}");
    }
}

#[test]
fn a_queue_moves_to_only_one_broker_and_late_requests_change_nothing() {
    let to = |broker, offset| vec![item(0, "a", 0), item(1, broker, offset)];
    assert_eq!(merge(&to("b", -1), &to("c", -1), "a"), Err("it is already moving to b".into()));
    assert_eq!(merge(&to("b", -1), &to("c", 7), "b"), Ok(to("c", 7)));
    assert!(merge(&to("b", 7), &to("c", 7), "b").is_err());
    assert_eq!(merge(&to("b", -1), &[item(0, "a", 0)], "a"), Ok(to("b", -1)));
    assert_eq!(merge(&to("b", 7), &to("b", -1), "b"), Ok(to("b", 7)));
    assert_eq!(merge(&to("b", 7), &to("b", 10_000), "b"), Ok(to("b", 7)));
    assert!(close(&to("b", 7), 8).is_err(), "offset 7 would be used twice");
}

/// The checks of RocketMQ's `checkLogicQueueMappingItemOffset`.
fn is_accepted_by_mqadmin(items: &[Item]) -> bool {
    let mut pairs = items.iter().zip(&items[1..]);
    pairs.all(|(item, next)| item.logic_offset + item.end_offset.max(0) < next.logic_offset)
}

#[test]
fn a_reader_finds_every_message_once_and_in_order_after_random_moves() {
    const BROKERS: [&str; 3] = ["a", "b", "c"];
    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut items = vec![item(0, "a", 0)];
        let mut leader = 0;
        let mut next = 0;
        let mut stored: Vec<(i64, &str)> = Vec::new();
        for generation in 1..12 {
            for _ in 0..random.random_range(0..4) {
                stored.push((next, BROKERS[leader]));
                next += 1;
            }
            leader = (leader + random.random_range(1..3)) % 3;
            let end = next;
            let broker = BROKERS[leader];
            next += random.random_range(0..2) * 10_000;
            let offered = [items.as_slice(), &[item(generation, broker, -1)]].concat();
            let given = [items.as_slice(), &[item(generation, broker, next)]].concat();
            items = close(&merge(&offered, &given, broker).unwrap(), end).unwrap();
            if random.random_range(0..5) == 0 {
                let gone = BROKERS[(leader + 1) % 3];
                let kept: Vec<_> = items.iter().filter(|it| it.bname != gone).cloned().collect();
                items = merge(&items, &kept, broker).unwrap();
                stored.retain(|(_, on)| *on != gone);
            }
            assert!(check(&items).is_ok() && is_accepted_by_mqadmin(&items), "seed {seed}");
            let mut read = Vec::new();
            let mut offset = 0;
            while let Some(segment) = find(&items, offset).filter(|it| it.end < i64::MAX) {
                offset = offset.max(segment.start);
                assert_eq!(before(&items, offset), read.last().map(|(at, _)| *at), "seed {seed}");
                read.push((offset, segment.broker));
                offset += 1;
            }
            assert_eq!(read, stored, "seed {seed}");
            for broker in BROKERS {
                let count = stored.iter().filter(|(_, on)| *on == broker).count() as i64;
                assert_eq!(count_on(&items, broker, &(0..next)), count, "seed {seed}");
            }
        }
    }
}

#[test]
fn progress_on_one_broker_never_passes_the_segments_of_another() {
    let before_gap = Item { end_offset: 10, ..item(1, "b", 10) };
    let items = [item(0, "a", 0), before_gap, item(2, "a", 100)];
    for (broker, floor, reached, whole) in [
        ("a", 0, 4, 4),
        ("a", 0, 105, 10),
        ("b", 4, 15, 4),
        ("b", 10, 15, 15),
        ("b", 15, 12, 15),
        ("b", 10, 20, 100),
        ("a", 20, 105, 105),
    ] {
        assert_eq!(pass(&items, broker, floor, reached), whole, "{broker} {floor} {reached}");
    }
    let last = [0, 5, 50, 100, 101].map(|offset| last_on(&items, "a", offset));
    assert_eq!(last, [None, Some(4), Some(9), Some(9), Some(100)]);
}
