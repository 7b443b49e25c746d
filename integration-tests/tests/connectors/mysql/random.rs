//! Random writes, schema changes, swaps, kills and a failover, while a flow copies tables into an empty database.
//!
//! `FERROMQ_SEED` repeats a run, and `FERROMQ_CDC_STEPS` sets its length.

use std::sync::atomic::{AtomicBool, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::server::{Database, Flavor};
use crate::contract::{PASSWORD, Server as _, USER};
use crate::postgres::server::Postgres;
use crate::support::{Cluster, printed};

const FLOW: &str = "copy";
const KEYS: u32 = 300;

/// A server with the database `shop`.
enum Engine {
    Postgres(Postgres),
    /// A source has a replica.
    MySql(Database, Option<Box<Database>>),
}

/// The number of added columns of each table. The tables are named `t0`, `t1` and so on.
type Tables = Vec<usize>;

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn from_postgres_to_mariadb() {
    run(None, Some(Flavor::MariaDb));
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn from_mariadb_to_postgres() {
    run(Some(Flavor::MariaDb), None);
}

#[test]
#[ignore = "needs PostgreSQL and MySQL"]
fn from_postgres_to_mysql() {
    run(None, Some(Flavor::MySql));
}

#[test]
#[ignore = "needs PostgreSQL and MySQL"]
fn from_mysql_to_postgres() {
    run(Some(Flavor::MySqlWithGtids), None);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn from_postgres_to_postgres() {
    run(None, None);
}

#[test]
#[ignore = "needs MariaDB"]
fn from_mariadb_to_mariadb() {
    run(Some(Flavor::MariaDb), Some(Flavor::MariaDb));
}

fn run(from: Option<Flavor>, to: Option<Flavor>) {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let seed = number("FERROMQ_SEED").unwrap_or_else(rand::random);
    let steps = number("FERROMQ_CDC_STEPS").unwrap_or(40);
    println!("FERROMQ_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut source = Engine::start(from, true);
    let target = Engine::start(to, false);
    let cluster = Cluster::start();
    let mut tables = Tables::new();
    (0..2).for_each(|_| add_table(&source, &mut tables, &mut random));
    save(&cluster, &source, &target);
    wait_until_equal(&cluster, &source, &target, &tables);

    let failover = random.random_range(0..steps);
    for step in 0..steps {
        source.sql(&writes(&tables, &mut random));
        let table = random.random_range(0..tables.len());
        let choice = random.random_range(0..16);
        println!("step {step}: operation {choice} on t{table}");
        match choice {
            _ if step == failover => {
                source.fail_over();
                save(&cluster, &source, &target);
            }
            0 => {
                let default = ["", " DEFAULT 7", " NOT NULL DEFAULT 0"][random.random_range(0..3)];
                source.sql(&format!(
                    "ALTER TABLE t{table} ADD COLUMN c{} int{default}",
                    tables[table]
                ));
                tables[table] += 1;
            }
            1 => source.widen(table, 20 + step),
            2 | 3 => source.swap(table, choice == 2, random.random_range(2..5)),
            4 if tables.len() < 5 => add_table(&source, &mut tables, &mut random),
            5 => drop(source.sql(&format!("TRUNCATE TABLE t{table}"))),
            6 | 7 => cluster.restart_proxy(),
            8 => target.restart(),
            9 => drop(cluster.ok(&format!("flow snapshot {FLOW} t0 --yes"), "")),
            10 => wait_until_equal(&cluster, &source, &target, &tables),
            _ => {}
        }
    }
    wait_until_equal(&cluster, &source, &target, &tables);
    assert_eq!(cluster.status(FLOW)["dead"], 0);
    verify_while_writing(&cluster, &source, &tables, &mut random);
    wait_until_equal(&cluster, &source, &target, &tables);
    repair(&cluster, &source, &target, &tables);
}

fn verify_while_writing(cluster: &Cluster, source: &Engine, tables: &Tables, random: &mut StdRng) {
    cluster.wait(FLOW, "the end of the snapshots", || cluster.status(FLOW)["snapshots"].is_null());
    let is_done = AtomicBool::new(false);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                source.sql(&writes(tables, random));
            }
        });
        let output = cluster.run(&format!("flow verify {FLOW}"), "");
        is_done.store(true, Ordering::Relaxed);
        output
    });
    assert!(output.status.success(), "{}", printed(&output));
}

