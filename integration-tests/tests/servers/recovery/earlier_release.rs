//! A store of format 4, as release cb8b51b0 left it after a kill.

use std::process::Command;

use integration_tests::ask;

use crate::recovery::{Site, TOPIC, assert_holds, connect, send};

#[test]
fn a_store_of_format_4_opens_whole() {
    let site = Site::new(&[]);
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/format-4.tar.gz");
    let tar = Command::new("tar").args(["-xzf", archive]).current_dir(site.store("")).status();
    assert!(tar.unwrap().success());
    let mut sent: Vec<String> = (0..60).map(|it| format!("{it} {}", "x".repeat(6000))).collect();
    for _ in 0..2 {
        // The recorded messages get older.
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
