//! The scenes for the state of a message in a group.

use serde_json::json;

use super::stage::{Scene, eventually};

pub(super) fn a_new_filter_does_not_change_the_past(scene: &Scene<'_>) {
    let [sms, mail] = ["sms", "mail"].map(|tag| scene.send(0, tag, 1));
    scene.run("start @ one simple @ mail");
    scene.traces(&mail, "consumed");
    scene.run("stop @ one");
    scene.becomes(json!({"state": "idle"}));
    scene.run("start @ one simple @ sms");
    scene.traces(&scene.send(0, "sms", 1), "consumed");
    assert_eq!(scene.traces(&sms, "filtered")["detail"], "mail");
    scene.traces(&mail, "consumed");
    scene.becomes_healthy();
}

pub(super) fn a_skipped_message_is_not_consumed(scene: &Scene<'_>) {
    scene.start("hanging");
    let good = scene.send(0, "good", 1);
    scene.traces(&good, "consumed");
    let bad = scene.send(0, "bad", 1);
    scene.becomes(json!({"cause": {"code": "unacknowledgedMessage", "blocks": false}}));
    scene.traces(&bad, "inFlight");
    scene.reset("end");
    assert!(scene.traces(&bad, "passed")["detail"].to_string().contains("reset"));
    scene.traces(&good, "consumed");
}

pub(super) fn a_failed_message_is_retrying(scene: &Scene<'_>) {
    scene.start("plain");
    scene.traces(&scene.send(0, "good", 1), "consumed");
    let [bad, good] = ["bad", "good"].map(|tag| scene.send(0, tag, 1));
    eventually(json!({"state": "retrying"}), || {
        let trace = scene.trace(&bad);
        assert_ne!(trace["state"], "consumed");
        trace
    });
    scene.traces(&good, "consumed");
    if scene.pulls {
        // The retry is a delayed message, which is no lag.
        scene.becomes_healthy();
    } else {
        scene.becomes(json!({"state": "retrying", "cause": {"code": "retries", "blocks": false}}));
        scene.finds(json!([]));
    }
}

pub(super) fn a_message_is_dead_until_it_is_purged(scene: &Scene<'_>) {
    scene.change("PUT", "groups/@", json!({"retries": 0}));
    scene.start("impatient");
    let bad = scene.send(0, "bad", 1);
    scene.traces(&bad, "dead");
    scene.finds(json!([{"code": "groupDeadLetters", "values": {"count": 1}}]));
    scene.change("POST", "groups/@/purge-dead-letters", json!({}));
    scene.traces(&bad, "purged");
    scene.becomes_healthy();
}

pub(super) fn broadcasts_and_extensions_prove_nothing(scene: &Scene<'_>) {
    scene.start(if scene.pulls { "broadcasting" } else { "simple-extending" });
    let id = scene.send(0, "good", 1);
    if scene.pulls {
        scene.becomes(json!({"state": "broadcasting", "lag": null}));
        scene.traces(&id, "broadcast");
    } else {
        scene.becomes(json!({"members": 1}));
        let detail = "the consumer changed its invisible time, to retry it or to gain time";
        eventually(json!({"state": "inFlight", "detail": detail}), || scene.trace(&id));
    }
    scene.finds(json!([]));
}
