//! Redrives and purges of selected dead letters of rules and flows.

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::site::{Http, Site, column};

const RULE: &str = "dead-letters/rules/shop/mask";
const FLOW: &str = "dead-letters/flows/mask";

/// With `fails`, an edit refuses the events, because their data is not JSON.
fn save(http: &Http, fails: bool) {
    let edits = Vec::from_iter(fails.then(|| json!({"op": "mask", "path": "$.data.card"})));
    let targets = |topic| json!([{"name": "out", "type": "rocketmq", "config": {"topic": topic}, "edits": edits}]);
    http.put("buses/shop/rules/mask", json!({"targets": targets("of-rule")}));
    let source = json!({"type": "bus", "config": {"bus": "shop", "start": "earliest"}});
    http.put("flows/mask", json!({"source": source, "targets": targets("of-flow")}));
}

/// The sorted bodies of a list.
fn bodies(http: &Http, path: &str) -> Option<Vec<String>> {
    let mut all: Vec<String> =
        serde_json::from_value(column(&http.try_get(path)?, "body")).unwrap();
    all.sort();
    Some(all)
}

/// The bodies of the events with these colours, which must be sorted.
fn of(colours: &[&str]) -> Option<Vec<String>> {
    Some(colours.iter().flat_map(|it| (0..8).map(move |number| format!("{it} {number}"))).collect())
}

/// Creates eight dead letters of each colour. The proxy chooses their broker groups. Unless `b` gets some that will be
/// purged and some that will be moved, this purges all and returns false.
fn create_dead_letters(http: &Http) -> bool {
    for number in 0..8 {
        for colour in ["amber", "blue", "cyan", "green", "lilac"] {
            http.publish("shop", "", format!("{colour} {number}").as_bytes());
        }
    }
    wait_until("the dead letters", || {
        [RULE, FLOW].iter().all(|it| http.try_get(it).is_some_and(|it| it["total"] == 40))
    });
    let is_spread = [RULE, FLOW].iter().all(|path| {
        let positions = |colour| column(&http.get(&format!("{path}?q={colour}")), "position");
        ["blue", "amber"].map(positions).iter().all(|it| it.to_string().contains("b:"))
    });
    if !is_spread {
        for path in [RULE, FLOW] {
            assert_eq!(http.post(&format!("{path}/purge"), json!({}))["count"], 40, "{path}");
            wait_until("the purge", || http.get(path)["total"] == 0);
        }
    }
    is_spread
}

#[test]
fn a_selection_is_settled_once_and_the_rest_survives_a_retirement() {
    let site = Site::start(&["a", "b"], &[]);
    let http = &site.http;
    wait_until("the event bridge", || http.try_get("buses"));
    ["shop", "of-rule", "of-flow"].iter().for_each(|it| site.create_topic(it, "normal"));
    http.put("buses/shop", json!({}));
    save(http, true);
    wait_until("dead letters on the retiring group", || create_dead_letters(http));
    save(http, false);
    let (_other, other) = site.second_proxy();
    for (path, results) in [(RULE, "topics/of-rule/messages"), (FLOW, "topics/of-flow/messages")] {
        let count = |verb: &str, body| http.post(&format!("{path}/{verb}"), body)["count"].clone();
        for body in [json!({"q": " "}), json!({"ids": []}), json!({"ids": ["x"]})] {
            http.refused("POST", &format!("{path}/purge"), body, 400, "select");
        }
        assert_eq!(count("purge", json!({"q": "violet"})), 0, "{path}");
        assert_eq!(count("purge", json!({"toMs": 1})), 0, "{path}");
        assert_eq!(count("purge?dryRun=true", json!({})), 40, "{path}");
        for (verb, expected) in [("redrive?dryRun=true", 8), ("redrive", 8), ("redrive", 0)] {
            assert_eq!(count(verb, json!({"q": "green"})), expected, "{path} {verb}");
        }
        let ids = column(&http.get(&format!("{path}?q=blue")), "position");
        assert_eq!(count("purge", json!({"ids": ids})), 8, "{path}");
        wait_until("the results", || bodies(http, results) == of(&["green"]));
        assert_eq!(
            Some(wait_until(path, || bodies(&other, path))),
            of(&["amber", "cyan", "lilac"])
        );
    }

    site.cli(&["cluster", "broker", "retire", "b", "--grace=1s", "--wait", "--yes"]);
    for (path, all, results) in [
        (RULE, "dead-letters/buses/shop/redrive", "of-rule"),
        (FLOW, "dead-letters/flows/mask/redrive", "of-flow"),
    ] {
        wait_until("the moved dead letters", || {
            bodies(http, path) == of(&["amber", "cyan", "lilac"])
        });
        assert_eq!(http.post(&format!("{path}/purge"), json!({"q": "cyan"}))["count"], 8);
        assert_eq!(http.post(all, Value::Null)["count"], 16, "{path}");
        let results = format!("topics/{results}/messages");
        wait_until("the results", || bodies(http, &results) == of(&["amber", "green", "lilac"]));
        assert_eq!(http.get(path)["total"], 0);
    }
}
