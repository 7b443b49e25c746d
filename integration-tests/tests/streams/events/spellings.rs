//! An earlier spelling of a command does the same as today's, and cluster files have the words of the flags.

use integration_tests::cluster::wait_until;
use integration_tests::shell::{self, printed};
use serde_json::json;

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

/// Pairs of an earlier and a present command line. Standard input has [`FLOW`], and `@` is a folder.
const SPELLINGS: [(&str, &str); 26] = [
    ("bus list", "event bus list"),
    ("connection list", "connector connection list"),
    ("role list", "user role list"),
    ("explain 17", "tools explain 17"),
    ("broker replicas", "cluster broker replicas"),
    ("target -r noon list -b shop", "rule target list --rule noon --bus shop"),
    ("event list -b shop -n 1", "event list --bus shop --limit 1"),
    (
        "event list -b shop -t paid -s /ferromq/cli",
        "event list -b shop --type paid --source /ferromq/cli",
    ),
    ("rule times noon -b shop -n1", "rule times noon -b shop --limit 1"),
    ("sub orders -l 1 -t paid --no-follow", "sub orders --last 1 --tags paid --no-follow"),
    ("message tail orders --from start -c 1", "sub orders --since start --limit 1"),
    (
        "topic create new -q 2 -k fifo -a read --dry-run",
        "topic create new --queues 2 --kind fifo --access read --dry-run",
    ),
    (
        "rule create a -b shop --topic audit --dry-run",
        "rule create a -b shop --to-topic audit --dry-run",
    ),
    (
        "rule create a -b shop --type stdout --dry-run",
        "rule create a -b shop --target-type stdout --dry-run",
    ),
    ("rule dry-run -b shop --tags paid", "rule test -b shop --tags paid --stored"),
    ("rule dry-run -b shop --hours 1", "rule test -b shop --since 1h"),
    ("flow new -t filter", "flow new --template filter"),
    ("flow test -", "flow test -f -"),
    ("flow test @/flow.yaml", "flow test copy -f @/flow.yaml"),
    ("flow preview - --limit 1", "flow test -f - --stored --limit 1"),
    ("flow check @/flow.yaml", "flow test -f @/flow.yaml --connections"),
    ("config show @/broker.conf", "server config show -f @/broker.conf"),
    ("config check @/broker.conf", "server config check -f @/broker.conf"),
    ("config convert @/broker.conf", "server config convert -f @/broker.conf"),
    ("export @/cluster.yaml --dry-run", "export --out @/cluster.yaml --dry-run"),
    (
        "role create a --base viewer --group b --dry-run",
        "user role create a --base viewer --sso-group b --dry-run",
    ),
];

#[test]
fn an_earlier_spelling_prints_the_same() {
    let (_server, shell) = shell::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("flow.yaml"), FLOW).unwrap();
    std::fs::write(folder.path().join("broker.conf"), "brokerName=b\n").unwrap();
    shell.apply(CLUSTER);
    shell.publish("orders --tag paid", [1, 2]);
    for _ in 0..2 {
        shell.ok("event put -b shop --type paid {}", "");
    }

    for (earlier, present) in SPELLINGS {
        let run = |line: &str| shell.ok(&line.replace('@', folder.path().to_str().unwrap()), FLOW);
        assert_eq!(run(earlier), run(present), "{earlier}");
    }
    assert_eq!(shell.json("event list -b shop -n 1").as_array().unwrap().len(), 1);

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
    assert_eq!(exported["topics"]["orders"]["perm"], json!(4));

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
    let manifest = shell.ok("export --manifest --no-events", "");
    for word in ["queues: 3", "kind: fifo", "access: read", "ssoGroups:", "decision: Deny"] {
        assert!(manifest.contains(word), "{manifest}");
    }
    for file in [written, &manifest] {
        shell.ok("topic delete orders --yes", "");
        shell.ok("user role delete shop --yes", "");
        let output = shell.run("apply -f - --yes", file);
        assert!(output.status.success(), "{}", printed(&output));

        let again = shell.json("export --no-events");
        assert_eq!(again["topics"]["orders"], exported["topics"]["orders"]);
        assert_eq!(again["roles"], exported["roles"]);
    }
}
