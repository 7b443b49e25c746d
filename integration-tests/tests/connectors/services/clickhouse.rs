//! The target `clickhouse` against ClickHouse's engine, behind a mock of its HTTP interface.

mod copies;

use serde_json::{Value, json};

use super::script::{self, Script};
use crate::contract::{Access, Contract, Promise, Security, Server, Target};
use crate::support::{Cluster, Relay, installed, manual, printed};

struct ClickHouse(Script);

impl ClickHouse {
    fn start() -> Self {
        Self(Script::start(installed("clickhouse/bin/python"), "clickhouse_server.py", &[]))
    }

    #[track_caller]
    fn sql(&self, statement: &str) -> String {
        let rows = self.0.request("POST", "/", statement);
        assert!(!rows.starts_with("Code: "), "{rows}");
        rows
    }
}

fn table(access: &Access) -> String {
    format!("`{}`", access.name.replace('`', "``"))
}

impl Server for ClickHouse {
    fn type_name(&self) -> &'static str {
        "clickhouse"
    }

    fn port(&self, security: Security) -> u16 {
        self.0.port(security)
    }

    fn restart(&self) {
        self.0.daemon.restart();
    }

    fn create(&self, access: &Access) {
        self.sql(&format!(
            "CREATE TABLE {} (id Int64, big Nullable(Int64), amount Nullable(Decimal(30, 3)), note Nullable(String)) \
             ENGINE MergeTree ORDER BY id SETTINGS non_replicated_deduplication_window = 100",
            table(access)
        ));
    }

    fn example(&self, cluster: &Cluster) {
        self.sql(&manual::blocks("clickhouse.md", "sql")[0]);
        script::apply_example(
            cluster,
            "clickhouse.md",
            "https://ch.example.com:8443",
            &self.0.url(),
        );
        cluster.publish("clicks", [r#"{"at":"2026-01-31T09:15:00.5+01:00","user":7,"page":"/"}"#]);
        let expected = "{\"at\":\"2026-01-31 08:15:00.500\",\"user\":7,\"page\":\"\\/\"}\n";
        cluster.wait("store-clicks", "a row", || self.sql("SELECT * FROM clicks") == expected);
    }

    fn is_verbatim(&self) -> bool {
        false
    }
}

impl Target for ClickHouse {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": script::url(access), "database": "default", "table": access.name})
    }

    fn target_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        self.sql(&format!("SELECT * FROM {} ORDER BY id", table(access)))
            .lines()
            .map(Vec::from)
            .collect()
    }
}

#[test]
#[ignore = "needs chdb"]
fn clickhouse_fulfils_the_contract() {
    Contract::of(&ClickHouse::start()).target().run();
}

#[test]
#[ignore = "needs chdb"]
fn the_suggested_setting_makes_a_repeated_batch_harmless_and_keeps_equal_rows() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    let relay = Relay::to(server.port(Security::Plain));
    server.sql("CREATE TABLE t (n Int64) ENGINE MergeTree ORDER BY n");
    cluster.publish("rows", [r#"{"n":1,"other":2}"#]);
    let config = json!({"url": format!("http://127.0.0.1:{}", relay.port), "table": "t"});
    script::save_target(&cluster, "rows", "clickhouse", &config);
    assert!(script::dead_letters(&cluster, "rows", 1).contains("Unknown field"));
    let fix = "ALTER TABLE `t` MODIFY SETTING non_replicated_deduplication_window = 10000";
    assert!(printed(&cluster.run("flow test --connections rows", "")).contains(fix));
    server.sql(fix);
    assert!(!cluster.ok("flow test --connections rows", "").contains("ALTER"));
    let count = || server.sql("SELECT n FROM t").lines().count();
    relay.stall_replies();
    cluster.publish("rows", [r#"{"n":1}"#]);
    cluster.wait("rows", "the unanswered insert", || count() == 1);
    relay.cut();
    relay.heal();
    cluster.publish("rows", [r#"{"n":1}"#, r#"{"n":2}"#]);
    cluster.wait("rows", "the last row", || server.sql("SELECT n FROM t").contains('2'));
    assert_eq!(count(), 3);
}

#[test]
#[ignore = "needs chdb"]
fn rows_for_many_partitions_arrive_and_failing_expressions_make_dead_letters() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    server.sql(
        "CREATE TABLE t (n Int64, d Int64 MATERIALIZED intDiv(1, n), x Nested(a Int8, b Int8)) \
         ENGINE MergeTree PARTITION BY n ORDER BY n",
    );
    let mut rows = Vec::from_iter((0..=210).map(|n| format!(r#"{{"n":{n}}}"#)));
    rows.insert(0, r#"{"n":1,"x.a":[1],"x.b":[1,2]}"#.to_owned());
    rows.push(r#"{"n":9223372036854775808}"#.to_owned());
    cluster.publish_bytes("rows", &rows);
    let config = json!({"url": server.0.url(), "table": "t"});
    script::save_target(&cluster, "rows", "clickhouse", &config);
    cluster.wait("rows", "all rows", || server.sql("SELECT n FROM t").lines().count() == 210);
    let dead = script::dead_letters(&cluster, "rows", 3);
    assert!(dead.contains("the column `n` of the type Int64 cannot hold"), "{dead}");
    assert!(dead.contains("Division by zero") && dead.contains("Nested"), "{dead}");
}

#[test]
#[ignore = "needs chdb"]
fn the_page_of_another_web_server_does_not_count_as_an_insert() {
    let server = ClickHouse::start();
    let cluster = Cluster::start();
    cluster.publish("rows", [r#"{"n":1}"#]);
    let config = json!({"url": server.0.url() + "/welcome", "table": "t"});
    script::save_target(&cluster, "rows", "clickhouse", &config);
    cluster.wait_for_reason("rows", "Welcome");
}