/// Damages the copy twice, and corrects it in both ways.
fn repair(cluster: &Cluster, source: &Engine, target: &Engine, tables: &Tables) {
    source.sql("INSERT INTO t0 (id, n, note) VALUES (9001, 1, 'a'), (9002, 2, 'b')");
    wait_until_equal(cluster, source, target, tables);
    let damage = "DELETE FROM t0 WHERE id = 9001; UPDATE t0 SET note = 'B' WHERE id = 9002;
        UPDATE t0 SET id = 9003 WHERE id = (SELECT m FROM (SELECT min(id) m FROM t0) x) AND id < 9000";
    source.sql("DELETE FROM t0 WHERE id = 0; INSERT INTO t0 (id, n, note) VALUES (0, 0, '')");
    wait_until_equal(cluster, source, target, tables);
    target.sql(damage);
    let output = cluster.run(&format!("flow verify {FLOW} t0 -o json"), "");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let difference = |id: u32, kind: &str, columns: &[&str]| json!({"key": json!({"id": id}).to_string(), "kind": kind, "columns": columns});
    let expected = [
        difference(0, "missing", &[]),
        difference(9001, "missing", &[]),
        difference(9002, "different", &["note"]),
        difference(9003, "extra", &[]),
    ];
    assert_eq!(
        (output.status.success(), &report["tables"][0]["differences"]),
        (false, &json!(expected))
    );
    assert!(cluster.ok(&format!("flow verify {FLOW} --repair"), "").contains("4 repaired"));
    assert_eq!(target.rows(tables), source.rows(tables));

    target.sql(damage);
    cluster.ok(&format!("flow snapshot {FLOW} t0 --wait --yes"), "");
    wait_until_equal(cluster, source, target, tables);
}

fn save(cluster: &Cluster, source: &Engine, target: &Engine) {
    let mut copy =
        target.end(json!({"table": "$.data.source.table", "mode": "cdc", "evolveSchema": true}));
    copy["name"] = "copy".into();
    let flow =
        json!({"name": FLOW, "source": source.end(json!({"tables": ["t*"]})), "targets": [copy]});
    let connection =
        json!({"name": "db", "auth": {"type": "basic", "username": USER, "password": PASSWORD}});
    cluster.apply(&json!({"connections": [connection], "flows": [flow]}).to_string());
}

fn wait_until_equal(cluster: &Cluster, source: &Engine, target: &Engine, tables: &Tables) {
    let expected = source.rows(tables);
    let columns = tables.iter().map(|added| added + 4).sum::<usize>();
    let count = "SELECT count(*) FROM information_schema.columns WHERE table_schema IN ('shop', 'public') AND table_name LIKE 't_'";
    cluster.wait(FLOW, "all columns", || target.sql(count) == columns.to_string());
    cluster.wait(FLOW, "equal rows", || target.rows(tables) == expected);
}

fn add_table(source: &Engine, tables: &mut Tables, random: &mut StdRng) {
    let rows = (0..random.random_range(1..KEYS)).map(|id| format!("({id}, 0, 'first', 1.5)"));
    source.sql(&format!(
        "CREATE TABLE t{0} (id int PRIMARY KEY, n bigint NOT NULL, note varchar(12), price decimal(9, 2));
         INSERT INTO t{0} VALUES {1}",
        tables.len(),
        rows.collect::<Vec<_>>().join(", ")
    ));
    tables.push(0);
}

/// A few transactions, of which some are rolled back.
fn writes(tables: &Tables, random: &mut StdRng) -> String {
    let mut sql = String::new();
    for _ in 0..4 {
        sql += "BEGIN;";
        for _ in 0..random.random_range(1..8) {
            let table = random.random_range(0..tables.len());
            let [id, other, n] = [KEYS, KEYS, 1000].map(|end| random.random_range(0..end));
            sql += &match random.random_range(0..6) {
                0 => format!("DELETE FROM t{table} WHERE id BETWEEN {id} AND {id} + 3;"),
                1 => format!(
                    "UPDATE t{table} SET n = n + {n}, price = {n}.25 WHERE id BETWEEN {id} AND {id} + 20;"
                ),
                2 => format!(
                    "DELETE FROM t{table} WHERE id = {other}; UPDATE t{table} SET id = {other} WHERE id = {id};"
                ),
                3 if tables[table] > 0 => {
                    format!("UPDATE t{table} SET c{} = {n} WHERE id = {id};", tables[table] - 1)
                }
                _ => format!(
                    "DELETE FROM t{table} WHERE id = {id}; INSERT INTO t{table} (id, n, note) VALUES ({id}, {n}, '订单 {n}');"
                ),
            };
        }
        sql += if random.random_ratio(1, 6) { "ROLLBACK;" } else { "COMMIT;" };
    }
    sql
}

