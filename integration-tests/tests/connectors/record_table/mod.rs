//! A record is the same, whichever protocol writes it, whichever feature carries it, and whichever protocol reads it.
//!
//! The rows of the table are the [`writers`], and its columns are the [`ways`]. A Kafka client reads each cell, and must
//! get the key, value, headers and timestamp of the source. The other [`readers`] must then agree with that client.

#[path = "../../kafka/client.rs"]
#[allow(dead_code, reason = "the tests of Kafka's protocol use the other requests")]
mod client;
mod readers;
#[path = "../../kafka/share_member.rs"]
#[allow(dead_code, reason = "the tests of share groups use the other requests")]
mod share_member;
mod ways;
mod writers;

use protocol::kafka::batch::Record;

use self::ways::Way;
use self::writers::Writer;
use crate::postgres::server::Postgres;

#[test]
fn records_are_stored_unchanged() {
    check(ways::direct, &writers::of_protocols());
}

#[test]
fn records_pass_a_flow_unchanged() {
    check(ways::flow, &writers::of_protocols());
}

#[test]
fn records_pass_a_rule_unchanged() {
    check(ways::rule, &writers::of_protocols());
}

#[test]
fn records_pass_a_mirror_unchanged() {
    check(ways::mirror, &writers::of_protocols());
}

#[test]
fn records_pass_a_backup_unchanged() {
    check(ways::backup, &writers::of_protocols());
}

#[test]
fn records_pass_tiered_storage_unchanged() {
    check(ways::tiered_storage, &writers::of_protocols());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_of_a_database_pass_every_way_unchanged() {
    let postgres = Postgres::start(&[], &[]);
    let writers = [writers::change_capture(postgres)];
    for way in ways::ALL {
        check(way, &writers);
    }
}

/// Checks one column.
fn check(way: Way, writers: &[Writer]) {
    let column = way(writers);
    for cell in &column.cells {
        let arrived = readers::wait_for_records(&column.server.shell, &cell.topic, cell.sent.len());
        assert_has_records(&cell.topic.name, &arrived, &cell.sent);

        for reader in readers::ALL {
            reader.assert_agrees(&column.server, &cell.topic, &arrived);
        }
    }
}

/// Both lists are in the order of [`readers::wait_for_records`]. A record may have gained headers.
#[track_caller]
fn assert_has_records(topic: &str, found: &[Record], expected: &[Record]) {
    assert_eq!(found.len(), expected.len(), "{topic}");
    for (found, expected) in found.iter().zip(expected) {
        let mut headers = found.headers.iter();
        let has_headers = expected
            .headers
            .iter()
            .filter(|(name, _)| !is_of_transport(name))
            .all(|wanted| headers.any(|header| header == wanted));
        let is_same = found.key == expected.key
            && found.value == expected.value
            && found.time_ms == expected.time_ms
            && has_headers;
        assert!(is_same, "{topic}: found {}, expected {}", shortened(found), shortened(expected));
    }
}

/// A new message gets a new id, and an event counts its hops.
fn is_of_transport(header: &[u8]) -> bool {
    header == b"UNIQ_KEY" || header.ends_with(b"_ebhops")
}

/// The text of a value without the filling of long fields.
fn shortened(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").replace(&"x".repeat(500), "…")
}
