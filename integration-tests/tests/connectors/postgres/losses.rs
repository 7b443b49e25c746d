//! Rows that leave a table without deletes, for the copies that are not in a SQL database.

use serde_json::{Value, json};

use super::server::{Postgres, save_flow};
use crate::support::Cluster;

/// The target keeps rows with the columns `id` and `at` in one place, and `count` returns their number.
pub(crate) fn check(kind: &str, config: &Value, count: impl Fn() -> usize) {
    let server = Postgres::start(&["shop"], &[]);
    let cluster = Cluster::standalone(&[]);
    let target = [json!({"type": kind, "connection": "db", "config": config})];
    let save = |flow: &str, table: &str, truncates: bool| {
        let source = server.end("shop", json!({"tables": table, "truncate": truncates}));
        save_flow(&cluster, flow, &source, &target);
    };
    let sql = |statements: &str| server.sql("shop", statements);
    let expect = |rows: usize| cluster.wait("copy", &format!("{rows} rows"), || count() == rows);
    sql("CREATE TABLE t (id int, at timestamp DEFAULT '2026-01-31 08:00:00.5', PRIMARY KEY (id, at)) PARTITION BY RANGE (id);
         CREATE TABLE t1 PARTITION OF t DEFAULT; CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (1001) TO (9999);
         CREATE TABLE staged (LIKE t INCLUDING ALL); CREATE TABLE other (LIKE t INCLUDING ALL);
         INSERT INTO t SELECT generate_series(1, 2500); INSERT INTO staged VALUES (1), (2), (0); INSERT INTO other VALUES (-1)");
    save("copy", "t", false);
    expect(2500);
    sql("DROP TABLE t2");
    cluster.wait_for_reason("copy", "rows of other writers");
    assert_eq!(count(), 2500);
    cluster.ok("flow snapshot copy t --wait --yes", "");
    expect(1000);
    sql("BEGIN; DROP TABLE t; ALTER TABLE staged RENAME TO t; COMMIT");
    expect(3);
    sql("TRUNCATE t; INSERT INTO t VALUES (5)");
    expect(1);

    // The rows of another flow stay, so both ways of removing rows wait.
    save("other", "other", true);
    expect(2);
    sql("TRUNCATE t, other");
    cluster.wait_for_reason("other", "also has the rows of public.t");
    cluster.wait_for_reason("copy", "--keep-rows");
    cluster.ok("flow snapshot copy t --keep-rows --wait --yes", "");
    assert_eq!(count(), 2);
    cluster.ok("flow delete other --yes", "");
    cluster.ok("flow snapshot copy t --yes", "");
    expect(0);
}
