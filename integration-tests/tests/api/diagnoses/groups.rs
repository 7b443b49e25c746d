//! The scenes for the states of groups, the causes of a lag, and the findings about groups.

use protocol::body::STUCK_MS;
use serde_json::{Value, json};

use super::stage::{Scene, eventually};
use crate::figures::shop::assert_has;

pub(super) fn slow_consumers_fall_behind_and_catch_up(scene: &Scene<'_>) {
    scene.start("slow");
    let load = || [0, 1].map(|queue| scene.send(queue, "good", 8));
    eventually(json!({"state": "fallingBehind", "cause": {"code": "slowConsumers"}}), || {
        load();
        scene.group()
    });
    eventually(json!([{"code": "groupFallingBehind"}]), || {
        load();
        scene.findings()
    });
    scene.becomes(json!({"state": "catchingUp", "cause": {"code": "backlog"}}));
    scene.finds(json!([]));
}

pub(super) fn one_full_queue_limits_only_consumers_that_pull(scene: &Scene<'_>) {
    scene.start("slow");
    let code = if scene.pulls { "unevenQueues" } else { "slowConsumers" };
    eventually(json!({"state": "fallingBehind", "cause": {"code": code}}), || {
        scene.send(0, "good", 16);
        scene.group()
    });
}

/// Waits until the oldest unread message is old enough for a stuck queue.
fn with_old_lag(scene: &Scene<'_>) -> Value {
    eventually(json!(true), || json!(scene.group()["waitMs"].as_i64() > Some(STUCK_MS)));
    scene.group()
}

pub(super) fn a_replay_is_never_stuck(scene: &Scene<'_>) {
    let id = scene.send(0, "good", 10);
    with_old_lag(scene);
    scene.start("plain");
    scene.becomes_healthy();
    scene.reset("start");
    if scene.pulls {
        scene.becomes(json!({"state": "behind", "inFlight": 0, "cause": {"code": "offsetsReset"}}));
    }
    let marker = scene.send(0, "good", 1);
    eventually(json!({"state": "consumed"}), || {
        let group = scene.group();
        assert!(group["state"] != "stuck" && group["cause"]["blocks"] != true, "{group}");
        scene.trace(&marker)
    });
    scene.becomes_healthy();
    scene.traces(&id, "consumed");
}

pub(super) fn a_group_lacks_members_only_with_a_lag(scene: &Scene<'_>) {
    let first = scene.send(0, "good", 1);
    scene.becomes(json!({"state": "noMembers", "cause": {"code": "noMembers"}}));
    scene.traces(&first, "waiting");
    let found = scene.finds(json!([{"code": "groupWithoutMembers", "values": {"lag": 1}}]));
    assert!(!found.to_string().contains("delete"), "{found}");
    scene.start("simple");
    scene.becomes_healthy();
    scene.run("stop @ one");
    scene.becomes(json!({"state": "idle", "cause": null}));
    scene.finds(json!([]));
    scene.traces(&first, "consumed");
}

pub(super) fn a_group_that_changed_its_topic_has_members(scene: &Scene<'_>) {
    scene.change("PUT", "topics/@-new", json!({"queues": 1}));
    scene.run("start @ one plain @-new *");
    scene.becomes(json!({"members": 1}));
    scene.send(0, "good", 1);
    if scene.pulls {
        scene.becomes_healthy();
    } else {
        scene.finds(json!([{"code": "groupWithoutMembers", "values": {"topic": scene.name}}]));
    }
}

pub(super) fn a_paused_or_forbidden_group_is_not_stuck(scene: &Scene<'_>) {
    scene.change("POST", "groups/@/pause", Value::Null);
    scene.start("plain");
    scene.send(0, "good", 1);
    assert_has(&with_old_lag(scene), json!({"state": "paused", "cause": {"code": "paused"}}));
    scene.finds(json!([]));
    scene.change("PUT", "topics/@", json!({"access": "write", "force": true}));
    scene.change("POST", "groups/@/resume", Value::Null);
    scene.becomes(json!({"state": "behind", "cause": {"code": "unreadable"}}));
    scene.finds(json!([{"code": "groupCannotRead"}]));
    scene.change("PUT", "topics/@", json!({"access": "read-write"}));
    scene.becomes_healthy();
}

