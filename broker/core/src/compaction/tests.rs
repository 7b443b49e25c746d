//! Tests of compacted topics on a broker.

use broker_state::compaction::keys::Expected;
use broker_state::compaction::{Condition, LIMITS, SnapshotLost, Unread, View};
use broker_state::events::Event;
use broker_state::topics::plain;
use protocol::header::pop::PopMessage;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use store::{Access, Batch, Limits, NewMessage, QueueRef};

use crate::broker::Broker;
use crate::compaction::step;
use crate::consume::readable::Readable;
use crate::pop::take::{Attempt, Pop};
use crate::testing::{RESTORED_OFFSET, blank, delete_expired, make_static, restore};

fn topic(broker: &Broker) -> QueueRef {
    let mut config = plain("t", 1, 6);
    config.attributes.insert("cleanup.policy".into(), "COMPACTION".into());
    broker.record(&[Event::Topic(config)]).unwrap();
    broker.queue("t", 0).unwrap()
}

fn batch(broker: &Broker, queue: QueueRef, key: &str, body: &[u8]) -> Batch {
    let mut batch = Batch::new();
    let properties = format!("KEYS\u{1}{key}\u{2}");
    let message = NewMessage {
        properties: &[properties.as_bytes()],
        ..NewMessage::plain(broker.store_host, 0, body)
    };
    broker.store.push(&mut batch, queue, &message).unwrap();
    batch
}

fn write(broker: &Broker, queue: QueueRef, key: &str, body: &[u8]) {
    broker.append(&mut batch(broker, queue, key, body)).unwrap();
}

/// The offset and body of a key's newest message.
fn newest(broker: &Broker, queue: QueueRef, key: &str) -> Option<(i64, Vec<u8>)> {
    let bytes = broker
        .state
        .compaction
        .newest(&broker.store, queue, key.as_bytes(), Access::Blocking)
        .unwrap()?;
    let (record, _) = Record::decode(&bytes).unwrap();
    Some((record.queue_offset, record.body.to_vec()))
}

/// Offsets and bodies, as who reads from the start gets them.
fn read(broker: &Broker, queue: QueueRef) -> Vec<(i64, String)> {
    read_all(Readable::new(broker, queue))
}

fn read_all(readable: Readable<'_>) -> Vec<(i64, String)> {
    let mut next = 0;
    let mut all = Vec::new();
    loop {
        let limits = Limits { messages: 2, bytes: 1 << 20, scan: 1000 };
        let read = readable.read(next, limits, Access::Blocking, store::All).unwrap();
        for (offset, bytes) in read.records() {
            let (record, _) = Record::decode(bytes).unwrap();
            assert_eq!(record.queue_offset, offset);
            all.push((offset, String::from_utf8_lossy(record.body).into_owned()));
        }
        if read.next_offset <= next {
            return all;
        }
        next = read.next_offset;
    }
}

#[test]
fn who_reads_from_the_start_gets_the_last_message_of_each_key_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = blank(dir.path());
    let queue = topic(&broker);
    for (key, body) in [("a", "1"), ("b", "2"), ("a", "3"), ("c", "4"), ("c", "")] {
        write(&broker, queue, key, body.as_bytes());
    }
    let expected = [(1, "2".to_owned()), (2, "3".to_owned())];
    assert_eq!(read(&broker, queue), [&expected[..], &[(4, String::new())]].concat());
    let filler = broker.queue("filler", 0).unwrap();
    for round in 0..10 {
        (0..80).for_each(|_| write(&broker, filler, "x", &[0; 30_000]));
        delete_expired(&broker);
        if round == 7 {
            drop(broker);
            broker = blank(dir.path());
        }
    }
    let queue = broker.queue("t", 0).unwrap();
    assert!(broker.store.min_offset(queue) >= 5, "its log file is still there");
    assert_eq!(read(&broker, queue), expected);
    let values = ["a", "c", "other"].map(|key| newest(&broker, queue, key));
    assert_eq!(values, [Some((2, b"3".to_vec())), None, None]);
    let readable = Readable::new(&broker, queue);
    assert_eq!(readable.min_offset(), 1);
    let at = |time_ms| readable.offset_by_time(time_ms, store::Boundary::Lower).unwrap();
    assert_eq!([at(0), at(i64::MAX)], [1, 3], "before and behind what was kept");
    write(&broker, queue, "b", b"5");
    // As the proxy pops for a new group.
    let request = PopMessage { init_mode: 1, ..PopMessage::plain("g", "t") };
    let pop = Pop::check(&broker, &request).unwrap();
    let popped = std::iter::from_fn(|| match pop.try_take(Access::Blocking).unwrap() {
        Attempt::Found(reply) => Some(reply.messages[0].offset),
        _ => None,
    });
    assert_eq!(popped.collect::<Vec<_>>(), [2, 5]);
}

