//! The modes of the target.

use serde_json::{Value, json};

use super::server::Redis;
use super::start;
use crate::contract::path;
use crate::support::{Cluster, send_changes};

/// Publishes messages to a topic, and saves a flow of the same name that writes them to Redis.
fn write(cluster: &Cluster, redis: &Redis, name: &str, mut config: Value, bodies: &[&str]) {
    config["url"] = redis.url().into();
    cluster.ok(&format!("topic create {name}"), "");
    cluster.publish(name, bodies);
    let source = json!({"type": "rocketmq", "config": {"topic": name, "start": "earliest"}});
    let target = json!({"name": "out", "type": "redis", "connection": "redis", "config": config});
    let flow =
        json!({"name": name, "source": source, "targets": [target], "onError": "deadLetter"});
    cluster.apply(&json!({"flows": [flow]}).to_string());
}

#[test]
#[ignore = "needs Redis"]
fn each_mode_writes_its_type_of_key() {
    let (redis, cluster) = start();
    let write = |name, config, bodies| write(&cluster, &redis, name, config, bodies);
    let config = json!({"mode": "string", "key": path("$.data.k"), "ttl": "1h"});
    write("strings", config, &[r#"{"k":"a b","n":1}"#, r#"{"k":"a b","n":2}"#]);
    let rows = [r#"{"big":1790000000000000001,"gone":1}"#, "[]", r#"{"gone":null,"list":[1.10]}"#];
    write("hashes", json!({"mode": "hash", "key": "h"}), &rows);
    write("templates", json!({"mode": "string", "key": "t:${$.data.k}"}), &["{}", r#"{"k":1}"#]);
    cluster.wait("templates", "a key and a dead letter", || {
        let letters = cluster.json("dead list --flow templates").to_string();
        redis.call("KEYS t:*") == "t:1" && letters.contains("absent, empty or null")
    });
    assert!(cluster.ok("flow test --stored templates", "").contains("would be refused: key"));
    cluster.fails(
        "connector connection delete redis --yes",
        "",
        &["the connection `redis` is in use by the flow"],
    );
    let changes = [
        r#"{"op":"r","after":{"id":1,"n":"a","old":"x"}}"#,
        r#"{"op":"c","after":{"id":2,"n":"b"}}"#,
        r#"{"op":"c","after":{"id":3,"n":"c","long":"kept"}}"#,
        r#"{"op":"u","after":{"id":1,"n":"z"}}"#,
        r#"{"op":"d","before":{"id":2}}"#,
        r#"{"op":"u","before":{"id":3},"after":{"id":4,"n":"d","long":"__debezium_unavailable_value"}}"#,
    ];
    write("changes", json!({"mode": "cdc", "key": "row:", "keyColumns": ["id"]}), &changes);
    // A stream refuses a repeated id, so equal events must get ids from Redis.
    redis.call("SET log text\nXADD future 99999999999999-0 data first");
    write("repeated", json!({"key": "future", "field.kind": "copy"}), &["same", "same"]);
    write("occupied", json!({"key": "log"}), &["waits"]);

    let expect = |flow, commands: &str, expected: &str| {
        let actual = || redis.call(commands).replace('\n', " ");
        cluster.wait(flow, &format!("{commands} = {expected}"), || actual() == expected);
    };
    expect("strings", "GET \"a b\"", r#"{"k":"a b","n":2}"#);
    assert!((1..=3600).contains(&redis.call("TTL \"a b\"").parse::<i32>().unwrap()));
    expect("hashes", "HGETALL h", "big 1790000000000000001 list [1.10]");
    cluster
        .wait("hashes", "a dead letter", || cluster.json("dead list --flow hashes")[0].is_object());
    expect("changes", "HGETALL row:1\nHGETALL row:4", "id 1 n z id 4 n d long kept");
    assert_eq!(redis.call("EXISTS row:2 row:3"), "0");
    expect("repeated", "XREVRANGE future + - COUNT 1", "99999999999999-2 data same kind copy");

    cluster.publish("changes", ["[]"]);
    cluster.wait("changes", "a dead letter", || {
        cluster.json("dead list --flow changes")[0].is_object()
    });
    cluster.fails("dead redrive --flow changes", "", &["overwrite any newer changes", "--yes"]);
    cluster.fails("flow reset changes", "", &["the deletions that", "--yes"]);

    cluster.wait_for_reason("occupied", "WRONGTYPE");
    cluster.fails(
        "flow test --connections occupied",
        "",
        &["the key `log` is a string, not a stream"],
    );
    redis.call("DEL log");
    cluster.wait("occupied", "the entry", || redis.values("log") == [b"waits"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_change_names_its_key_and_other_events_are_skipped() {
    let (redis, cluster) = start();
    let config = json!({"url": redis.url(), "mode": "cdc", "key": "${$.data.source.table}:"});
    send_changes(&cluster, json!({"type": "redis", "connection": "redis", "config": config}));
    cluster.wait("changes", "the rows", || redis.call("EXISTS users:1 users:3\nDBSIZE") == "2\n2");
}

#[test]
#[ignore = "needs Redis and PostgreSQL"]
fn rows_that_leave_without_deletes_are_removed() {
    let redis = Redis::start("no");
    redis.call("SET t[1]:text a\nHSET t[1]:more:7 id 7 at x");
    let config = json!({"url": redis.url(), "mode": "cdc", "key": "t[1]:"});
    crate::postgres::losses::check("redis", &config, || {
        redis.call("DBSIZE").parse::<usize>().unwrap() - 2
    });
}
