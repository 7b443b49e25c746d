//! FIFO topics and buses keep their order with default settings.

use integration_tests::cluster::wait_until;
use protocol::ordering::index_of_key;
use serde_json::{Value, json};

use crate::events::target::try_ask;
use crate::mirrors::harness::{Site, printed};

/// A key for each of the four queues. The last two are on the second broker group.
fn keys() -> [String; 4] {
    [0, 1, 2, 3].map(|queue| {
        let mut keys = (0..1000).map(|number| format!("order-{number}"));
        keys.find(|key| index_of_key(key, 4) == queue).unwrap()
    })
}

/// Sends the key as a message to `steps`, and as an event to the bus `shop`. Returns whether each was accepted.
fn publish(site: &Site, key: &str) -> [bool; 2] {
    let event = json!([{"specversion": "1.0", "id": "1", "source": "/s", "type": "t", "subject": key, "data": key}]);
    let requests = [
        (format!("/v1/topics/steps/publish?orderBy={key}"), json!(key)),
        ("/v1/buses/shop/events".to_owned(), event),
    ];
    requests.map(|(path, body)| try_ask(site.proxy(), "POST", &path, &body).unwrap().0 < 300)
}

#[test]
fn a_key_waits_for_its_broker_group_and_the_other_keys_continue() {
    let mut site = Site::separate("a", 2, 1, &[]);
    site.create_topic_with("steps", 2, "+message.type=FIFO");
    site.create_topic("events", 2);
    site.apply(json!({"buses": [{"name": "shop", "topic": "events"}]}));
    let keys = keys();
    let listed = |site: &Site| printed(&site.run("tools admin topicRoute -t steps", ""));

    // Only a group that the others know is expected back.
    wait_until("the list of absent queues", || {
        site.kill_broker(1);
        wait_until("the end of the route", || site.queues("steps").len() == 2);
        listed(&site).contains("broker-a:2;broker-b:2") || {
            site.restart_broker(1);
            false
        }
    });

    // A new proxy has never seen the whole route.
    site.replace_proxy(0);
    for key in &keys[..2] {
        wait_until("a send to the running group", || publish(&site, key) == [true; 2]);
        site.ok(&format!("pub steps --order-by {key} {key}"), "");
    }
    for key in &keys[2..] {
        assert_eq!(publish(&site, key), [false; 2], "{key}");
    }

    site.restart_broker(1);
    for key in &keys[2..] {
        wait_until("a send to the returned group", || publish(&site, key) == [true; 2]);
    }
    for topic in ["steps", "events"] {
        for (key, queue) in keys.iter().zip(site.texts(topic)) {
            assert!(
                !queue.is_empty() && queue.iter().all(|it| it.contains(key)),
                "{key}: {queue:?}"
            );
        }
    }
}

#[test]
fn a_new_group_of_a_fifo_topic_is_ordered_unless_an_operator_has_chosen() {
    let site = Site::ours("a");
    site.create_topic_with("steps", 1, "+message.type=FIFO");
    site.ok("group create chosen --ordered false", "");
    site.ok("pub steps --order-by k", "created\npaid\n");

    let receive = |group: &str| {
        let path = format!("/v1/groups/{group}/receive?topic=steps");
        let (status, answer) = try_ask(site.proxy(), "POST", &path, &Value::Null).unwrap();
        assert_eq!(status, 200, "{answer}");
    };
    receive("by-http");
    receive("chosen");
    site.ok("sub steps --group by-command --no-follow", "");

    let is_ordered = |group: &str| {
        let path = format!("/v1/groups/{group}");
        try_ask(site.proxy(), "GET", &path, &Value::Null).unwrap().1["ordered"].as_bool()
    };
    for (group, expected) in [("by-http", true), ("by-command", true), ("chosen", false)] {
        wait_until(group, || is_ordered(group) == Some(expected));
    }
    wait_until("the finding", || {
        receive("chosen");
        printed(&site.run("doctor -o json", "")).contains("group update chosen --ordered true")
    });
}
