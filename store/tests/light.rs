//! Light queues: one record, found in each queue that it names.

use protocol::properties;
use store::{Batch, KeyKind, KeyQuery, PushError, Status, Store, TooManyQueues};

use crate::common::{
    NOW, assert_derived_from_log, bodies, config, message, open, queues, read, records,
};

/// Sends a message that names light queues; returns what its record says of its offsets there.
fn send(store: &Store, topic: &str, body: &str, names: &str) -> Result<Option<String>, PushError> {
    let named = format!("INNER_MULTI_DISPATCH\u{1}{names}\u{2}TAGS\u{1}t");
    // An old place, as of a message that was read and is sent again.
    let old = "INNER_MULTI_QUEUE_OFFSET\u{1}77\u{2}";
    let mut batch = Batch::new();
    let queue = store.queue(topic, 0).unwrap();
    let pieces = [old.as_bytes(), named.as_bytes()];
    store.push(&mut batch, queue, &message(body.as_bytes(), &pieces))?;
    store.append(&mut batch, NOW).unwrap();
    let found = read(store, topic, 0, batch.entries().next().unwrap().queue_offset);
    let (record, _) = &records(&found.slices)[0];
    assert_eq!(properties::get_str(record.properties, "TAGS"), Some("t"));
    Ok(properties::get_str(record.properties, "INNER_MULTI_QUEUE_OFFSET").map(str::to_owned))
}

fn offsets(text: &str) -> Vec<i64> {
    text.split(',').map(|offset| offset.parse().unwrap()).collect()
}

#[test]
fn a_message_stands_in_each_light_queue_that_it_names_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for (topic, body, names, expected) in [
        ("t", "one", "%LMQ%a", &[0][..]),
        ("t", "two", "%LMQ%a,%LMQ%b", &[1, 0]),
        ("u", "three", "%LMQ%b,%LMQ%c,%LMQ%b", &[1, 0, 1]),
        ("%LMQ%c", "four", "%LMQ%c", &[2]),
    ] {
        // Without a close, as after a crash.
        let store = open(dir.path());
        let said = send(&store, topic, body, names).unwrap().unwrap();
        assert_eq!(offsets(&said), expected, "{body}");
        if body == "two" {
            store.flush().unwrap();
            store.checkpoint().unwrap();
        }
    }
    let store = open(dir.path());
    let found = |queue| bodies(&store, queue, 0, 0).join(" ");
    assert_eq!(found("%LMQ%a"), "one two");
    assert_eq!(found("%LMQ%b"), "two three");
    assert_eq!(found("%LMQ%c"), "three four", "it stands there twice, and is read once");
    assert_eq!(found("t"), "one two");
    store.delete_topic("t", NOW).unwrap();
    store.delete_topic("%LMQ%b", NOW).unwrap();
    assert_eq!(found("%LMQ%a"), "one two", "its messages are in the log");
    assert_eq!(read(&store, "%LMQ%b", 0, 0).status, Status::Empty);
    let mut named = Vec::new();
    store.each_light_queue("%LMQ%", |name, _| {
        named.push(name.to_owned());
        true
    });
    named.sort();
    assert_eq!(named, ["%LMQ%a", "%LMQ%c"]);
    drop(store);
    assert_derived_from_log(dir.path(), config);
}

#[test]
fn what_waits_or_has_failed_and_what_names_no_light_queue_enters_none() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for topic in ["%RETRY%g", "%DLQ%g", "rmq_sys_wheel_timer", "SCHEDULE_TOPIC_XXXX"] {
        assert_eq!(send(&store, topic, "x", "%LMQ%a").unwrap().as_deref(), Some("77"), "{topic}");
    }
    assert_eq!(send(&store, "t", "x", "a,b").unwrap(), None);
    let refused = send(&store, "t", "x", "%LMQ%a,b").unwrap_err();
    assert!(refused.to_string().contains("`b`"), "{refused}");
    assert!(queues(&store).iter().all(|(topic, ..)| !topic.starts_with("%LMQ%")));
    drop(store);
    let without = store::Config { light_queues: false, ..config(dir.path()) };
    let store = Store::open(without).unwrap();
    assert_eq!(send(&store, "t", "x", "%LMQ%a").unwrap(), None);
    drop(store);
    assert_derived_from_log(dir.path(), config);
}

#[test]
fn a_light_queue_too_many_is_refused_and_the_batch_stays_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(store::Config { queues_max: 2, ..config(dir.path()) }).unwrap();
    send(&store, "t", "x", "%LMQ%a").unwrap();
    let refused = send(&store, "t", "x", "%LMQ%a,%LMQ%b").unwrap_err();
    assert_eq!(refused, PushError::Queues(TooManyQueues { max: 2 }));
    assert_eq!(offsets(&send(&store, "t", "x", "%LMQ%a").unwrap().unwrap()), [1]);
}

#[test]
fn joined_batches_are_stored_as_if_they_were_appended_one_after_the_other() {
    let stored = |is_joined: bool| {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut batches = ["%LMQ%a", "%LMQ%b,%LMQ%a,%LMQ%b", "%LMQ%c,%LMQ%c"].map(|names| {
            let named = format!("KEYS\u{1}{names} both\u{2}INNER_MULTI_DISPATCH\u{1}{names}");
            let mut batch = Batch::new();
            for topic in ["t", "u", "t"] {
                let queue = store.queue(topic, 0).unwrap();
                store.push(&mut batch, queue, &message(b"body", &[named.as_bytes()])).unwrap();
            }
            batch
        });
        if is_joined {
            let mut joint = Batch::new();
            let firsts = batches.each_ref().map(|batch| store.join(&mut joint, batch).unwrap());
            store.append(&mut joint, NOW).unwrap();
            batches.iter_mut().zip(firsts).for_each(|(it, first)| it.appended_with(&joint, first));
        } else {
            batches.iter_mut().for_each(|batch| assert!(store.append(batch, NOW).is_ok()));
        }
        let by_key = |key| {
            let begin_ms = 0;
            let end_ms = i64::MAX;
            let kind = KeyKind::Any;
            let query = KeyQuery { topic: "u", key, begin_ms, end_ms, max: 10, kind };
            store.query(&query).unwrap().len()
        };
        assert_eq!([by_key("both"), by_key("%LMQ%a")], [3, 1]);
        let queues = ["t", "u", "%LMQ%a", "%LMQ%b", "%LMQ%c"];
        (
            queues.map(|name| read(&store, name, 0, 0).slices.concat()),
            batches.each_ref().map(|batch| Vec::from_iter(batch.entries())),
            batches.each_ref().map(|batch| Vec::from_iter(batch.records()).concat()),
        )
    };
    assert_eq!(stored(true), stored(false));
}
