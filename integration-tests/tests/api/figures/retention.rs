//! The retention of topics and of dead letters.

use serde_json::{Value, json};

use super::shop::{Shop, assert_has, commit, send};

const HOUR_MS: i64 = 3_600_000;
const SETTINGS: &[(&str, &str)] = &[("fileReservedTime", "48")];

/// Changes a topic, and waits until it reports these fields of its retention.
fn change(shop: &Shop, topic: &str, body: Value, retention: Value) -> Value {
    let path = format!("topics/{topic}");
    shop.change("PUT", &path, body);
    shop.wait_for(&path, json!({"retention": retention}))
}

#[test]
fn each_limit_is_set_alone_and_reported_as_it_applies() {
    let shop = Shop::start(&["a"], SETTINGS);
    for (body, time_ms, bytes, is_default_time) in [
        (json!({}), Some(48 * HOUR_MS), None, true),
        (json!({"retention": "7d"}), Some(168 * HOUR_MS), None, false),
        (json!({"retentionBytes": "1MiB"}), Some(168 * HOUR_MS), Some(1 << 20), false),
        (json!({"retention": "unlimited"}), None, Some(1 << 20), false),
        (
            json!({"retention": "default", "retentionBytes": 5000}),
            Some(48 * HOUR_MS),
            Some(5000),
            true,
        ),
        (json!({"attributes": {"reserve.time": "2"}}), Some(2 * HOUR_MS), Some(5000), false),
        (
            json!({"retention": "default", "retentionBytes": "unlimited"}),
            Some(48 * HOUR_MS),
            None,
            true,
        ),
    ] {
        let is_promised = !is_default_time || bytes.is_some();
        let retention = json!({"timeMs": time_ms, "bytes": bytes, "defaultTime": is_default_time, "promised": is_promised});

        let topic = change(&shop, "orders", body, retention.clone());
        assert_has(&topic, json!({"retention": retention, "brokers": [{"retention": retention}]}));
    }

    change(&shop, "shop.logs", json!({"retention": "1h30m"}), json!({"timeMs": 5_400_000}));
    shop.wait_for("topics?q=logs", json!({"items": [{"retention": {"timeMs": 5_400_000}}]}));
}

#[test]
fn an_invalid_retention_is_refused_with_the_remedy() {
    let shop = Shop::start(&["a"], SETTINGS);
    for (body, part) in [
        (json!({"retention": "7"}), "such as 30m"),
        (json!({"retention": -1}), "`unlimited`"),
        (json!({"retentionBytes": 0}), "above 0"),
        (json!({"retentionBytes": "ten"}), "such as 500MB"),
        (json!({"retention": "1h", "attributes": {"reserve.time": "2"}}), "remove the attribute"),
        (json!({"retention": "1h", "compacted": true}), "compaction.retention.ms"),
        (json!({"retentionBytes": "1GB", "kind": "lite"}), "LITE"),
    ] {
        shop.refused("PUT", "topics/new?dryRun=true", body.clone(), 400, part);
        shop.refused("PUT", "topics/new", body, 400, part);
    }
}

#[test]
fn a_shorter_limit_needs_force_and_applies_to_stored_messages() {
    let shop = Shop::start(&["a"], SETTINGS);
    let mut wire = shop.wire(0);
    shop.change("PUT", "groups/billing", json!({}));
    for _ in 0..20 {
        send(&mut wire, "orders", 0, "tag", "key");
    }
    commit(&mut wire, "billing", 0, 5);
    change(&shop, "orders", json!({"retention": "7d"}), json!({"timeMs": 168 * HOUR_MS}));

    for body in [
        json!({"retention": "1h"}),
        json!({"retention": "default"}),
        json!({"retentionBytes": 500}),
        json!({"attributes": {"retention.ms": "60000"}}),
    ] {
        let plan = shop.change("PUT", "topics/orders?dryRun=true", body.clone());
        assert_has(&plan, json!({"hazards": [{"kind": "shortensRetention"}]}));
        shop.refused("PUT", "topics/orders", body, 409, "of its 20 stored messages");
    }
    let unchanged = json!({"timeMs": 168 * HOUR_MS, "bytes": null});
    shop.wait_for("topics/orders", json!({"messages": 20, "retention": unchanged}));

    change(&shop, "orders", json!({"retention": "1s", "force": true}), json!({"timeMs": 1000}));
    shop.wait_for("topics/orders", json!({"messages": 0}));
}

#[test]
fn a_stored_time_is_not_in_effect_until_it_is_set() {
    let shop = Shop::start(&["a"], SETTINGS);
    for (topic, retention, time_ms) in
        [("agreed", "1h", HOUR_MS), ("discarded", "default", 48 * HOUR_MS)]
    {
        // A topic of this type only stores the attribute, as RocketMQ does.
        let stored = json!({"kind": "lite", "attributes": {"reserve.time": "1"}});
        change(&shop, topic, stored, json!({}));
        let waiting = json!({"timeMs": 48 * HOUR_MS, "unappliedMs": HOUR_MS});
        change(&shop, topic, json!({"kind": "normal"}), waiting);

        let decided = json!({"timeMs": time_ms, "unappliedMs": null});
        change(&shop, topic, json!({"retention": retention}), decided);
    }
}

#[test]
fn dead_letters_get_their_retention_before_the_first_one_arrives() {
    let shop = Shop::start(&["a", "b"], SETTINGS);
    shop.change("PUT", "groups/shop.billing", json!({}));

    for (retention, hours) in [("30d", 720), ("14d", 336)] {
        let applied = json!({"timeMs": hours * HOUR_MS});
        change(&shop, "%25DLQ%25shop.billing", json!({"retention": retention}), applied.clone());

        let on_broker = json!({"writeQueues": 1, "retention": applied});
        shop.wait_for("topics/.DLQ.shop.billing", json!({"brokers": [on_broker, on_broker]}));
    }
}
