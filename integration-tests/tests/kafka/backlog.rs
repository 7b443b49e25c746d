//! A proxy reads ahead for a quick consumer of messages, which must get the same records as without that.

use bytes::Bytes;
use protocol::kafka::batch::Record;

use crate::client::{Client, decode, fetch_request, plain, retry};
use crate::setup::Site;

const PARTITIONS: i32 = 3;
const RECORDS: i64 = 120;
const VALUE_BYTES: usize = 16 << 10;

/// A value that names its place.
fn value(life: &str, partition: i32, offset: i64) -> Bytes {
    let mut value = format!("{life} {partition} {offset} ").into_bytes();
    value.resize(VALUE_BYTES, b'.');
    value.into()
}

fn fill(client: &mut Client, life: &str) {
    retry(|| client.create("t", PARTITIONS, &[("kafka.storage", "messages")]));
    for partition in 0..PARTITIONS {
        let record =
            |offset| Record { value: Some(value(life, partition, offset)), ..Record::default() };
        let batch = plain(&Vec::from_iter((0..RECORDS).map(record)));
        assert_eq!(retry(|| client.produce("t", partition, batch.clone())), 0);
    }
}

/// Fetches once, checks the records and advances the positions. As in Java's consumer, a partition
/// with records then moves to the end.
fn step(client: &mut Client, life: &str, positions: &mut [(i32, i64)]) {
    let mut request = fetch_request("t", positions).with_max_bytes(300_000);
    for partition in &mut request.topics[0].partitions {
        partition.partition_max_bytes = 150_000;
    }

    let before = positions.to_vec();
    let response = client.ask(12, &request);
    for (data, (partition, offset)) in response.responses[0].partitions.iter().zip(&mut *positions)
    {
        assert_eq!((data.partition_index, data.error_code), (*partition, 0));
        for record in decode(data).0 {
            assert_eq!(record.offset, *offset);
            assert!(record.value == Some(value(life, *partition, *offset)), "at {offset}");
            *offset += 1;
        }
    }
    positions.sort_by_key(|position| !before.contains(position));
}

fn check_backlog(site: &Site) {
    let mut admin = site.client();
    fill(&mut admin, "first");
    let mut consumer = site.client();
    let mut positions = Vec::from_iter((0..PARTITIONS).map(|partition| (partition, 0)));

    // A response has room for two partitions, and the third must get its turn.
    for _ in 0..6 {
        step(&mut consumer, "first", &mut positions);
    }
    assert!(positions.iter().all(|(_, offset)| *offset >= 18), "{positions:?}");

    // The consumer seeks in one partition, and pauses another.
    positions[0].1 = 1;
    for _ in 0..3 {
        step(&mut consumer, "first", &mut positions);
    }
    for _ in 0..3 {
        step(&mut consumer, "first", &mut positions[1..]);
    }

    for _ in 0..3 {
        step(&mut consumer, "first", &mut positions);
    }
    retry(|| admin.delete("t"));
    fill(&mut admin, "second");
    for _ in 0..RECORDS {
        step(&mut consumer, "second", &mut positions);
    }
    assert!(positions.iter().all(|(_, offset)| *offset == RECORDS), "{positions:?}");
}

#[test]
fn a_backlog_is_read_exactly_across_seeks_pauses_and_a_new_topic() {
    check_backlog(&Site::standalone(&[]));
}

#[test]
fn a_backlog_is_read_exactly_through_a_separate_proxy() {
    check_backlog(&Site::cluster(1, 1));
}
