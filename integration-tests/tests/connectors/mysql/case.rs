//! Runs scenarios, each with a flow, a topic and two databases of its own.

use std::panic::{AssertUnwindSafe, catch_unwind};

use integration_tests::shell::printed;
use serde_json::{Value, json};

use super::server::{Database, Flavor};
use crate::contract::{PASSWORD, USER};
use crate::support::{Cluster, try_wait};

pub(super) type Scenario = (&'static str, fn(&Case<'_>));

/// The flow, the topic and the source database are called `name`, and the target database is `NAME_copy`.
pub(super) struct Case<'t> {
    pub(super) name: &'static str,
    pub(super) database: &'t Database,
    pub(super) cluster: &'t Cluster,
}

pub(super) fn run(flavor: Flavor, concurrent: &[Scenario], exclusive: &[Scenario]) {
    let database = &Database::start(flavor);
    let cluster = &Cluster::start();
    let auth = json!({"type": "basic", "username": USER, "password": PASSWORD});
    cluster.apply(&json!({"connections": [{"name": "db", "auth": auth}]}).to_string());
    let selection = &std::env::var("FERROMQ_CONNECTOR_CASES").unwrap_or_default();
    let failure = move |&(name, scenario): &Scenario| {
        selection.split(',').find(|part| name.contains(part))?;
        let started = remoting::clock::instant();
        database.sql(&format!(
            "CREATE DATABASE {name} CHARSET utf8mb4; CREATE DATABASE {name}_copy CHARSET utf8mb4"
        ));
        cluster.ok(&format!("topic create {name} --queues 1"), "");
        let has_failed =
            catch_unwind(AssertUnwindSafe(|| scenario(&Case { name, database, cluster }))).is_err();
        let deletion = cluster.run(&format!("flow delete {name} --yes"), "");
        if !deletion.status.success() {
            // A flow that remains keeps reading the binlog, which can make a later scenario fail.
            print!("{}", printed(&deletion));
        }
        println!(
            "{flavor:?}: {name} {} after {:.1?}",
            if has_failed { "FAILED" } else { "passed" },
            started.elapsed()
        );
        has_failed.then_some(name)
    };
    let mut failed: Vec<&str> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            concurrent.iter().map(|it| scope.spawn(move || failure(it))).collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
    });
    failed.extend(exclusive.iter().filter_map(failure));
    assert!(failed.is_empty(), "these scenarios fail: {failed:?}");
}

impl Case<'_> {
    #[track_caller]
    pub(super) fn sql(&self, statements: &str) -> String {
        self.database.sql(&format!("USE {}; SET time_zone = '+00:00';\n{statements}", self.name))
    }

    /// Creates a table in both databases.
    pub(super) fn create(&self, table: &str, columns: &str) {
        self.sql(&format!(
            "CREATE TABLE {table} ({columns}); CREATE TABLE {}_copy.{table} LIKE {table}",
            self.name
        ));
    }

    pub(super) fn url(&self, suffix: &str) -> String {
        format!("mysql://127.0.0.1:{}/{}{suffix}", self.database.port, self.name)
    }

    /// A flow that writes the changes of all tables to the topic, and applies them to the second database.
    pub(super) fn flow(&self) -> Value {
        let copy = json!({"url": self.url("_copy"), "table": "$.data.source.table", "mode": "cdc"});
        json!({
            "name": self.name,
            "source": {"type": "mysql", "connection": "db", "config": {"url": self.url(""), "tables": ["*"]}},
            "targets": [
                {"name": "copy", "type": "mysql", "connection": "db", "config": copy},
                {"name": "topic", "type": "rocketmq", "config": {"topic": self.name}},
            ],
        })
    }

    /// A flow that only writes to the topic, with these further parameters of its source.
    pub(super) fn topic_flow(&self, config: &Value) -> Value {
        let mut flow = self.flow();
        flow["targets"].as_array_mut().unwrap().remove(0);
        flow["source"]["config"]
            .as_object_mut()
            .unwrap()
            .extend(config.as_object().unwrap().clone());
        flow
    }

    /// Runs statements that the flow reads only after the last of them.
    pub(super) fn while_paused(&self, statements: &str) {
        self.cluster.ok(&format!("flow pause {}", self.name), "");
        self.cluster
            .wait(self.name, "the pause", || self.cluster.status(self.name)["state"] == "paused");
        std::thread::sleep(std::time::Duration::from_secs(2));
        self.sql(statements);
        self.cluster.ok(&format!("flow resume {}", self.name), "");
    }

    pub(super) fn save(&self, flow: &Value) {
        self.cluster.apply(&json!({"flows": [flow]}).to_string());
    }

    #[track_caller]
    pub(super) fn events(&self, count: usize) -> Vec<Vec<u8>> {
        self.cluster.wait(self.name, &format!("{count} events"), || {
            Some(self.cluster.read_bytes(self.name)).filter(|events| events.len() >= count)
        })
    }

    /// Checks all events in the topic, given as their `op` and `id`, such as `r1 c2 d1 t`.
    #[track_caller]
    pub(super) fn expect(&self, expected: &str) {
        let summary = |data: &Vec<u8>| {
            let event: Value = serde_json::from_slice(data).unwrap();
            let id = event["after"].get("id").or_else(|| event["before"].get("id"));
            format!(
                "{}{}",
                event["op"].as_str().unwrap(),
                id.map(Value::to_string).unwrap_or_default()
            )
        };
        let events = self.events(expected.split(' ').count());
        assert_eq!(events.iter().map(summary).collect::<Vec<_>>().join(" "), expected);
    }

    /// Waits for an event with this new row.
    #[track_caller]
    pub(super) fn expect_row(&self, row: &Value) {
        let is_row =
            |data: &Vec<u8>| serde_json::from_slice::<Value>(data).unwrap()["after"] == *row;
        self.cluster.wait(self.name, &row.to_string(), || {
            self.cluster.read_bytes(self.name).iter().any(is_row)
        });
    }

    /// Waits until a query has the same result in both databases.
    #[track_caller]
    pub(super) fn expect_copy(&self, query: &str) {
        let source = self.sql(query);
        let mut copy = String::new();
        try_wait(|| {
            copy = self.sql(&format!("USE {}_copy; {query}", self.name));
            copy == source
        });
        assert_eq!(
            copy,
            source,
            "status: {}\ndead: {}",
            self.cluster.status(self.name),
            self.dead()
        );
    }

    pub(super) fn dead(&self) -> Value {
        self.cluster.json(&format!("dead list --flow {}", self.name))
    }

    /// The position of the source, as `flow show` describes it.
    pub(super) fn position(&self) -> String {
        let status = self.cluster.status(self.name);
        let mut tasks = status["tasks"].as_array().into_iter().flatten();
        tasks.find_map(|task| task["source"]["position"].as_str()).unwrap_or_default().to_owned()
    }
}
