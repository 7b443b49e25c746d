//! The size, the purge, the retention and the delayed messages of topics.

use integration_tests::cluster::wait_until;
use integration_tests::shell::broker_groups;
use serde_json::{Value, json};

use super::site::{Site, column};

fn fill(site: &Site, topic: &str, count: usize, bytes: usize) {
    site.http.post(
        &format!("topics/{topic}/messages"),
        json!(vec![json!({"body": "x".repeat(bytes)}); count]),
    );
}

#[test]
fn the_size_follows_sends_and_a_purge_and_marks_an_estimate() {
    let site = Site::start(&["a", "b"], &[]);
    let http = &site.http;
    ["t-small", "T-large", "not-t-"].iter().for_each(|it| site.create_topic(it, "normal"));
    let size = |topic: &str| {
        let found = http.get(&format!("topics/{topic}"));
        (found["bytes"].as_i64().unwrap(), found["bytesEstimated"] == true)
    };
    let exact = |topic: &str| -> i64 {
        let queues = site.cli(&["topic", "show", topic, "-o", "json"]);
        let groups = broker_groups(&serde_json::from_str(&queues).unwrap());
        groups.iter().filter_map(|group| group["bytes"].as_i64()).sum()
    };
    for bytes in [10, 1000] {
        fill(&site, "t-small", 5, bytes);
        wait_until("the size", || size("t-small") == (exact("t-small"), false));
    }
    assert!((5050..10_000).contains(&size("t-small").0));
    (0..9).for_each(|_| fill(&site, "T-large", 1000, 10));
    let (bytes, estimated) = size("T-large");
    assert!(estimated && (bytes - exact("T-large")).abs() < bytes / 20, "{bytes}");
    wait_until("the list", || {
        column(&http.get("topics?q=t-*&sort=bytes"), "name") == json!(["t-small", "T-large"])
    });
    assert_eq!(site.cli_column("topic list --size", "estimated")[0], true);

    http.put("groups/billing", json!({}));
    http.post("groups/billing/reset", json!({"topic": "t-small", "to": "start"}));
    let plan = http.post("topics/t-small/purge?dryRun=true", Value::Null);
    assert_eq!([&plan["messages"], &plan["unread"]["billing"]], [10, 10]);
    assert_eq!(http.get("changes?q=PurgeTopic")["total"], 0, "a dry run is no change");
    assert_eq!(http.post("topics/t-small/purge", Value::Null)["messages"], 10);
    assert_eq!(size("t-small"), (0, false));
    assert_ne!(http.get("changes?q=PurgeTopic")["total"], 0);
    http.put("topics/table", json!({"compacted": true}));
    http.refused("POST", "topics/table/purge", Value::Null, 409, "compacted");
    http.refused("POST", "topics/none/purge", Value::Null, 404, "none");
}

#[test]
fn the_retention_of_a_tiered_topic_is_its_own_or_the_longer_of_the_two_tiers() {
    let objects = tempfile::tempdir().unwrap();
    let path = ("tieredStoreFilePath", objects.path().to_str().unwrap());
    let site = Site::start(
        &["a"],
        &[path, ("fileReservedTime", "24"), ("tieredStoreFileReservedTime", "720")],
    );
    for (topic, attribute, hours) in
        [("plain", "", 720_i64), ("long", "1000", 1000), ("short", "1", 1)]
    {
        site.http
            .put(&format!("topics/{topic}"), json!({"attributes": {"reserve.time": attribute}}));
        let found = site.http.get(&format!("topics/{topic}"));
        assert!(
            found["retention"]["timeMs"] == hours * 3_600_000 && found["tiered"] == true,
            "{found}"
        );
    }
}

#[test]
fn delayed_messages_count_when_they_are_sent_and_when_they_are_due() {
    let site = Site::start(&["a"], &[]);
    site.create_topic("later", "delay");
    let send_until = |query: &str, rate: &str| {
        wait_until(rate, || {
            site.http.publish("later", query, b"x");
            Some(site.http.get("topics/later")).filter(|it| it[rate].as_f64() > Some(0.0))
        })
    };
    let waiting = send_until("delay=1h", "delayedRate");
    assert!(
        waiting["lastDelayedMs"].is_i64() && waiting["unused"] == false && waiting["rate"] == 0.0,
        "{waiting}"
    );
    send_until("delay=1s", "rate");
}
