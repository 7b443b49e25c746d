//! Tests with a simulated store of a stock broker; `integration-tests/tests/servers/swap.rs` has a real one.

use broker_state::topics::plain;
use protocol::body::SubscriptionGroupConfig;

use super::*;
use crate::testing::{blank, put, put_body};

const REVIVE: &str = "rmq_sys_REVIVE_LOG_DefaultCluster";

/// Keys and numbers of deliveries of the retries for the topic `t` in a queue.
fn retries_in(broker: &Broker, topic: &str) -> Vec<String> {
    let mut found = Vec::new();
    each(broker, broker.queue(topic, 0).unwrap(), 0..i64::MAX, store::All, |record| {
        let property = |name| properties::get_str(record.properties, name);
        if property(property::RETRY_TOPIC) == Some("t") {
            found.push(format!("{}x{}", property(property::KEYS).unwrap(), record.reconsume_times));
        }
        Ok(())
    })
    .unwrap();
    found
}

#[test]
fn what_lacks_an_acknowledgement_becomes_a_retry_once() {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let group = |name: &str| {
        Event::Group(SubscriptionGroupConfig { group_name: name.to_owned(), ..Default::default() })
    };
    broker.record(&["a_b", "a"].map(group)).unwrap();
    broker
        .record(&["t", "b_t", "%RETRY%a_b_t"].map(|name| Event::Topic(plain(name, 1, 6))))
        .unwrap();
    for key in 0..10 {
        put(&broker, "t", &format!("KEYS\u{1}{key}\u{2}"));
    }
    for key in ["done", "open"] {
        put(&broker, "%RETRY%a_b_t", &format!("KEYS\u{1}{key}\u{2}1ST_POP_TIME\u{1}1\u{2}"));
    }
    let delivered = &[TIMER_TOPIC, REVIVE][..];
    let waiting = &[TIMER_TOPIC][..];
    for (topics, tag, fields) in [
        // The stock broker is done with the first.
        (delivered, "ck", r#""so":0,"pt":1000,"it":5000,"n":1"#),
        (delivered, "ck", r#""so":1,"pt":2000,"it":5000,"n":2"#),
        (waiting, "ack", r#""so":1,"pt":2000,"ao":1"#),
        (waiting, "ack", r#""so":1,"pt":1999,"ao":2"#),
        (waiting, "ck", r#""so":3,"pt":3000,"it":5000,"n":4,"d":[0,1,3,5],"bm":1"#),
        (waiting, "bAck", r#""so":3,"pt":3000,"ao":0,"aol":[4,8]"#),
        (waiting, "ck", r#""so":"broken""#),
        (waiting, "ck", r#""so":9,"pt":4000,"it":9000000000000,"n":1"#),
    ] {
        let properties =
            format!("TAGS\u{1}{tag}\u{2}REAL_TOPIC\u{1}{REVIVE}\u{2}REAL_QID\u{1}0\u{2}");
        let body = format!(r#"{{"c":"a_b","t":"t","q":0,{fields}}}"#);
        topics.iter().for_each(|topic| put_body(&broker, topic, &properties, body.as_bytes()));
    }
    broker
        .record(&[committed(REVIVE_GROUP, REVIVE, 0, 0), committed("a_b", "%RETRY%a_b_t", 0, 1)])
        .unwrap();
    for _start in 0..2 {
        take_over(&broker);
        assert_eq!(retries_in(&broker, "%RETRY%a_b"), ["2x1", "6x1", "openx0"]);
        assert_eq!(retries_in(&broker, TIMER_TOPIC), ["9x1"], "it is still invisible");
    }
}
