//! The parameters that change the form of events, and taking over a slot.

use serde_json::{Value, json};

use super::super::capture::start;
use super::super::server::{Postgres, connection, save_flow, topic, wait_until_streaming};
use crate::support::{Cluster, manual, printed};

/// Saves a flow that writes the type, the key and the attribute `snapshot` of each event, and its data.
fn save(cluster: &Cluster, source: &Value) {
    cluster.ok("topic create changes --queues 1", "");
    let js = "export default e => ({...e, datacontenttype: 'application/json',
        data: {line: [e.type, e.partitionkey, e.snapshot].join(' ').trim(), data: e.data}})";
    let mut target = topic("changes");
    target["name"] = "out".into();
    let flow =
        json!({"name": "events", "source": source, "steps": [{"js": js}], "targets": [target]});
    cluster.apply(&json!({"connections": [connection()], "flows": [flow]}).to_string());
}

/// Waits for the lines of the events after the first `skipped`, and returns their data.
#[track_caller]
fn expect(cluster: &Cluster, skipped: usize, lines: &[&str]) -> Vec<Value> {
    let bodies = cluster.wait_for("changes", skipped + lines.len());
    let events: Vec<Value> =
        bodies[skipped..].iter().map(|it| serde_json::from_str(it).unwrap()).collect();
    assert_eq!(events.iter().map(|it| it["line"].as_str().unwrap()).collect::<Vec<_>>(), lines);
    events.into_iter().map(|mut it| it["data"].take()).collect()
}

#[test]
#[ignore = "needs PostgreSQL"]
fn definitions_precede_rows_and_no_event_has_an_excluded_column() {
    let (server, cluster) = start(
        "CREATE TABLE empty (id int PRIMARY KEY);
         CREATE TABLE users (id int PRIMARY KEY, secret text, mail varchar(40) NOT NULL UNIQUE);
         ALTER TABLE users REPLICA IDENTITY USING INDEX users_mail_key; INSERT INTO users VALUES (1, 'hidden', 'a')",
    );
    let source = |excluded: &str| {
        server.end(
            "shop",
            json!({"tables": "public.*", "schemaChanges": true, "excludeColumns": excluded}),
        )
    };
    save(&cluster, &source("public.users.sec*"));
    let schema = "postgres.schema public.users";
    let row = r#"postgres.snapshot public.users:"a""#;
    let events = expect(&cluster, 0, &["postgres.schema public.empty", schema, row]);
    let table = &events[1]["tableChanges"][0]["table"];
    assert_eq!(
        (&table["identityColumnNames"], &table["primaryKeyColumnNames"]),
        (&json!(["mail"]), &json!(["mail"]))
    );
    assert_eq!(table["columns"][1]["typeExpression"], "character varying(40)");

    server.sql("shop", "ALTER TABLE users ADD age int; UPDATE users SET age = 3, secret = 'hidden too'; ALTER TABLE empty ADD n int");
    let events = expect(
        &cluster,
        3,
        &[schema, r#"postgres.update public.users:"a""#, "postgres.schema public.empty"],
    );
    assert_eq!(events[0]["tableChanges"][0]["type"], "ALTER");
    assert_eq!(events[1]["after"], json!({"id": 1, "mail": "a", "age": 3}));
    assert!(!cluster.read("changes").concat().contains("secret"));
    save_flow(&cluster, "keyless", &source("users.mail"), &[topic("changes")]);
    let findings = printed(&cluster.run("flow test --connections keyless", ""));
    assert!(findings.contains("`mail`, which belongs to the key"), "{findings}");
    assert!(findings.contains("max_slot_wal_keep_size is unlimited"), "{findings}");

    cluster.ok("flow snapshot events public.users --yes", "");
    let events = expect(&cluster, 6, &[schema, &format!("{row} incremental")]);
    assert_eq!(events[1]["source"]["snapshot"], "incremental");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_example_takes_over_a_slot_and_leaves_it() {
    let server = Postgres::start(&["shop"], &[]);
    let cluster = Cluster::standalone(&[]);
    server.sql("shop", "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    server.admin("shop", "CREATE PUBLICATION dbz_publication FOR ALL TABLES");
    let example = &manual::blocks("postgres.md", "yaml")[1];
    let example = example.replace("db.example.com", &format!("127.0.0.1:{}", server.port));
    let mut source: Value = serde_saphyr::from_str(&example).unwrap();
    save(&cluster, &source["source"].take());
    cluster.wait_for_reason("events", "no such replication slot");
    cluster.ok("flow pause events", "");
    cluster.wait("events", "the pause", || cluster.status("events")["state"] == "paused");
    server.sql(
        "shop",
        "SELECT pg_create_logical_replication_slot('debezium', 'pgoutput'); INSERT INTO t VALUES (2);
         SELECT pg_replication_slot_advance('debezium', pg_current_wal_lsn());
         INSERT INTO t VALUES (3); DELETE FROM t WHERE id = 1",
    );
    cluster.ok("flow resume events", "");
    wait_until_streaming(&cluster, "events");
    let lines = [
        r#"postgres.insert {"id":3}"#,
        r#"postgres.delete {"id":1}"#,
        r#"postgres.tombstone {"id":1}"#,
    ];
    assert_eq!(expect(&cluster, 0, &lines)[2], Value::Null);
    assert!(printed(&cluster.run("flow test --connections events", "")).contains("never drops"));
    cluster.ok("flow delete events --yes", "");
    assert_eq!(server.admin("shop", "SELECT slot_name FROM pg_replication_slots"), "debezium");
}
