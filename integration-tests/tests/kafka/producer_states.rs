//! The states of idempotent producers that a broker has only in memory, while it is killed and while
//! the form of their batches changes.

use std::process::Command;

use integration_tests::cluster::{self, wait_until, workspace};
use integration_tests::shell::Shell;
use kafka_protocol::error::ResponseError::OutOfOrderSequenceNumber;

use crate::client::{Client, final_answer, numbered, produce_request, retry};
use crate::setup::Site;

/// Sends batches without waiting for their responses, except the first.
fn send_ahead(client: &mut Client, id: i64, first: i32) {
    for sequence in first..first + 5 {
        client.send(9, &produce_request("t", 0, numbered(id, sequence)));
    }
    client.read_frame().unwrap();
}

/// Repeats the five batches before `end`. Each must get the offset of its first attempt.
#[track_caller]
fn repeat(client: &mut Client, id: i64, end: i32) {
    for sequence in end - 5..end {
        assert_eq!(retry(|| client.produce("t", 0, numbered(id, sequence))), i64::from(sequence));
    }
    let gap = final_answer(|| client.produce("t", 0, numbered(id, end + 1)));
    assert_eq!(gap, Err(OutOfOrderSequenceNumber));

    let expected = Vec::from_iter((0..end).map(|sequence| sequence.to_string()));
    assert_eq!(client.values("t", 0), expected);
}

#[test]
fn batches_in_flight_are_stored_once_across_kills_and_changes_of_their_form() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let id = retry(|| client.producer_id());

    for (first, form) in [(0, "batches"), (5, "messages"), (10, "batches")] {
        send_ahead(&mut site.client(), id, first);
        site.shell.ok(&format!("topic update t --attribute kafka.storage={form} --yes"), "");
        site.brokers[0].kill();
        site.brokers[0] = site.start_broker(0);
        repeat(&mut client, id, first + 5);
    }
}

#[test]
fn a_partition_takes_along_the_states_that_were_replayed_after_a_kill() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let id = retry(|| client.producer_id());

    for (first, from, to) in [(0, 0, 1), (5, 1, 0)] {
        repeat(&mut client, id, first + 5);
        site.brokers[from].kill();
        site.brokers[from] = site.start_broker(from);

        site.shell.ok(&format!("topic move t --queue 0 --to-broker broker-{to} --yes"), "");
        repeat(&mut client, id, first + 5);
    }
}

#[test]
fn a_backup_has_the_states_that_were_not_saved() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let id = retry(|| client.producer_id());
    repeat(&mut client, id, 5);

    site.back_up();
    site.restore(&[0]);
    repeat(&mut client, id, 5);
}

#[test]
fn a_producer_continues_through_proxies_with_and_without_knowledge_of_a_raised_level() {
    let data = tempfile::tempdir().unwrap();
    let archive = workspace().join("integration-tests/golden/format-12.tar.gz");
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(data.path()).status();
    assert!(tar.unwrap().success());

    let (_nameserver, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let settings = [("brokerName", "broker-a"), ("mappedFileSizeCommitLog", "1048576")];
    let store = data.path().join("format-12");
    let _broker = cluster::broker(&store, &nameserver.to_string(), &settings).unwrap();
    let proxies = [(); 2].map(|()| cluster::proxy(nameserver, &[]).unwrap());
    let shell = Shell { nameserver, proxy: proxies[0].1, user: None };

    let [mut unaware, mut informed] = [0, 1].map(|number| Client::connect(proxies[number].1));
    retry(|| unaware.create("t", 1, &[]));
    let id = retry(|| unaware.producer_id());
    wait_until("the dry run", || shell.run("cluster level raise --dry-run", "").status.success());

    // The first proxy has just read the level, and assumes it for a while.
    repeat(&mut unaware, id, 5);
    shell.ok("cluster level raise --yes", "");
    for end in [10, 15, 20] {
        repeat(&mut informed, id, end - 5);
        repeat(&mut informed, id, end);
        repeat(&mut unaware, id, end);
        std::mem::swap(&mut unaware, &mut informed);
    }
}
