//! Tables that are replaced, altered or divided.

use serde_json::json;

use super::Case;
use crate::support::printed;

fn create(tables: &[&str]) -> String {
    tables.iter().map(|it| format!("CREATE TABLE {it} (id int PRIMARY KEY, n int);")).collect()
}

fn fill(tables: &[&str]) -> String {
    tables.iter().map(|it| format!("INSERT INTO {it} VALUES (1, 1), (2, 2), (3, 3);")).collect()
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_follows_tables_that_are_replaced_while_the_flow_is_behind() {
    let tables = ["swapped", "recreated", "a", "b", "away", "late", "emptied"];
    let case = Case::start(&create(&tables), &fill(&tables), json!({"tables": tables}));
    for truncates in [true, false] {
        case.save(json!({"tables": tables, "truncate": truncates}));
        case.sql(&format!(
            "{} {}",
            tables.map(|it| format!("DELETE FROM {it};")).concat(),
            fill(&tables)
        ));
        case.wait_until_equal(&tables);
        case.behind(&format!(
            "UPDATE swapped SET n = 5; INSERT INTO swapped VALUES (4, 4); {} INSERT INTO staged VALUES (1, 7);
             BEGIN; DROP TABLE swapped; ALTER TABLE staged RENAME TO swapped; COMMIT;
             DROP TABLE recreated, late; {} INSERT INTO recreated SELECT generate_series(2, 5000);
             DELETE FROM a WHERE id = 1; ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b;
             ALTER TABLE away RENAME TO hidden; DELETE FROM hidden WHERE id = 2; ALTER TABLE hidden RENAME TO away;
             TRUNCATE emptied",
            create(&["staged"]),
            create(&["recreated"]),
        ));
        case.wait_until_equal(&["swapped", "recreated", "a", "b", "away", "emptied"]);
        case.sql(&format!("{} INSERT INTO late VALUES (9, 9)", create(&["late"])));
        case.wait_until_equal(&["late"]);
    }
    assert_eq!(case.cluster.json("dead list --flow copy"), json!([]));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_gets_the_values_that_alter_table_writes_to_an_idle_table() {
    let tables = ["added", "renamed", "rewritten", "exchanged", "unkeyed"];
    let case = Case::start(&create(&tables), &fill(&tables), json!({"tables": "public.*"}));
    case.wait_until_equal(&tables);
    case.server
        .sql("copy", "ALTER TABLE added ADD note text; ALTER TABLE renamed DROP n, ADD m int");
    case.sql(
        "ALTER TABLE added ADD note text DEFAULT 'x'; ALTER TABLE renamed RENAME n TO m;
         ALTER TABLE rewritten ALTER n TYPE int USING n * 100; ALTER TABLE exchanged DROP n, ADD n int;
         ALTER TABLE unkeyed DROP CONSTRAINT unkeyed_pkey",
    );
    case.cluster.wait_for_reason("copy", "public.unkeyed has no primary key");
    case.wait_until_equal(&tables);
    case.sql("DELETE FROM unkeyed WHERE id = 2; ALTER TABLE unkeyed ADD PRIMARY KEY (id)");
    case.wait_until_equal(&["unkeyed"]);
    case.wait_until_running();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_that_returns_later_does_not_keep_its_old_values() {
    let tables = ["running", "paused"];
    let case = Case::start(&create(&tables), &fill(&tables), json!({"tables": tables}));
    case.wait_until_equal(&tables);
    let remove =
        |table: &str| format!("ALTER TABLE {table} DROP n; INSERT INTO {table} VALUES (4)");
    let await_row = |table: &str| {
        let count = format!("SELECT count(*) FROM {table}");
        case.cluster.wait("copy", "the new row", || case.server.sql("copy", &count) == "4");
    };
    case.sql(&remove("running"));
    await_row("running");
    case.behind(&remove("paused"));
    await_row("paused");
    case.cluster.ok("flow snapshot copy paused --wait --yes", "");
    case.sql("ALTER TABLE running ADD n int; ALTER TABLE paused ADD n int");
    case.wait_until_equal(&tables);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_gets_the_changes_of_a_table_that_was_unlogged_for_a_time() {
    let (server, cluster) = super::capture::start(&create(&["t"]));
    server.admin("shop", "CREATE PUBLICATION everything FOR ALL TABLES");
    let case = Case { cluster, server };
    case.sql(&fill(&["t"]));
    case.save(json!({"tables": "t", "publication": "everything"}));
    super::wait_until_streaming(&case.cluster, "copy");
    case.wait_until_equal(&["t"]);
    case.behind(
        "ALTER TABLE t SET UNLOGGED; UPDATE t SET id = 9 WHERE id = 1; ALTER TABLE t SET LOGGED",
    );
    case.wait_until_equal(&["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_follows_partitions_and_a_new_empty_one_causes_no_snapshot() {
    let tables = ["attached", "detached", "truncated", "brief", "grown"];
    let divide = |it: &str| {
        format!(
            "DROP TABLE {it}; CREATE TABLE {it} (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
             CREATE TABLE {it}_1 PARTITION OF {it} FOR VALUES IN (1);
             CREATE TABLE {it}_2 PARTITION OF {it} FOR VALUES IN (2, 3);"
        )
    };
    let rows = tables.map(divide).concat() + &fill(&tables);
    let case = Case::start(&create(&tables), &rows, json!({"tables": tables}));
    case.wait_until_equal(&tables);
    // A snapshot would remove this row.
    case.server.sql("copy", "INSERT INTO grown VALUES (99)");
    case.behind(
        "BEGIN; CREATE TABLE loaded (LIKE attached); INSERT INTO loaded VALUES (4, 4);
         ALTER TABLE attached ATTACH PARTITION loaded FOR VALUES IN (4); COMMIT;
         ALTER TABLE detached DETACH PARTITION detached_2; TRUNCATE truncated_1;
         CREATE TABLE brief_4 PARTITION OF brief FOR VALUES IN (4); INSERT INTO brief VALUES (4); DROP TABLE brief_4;
         CREATE TABLE grown_4 PARTITION OF grown FOR VALUES IN (4); INSERT INTO grown VALUES (4)",
    );
    case.wait_until_equal(&tables[..4]);
    super::wait_until_streaming(&case.cluster, "copy");
    assert_eq!(case.server.sql("copy", "SELECT id FROM grown WHERE id > 3 ORDER BY 1"), "4\n99");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_removed_partition_causes_deletes_in_the_sources_types_and_no_rows() {
    let rows = "DROP TABLE t; CREATE TABLE t (id numeric(5, 2) PRIMARY KEY, n int) PARTITION BY LIST (id);
        CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2);
        CREATE TABLE t3 PARTITION OF t FOR VALUES IN (3); CREATE TABLE t4 PARTITION OF t FOR VALUES IN (4);
        INSERT INTO t SELECT generate_series(1, 4)";
    let (server, cluster) =
        super::capture::start("CREATE TABLE t (id numeric(7, 4) PRIMARY KEY, n int)");
    server.sql("shop", rows);
    cluster.ok("topic create changes --queues 1", "");
    let topic = json!({"name": "topic", "type": "rocketmq", "config": {"topic": "changes"}});
    let targets = [topic, server.copying_target(super::TABLE_PATH)];
    super::save_flow(&cluster, "copy", &server.end("shop", json!({"tables": "t"})), &targets);
    super::wait_until_streaming(&cluster, "copy");

    let count = "SELECT count(*) FROM t";
    server.wait_for_copy(&cluster, "copy", count);
    server.sql("shop", "DROP TABLE t1; TRUNCATE t2; ALTER TABLE t DETACH PARTITION t4");
    server.wait_for_copy(&cluster, "copy", count);

    let messages = cluster.ok("sub changes --since start --limit 7 -o body", "");
    assert_eq!(messages.matches(r#""op":"r""#).count(), 4, "{messages}");
    for id in ["1.00", "2.00", "4.00"] {
        assert!(messages.contains(&format!(r#"{{"before":{{"id":"{id}"}}"#)), "{messages}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_does_not_pass_its_check_while_the_sources_tables_cannot_be_listed() {
    let (server, cluster) = super::capture::start(&create(&["t"]));
    let targets = [server.copying_target(super::TABLE_PATH)];
    super::save_flow(&cluster, "copy", &server.end("missing", json!({"tables": "t"})), &targets);

    let findings = printed(&cluster.run("flow test --connections copy", ""));
    assert!(findings.contains("its tables were not compared"), "{findings}");
    assert!(!findings.contains("no problem was found"), "{findings}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn children_are_read_under_the_name_and_with_the_columns_of_their_parent() {
    let rows =
        "CREATE TABLE first (extra text, n int, id int PRIMARY KEY); ALTER TABLE first INHERIT t;
        INSERT INTO first VALUES ('x', 10, 10), ('y', 11, 11); INSERT INTO t VALUES (1, 1)";
    let case = Case::start(&create(&["t"]), rows, json!({"tables": "t"}));
    case.wait_until_equal(&["t"]);
    case.sql(
        "UPDATE t SET n = n + 1; DELETE FROM t WHERE id = 11; CREATE TABLE keyless () INHERITS (t);
         CREATE TABLE second (PRIMARY KEY (id)) INHERITS (first); INSERT INTO second VALUES ('z', 20, 20)",
    );
    case.wait_until_equal(&["t"]);
    let fix = "ALTER TABLE public.keyless REPLICA IDENTITY FULL;";
    case.cluster.wait_for_reason("copy", fix);
    assert!(printed(&case.cluster.run("flow test --connections copy", "")).contains(fix));
    for statements in [
        format!("INSERT INTO keyless VALUES (30, 30); {fix}"),
        "TRUNCATE ONLY first; DROP TABLE second".to_owned(),
        "TRUNCATE t; INSERT INTO keyless VALUES (31, 31)".to_owned(),
    ] {
        case.sql(&statements);
        case.wait_until_equal(&["t"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_follows_types_partitions_and_keys_that_change_rows_without_events() {
    let tables = ["labels", "pairs", "reattached", "filled", "computed", "shifted"];
    let copies = tables.map(|it| format!("CREATE TABLE {it} (id int PRIMARY KEY, n text);"));
    let rows = format!(
        "DROP TABLE {}; CREATE TYPE mood AS ENUM ('a'); CREATE TYPE pair AS (a int, b int);
         CREATE TABLE labels (id int PRIMARY KEY, n mood); INSERT INTO labels VALUES (1, 'a');
         CREATE TABLE pairs (id int PRIMARY KEY, n pair); INSERT INTO pairs VALUES (1, '(1,2)');
         CREATE TABLE reattached (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
         CREATE TABLE part PARTITION OF reattached DEFAULT;
         CREATE TABLE filled (id int PRIMARY KEY) PARTITION BY LIST (id);
         CREATE TABLE rest PARTITION OF filled DEFAULT; INSERT INTO filled VALUES (1);
         CREATE TABLE computed (id int PRIMARY KEY, n int GENERATED ALWAYS AS (id) STORED);
         INSERT INTO computed VALUES (1);
         CREATE TABLE shifted (id int PRIMARY KEY DEFERRABLE, n int); ALTER TABLE shifted REPLICA IDENTITY FULL; {}",
        tables.join(", "),
        fill(&["reattached", "shifted"])
    );
    let case = Case::start(&copies.concat(), &rows, json!({"tables": tables}));
    case.sql(
        "BEGIN; ALTER TYPE mood RENAME VALUE 'a' TO 'b'; ALTER TYPE pair DROP ATTRIBUTE a;
         ALTER TABLE reattached DETACH PARTITION part; DELETE FROM part WHERE id = 1;
         ALTER TABLE reattached ATTACH PARTITION part DEFAULT;
         ALTER TABLE filled ADD n int DEFAULT 7; ALTER TABLE filled ALTER n DROP DEFAULT;
         ALTER TABLE computed ALTER n DROP EXPRESSION; UPDATE shifted SET id = id + 1; COMMIT",
    );
    case.wait_until_equal(&tables);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_gets_the_changes_that_the_publication_has_omitted() {
    let case = Case::start(&create(&["t"]), &fill(&["t"]), json!({"tables": "t"}));
    let alter = format!("ALTER PUBLICATION {}", case.sql("SELECT pubname FROM pg_publication"));
    case.behind(&format!("{alter} DROP TABLE t; DELETE FROM t WHERE id = 1; {alter} ADD TABLE t"));
    case.wait_until_equal(&["t"]);
    case.behind(&format!("{alter} SET (publish = 'insert'); DELETE FROM t WHERE id = 2"));
    case.cluster.wait_for_reason("copy", "omits some kinds of change");
    case.sql(&format!("{alter} SET (publish = 'insert, update, delete, truncate')"));
    case.wait_until_equal(&["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_later_target_is_filled_and_a_snapshot_keeps_the_rows_of_another_flow() {
    let rows = fill(&["t"]) + "INSERT INTO shard VALUES (4, 4)";
    let case = Case::start(&create(&["t", "shard"]), &rows, json!({"tables": "t"}));
    let Case { cluster, server } = &case;
    let source = server.end("shop", json!({"tables": "shard"}));
    let targets = ["shard", "t"].map(|it| server.copying_target(it));
    super::save_flow(cluster, "other", &source, &targets[..1]);
    super::wait_until_streaming(cluster, "other");
    super::save_flow(cluster, "other", &source, &targets);
    let sum = || server.sql("copy", "SELECT sum(id) FROM t");
    cluster.wait("other", "the rows of both flows", || sum() == "10");
    cluster.ok("flow snapshot copy t --wait --yes", "");
    case.sql("INSERT INTO t VALUES (100, 0)");
    cluster.wait("copy", "all rows", || sum() == "110");

    // The first event for the new target is a change, and not a row of its snapshot.
    let config = json!({"table": "created", "mode": "cdc", "evolveSchema": true});
    cluster.ok("flow pause other", "");
    super::save_flow(
        cluster,
        "other",
        &source,
        &[&targets[..], &[server.end("copy", config)]].concat(),
    );
    case.sql("INSERT INTO shard VALUES (5, 5)");
    cluster.ok("flow resume other", "");
    cluster.wait("other", "the new table", || {
        server.sql("copy", "SELECT to_regclass('created')") == "created"
            && server.sql("copy", "SELECT sum(id) FROM created") == "9"
    });
}
