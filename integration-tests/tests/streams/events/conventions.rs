//! Commands share their conventions, and cluster files have the words of the flags.

use integration_tests::cluster::wait_until;
use integration_tests::shell::{self, printed};

const CLUSTER: &str = "
topics: [{name: orders, queues: 1}, {name: audit, queues: 1}]
buses: [{name: shop}]
rules: [{bus: shop, name: noon, schedule: 'at(2999-01-01T12:00:00)'}]
";
const FLOW: &str = "
flows:
  - name: copy
    source: {type: rocketmq, config: {topic: orders}}
    targets: [{name: out, type: rocketmq, config: {topic: audit}}]
    tests: [{in: [{data: 1}], out: [{data: 1}]}]
";

#[test]
fn flags_select_files_and_events_and_mistakes_get_advice() {
    let (_server, shell) = shell::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let flow = folder.path().join("flow.yaml");
    std::fs::write(&flow, FLOW).unwrap();
    shell.apply(CLUSTER);
    for _ in 0..2 {
        shell.ok("event put -b shop --type paid {}", "");
    }

    let of_file = shell.ok(&format!("flow test copy -f {}", flow.display()), "");
    assert_eq!(of_file, shell.ok("flow test -f -", FLOW));
    for (flags, count) in [("--limit 1", 1), ("--type paid --source /ferromq/cli", 2)] {
        let events = shell.json(&format!("event list -b shop {flags}"));
        assert_eq!(events.as_array().unwrap().len(), count, "{flags}");
    }

    shell.fails("rule test -b shop noon", "", &["--expr or --pattern"]);
    let created = printed(&shell.run("rule create lost -b shop --to-topic nope", ""));
    assert!(created.contains("`ferromq topic create nope`"), "{created}");

    let file = folder.path().join("all.yaml");
    shell.ok(&format!("export -o yaml --out {}", file.display()), "");
    assert!(!std::fs::read_to_string(file).unwrap().starts_with('{'));
}

#[test]
fn a_query_prints_json_and_yaml_like_other_commands() {
    let (_server, shell) = shell::start(&[]);
    wait_until("the proxy's report", || shell.ok("cluster proxies", "").contains("127.0.0.1"));
    let two = "SELECT 1 AS a UNION ALL SELECT 2";
    let none = "SELECT 1 AS a WHERE 0";
    for (format, query, expected) in [
        ("json", two, "[\n  {\"a\":1},\n  {\"a\":2}\n]\n"),
        ("json", none, "[]\n"),
        ("jsonl", two, "{\"a\":1}\n{\"a\":2}\n"),
        ("jsonl", none, ""),
        ("yaml", two, "- {\"a\":1}\n- {\"a\":2}\n"),
    ] {
        assert_eq!(shell.ok(&format!("sql - -o {format}"), query), expected);
    }
    shell.fails("sql -", "SELECT 1 WHERE $.data.total > 100", &["body ->> '$.total'"]);
}

#[test]
fn files_and_flags_make_the_same_topics_and_roles() {
    let (_server, shell) = shell::start(&[]);
    shell.ok("topic create orders --queues 3 --kind fifo --access read", "");
    shell.ok("user role create shop --base reader --sso-group sales", "");
    shell.ok("user role deny shop Topic:pay --actions Sub --source-ip 10.0.0.1", "");
    shell.ok("user role allow shop Topic:news Topic:old --actions Pub", "");
    shell.ok("user role revoke shop Topic:old", "");
    shell.fails("user role revoke shop Topic:old", "", &["has no entry for `Topic:old`"]);
    let exported = shell.json("export --no-events");

    let written = "
topics: [{name: orders, queues: 3, kind: fifo, access: read}]
roles:
  - name: shop
    base: reader
    ssoGroups: [sales]
    permissions:
      - {resource: 'Topic:pay', actions: [Sub], decision: Deny, sourceIps: [10.0.0.1]}
      - {resource: 'Topic:news', actions: [Pub], decision: Allow}
";
    let manifest = shell.ok("export --no-events", "");
    for word in ["queues: 3", "kind: fifo", "access: read", "ssoGroups:", "decision: Deny"] {
        assert!(manifest.contains(word), "{manifest}");
    }
    for file in [written, &manifest] {
        shell.ok("topic delete orders --yes", "");
        shell.ok("user role delete shop --yes", "");
        let output = shell.run("apply -f - --yes", file);
        assert!(output.status.success(), "{}", printed(&output));

        let again = shell.json("export --no-events");
        assert_eq!(again["topics"], exported["topics"]);
        assert_eq!(again["roles"], exported["roles"]);
    }
}
