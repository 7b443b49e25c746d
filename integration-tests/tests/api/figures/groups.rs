//! The lag of groups, its causes, and resets.

use integration_tests::ask;
use integration_tests::cluster::wait_until;
use protocol::header::pop::PopMessage;
use remoting::clock;
use serde_json::{Value, json};

use super::hazards::run;
use super::shop::{Shop, assert_has, commit, send};

#[test]
fn a_failing_message_is_named_and_can_be_skipped_and_the_skip_undone() {
    let shop = Shop::start(&["a"], &[]);
    shop.change("PUT", "groups/shipping", json!({"ordered": true}));
    let mut wire = shop.wire(0);
    for key in ["poison", "second", "third"] {
        send(&mut wire, "orders", 1, "paid", key);
    }
    let pop = PopMessage {
        order: Some(true),
        invisible_time: 10,
        ..PopMessage::plain("shipping", "orders")
    };
    let group = wait_until("the third attempt", || {
        wire.call(ask::request(&pop)).unwrap();
        Some(shop.get("groups/shipping")).filter(|it| it["state"] == "stuck")
    });
    let head = json!({"offset": 0, "id": "ID-poison", "keys": "poison", "tag": "paid"});
    let cause =
        json!({"code": "failingMessage", "queue": {"broker": "a", "queue": 1, "head": head}});
    assert_has(&group, json!({"lag": 3, "stuckQueues": 1, "cause": cause}));
    assert_has(&shop.get("groups/shipping/in-flight"), json!({"items": [head], "total": 1}));
    shop.wait_for("groups?state=stuck", json!({"items": [{"name": "shipping"}]}));
    assert_has(&shop.get("topics"), json!({"items": [{"stuckGroups": 1}]}));

    let skip = json!({"topic": "orders", "offsets": [{"broker": "a", "queue": 1, "offset": 1}]});
    let plan = shop.change("POST", "groups/shipping/reset?dryRun=true", skip.clone());
    assert_has(&plan, json!({"dryRun": true, "skipped": 1, "queues": [{"before": 0, "after": 1}]}));
    assert_has(&shop.get("groups/shipping"), json!({"lag": 3}));
    let done = shop.change("POST", "groups/shipping/reset", skip);
    assert_has(&shop.get("groups"), json!({"items": [{"lag": 2, "stuckQueues": 0}]}));
    let undone = shop.change(
        "POST",
        "groups/shipping/reset",
        json!({"topic": "orders", "offsets": done["undo"]}),
    );
    assert_has(&undone, json!({"dryRun": false, "repeated": 1}));
    assert_has(&shop.get("groups/shipping"), json!({"lag": 3}));
}

