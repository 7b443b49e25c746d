//! Changes of topics, their figures, and the search.

use remoting::clock;
use serde_json::{Value, json};

use super::shop::{Shop, assert_has, commit, send, send_with};

#[test]
fn a_dry_run_finds_the_same_errors_and_changes_nothing() {
    let shop = Shop::start(&["a"], &[]);
    for query in ["?dryRun=true", ""] {
        for (topic, body, status, part) in [
            ("a%20b", json!({}), 400, "characters"),
            ("new", json!({"queues": 0}), 400, "between 1 and 16384"),
            ("new", json!({"queue": 4}), 400, "queue"),
            ("new", json!({"attributes": {"colour": "red"}}), 400, "supported keys"),
            ("new", json!({"attributes": {"reserve.time": "1,+message.type=FIFO"}}), 400, "range"),
            ("orders", json!({"createOnly": true}), 409, "already exists"),
            ("orders", json!({"attributes": {"queue.type": "BatchCQ"}}), 400, "unchangeable"),
            ("TBW102", json!({}), 409, "reserved"),
        ] {
            shop.refused("PUT", &format!("topics/{topic}{query}"), body, status, part);
        }
        shop.refused("DELETE", &format!("topics/new{query}"), Value::Null, 404, "does not exist");
        shop.refused("DELETE", &format!("topics/TBW102{query}"), Value::Null, 409, "reserved");
        shop.refused(
            "POST",
            &format!("groups/new/pause{query}"),
            Value::Null,
            404,
            "does not exist",
        );
        shop.refused("PUT", &format!("groups/new{query}"), json!({"retries": -2}), 400, "retries");
    }
    let plan = shop.change("PUT", "topics/new?dryRun=true", json!({"kind": "fifo"}));
    assert_has(&plan, json!({"dryRun": true, "created": true, "brokers": ["a"]}));
    assert_has(&shop.get("topics"), json!({"items": [{"name": "orders"}]}));
    assert_has(&shop.get("groups"), json!({"items": []}));
}

#[test]
fn a_change_shows_at_once_and_a_destructive_one_says_what_is_lost() {
    let shop = Shop::start(&["a", "b"], &[]);
    let body = json!({"queues": 3, "compacted": true});
    for created in [true, false] {
        let saved = shop.change("PUT", "topics/prices%7Ceu%25", body.clone());
        assert_has(&saved, json!({"name": "prices|eu%", "created": created, "brokers": ["a"]}));
    }
    let rows = json!([{"name": "orders", "queues": 4}, {"name": "prices|eu%", "compacted": true}]);
    assert_has(&shop.get("topics"), json!({"items": rows, "total": 2, "missing": []}));

    shop.change("PUT", "groups/billing", json!({}));
    let mut wire = shop.wire(1);
    for key in ["one", "two", "three"] {
        send(&mut wire, "orders", 1, "paid", key);
    }
    commit(&mut wire, "billing", 1, 1);
    shop.wait_for(
        "topics?sort=-messages&limit=1",
        json!({"items": [{"messages": 3, "groups": 1, "unused": false}]}),
    );
    assert_has(&shop.get("topics?unused=true"), json!({"items": [{"name": "prices|eu%"}]}));
    assert_has(
        &shop.get("topics/orders/groups"),
        json!({"items": [{"name": "billing", "lag": 2}]}),
    );
    let fullest = shop.get("topics/orders/queues?sort=-messages&limit=1");
    assert_has(&fullest, json!({"items": [{"broker": "b", "queue": 1, "end": 3}], "total": 4}));

    shop.refused(
        "PUT",
        "topics/orders",
        json!({"queues": 1}),
        409,
        "2 messages that the group billing",
    );
    shop.change("PUT", "topics/orders", json!({"queues": 1, "force": true}));
    shop.change("PUT", "topics/orders", json!({"queues": 2}));
    shop.refused("PUT", "topics/orders", json!({"kind": "delay"}), 409, "from NORMAL to DELAY");
    assert_has(
        &shop.change("DELETE", "groups/billing?dryRun=true", Value::Null),
        json!({"lag": 2}),
    );
    for query in ["?dryRun=true", ""] {
        let deleted = shop.change("DELETE", &format!("topics/orders{query}"), Value::Null);
        assert_has(&deleted, json!({"messages": 3, "groups": ["billing"], "brokers": ["a", "b"]}));
    }
    shop.change("DELETE", "groups/billing", Value::Null);
    assert_has(&shop.get("topics"), json!({"items": [{"name": "prices|eu%"}]}));
    assert_has(&shop.get("groups"), json!({"total": 0}));
}

