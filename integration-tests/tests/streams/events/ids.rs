//! Delivery ids: one for each event, rule and target, whatever happens in between.

use integration_tests::cluster::{Standalone, ferromq, wait_until};
use serde_json::{Value, json};

use super::deliveries::start;
use super::target::{REFUSES, TAKES, Target, ask, dead_letters, put, rule};

/// Recorded from a release whose ids came from offsets alone: the properties of an event, what was added to them on
/// the bus and with the dead letters, and the id that the target saw.
const EVENT: &str = "CE_specversion\x011.0\x02CE_id\x011\x02CE_source\x01/test\x02CE_type\x01order\x02\
    CE_partitionkey\x01k0\x02KEYS\x011\x02TAGS\x01order\x02__SHARDINGKEY\x01k0\x02";
const ON_THE_BUS: &str = "UNIQ_KEY\x017F0000011D06C9DBEF2A7E5D561B0000\x02EB_CHECKED\x011\x02";
const DEAD: &str = "EB_BUS\x01default\x02EB_RULE\x01r\x02EB_TARGET\x01t\x02\
    EB_DELIVERY_ID\x0115dbbfda39b7e64f7cc1fa634f378624\x02EB_QUEUE\x01broker-a/0\x02\
    EB_FAILURES\x011\x02EB_FIRST_MS\x011798203246116\x02\
    EB_ERROR\x01the target answered 422 Unprocessable Entity: \x02\
    UNIQ_KEY\x017F0000011D06C9DBEF2A7E5D562A0001\x02EB_WHY\x01REFUSED\x02EB_STATUS\x01422\x02";
const ID: &str = "15dbbfda39b7e64f7cc1fa634f378624";

#[test]
fn events_at_the_offsets_of_lost_ones_have_other_ids() {
    let [lost, new] = [1, 2].map(|id| {
        let (server, proxy, target) = start(TAKES);
        rule(proxy, "r", &target.with(json!({})));
        put(proxy, id..id + 1, 1);
        store(&server.0, "default", "");
        ids(&target, 2)
    });
    assert!(new.iter().all(|id| id.len() == ID.len() && !lost.contains(id)), "{lost:?} {new:?}");
}

#[test]
fn what_an_earlier_release_stored_keeps_its_id() {
    let (server, proxy, target) = start(REFUSES);
    rule(proxy, "r", &target.with(json!({})));
    store(&server.0, "default", ON_THE_BUS);
    dead_letters(proxy, 1);
    store(&server.0, "EVENTBRIDGE_DLQ_default", DEAD);
    target.set(TAKES);
    ask(proxy, "POST", "/v1/dead-letters/buses/default/redrive", &Value::Null);
    store(&server.0, "EVENTBRIDGE_RETRY", DEAD);
    assert_eq!(ids(&target, 3), [ID; 3]);
}

#[test]
fn events_of_two_sources_with_one_id_have_their_own_attempts() {
    let (_server, proxy, target) = start(TAKES);
    rule(proxy, "r", &target.with(json!({})));
    let show = |query: &str| {
        ask(proxy, "GET", &format!("/v1/buses/default/events/1{query}"), &Value::Null)
    };
    for (count, source) in [(1, "shop"), (2, "crm")] {
        let event = json!({"specversion": "1.0", "id": "1", "source": source, "type": "order"});
        ask(proxy, "POST", "/v1/buses/default/events", &event);
        ids(&target, count);
        wait_until("the attempt", || show("")["attempts"][0]["source"] == source);
    }

    let delivery_ids = ids(&target, 2);
    for (query, source, delivery) in
        [("", "crm", 1), ("?source=crm", "crm", 1), ("?source=shop", "shop", 0)]
    {
        let trace = show(query);
        let attempts = trace["attempts"].as_array().unwrap().iter();
        assert_eq!(Vec::from_iter(attempts.map(|it| &it["delivery"])), [&delivery_ids[delivery]]);
        assert_eq!(
            json!([trace["event"]["source"], trace["copies"], trace["sources"]]),
            json!([source, 1, ["crm", "shop"]])
        );
    }

    let run = |words: &[&str]| {
        let output = ferromq().args(words).args(["--proxy", &proxy.to_string()]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let sql = "SELECT event_source FROM deliveries('default') WHERE id = '1' ORDER BY 1";
    let rows = run(&["sql", sql, "-o", "csv"]);
    assert_eq!(Vec::from_iter(rows.lines()), ["event_source", "crm", "shop"]);

    let shown = run(&["event", "show", "1"]);
    let sections = Vec::from_iter(shown.split("\n\n").map(|it| it.matches("attempt 1").count()));
    assert_eq!(sections, [1, 1], "{shown}");
}

/// Sends [`EVENT`] with more properties to the first queue of a topic.
fn store(server: &Standalone, topic: &str, more: &str) {
    super::truncation::store(server.broker, topic, &[EVENT, more].concat(), r#"{"n": 1}"#);
}

fn ids(target: &Target, count: usize) -> Vec<String> {
    wait_until("deliveries", || (target.count() >= count).then_some(()));
    target.got().iter().map(|got| got.headers["eb-delivery-id"].clone()).collect()
}
