//! A table that waits, while the other tables of its copy continue.

use serde_json::json;

use super::Case;
use crate::postgres::capture::{TABLE_PATH, digest};
use crate::postgres::server::{connection, written};

const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, n int);
    CREATE TABLE child (id int PRIMARY KEY, t int REFERENCES t);
    CREATE TABLE other (id int PRIMARY KEY);
    CREATE TABLE free (id int PRIMARY KEY)";
/// Records each change that the copy applies to `t` or `free`.
const COUNTER: &str = "CREATE TABLE applied (name text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO applied VALUES (TG_TABLE_NAME); RETURN NULL; END';
    CREATE TRIGGER note AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TRIGGER note AFTER INSERT OR UPDATE ON free FOR EACH ROW EXECUTE FUNCTION note()";

impl Case {
    fn count_in_copy(&self, table: &str) -> String {
        self.server.sql("copy", &format!("SELECT count(*) FROM {table}"))
    }

    /// The reason for which a table waits.
    fn reason_of(&self, table: &str) -> String {
        let start = format!("the table `public.{table}`");
        self.cluster.wait("copy", &start, || {
            let status = self.cluster.status("copy");
            let mut reasons = status["waiting"].as_array()?.iter().filter_map(|text| text.as_str());
            reasons.find(|reason| reason.starts_with(&start)).map(str::to_owned)
        })
    }

    /// Runs the statement that the reason of a table names.
    fn follow_advice(&self, table: &str) {
        let reason = self.reason_of(table);
        let (_, statement) = reason.split_once("run at the target: ").expect(&reason);
        self.server.sql("copy", statement);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_waits_with_its_foreign_keys_and_catches_up_exactly_once() {
    let case = Case::start(SCHEMA, "", json!({"tables": "public.*"}));
    case.server.sql("copy", COUNTER);
    let write = |round: u32| {
        let ids = format!("generate_series({round} * 1500 + 1, {round} * 1500 + 1500)");
        case.sql(&format!(
            "INSERT INTO t SELECT id, 0, 'x' FROM {ids} id; INSERT INTO free SELECT {ids};
             INSERT INTO child SELECT id, id FROM {ids} id; INSERT INTO other SELECT {ids}, 7;
             UPDATE t SET n = {round} + 1 WHERE id = 1"
        ))
    };

    case.sql("ALTER TABLE t ADD note text; ALTER TABLE other ADD size int");
    for round in 0..3 {
        write(round);
        case.wait_until_equal(&["free"]);
        case.cluster.restart_proxy();
    }
    assert!(case.reason_of("t").contains("`note`"));
    assert_eq!(["t", "child", "other"].map(|table| case.count_in_copy(table)), ["0"; 3]);
    case.cluster.ok("flow verify copy free", "");
    let lag = || case.cluster.metric("ferromq_flow_lag_seconds").unwrap_or_default();
    case.cluster.wait("copy", "the lag of the waiting tables", || lag() > 10.0);

    case.follow_advice("t");
    write(3);
    case.cluster.wait("copy", "the first rows", || case.count_in_copy("t") != "0");
    case.cluster.restart_proxy();
    write(4);
    case.wait_until_equal(&["t", "child", "free"]);
    assert_eq!(case.count_in_copy("other"), "0");

    assert!(case.reason_of("other").contains("`ferromq flow alter copy`"));
    // After the restart, the next attempt offers the statement again.
    case.cluster.wait("copy", "the statement", || {
        case.cluster.status("copy")["alterations"][0]["table"] == "public.other"
    });
    case.cluster.ok("flow alter copy other --yes", "");
    case.wait_until_equal(&["other"]);
    case.wait_until_running();
    case.cluster.wait("copy", "no lag", || lag() == 0.0);
    assert_eq!(case.count_in_copy("applied WHERE name = 'free'"), "7500");
    assert_eq!(case.count_in_copy("applied WHERE name = 't'"), "7505");
    assert_eq!(case.cluster.status("copy")["dead"], 0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_reason_names_the_skip_that_resolves_it() {
    let case = Case::start(SCHEMA, "", json!({"tables": "public.*"}));
    case.sql(
        "ALTER TABLE free ADD n int, ADD long text; ALTER TABLE free ALTER long SET STORAGE EXTERNAL",
    );
    case.server.sql("copy", "ALTER TABLE free ADD n int, ADD long text; DROP TABLE other");
    case.sql("INSERT INTO other VALUES (1); INSERT INTO free VALUES (1, 1, repeat('x', 9000))");
    case.wait_until_equal(&["free"]);

    case.server.sql("copy", "DELETE FROM free");
    case.sql("UPDATE free SET n = 2");
    let reason = case.reason_of("free");
    assert!(reason.contains("lacks its unchanged columns"), "{reason}");
    let (_, remedy) = reason.split_once("correct the cause").expect(&reason);
    let commands =
        Vec::from_iter(remedy.split('`').filter_map(|part| part.strip_prefix("ferromq ")));
    let [skip, snapshot] = commands[..] else { panic!("{reason}") };
    case.cluster.ok(&format!("{skip} --yes"), "");
    case.cluster.ok(snapshot, "");
    case.wait_until_equal(&["free"]);
    assert_eq!(case.cluster.status("copy")["dead"], 1);

    case.save(json!({"tables": ["public.t", "public.free"]}));
    case.cluster.wait_for_reason("copy", "the flow no longer reads this table");
    case.cluster.ok("flow skip copy out0 --subject public.other --yes", "");
    case.wait_until_running();

    // The loss of commits concerns all tables.
    case.server.sql("copy", "DELETE FROM ferromq_positions");
    case.sql("INSERT INTO t VALUES (1, 1)");
    let reason = case.cluster.wait_for_reason("copy", "lacks changes");
    assert!(!reason.contains("--subject"), "{reason}");
    case.cluster.ok("flow skip copy out0 --yes", "");
    case.wait_until_equal(&["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn without_independent_tables_all_wait_until_a_reset_skips_a_dropped_table() {
    let case = Case::start(SCHEMA, "INSERT INTO free VALUES (1)", json!({"tables": "public.*"}));
    let source = case.server.end("shop", json!({"tables": "public.*"}));
    let mut target = case.server.copying_target(TABLE_PATH);
    target["name"] = "out0".into();
    let flow =
        json!({"name": "copy", "source": source, "targets": [target], "independentTables": false});
    case.cluster.apply(&json!({"connections": [connection()], "flows": [flow]}).to_string());
    case.cluster.wait("copy", "the snapshot", || written(&case.cluster, "copy") > 0);

    case.server.sql("copy", "DROP TABLE other");
    case.sql("INSERT INTO other VALUES (1), (2); INSERT INTO free VALUES (2)");
    let reason = case.reason_of("other");
    assert!(reason.contains("stops all tables") && reason.contains("CREATE TABLE"), "{reason}");

    case.sql("DROP TABLE other");
    let skip = "so run `ferromq flow skip copy out0 --subject public.other`";
    case.cluster.wait_for_reason("copy", &format!("has dropped or renamed this table, {skip}"));
    assert_eq!(case.count_in_copy("free"), "1");

    case.cluster.ok("flow reset copy --yes", "");
    case.server.wait_for_copy(&case.cluster, "copy", &digest("free"));
    case.wait_until_running();
    assert!(
        case.cluster
            .json("dead list --flow copy")
            .to_string()
            .contains("no longer reads the table")
    );
}
