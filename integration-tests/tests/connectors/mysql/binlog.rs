//! Rollbacks, XA transactions, gaps, and the other special cases of the binlog.

use serde_json::json;

use super::case::Case;
use super::server::Flavor;
use crate::contract::PASSWORD;
use crate::support::{printed, wait};

/// Starts a flow over the table `t`, which has the row 1.
fn start(case: &Case<'_>) {
    case.create("t", "id int PRIMARY KEY, note text");
    case.sql("INSERT INTO t VALUES (1, '')");
    case.save(&case.flow());
    case.expect("r1");
}

fn insert(id: u32) -> String {
    format!("INSERT INTO t (id) VALUES ({id});")
}

fn prepare(xid: &str, id: u32) -> String {
    format!("XA START '{xid}'; {} XA END '{xid}'; XA PREPARE '{xid}';", insert(id))
}

fn skip_gaps(case: &Case<'_>) {
    let mut flow = case.flow();
    flow["onGap"] = "skip".into();
    case.save(&flow);
}

fn wait_for_dead_letter(case: &Case<'_>, text: &str) {
    case.cluster.wait(case.name, text, || case.dead().to_string().contains(text));
}

pub(super) fn only_committed_changes_become_events(case: &Case<'_>) {
    start(case);
    case.sql(&format!("{} XA ROLLBACK 'a'; {} XA COMMIT 'b';", prepare("a", 90), prepare("b", 2)));
    case.sql(&format!("XA START 'c'; {} XA END 'c'; XA COMMIT 'c' ONE PHASE;", insert(3)));
    // After a write to a table without transactions, the server logs even the rows that are rolled back.
    let plain = format!("{}_copy.plain", case.name);
    case.sql(&format!("CREATE TABLE {plain} (a int) ENGINE = MyISAM"));
    let kept = insert(4);
    let undone = insert(91);
    let write = format!("INSERT INTO {plain} VALUES (1);");
    // With GTIDs, the server refuses such a transaction.
    let mixed = if case.database.flavor == Flavor::MySqlWithGtids { "" } else { &write };
    case.sql(&format!(
        "BEGIN; {kept} SAVEPOINT s; {undone} {mixed} ROLLBACK TO s; {} COMMIT;",
        insert(5)
    ));
    case.sql(&format!("BEGIN; {undone} {mixed} ROLLBACK;"));
    let compress = match case.database.flavor {
        Flavor::MariaDb => {
            "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10;"
        }
        _ => "SET binlog_transaction_compression = ON;",
    };
    case.sql(&format!("{compress} UPDATE t SET note = repeat('x', 999) WHERE id = 1; UPDATE t SET id = 6 WHERE id = 2;"));
    if case.database.flavor == Flavor::MySqlWithGtids {
        case.sql("SET gtid_next = 'AUTOMATIC:blue'; CREATE TABLE tagged (id int PRIMARY KEY)");
    }
    case.sql(&format!("FLUSH BINARY LOGS; /* all */ TRUNCATE TABLE t; {}", insert(7)));
    case.expect("r1 c2 c3 c4 c5 u1 d2 c6 t c7");
    case.expect_copy("SELECT * FROM t");
    let before = case.position();
    case.sql(&write);
    case.cluster
        .wait(case.name, "a position behind other tables' changes", || case.position() != before);
}

pub(super) fn a_change_without_rows_stops_the_flow(case: &Case<'_>) {
    start(case);
    let other = format!("INSERT INTO {}_copy.t (id) VALUES (80);", case.name);
    case.sql(&format!(
        "SET binlog_format = STATEMENT; {other} SET binlog_format = ROW; {}",
        insert(2)
    ));
    case.sql(&format!("SET binlog_format = STATEMENT; {}", insert(90)));
    case.sql("SET binlog_row_image = MINIMAL; DELETE FROM t WHERE id = 1");
    if !case.database.is_mariadb() {
        case.sql(
            "CREATE TABLE j (id int PRIMARY KEY, a json); SET sql_log_bin = 0;
             INSERT INTO j VALUES (1, JSON_ARRAY(1, repeat('x', 99))); SET sql_log_bin = 1;
             SET binlog_row_value_options = PARTIAL_JSON; UPDATE j SET a = JSON_SET(a, '$[0]', 2)",
        );
    }
    case.sql(&insert(3));
    assert!(case.cluster.wait_for_reason(case.name, "binlog_format").contains("onGap: skip"));
    case.expect("r1 c2");
    skip_gaps(case);
    case.expect("r1 c2 c3");
    wait_for_dead_letter(case, "binlog_format");
    wait_for_dead_letter(
        case,
        if case.database.is_mariadb() { "binlog_row_image" } else { "PARTIAL_JSON" },
    );
}

pub(super) fn an_added_table_gets_its_own_snapshot(case: &Case<'_>) {
    case.create("t", "id int PRIMARY KEY");
    case.create("u", "id int NOT NULL UNIQUE");
    case.create("keyless", "id int");
    case.sql("INSERT INTO t VALUES (1); INSERT INTO u VALUES (2); INSERT INTO keyless VALUES (3)");
    let save = |tables: &[&str], takes_snapshot: bool| {
        let mut flow = case.flow();
        flow["source"]["config"]["tables"] = json!(tables);
        flow["source"]["config"]["snapshot"] = takes_snapshot.into();
        flow["targets"].as_array_mut().unwrap().remove(0);
        case.save(&flow);
    };
    save(&["t"], true);
    case.expect("r1");
    save(&["t", "u"], true);
    case.expect("r1 r2");
    save(&["*"], true);
    case.cluster.wait_for_reason(case.name, "no primary key");
    case.sql("INSERT INTO keyless VALUES (4); UPDATE u SET id = 5");
    save(&["*"], false);
    case.expect("r1 r2 c4 d2 c5");
}