/// Deletes all log files that exist now.
fn roll(broker: &Broker) {
    let filler = broker.queue("filler", 0).unwrap();
    let end = broker.store.appended_position();
    while broker.store.min_position() < end {
        (0..80).for_each(|_| write(broker, filler, "x", &[0; 30_000]));
        delete_expired(broker);
    }
}

#[test]
fn a_snapshot_has_the_values_from_its_start_or_fails() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    write(&broker, queue, "kept", b"1");
    roll(&broker);
    for (key, body) in [("hot", "2"), ("hot", "3"), ("idle", "4"), ("deleted", "5")] {
        write(&broker, queue, key, body.as_bytes());
    }

    let end = broker.state.compaction.begin_snapshot(&broker.store, queue);
    for (key, body) in [("kept", "6"), ("hot", "7"), ("hot", "8"), ("deleted", ""), ("new", "9")] {
        write(&broker, queue, key, body.as_bytes());
    }
    let snapshot = Readable::new(&broker, queue).of_snapshot(&broker.topic("t").unwrap(), end);
    let expected = [(0, "1"), (2, "3"), (3, "4"), (4, "5")].map(|(at, body)| (at, body.to_owned()));
    assert_eq!(read_all(snapshot), expected);

    roll(&broker);
    let error = snapshot.read(0, LIMITS, Access::Blocking, store::All).unwrap_err();
    assert_eq!(error.to_string(), SnapshotLost.to_string());
}

#[test]
fn a_reader_of_changes_gets_the_last_values_from_before_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    write(&broker, queue, "a", b"1");
    write(&broker, queue, "b", b"2");
    roll(&broker);
    restore(&broker);
    write(&broker, queue, "c", b"3");

    let view = View { unread: Some(Unread { from: 1, since_ms: 0 }), ..View::NEWEST };
    let offsets = |from| {
        let compaction = &broker.state.compaction;
        let read = compaction.read(
            &broker.store,
            (queue, view),
            from,
            LIMITS,
            Access::Blocking,
            store::All,
        );
        Vec::from_iter(read.unwrap().entries.iter().map(|entry| entry.queue_offset))
    };
    assert_eq!(offsets(1), [1]);
    assert_eq!(offsets(2), [RESTORED_OFFSET]);
}

fn set(broker: &Broker, attribute: &str, value: &str) {
    let mut config = broker.topic("t").unwrap().config.clone();
    config.attributes.insert(attribute.into(), value.into());
    broker.record(&[Event::Topic(config)]).unwrap();
}

#[test]
fn an_expired_value_frees_its_key_and_no_older_value_returns() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    set(&broker, "compaction.retention.ms", "3600000");
    write(&broker, queue, "k", b"old");
    roll(&broker);
    assert_eq!(read(&broker, queue), [(0, "old".to_owned())]);
    write(&broker, queue, "k", b"new");
    set(&broker, "compaction.retention.ms", "0");
    roll(&broker);
    assert!(broker.state.compaction.keys(queue).lock().is_empty());
    drop(broker);
    let broker = blank(dir.path());
    assert_eq!(read(&broker, broker.queue("t", 0).unwrap()), []);
}

#[test]
fn a_tombstone_is_read_for_as_long_as_its_log_file_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    write(&broker, queue, "k", b"1");
    write(&broker, queue, "k", b"");
    crate::compaction::keep(
        &broker,
        &broker.topic("t").unwrap(),
        queue,
        broker.store.appended_position(),
    )
    .unwrap();
    assert_eq!(read(&broker, queue), [(1, String::new())]);
}

#[test]
fn only_the_values_of_the_wanted_files_are_copied_and_only_once() {
    const FILE_BYTES: u64 = 1 << 20;

    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    (0..150).for_each(|key| write(&broker, queue, &key.to_string(), &[1; 30_000]));
    let before = broker.store.appended_position();

    broker.store.ask_holders(FILE_BYTES);
    step(&broker).unwrap();
    let after = broker.store.appended_position();
    assert!((FILE_BYTES / 2..2 * FILE_BYTES).contains(&(after - before)), "{before} {after}");

    broker.state.compaction.hold.move_to(0);
    step(&broker).unwrap();
    assert_eq!(broker.store.appended_position(), after);
}

