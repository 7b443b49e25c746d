//! Differences between a source and its copy for which the source's log has no rows.

use super::applying::{Server, cluster};
use super::evolving::flow;
use super::server::{Database, Flavor};
use crate::contract::{PASSWORD, USER};
use crate::postgres::server::Postgres;
use crate::support::Cluster;

const FAMILY: &str = "CREATE TABLE a (id int PRIMARY KEY, n int);
    CREATE TABLE b (id int PRIMARY KEY, a int, FOREIGN KEY (a) REFERENCES a (id) ON UPDATE CASCADE ON DELETE CASCADE);
    CREATE TABLE c (id int PRIMARY KEY, b int, FOREIGN KEY (b) REFERENCES b (id) ON DELETE SET NULL)";

/// The flow `name`, from the database of that name to `NAME_copy`.
pub(super) struct Pair<'t> {
    pub(super) name: &'t str,
    pub(super) from: &'t Server,
    pub(super) to: &'t Server,
    pub(super) cluster: &'t Cluster,
}

impl Pair<'_> {
    pub(super) fn create(&self, statements: &str) {
        self.from.create(self.name);
        self.to.create(&format!("{}_copy", self.name));
        self.from.sql(self.name, statements);
    }

    pub(super) fn in_copy(&self, statements: &str) -> String {
        self.to.sql(&format!("{}_copy", self.name), statements)
    }

    /// Runs statements at the source, and waits until these tables are equal.
    pub(super) fn change(&self, statements: &str, tables: &[&str]) {
        self.from.sql(self.name, statements);
        let listing = self.to.either("SELECT tablename FROM pg_tables", "SHOW TABLES");
        for table in tables {
            let query = format!("SELECT * FROM {table} ORDER BY id");
            let rows = self.from.sql(self.name, &query);
            self.cluster.wait(self.name, &format!("{table} after `{statements}`"), || {
                self.in_copy(listing).lines().any(|it| it == *table) && self.in_copy(&query) == rows
            });
        }
    }

    fn run(&self, command: &str, rest: &str) {
        self.cluster.ok(format!("flow {command} {} {rest}", self.name).trim_end(), "");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
fn cascades_reach_copies_with_and_without_foreign_keys() {
    let postgres = Postgres::start(&[], &[]);
    let cluster = &cluster();
    postgres
        .admin("postgres", &format!("GRANT SET ON PARAMETER session_replication_role TO {USER}"));
    let postgres = &Server::Postgres(postgres);
    let [maria, my] =
        &[Flavor::MariaDb, Flavor::MySqlWithGtids].map(|it| Server::MySql(Database::start(it)));
    for (name, from, to, has_keys, tables) in [
        ("evolved", maria, postgres, false, &["a", "b", "c"][..]),
        ("orphaned", my, my, false, &["c"]),
        ("keyed", my, postgres, true, &["a", "b", "c"]),
        ("keyed_maria", maria, maria, true, &["a", "b", "c"]),
    ] {
        let pair = Pair { name, from, to, cluster };
        let mut flow = flow(name, from, to, !has_keys);
        pair.create(&format!(
            "{FAMILY}; INSERT INTO a VALUES (1, 0), (2, 0), (3, 0), (4, 0);
             INSERT INTO b SELECT id, id FROM a; INSERT INTO c SELECT id, id FROM a"
        ));
        if has_keys {
            pair.in_copy(FAMILY);
        }
        flow["flows"][0]["source"]["config"]["tables"] = tables.into();
        cluster.apply(&flow.to_string());
        pair.change("", tables);
        pair.change("INSERT INTO c VALUES (5, NULL)", tables);
        pair.change("DELETE FROM a WHERE id = 1", tables);
        pair.change("UPDATE a SET id = 9 WHERE id = 2", tables);
        pair.change("INSERT INTO c VALUES (6, NULL)", tables);
        if has_keys {
            // These are the rows and the changes, without a second snapshot.
            cluster.wait(name, "17 events", || cluster.status(name)["targets"][0]["written"] == 17);
        }
        pair.change("SET foreign_key_checks = 0; DELETE FROM a WHERE id = 3", tables);
        pair.run("pause", "");
        from.sql(name, "DELETE FROM a");
        pair.run("resume", "");
        pair.change("", tables);
        pair.change(
            "CREATE TABLE later (id int PRIMARY KEY) SELECT id FROM c;
             ALTER TABLE c ADD FOREIGN KEY (id) REFERENCES later (id) ON DELETE CASCADE; DELETE FROM later WHERE id > 4",
            tables,
        );
        pair.run("delete", "--yes");
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_dropped_copy_waits_for_its_rows_and_a_reset_removes_old_ones() {
    let name = "shop";
    let cluster = &cluster();
    for to in &[
        Server::Postgres(Postgres::start(&[], &[])),
        Server::MySql(Database::start(Flavor::MariaDb)),
    ] {
        let pair = Pair { name, from: to, to, cluster };
        pair.create(
            "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
        );
        cluster.apply(&flow(name, to, to, true).to_string());
        pair.change("", &["t", "u"]);
        pair.in_copy("DROP TABLE t");
        pair.change("ALTER TABLE t ADD n int; INSERT INTO t VALUES (2, 2)", &[]);
        let reason = cluster.wait_for_reason(name, "has been dropped").replace("\\\"", "\"");
        pair.in_copy(reason.split_once("or run: ").unwrap().1.split_once(';').unwrap().0);
        pair.run("snapshot", "t --wait --yes");
        pair.change("", &["t"]);
        pair.in_copy("DROP TABLE t; INSERT INTO u VALUES (7)");
        pair.run("reset", "--yes");
        pair.change("", &["t", "u"]);
        pair.run("delete", "--yes");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn a_flow_waits_for_a_table_and_a_trigger_that_its_account_cannot_see() {
    let name = "shop";
    let to = &Server::MySql(Database::start(Flavor::MySql));
    let cluster = &cluster();
    let pair = Pair { name, from: to, to, cluster };
    let tables = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE u LIKE t";
    pair.create(&format!(
        "{tables}; INSERT INTO t VALUES (1, 1); INSERT INTO u VALUES (1, 1);
         CREATE USER weak IDENTIFIED BY '{PASSWORD}'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO weak;
         GRANT SELECT ON t TO weak; GRANT SELECT, INSERT, UPDATE, DELETE, CREATE ON shop_copy.* TO weak"
    ));
    pair.in_copy(&format!(
        "{tables}; CREATE TRIGGER up BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 2"
    ));
    let mut flow = flow(name, to, to, false);
    flow["connections"] = serde_json::json!([{"name": "db", "auth": {"type": "basic", "username": "weak", "password": PASSWORD}}]);
    cluster.apply(&flow.to_string());
    cluster.wait_for_reason(name, "a trigger on shop_copy.t");
    pair.in_copy("DROP TRIGGER up");
    pair.change("INSERT INTO u VALUES (2, 2)", &["t"]);
    cluster.wait_for_reason(name, "SELECT command denied");
    pair.change("GRANT SELECT ON u TO weak", &["u"]);
}
