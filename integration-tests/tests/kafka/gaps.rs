//! Consumers pass the offsets that have no records, even if they advance only behind a record.

use std::time::Duration;

use integration_tests::cluster::{Process, Standalone};
use integration_tests::faketime;
use kafka_protocol::messages::FetchRequest;
use protocol::kafka::batch::{Batch, Record};
use remoting::clock;

use crate::changes::{COMPACT, delete_log, with_short_log};
use crate::client::{Client, decode, fetch_request, plain, record, retry};
use crate::setup::Site;

/// For each partition, the offsets of its records and the end of its last batch.
fn fetch(client: &mut Client, request: &FetchRequest) -> Vec<(Vec<i64>, Option<i64>)> {
    let parts = client.ask(12, request).responses.into_iter().flat_map(|topic| topic.partitions);
    let offsets = parts.map(|part| {
        assert_eq!(part.error_code, 0);
        let (records, next) = decode(&part);
        (records.iter().map(|record| record.offset).collect(), next)
    });
    offsets.collect()
}

#[test]
#[ignore = "needs libfaketime"]
fn a_fetch_passes_more_replaced_values_than_a_broker_examines_at_once() {
    let data = tempfile::tempdir().unwrap();

    // Kafka's clients read a replaced value for an hour.
    let mut command = Standalone::command(data.path(), &[]);
    faketime::preload(&mut command).unwrap().env("FAKETIME", "-2h");
    let mut earlier = Standalone::ready(Process::start(command).unwrap()).unwrap();
    let mut client = Client::connect(earlier.proxy);
    retry(|| client.create("t", 1, COMPACT));
    for _ in 0..10 {
        retry(|| client.produce("t", 0, plain(&vec![record("key"); 10_000])));
    }
    earlier.process.terminate().unwrap();
    earlier.process.ended().unwrap();

    let server = Standalone::start(data.path(), &[]).unwrap();
    let last = [(vec![99_999], Some(100_000))];
    let request = fetch_request("t", &[(0, 0)]);
    let mut client = Client::connect(server.proxy);
    assert_eq!(retry(|| client.offset("t", 0, -1)), 100_000);
    assert_eq!(fetch(&mut client, &request.clone().with_max_wait_ms(30_000)), last);

    // In the version of kafka-go, a fetch without a wait reads once, and passes 16,384 offsets.
    let mut hasty = Client::connect(server.proxy);
    hasty.version = 10;
    assert!((0..7).any(|_| fetch(&mut hasty, &request) == last));
}

#[test]
fn a_gap_at_the_end_of_a_partition_neither_stops_nor_hurries_a_consumer() {
    let mut site = Site::cluster(1, 1);
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    let mut client = site.client();
    retry(|| client.create("t", 2, COMPACT));
    let changes = [record("a"), record("b"), Record { value: None, ..record("b") }];
    retry(|| client.produce("t", 0, plain(&changes)));
    delete_log(&site, "broker-0");

    let in_gap = fetch_request("t", &[(0, 1)]);
    let only_gap = (vec![], Some(3));
    assert_eq!(fetch(&mut client, &in_gap), std::slice::from_ref(&only_gap));
    let started = clock::instant();
    assert_eq!(fetch(&mut client, &in_gap.clone().with_max_wait_ms(200))[0], only_gap);
    assert!(started.elapsed() >= Duration::from_millis(200), "a repeated offset must wait");

    // For kafka-go, the response must end inside a batch.
    let mut response = client.call(10, &in_gap);
    let mut bytes = response.responses[0].partitions[0].records.take().unwrap();
    assert_eq!(Batch::split(&mut bytes).unwrap().unwrap().next_offset, 3);
    assert_eq!((bytes.len(), Batch::whole_length(&bytes)), (61, None));

    // The first record of a response may exceed its limits, also behind a batch without records.
    client.produce("t", 1, plain(&[record("c")])).unwrap();
    let both = fetch_request("t", &[(0, 1), (1, 0)]).with_max_bytes(1);
    assert_eq!(fetch(&mut client, &both), [only_gap, (vec![0], Some(1))]);

    client.produce("t", 0, plain(&[record("d")])).unwrap();
    assert_eq!(fetch(&mut client, &in_gap), [(vec![3], Some(4))]);
}