pub(super) fn later_tables_partitions_and_foreign_keys_are_copied(case: &Case<'_>) {
    let both = |sql: &str| case.sql(&format!("{sql}; USE {}_copy; {sql}", case.name));
    // The snapshot has the child before its parent, and the binlog lacks the cascade.
    both(
        "CREATE TABLE parent (id int PRIMARY KEY);
         CREATE TABLE child (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
    );
    case.sql("INSERT INTO parent VALUES (1), (2); INSERT INTO child VALUES (3, 1), (4, 2)");
    case.save(&case.flow());
    case.expect("r3 r4 r1 r2");
    if case.database.is_mariadb() {
        case.sql("CREATE SEQUENCE numbers; SELECT NEXTVAL(numbers)");
    }
    both("CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 2");
    case.sql(&format!(
        "DELETE FROM parent WHERE id = 1; INSERT INTO parts VALUES (5); UPDATE parts SET id = 6;
         CREATE TABLE {}_copy.filled (id int PRIMARY KEY); CREATE TABLE filled (id int PRIMARY KEY) SELECT 7 id",
        case.name
    ));
    case.expect("r3 r4 r1 r2 d1 c5 d5 c6 c7");
    case.expect_copy("SELECT * FROM child; SELECT * FROM parts; SELECT * FROM filled");
    assert_eq!(case.dead(), json!([]));
}

pub(super) fn a_prepared_transaction_survives_a_kill(case: &Case<'_>) {
    case.create("t", "id int PRIMARY KEY");
    case.sql(&prepare("early", 1));
    case.save(&case.flow());
    case.cluster.wait(case.name, "a position", || !case.position().is_empty());
    case.sql("XA COMMIT 'early'");
    case.expect_copy("SELECT * FROM t");
    case.sql(&prepare("late", 3));
    case.sql(&insert(2));
    case.expect_copy("SELECT * FROM t");
    case.cluster.restart_proxy();
    case.sql("XA COMMIT 'late'");
    case.expect_copy("SELECT * FROM t");
    case.expect("r1 c2 c3");
}

pub(super) fn a_snapshot_waits_for_a_logged_commit(case: &Case<'_>) {
    case.create("t", "id int PRIMARY KEY");
    case.sql("SET GLOBAL sync_binlog = 1, GLOBAL binlog_group_commit_sync_delay = 1000000");
    let end = || case.sql("SHOW BINARY LOG STATUS");
    let before = end();
    std::thread::scope(|scope| {
        scope.spawn(|| case.sql(&insert(1)));
        wait("the transaction in the binlog", || end() != before);
        case.save(&case.flow());
    });
    case.sql("SET GLOBAL sync_binlog = 0, GLOBAL binlog_group_commit_sync_delay = 0");
    case.expect("r1");
}

pub(super) fn a_purged_or_reset_binlog_is_a_gap(case: &Case<'_>) {
    let cluster = case.cluster;
    let name = case.name;
    let while_paused = |change: &dyn Fn()| {
        cluster.ok(&format!("flow pause {name}"), "");
        let readers =
            "SELECT 1 FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        wait("the end of all readers", || case.sql(readers).is_empty());
        change();
        cluster.ok(&format!("flow resume {name}"), "");
    };
    start(case);
    while_paused(&|| {
        case.sql(&format!("{} FLUSH BINARY LOGS; {}", insert(90), insert(2)));
        wait("the purge", || {
            let files = case.sql("SHOW BINARY LOGS");
            let last = files.lines().last().unwrap().split('\t').next().unwrap();
            case.sql(&format!("PURGE BINARY LOGS TO '{last}'; SHOW BINARY LOGS")).lines().count()
                == 1
        });
    });
    cluster.wait_for_reason(name, "purged");
    skip_gaps(case);
    case.expect("r1 c2");
    wait_for_dead_letter(case, "purged");
    case.save(&case.flow());
    let reset =
        if case.database.is_mariadb() { "RESET MASTER" } else { "RESET BINARY LOGS AND GTIDS" };
    while_paused(&|| drop(case.sql(reset)));
    cluster.wait_for_reason(name, "was reset");
}

pub(super) fn check_names_the_statements_that_fix_it(case: &Case<'_>) {
    case.create("t", "id int PRIMARY KEY");
    case.sql(&format!(
        "CREATE TABLE child (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE);
         INSERT INTO t VALUES (1); ALTER TABLE {}_copy.t ENGINE = MyISAM;
         CREATE USER weak IDENTIFIED BY '{PASSWORD}'; SET GLOBAL binlog_row_metadata = MINIMAL",
        case.name
    ));
    let mut flow = case.flow();
    flow["source"]["connection"] = "weak".into();
    flow["targets"][0]["connection"] = "weak".into();
    flow["targets"][0]["config"]["table"] = "t".into();
    let auth = json!({"type": "basic", "username": "weak", "password": PASSWORD});
    case.cluster.apply(&json!({"connections": [{"name": "weak", "auth": auth}]}).to_string());
    case.save(&flow);
    let check = || case.cluster.run(&format!("flow test --connections {} -o json", case.name), "");
    // The second round finds the problems that the missing privileges have hidden.
    for _ in 0..2 {
        let findings: serde_json::Value = serde_json::from_slice(&check().stdout).unwrap();
        let findings = findings.get("checks").unwrap_or(&findings).as_array().unwrap();
        for fix in findings.iter().filter_map(|finding| finding["fix"].as_str()) {
            case.sql(fix);
        }
    }
    let output = check();
    assert!(
        output.status.success() && printed(&output).contains("cascading"),
        "{}",
        printed(&output)
    );
    case.expect("r1");
    case.expect_copy("SELECT * FROM t");
}