#[test]
fn messages_are_counted_over_time_and_found_without_their_topic() {
    let shop = Shop::start(&["a", "b"], &[]);
    shop.change("PUT", "topics/preorders", json!({}));
    let offset_id = send(&mut shop.wire(0), "orders", 0, "paid", "order-1");
    let first_ms = shop.get("topics/orders")["lastStoredMs"].as_i64().unwrap();
    integration_tests::cluster::wait_until("the clock to advance", || {
        clock::now_ms() > first_ms + 1
    });
    send(&mut shop.wire(1), "orders", 1, "paid", "订单-2");
    send(&mut shop.wire(1), "orders", 0, "paid", "order-3");
    send(&mut shop.wire(1), "preorders", 0, "new", "order-1");

    let from_ms = first_ms + 1 - 600_000;
    let to_ms = first_ms + 1 + 600_000;
    let volume = shop.get(&format!("topics/orders/volume?fromMs={from_ms}&toMs={to_ms}&buckets=2"));
    assert_has(&volume, json!({"counts": [1, 2], "stepMs": 600_000}));
    assert_has(&shop.get("topics/orders/volume?fromMs=0"), json!({"fromMs": first_ms, "total": 3}));
    shop.refused("GET", "topics/orders/volume?buckets=1001", Value::Null, 400, "1000");
    shop.refused("GET", "topics/none/volume", Value::Null, 404, "does not exist");
    assert_has(&shop.get("topics/orders/producers"), json!({"items": [{"messages": 3}]}));

    let names = json!({"topics": [{"name": "orders"}, {"name": "preorders"}], "messages": []});
    assert_has(&shop.get("search?q=ORDERS"), names);
    let order = |key| json!({"topic": "orders", "keys": key, "id": format!("ID-{key}")});
    for (text, messages) in [
        (offset_id.as_str(), json!([order("order-1")])),
        ("id:ID-order-3", json!([order("order-3")])),
        ("%E8%AE%A2%E5%8D%95-2", json!([order("订单-2")])),
        ("key:order-1", json!([{"topic": "preorders"}, order("order-1")])),
        ("order-4", json!([])),
    ] {
        shop.wait_for(
            &format!("search?q={text}"),
            json!({"messages": messages, "topicsNotSearched": 0}),
        );
    }
}

#[test]
fn lite_topics_are_paged_across_brokers() {
    let shop = Shop::start(&["a", "b"], &[("enableLmq", "true"), ("enableMultiDispatch", "true")]);
    shop.change("PUT", "topics/chats", json!({"kind": "lite"}));
    for (broker, name) in [(0, "ann"), (1, "bob"), (0, "cat"), (0, "cat"), (1, "dan")] {
        send_with(&mut shop.wire(broker), "chats", 0, &format!("__LITE_TOPIC\x01{name}\x02"));
    }
    let first = shop.get("topics/chats/lite-topics?limit=3");
    let rows =
        json!([{"name": "ann"}, {"name": "bob", "broker": "b"}, {"name": "cat", "messages": 2}]);
    assert_has(&first, json!({"items": rows, "total": 4}));
    let second =
        shop.get(&format!("topics/chats/lite-topics?after={}", first["next"].as_str().unwrap()));
    assert_has(&second, json!({"items": [{"name": "dan"}], "next": null}));
    assert_has(&shop.get("topics/chats/lite-topics?q=AN"), json!({"total": 2}));
}