#[test]
fn the_hold_passes_replaced_values_and_stops_at_the_next_last_value() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    (0..150).for_each(|_| write(&broker, queue, "often", &[1; 30_000]));
    write(&broker, queue, "once", b"value");
    write(&broker, queue, "often", b"last");
    let end = broker.store.appended_position();

    broker.store.ask_holders(1 << 20);
    step(&broker).unwrap();
    assert_eq!(broker.store.appended_position(), end);
    let once = broker.store.position_from(queue, 150).unwrap();
    assert_eq!(Some(broker.state.compaction.hold.position()), once);
}

#[test]
fn queues_of_a_static_topic_that_are_elsewhere_do_not_stop_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    topic(&broker);
    let config = broker.topic("t").unwrap().config.clone();
    make_static(&broker, config, &[0, 2]);
    step(&broker).unwrap();
}

#[test]
fn a_conditional_write_is_taken_after_a_restart_when_the_queue_has_no_local_message() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    let filler = broker.queue("filler", 0).unwrap();
    write(&broker, queue, "k", b"1");
    while broker.store.local_min_offset(queue) == 0 {
        (0..80).for_each(|_| write(&broker, filler, "x", &[0; 30_000]));
        delete_expired(&broker);
    }
    drop(broker);
    let broker = blank(dir.path());
    let queue = broker.queue("t", 0).unwrap();
    step(&broker).unwrap();
    assert_eq!(broker.state.compaction.keys(queue).lock().next(), 1);
    assert_eq!(write_if(&broker, queue, Expected::Nothing), Err(ReplyCode::PreconditionFailed));
    assert_eq!(write_if(&broker, queue, Expected::Offset(0)), Ok(()));
}

/// Stores a message of the key `k` if its last one is as expected.
fn write_if(broker: &Broker, queue: QueueRef, expected: Expected) -> Result<(), ReplyCode> {
    let condition = Condition { queue, key: b"k".to_vec(), expected };
    let mut batch = batch(broker, queue, "k", b"x");
    let stored = broker.state.compaction.append(&broker.store, &mut batch, &condition, 0);
    stored.map(|appended| assert!(appended.is_ok())).map_err(|refusal| refusal.code)
}

#[test]
fn a_condition_counts_unconfirmed_messages_and_readers_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    write(&broker, queue, "k", b"confirmed");
    broker.store.wait_for_confirmation();
    write(&broker, queue, "k", b"unconfirmed");
    assert_eq!(newest(&broker, queue, "k"), Some((1, b"unconfirmed".to_vec())));
    assert_eq!(write_if(&broker, queue, Expected::Offset(0)), Err(ReplyCode::PreconditionFailed));
    assert_eq!(write_if(&broker, queue, Expected::Offset(1)), Ok(()));
    assert_eq!(read(&broker, queue), [(0, "confirmed".to_owned())]);
    broker.store.confirm_always();
    assert_eq!(write_if(&broker, queue, Expected::Offset(2)), Ok(()));
    // Keys that somebody has looked at while the topic went are of its former life.
    broker.store.delete_topic("t", 0).unwrap();
    assert_eq!(write_if(&broker, queue, Expected::Nothing), Ok(()));
}

#[test]
fn a_key_is_read_without_a_thread_only_if_few_messages_are_unknown() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    let compaction = &broker.state.compaction;
    let is_cached = || compaction.newest(&broker.store, queue, b"k", Access::Cached).is_ok();

    write_if(&broker, queue, Expected::Nothing).unwrap();
    for offset in 0..20 {
        write_if(&broker, queue, Expected::Offset(offset)).unwrap();
    }
    assert_eq!(compaction.keys(queue).lock().next(), 21, "a condition learns its own message");
    assert!(is_cached());

    (0..20).for_each(|_| write(&broker, queue, "k", b"last"));
    assert!(!is_cached());
    assert_eq!(newest(&broker, queue, "k"), Some((40, b"last".to_vec())));
    assert!(is_cached());
}

#[test]
fn a_message_is_stored_only_if_its_key_is_as_expected() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let queue = topic(&broker);
    let store = |expected| write_if(&broker, queue, expected);
    let end = || broker.store.max_offset(queue);
    assert!(store(Expected::Nothing).is_ok());
    assert_eq!(store(Expected::Nothing), Err(ReplyCode::PreconditionFailed));
    assert_eq!((store(Expected::Offset(1)), end()), (Err(ReplyCode::PreconditionFailed), 1));
    assert!(store(Expected::Offset(0)).is_ok());
    write(&broker, queue, "k", b"by somebody who expects nothing");
    assert_eq!((store(Expected::Offset(1)), end()), (Err(ReplyCode::PreconditionFailed), 3));
    assert!(store(Expected::Offset(2)).is_ok());
}