#[test]
fn the_lag_follows_tags_pauses_and_resets() {
    let shop = Shop::start(&["a"], &[]);
    shop.change("PUT", "groups/billing", json!({}));
    let mut wire = shop.wire(0);
    for number in 0..40 {
        send(&mut wire, "orders", number % 2, if number < 30 { "seen" } else { "paid" }, "k");
    }
    let stored_ms = shop.get("topics/orders")["lastStoredMs"].as_i64().unwrap();
    wait_until("the broker's clock to advance", || clock::now_ms() > stored_ms + 2500);
    commit(&mut wire, "billing", 0, 4);
    let group = shop.get("groups/billing");
    assert_has(&group, json!({"lag": 36}));
    assert!(group["lastConsumedMs"].as_i64().unwrap() > stored_ms, "{group}");

    let _member = shop.member("billing", "one", "paid");
    let subscriptions = json!([{"topic": "orders", "filter": "paid"}]);
    let figures =
        json!({"lag": 10, "offsetLag": 36, "lagEstimated": false, "subscriptions": subscriptions});
    assert_has(&shop.get("groups/billing"), figures);
    assert_has(&shop.get("groups/billing/members"), json!({"items": [{"client": "one"}]}));

    let pull = ask::pull(&("billing".into(), "orders".into(), 0), 4);
    shop.change("POST", "groups/billing/pause", Value::Null);
    assert!(wire.ask(&pull).is_err());
    assert_has(
        &shop.get("groups/billing"),
        json!({"state": "paused", "cause": {"code": "paused"}}),
    );
    shop.change("POST", "groups/billing/resume", Value::Null);
    wire.ask(&pull).unwrap();

    let reset = |target: (&str, Value)| json!({"topic": "orders", target.0: target.1});
    for (target, effect, lag) in [
        (("to", json!("end")), json!({"skipped": 36, "repeated": 0, "changedQueues": 2}), 0),
        (("to", json!("start")), json!({"skipped": 0, "repeated": 40}), 10),
        (("timeMs", json!(stored_ms + 1)), json!({"skipped": 40}), 0),
    ] {
        assert_has(&shop.change("POST", "groups/billing/reset", reset(target)), effect);
        assert_has(&shop.get("groups/billing"), json!({"lag": lag}));
    }
    let at = |queue, offset| json!({"broker": "a", "queue": queue, "offset": offset});
    for (body, status, part) in [
        (json!({"topic": "orders"}), 400, "exactly one"),
        (json!({"topic": "none", "to": "end"}), 404, "topic `none`"),
        (reset(("timeMs", json!(-1))), 400, "negative"),
        (
            reset(("offsets", json!([at(0, 0), at(1, 21)]))),
            400,
            "offsets[1]: the offset must be between 0 and 20",
        ),
        (reset(("offsets", json!([at(2, 0)]))), 400, "no readable queue 2"),
        (reset(("offsets", json!([at(0, 0), at(0, 1)]))), 400, "twice"),
    ] {
        shop.refused("POST", "groups/billing/reset", body, status, part);
    }
    shop.refused("POST", "groups/none/reset", reset(("to", json!("end"))), 404, "group `none`");
    assert_has(&shop.get("groups/billing"), json!({"offsetLag": 0}));
}

#[test]
fn a_member_that_stops_committing_is_stuck_until_it_commits() {
    let shop = Shop::start(&["a"], &[]);
    shop.change("PUT", "groups/mailer", json!({}));
    let mut wire = shop.wire(0);
    send(&mut wire, "orders", 0, "paid", "slow");
    commit(&mut wire, "mailer", 0, 0);
    assert_has(
        &shop.get("groups/mailer"),
        json!({"state": "noMembers", "cause": {"code": "noMembers"}}),
    );

    let mut member = shop.member("mailer", "one", "paid || new");
    let _same = shop.member("mailer", "two", "new||paid");
    member.ask(&ask::pull(&("mailer".into(), "orders".into(), 0), 0)).unwrap();
    assert_has(
        &shop.get("groups/mailer"),
        json!({"members": 2, "inFlight": 1, "subscriptionsDiffer": false}),
    );
    let cause = json!({"code": "unacknowledgedMessage", "queue": {"head": {"keys": "slow"}}});
    shop.wait_for("groups/mailer", json!({"state": "stuck", "cause": cause}));
    commit(&mut wire, "mailer", 0, 1);
    assert_has(
        &shop.get("groups/mailer"),
        json!({"state": "keepsUp", "cause": null, "waitMs": null}),
    );

    let other = shop.member("mailer", "three", "*");
    assert_has(&shop.get("groups/mailer"), json!({"subscriptionsDiffer": true}));
    drop(other);
    shop.wait_for("groups/mailer", json!({"subscriptionsDiffer": false}));
}

#[test]
fn the_command_line_tracks_a_message_in_a_group_that_pops() {
    let shop = Shop::start(&["a"], &[]);
    shop.change("PUT", "groups/billing", json!({}));
    let mut wire = shop.wire(0);
    let id = send(&mut wire, "orders", 0, "paid", "one");
    let pop = PopMessage { invisible_time: 600_000, ..PopMessage::plain("billing", "orders") };
    wait_until("the message to be in flight", || {
        wire.call(ask::request(&pop)).unwrap();
        let output = run(&shop, &format!("message track orders {id}"));
        let rows: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        rows[0]["group"] == "billing" && rows[0]["state"] == "in-flight"
    });
}
