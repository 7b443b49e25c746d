//! Flows of databases continue from the checkpoints of release cb8b51b0.
//!
//! A position belongs to one server, so it cannot be recorded. The test writes the checkpoints of a stopped flow again,
//! with exactly the members that the types of that release had. Never add to them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::applying::Server;
use super::evolving::flow;
use super::server::{Database, Flavor};
use super::unlogged::Pair;
use crate::contract::{PASSWORD, USER};
use crate::postgres::server::Postgres;
use crate::support::Cluster;

#[test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
fn flows_continue_at_their_positions() {
    check(&Server::Postgres(Postgres::start(&[], &[])));
    for flavor in [Flavor::MariaDb, Flavor::MySqlWithGtids] {
        check(&Server::MySql(Database::start(flavor)));
    }
}

fn check(to: &Server) {
    let name = "shop";
    let cluster = &Cluster::start();
    let pair = Pair { name, from: to, to, cluster };
    let mut flow = flow(name, to, to, false);
    pair.create("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    pair.in_copy("CREATE TABLE t (id int PRIMARY KEY)");
    flow["connections"] =
        json!([{"name": "db", "auth": {"type": "basic", "username": USER, "password": PASSWORD}}]);
    let topic = json!({"name": "topic", "type": "rocketmq", "config": {"topic": name}});
    flow["flows"][0]["targets"].as_array_mut().unwrap().push(topic);
    cluster.ok("topic create shop --queues 1", "");
    cluster.apply(&flow.to_string());
    pair.change("", &["t"]);
    pair.change("INSERT INTO t VALUES (2)", &["t"]);
    cluster.kill_proxy();

    let tasks = format!("FLOW_TASKS_{}", cluster.messages(name)[0]["broker"].as_str().unwrap());
    let stored = || -> BTreeMap<String, Value> {
        cluster.messages(&tasks).into_iter().map(|it| (it["keys"].to_string(), it)).collect()
    };
    let source = to.either("/source/postgres/0", "/source/mysql/0");
    assert!(stored().keys().any(|it| it.contains(source)), "{:?}", stored());
    for (key, mut message) in stored() {
        message["body"] = as_released(message["body"].as_str().unwrap()).to_string().into();
        cluster.ok(&format!("pub {tasks} --input json"), &message.to_string());
        assert_eq!(stored()[&key]["queue"], message["queue"]);
    }
    // That release recorded no origins.
    pair.in_copy("DELETE FROM ferromq_positions WHERE position = 0");

    pair.change("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (3)", &[]);
    cluster.start_proxy();
    pair.change("", &["t"]);
    cluster.ok("flow verify shop", "");
    pair.change("INSERT INTO t VALUES (4)", &["t"]);
    let op = |body: &String| serde_json::from_str::<Value>(body).unwrap()["op"].take();
    assert_eq!(cluster.read(name).iter().map(op).collect::<Vec<_>>(), ["r", "c", "d", "c", "c"]);
}

fn as_released(text: &str) -> Value {
    let only = |value: &Value, names: &str| -> Value {
        names.split(' ').map(|name| (name, value.get(name).expect(name).clone())).collect()
    };
    let now: Value = serde_json::from_str(text).unwrap();
    let mut old = only(&now, "owner sequence revision snapshots areas overflowSent");
    old["work"] = only(
        &now["work"],
        "positionResets stateResets positions counts tally stateBytes stateCost",
    );
    if let Some(bookmark) = now["work"].get("partition") {
        let now: Value = serde_json::from_str(bookmark["position"].as_str().unwrap()).unwrap();
        let mut position =
            only(&now, if now["at"].is_null() { "system lsn row tables" } else { "at copied" });
        if let Some(file) = now["at"].get("file") {
            position["at"]["file"] = only(file, "server name created offset");
        }
        old["work"]["partition"] = only(bookmark, "isAtEnd storedMs backlog");
        old["work"]["partition"]["position"] = position.to_string().into();
    }
    old
}
