//! Flows, rules and mirrors read the replaced values of a compacted topic, as Kafka's consumers do.

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use protocol::kafka::batch::Record;
use serde_json::{Value, json};

use crate::changes::{COMPACT, delete_log, with_short_log};
use crate::client::{Client, plain, record, retry};
use crate::setup::Site;

const VALUES: [&str; 3] = [r#"{"n":1}"#, r#"{"n":20}"#, r#"{"n":300}"#];

/// Creates the compacted topic `prices`, in which one key has all [`VALUES`].
fn create_prices(client: &mut Client) {
    let changes = VALUES.map(|value| Record { key: Some("a".into()), ..record(value) });
    retry(|| client.create("prices", 1, COMPACT));
    retry(|| client.produce("prices", 0, plain(&changes)));
}

fn to_topic(topic: &str) -> Value {
    json!([{"name": "out", "type": "rocketmq", "config": {"topic": topic}}])
}

/// A flow that adds up the values of a topic, and writes to the topic with its own name.
fn total(name: &str, topic: &str) -> Value {
    json!({
        "name": name,
        "partitions": 1,
        "source": {"type": "rocketmq", "config": {"topic": topic, "start": "earliest"}},
        "steps": [{"window": {"fields": {"sum": {"sum": "$.data.n"}}}}, {"map": "$.data.sum"}],
        "targets": to_topic(name),
    })
}

#[test]
fn flows_rules_and_mirrors_get_every_value() {
    let site = Site::standalone(&[]);
    let shell = site.shell;
    create_prices(&mut site.client());
    shell.ok("topic create own --attribute cleanup.policy=COMPACTION", "");
    shell.ok("pub own --key a", &VALUES.join("\n"));

    for (name, topic) in [("of-kafka", "prices"), ("of-own", "own")] {
        let output = shell.run("apply -f -", &json!({"flows": [total(name, topic)]}).to_string());
        assert!(
            output.status.success() && !printed(&output).contains("warning"),
            "{}",
            printed(&output)
        );
        assert_eq!(shell.wait_for(name, 3), ["1", "21", "321"]);
        assert_eq!(shell.wait_for_status(name, |status| status["read"] == 3)["compacted"], 0);
    }

    shell.ok("topic create of-rule", "");
    let rule =
        json!({"bus": "b", "name": "all", "start": "earliest", "targets": to_topic("of-rule")});
    shell.apply(&json!({"buses": [{"name": "b", "topic": "prices"}], "rules": [rule]}).to_string());
    let mut delivered = shell.wait_for("of-rule", 3);
    delivered.sort();
    assert_eq!(delivered, VALUES);

    let target = Site::standalone(&[]);
    let sites = format!("--from-site a --from-nameserver {} --to-site b", shell.nameserver);
    let proxy = target.shell.proxy;
    target.shell.ok(&format!("mirror create m {sites} --topics prices --proxy {proxy}"), "");
    wait_until("the last copy", || target.shell.read("prices") == VALUES[2..]);
    assert_eq!(target.client().values("prices", 0), VALUES);
}

#[test]
fn a_flow_reports_the_values_that_compaction_has_removed() {
    let mut site = Site::cluster(1, 1);
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    let mut client = site.client();
    create_prices(&mut client);
    // The queue then has one gap at its beginning, and one between its two keys.
    retry(|| client.produce("prices", 0, plain(&[r#"{"n":4000}"#; 3].map(record))));
    delete_log(&site, "broker-0");

    let shell = site.shell;
    let mut tagged = total("tagged", "prices");
    tagged["steps"] = json!([]);
    tagged["source"]["config"]["tags"] = "absent".into();
    let output =
        shell.run("apply -f -", &json!({"flows": [total("sum", "prices"), tagged]}).to_string());
    let warning = "step 1 depends on every value of the topic `prices`, but compaction has removed";
    assert_eq!(printed(&output).matches(warning).count(), 1, "{}", printed(&output));

    assert_eq!(shell.wait_for("sum", 2), ["300", "4300"]);
    for flow in ["sum", "tagged"] {
        let status = shell.wait_for_status(flow, |status| status["compacted"].as_u64() > Some(0));
        assert_eq!(status["compacted"], 4, "{flow}");
    }
    assert!(shell.ok("flow show sum", "").contains("4 replaced values were removed"));
}
