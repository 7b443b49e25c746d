//! The modes of the target, with events that do not come from a database.

use serde_json::{Value, json};

use super::server::{Postgres, save_flow};
use crate::contract::USER;
use crate::support::{Cluster, certificates, printed};

#[test]
#[ignore = "needs PostgreSQL"]
fn an_upsert_keeps_absent_columns_and_refuses_unknown_fields() {
    let server = Postgres::start(&["passwordless"], &[]);
    let cluster = Cluster::standalone(&[]);
    server.sql(
        "passwordless",
        "CREATE TABLE people (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, mail text UNIQUE, name text NOT NULL,
           level int DEFAULT 1, tags text[], extra jsonb)",
    );
    cluster.ok("topic create people", "");
    cluster.publish(
        "people",
        [
            r#"{"mail":"a","name":"Ann","tags":["x"],"extra":{"n":1790000000000000001}}"#,
            r#"{"mail":"b","name":"Bob","level":5}"#,
            r#"{"mail":"a","level":2}"#,
            r#"{"mail":"b","nickname":"Bo"}"#,
            r#"{"mail":"c","name":"zero \u0000"}"#,
            r#"{"MAIL":"b","level":null,"extra":"7"}"#,
            r#"{"mail":"d","name":"Dee"}"#,
        ],
    );
    let connection =
        json!({"name": "certified", "auth": {"type": "none"}, "tls": certificates().identifying()});
    cluster.apply(&json!({"connections": [connection]}).to_string());
    let url = format!("{}?user={USER}", server.url("passwordless"));
    let config = json!({"url": url, "table": "public.people", "mode": "upsert", "key": ["mail"]});
    let target = json!({"type": "postgres", "connection": "certified", "config": config});
    let source = json!({"type": "rocketmq", "config": {"topic": "people", "start": "earliest"}});
    save_flow(&cluster, "people", &source, &[target]);
    let query = "SELECT mail, name, level, tags, extra FROM people ORDER BY mail";
    let expected = "a|Ann|2|{x}|{\"n\": 1790000000000000001}\nb|Bob|||\"7\"\nd|Dee|1||";
    cluster.wait("people", "the rows", || server.admin("passwordless", query) == expected);
    cluster.ok("flow test --connections people", "");
    let dead: Vec<Value> = serde_json::from_value(cluster.json("dead list --flow people")).unwrap();
    assert_eq!(dead.len(), 2, "{dead:#?}");
    assert!(dead.iter().any(|letter| letter.to_string().contains("nickname")), "{dead:#?}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn upserts_into_an_empty_table_keep_the_last_value_of_each_key() {
    let server = Postgres::start(&["shop"], &[]);
    let cluster = Cluster::standalone(&[]);
    server.sql("shop", "CREATE TABLE stock (id int PRIMARY KEY, round int, note text NOT NULL)");
    cluster.ok("topic create stock --queues 1", "");
    // The first batches have only new keys. The next has new and known ones, and the last ones lack a required column.
    let first = (0..250).map(|id| json!({"id": id, "round": 1, "note": "a\tb"}));
    let second = (0..300).map(|id| json!({"id": id, "round": 2, "note": "c"}));
    let third = (100..300).map(|id| json!({"id": id, "round": 3}));
    let rows = first.chain(second).chain(third).map(|row| row.to_string());
    cluster.ok("pub stock", &rows.collect::<Vec<_>>().join("\n"));

    let mut target = server.end("shop", json!({"table": "stock", "mode": "upsert"}));
    target["batch"] = json!({"count": 100, "windowMs": 200});
    let source = json!({"type": "rocketmq", "config": {"topic": "stock", "start": "earliest"}});
    save_flow(&cluster, "stock", &source, &[target]);
    let query = "SELECT round, note, min(id), count(*) FROM stock GROUP BY 1, 2 ORDER BY 1";
    cluster.wait("stock", "the rows", || server.admin("shop", query) == "2|c|0|100\n3|c|100|200");
    assert_eq!(cluster.json("dead list --flow stock"), json!([]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_the_bad_rows_of_a_large_insert_are_refused() {
    let server = Postgres::start(&["shop"], &[]);
    let cluster = Cluster::standalone(&[]);
    server.admin("shop", "CREATE SCHEMA sales; CREATE TABLE sales.orders (id int PRIMARY KEY)");
    cluster.ok("topic create orders --queues 1", "");
    // The server refuses a row in the first part of the batch, and the target refuses one in the third part.
    let rows = (0..1500).map(|id| match id {
        100 => json!({"id": "x"}).to_string(),
        1200 => json!({"id": id, "unknown": 1}).to_string(),
        _ => json!({"id": id}).to_string(),
    });
    cluster.ok("pub orders", &rows.collect::<Vec<_>>().join("\n"));
    let mut target = server.end("shop", json!({"table": "sales.orders"}));
    target["batch"] = json!({"count": 1500, "windowMs": 2000});
    let source = json!({"type": "rocketmq", "config": {"topic": "orders", "start": "earliest"}});
    save_flow(&cluster, "orders", &source, &[target]);
    for fix in
        ["GRANT USAGE ON SCHEMA sales TO ferromq;", "GRANT INSERT ON sales.orders TO ferromq;"]
    {
        let findings = printed(&cluster.run("flow test --connections orders -o json", ""));
        assert!(findings.contains(fix), "no {fix} in {findings}");
        server.admin("shop", fix);
    }
    let dead = || cluster.json("dead list --flow orders").as_array().unwrap().len();
    let count = || server.admin("shop", "SELECT count(*) FROM sales.orders");
    cluster.wait("orders", "the rows and the dead letters", || count() == "1498" && dead() == 2);
}
