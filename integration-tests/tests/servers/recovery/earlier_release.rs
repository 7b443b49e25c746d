//! Stores as earlier releases left them after a kill.

use std::process::Command;

use integration_tests::ask;
use integration_tests::cluster::wait_until;

use crate::recovery::{Site, TOPIC, assert_holds, connect, send};

fn unpack(site: &Site, name: &str) {
    let archive = format!("{}/golden/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let tar = Command::new("tar").args(["-xzf", &archive]).current_dir(site.store("")).status();
    assert!(tar.unwrap().success());
}

#[test]
fn a_store_of_format_4_opens_whole() {
    let site = Site::new(&[]);
    unpack(&site, "format-4");
    let mut sent: Vec<String> = (0..60).map(|it| format!("{it} {}", "x".repeat(6000))).collect();
    for _ in 0..2 {
        // The recorded messages must never expire.
        let broker = site.start("format-4", &[("fileReservedTime", "1000000")]);
        let mut wire = connect(&broker);
        assert_holds(&mut wire, &sent);
        assert_eq!(wire.bodies(TOPIC, 1), ["batch 0", "batch 1", "batch 2"]);
        for (queue_id, expected) in [(0, 7), (1, 0)] {
            let query = ask::query_offset(&("readers".to_owned(), TOPIC.to_owned(), queue_id));
            assert_eq!(wire.ask(&query).unwrap().0.offset, expected);
        }
        send(&mut wire, &mut sent, 40);
    }
}

/// Release 0.4.0 has preserved the first 40 messages of `ledger` in its log, and has ignored the `reserve.time=0` of
/// `dormant`.
#[test]
fn a_store_of_format_12_keeps_its_unlimited_topic_and_obeys_no_stored_limit() {
    let site = Site::new(&[]);
    unpack(&site, "format-12");
    let numbers = |count: usize| Vec::from_iter((0..count).map(|number| number.to_string()));
    let first_file = site.store("format-12/commitlog/00000000000000786432");

    let broker = site.start("format-12", &[("fileReservedTime", "1000000")]);
    let mut wire = connect(&broker);
    assert_eq!(wire.bodies("ledger", 0), numbers(50));
    send(&mut wire, &mut Vec::new(), 50);
    assert_eq!(wire.bodies("dormant", 0), numbers(5));
    drop(broker);

    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    for _ in 0..2 {
        let broker = site.start("format-12", &[("fileReservedTime", "0"), ("deleteWhen", &hours)]);
        let mut wire = connect(&broker);
        wait_until("the deletion of the recorded log file", || {
            (!first_file.exists()).then_some(())
        });
        assert_eq!(wire.bodies("ledger", 0), numbers(50));
    }
}