pub(super) fn a_suspended_consumer_receives_nothing(scene: &Scene<'_>) {
    scene.change("PUT", "groups/@-new", json!({}));
    scene.run("start @-new one suspended @ *");
    eventually(json!({"members": 1, "state": "unknown"}), || {
        scene.change("GET", "groups/@-new", Value::Null)
    });
    scene.start("suspended");
    scene.becomes_healthy();
    let id = scene.send(0, "good", 1);
    scene.becomes(json!({"state": "stuck", "cause": {"code": "notReceiving", "blocks": false}}));
    scene.finds(json!([{"code": "groupStuck", "values": {"blocked": false}}]));
    scene.traces(&id, "waiting");
}

pub(super) fn a_failing_message_blocks_an_ordered_queue(scene: &Scene<'_>) {
    scene.change("PUT", "groups/@", json!({"ordered": true}));
    let [bad, good] = ["bad", "good"].map(|tag| scene.send(0, tag, 1));
    scene.start("simple-ordered");
    // A remoting client repeats the message without telling the broker.
    let code = if scene.pulls { "unacknowledgedMessage" } else { "failingMessage" };
    let cause = json!({"code": code, "blocks": true, "queue": {"head": {"id": bad}}});
    let group = scene.becomes(json!({"state": "stuck", "cause": cause}));
    scene.finds(json!([{"code": "groupStuck", "values": {"blocked": true}}]));
    let next = json!({"broker": group["cause"]["queue"]["broker"], "queue": 0, "offset": 1});
    scene.change("POST", "groups/@/reset", json!({"topic": scene.name, "offsets": [next]}));
    scene.traces(&good, "consumed");
    scene.traces(&bad, "passed");
    scene.becomes_healthy();
}

/// The consumer's only thread hangs on a message of another queue.
pub(super) fn a_message_that_waits_for_a_thread_is_not_blamed(scene: &Scene<'_>) {
    scene.change("PUT", "groups/@", json!({"ordered": true}));
    scene.start("ordered-hanging");
    let bad = scene.send(1, "bad", 1);
    scene.traces(&bad, "inFlight");
    scene.send(0, "good", 1);
    let cause = json!({"code": "unacknowledgedMessage", "blocks": scene.pulls, "queue": {"head": {"id": bad}}});
    let group = scene.becomes(json!({"stuckQueues": 2, "cause": cause}));
    let next = json!({"broker": group["cause"]["queue"]["broker"], "queue": 1, "offset": 1});
    scene.change("POST", "groups/@/reset", json!({"topic": scene.name, "offsets": [next]}));
    let group = scene.becomes(json!({"state": "stuck", "cause": {"queue": {"queue": 0}}}));
    assert_has(&group["cause"], json!({"code": "unacknowledgedMessage", "blocks": false}));
}

pub(super) fn prefetched_messages_are_not_blamed(scene: &Scene<'_>) {
    scene.start("slow-prefetching");
    scene.send(0, "good", 300);
    let code = if scene.pulls { "inFlight" } else { "unacknowledgedMessage" };
    scene.becomes(json!({"state": "behind", "cause": {"code": code, "blocks": false}}));
}

pub(super) fn subscriptions_differ_by_content_only(scene: &Scene<'_>) {
    scene.run("start @ one simple @ mail || sms");
    scene.run("start @ two simple @ sms||mail");
    scene.becomes(json!({"members": 2}));
    scene.traces(&scene.send(0, "sms", 1), "consumed");
    scene.becomes_healthy();
    scene.run("stop @ two");
    scene.run("start @ three simple @ fax");
    scene.becomes(json!({"state": "subscriptionsDiffer"}));
    scene.finds(json!([{"code": "subscriptionsDiffer"}]));
}

pub(super) fn members_with_other_topics_strand_only_assigned_queues(scene: &Scene<'_>) {
    scene.change("PUT", "topics/@-other", json!({"queues": 1}));
    scene.run("start @ two plain @-other *");
    scene.start("plain");
    scene.becomes(json!({"members": 2}));
    scene.send(1, "good", 1);
    if scene.pulls {
        scene.becomes(
            json!({"state": "stuck", "cause": {"code": "subscriptionsDiffer", "blocks": false}}),
        );
    } else {
        scene.becomes_healthy();
    }
}

pub(super) fn messages_that_sql_excludes_are_no_lag(scene: &Scene<'_>) {
    scene.run("start @ one plain @ TAGS = 'good'");
    scene.traces(&scene.send(0, "good", 1), "consumed");
    let other = scene.send(0, "other", 1);
    scene.becomes_healthy();
    scene.becomes(json!({"offsetLag": 0}));
    scene.traces(&other, "filtered");
}