impl Engine {
    fn start(flavor: Option<Flavor>, is_source: bool) -> Self {
        let Some(flavor) = flavor else { return Self::Postgres(Postgres::start(&["shop"], &[])) };
        let database = Database::start(flavor);
        let replica = is_source.then(|| Box::new(database.replica("")));
        database.sql("CREATE DATABASE shop CHARACTER SET utf8mb4");
        Self::MySql(database, replica)
    }

    /// Returns the rows with `|` between their values.
    #[track_caller]
    fn sql(&self, statements: &str) -> String {
        match self {
            Self::Postgres(server) => server.sql("shop", statements),
            Self::MySql(server, _) => server
                .sql(&format!("USE shop; {statements}"))
                .trim_end()
                .replace('\t', "|")
                .replace("NULL", ""),
        }
    }

    /// The rows of all tables, as the server's own client prints them.
    fn rows(&self, tables: &Tables) -> String {
        let select = |(table, added): (usize, &usize)| {
            let added: String = (0..*added).map(|column| format!(", c{column}")).collect();
            format!("SELECT {table}, id, n, note, price{added}, 0 FROM t{table} ORDER BY id;")
        };
        self.sql(&tables.iter().enumerate().map(select).collect::<String>())
    }

    fn end(&self, mut config: Value) -> Value {
        let (kind, url) = match self {
            Self::Postgres(server) => ("postgres", server.url("shop")),
            Self::MySql(server, _) => ("mysql", format!("mysql://127.0.0.1:{}/shop", server.port)),
        };
        config["url"] = url.into();
        json!({"type": kind, "connection": "db", "config": config})
    }

    fn widen(&self, table: usize, length: u64) {
        let clause =
            if matches!(self, Self::Postgres(_)) { "ALTER note TYPE" } else { "MODIFY note" };
        self.sql(&format!("ALTER TABLE t{table} {clause} varchar({length})"));
    }

    /// Replaces a table by one with some of its rows, under the old name or after dropping it.
    fn swap(&self, table: usize, renames: bool, divisor: u32) {
        let like = match self {
            Self::Postgres(_) => format!("(LIKE t{table} INCLUDING ALL)"),
            Self::MySql(..) => format!("LIKE t{table}"),
        };
        let replace = match (self, renames) {
            (_, false) => format!("DROP TABLE t{table}; ALTER TABLE staged RENAME TO t{table}"),
            (Self::MySql(..), _) => {
                format!("RENAME TABLE t{table} TO old, staged TO t{table}; DROP TABLE old")
            }
            _ => format!(
                "BEGIN; ALTER TABLE t{table} RENAME TO old; ALTER TABLE staged RENAME TO t{table}; COMMIT; DROP TABLE old"
            ),
        };
        self.sql(&format!(
            "CREATE TABLE staged {like}; INSERT INTO staged SELECT * FROM t{table} WHERE id % {divisor} <> 0;
             UPDATE staged SET n = n + 1; {replace}"
        ));
    }

    fn restart(&self) {
        match self {
            Self::Postgres(server) => server.restart(),
            Self::MySql(server, _) => server.restart(),
        }
    }

    /// The new primary has all commits of the old one.
    fn fail_over(&mut self) {
        match self {
            Self::Postgres(server) => server.change_timeline(),
            Self::MySql(server, replica) => {
                let new = replica.take().unwrap();
                server.sql("CREATE DATABASE last");
                crate::support::wait("the replica", || {
                    new.sql("SHOW DATABASES LIKE 'last'") == "last\n"
                });
                new.sql("STOP REPLICA");
                *server = *new;
            }
        }
    }
}
