//! Copies whole databases into empty ones with `evolveSchema`, between all kinds of servers.

use serde_json::{Value, json};

use super::applying::{Server, cluster};
use super::server::{Database, Flavor};
use crate::postgres::server::Postgres;
use crate::support::{Cluster, printed};

const IN_POSTGRES: &str = r#"
    CREATE TYPE mood AS ENUM ('fine');
    CREATE TABLE t (id text PRIMARY KEY, note varchar(3), exact numeric, doc jsonb, tags text[], file bytea, m mood,
      at timestamptz, span interval, flag bool, bits bit(3), uid uuid);
    INSERT INTO t VALUES ('a', '名', 1e-40, '[12345678901234567890.123]', '{"x,",NULL}', '\x00ff', 'fine',
      '2100-01-01 00:00:00.000001Z', '1 month', true, B'011', gen_random_uuid());
    INSERT INTO t (id) VALUES ('A'), ('a ')"#;
const IN_MYSQL: &str = r#"
    CREATE TABLE t (id varchar(9) COLLATE utf8mb4_bin PRIMARY KEY, note varchar(3), big bigint unsigned, doc json,
      file blob, m enum('fine'), at timestamp(3) NULL, span time(1), bits bit(3), y year, place point, f float);
    INSERT INTO t VALUES ('a', '名', 18446744073709551615, '[1]', x'00ff', 'fine', '2026-01-01 00:00:00.001',
      '-838:59:58.5', 3, 2026, point(1, 2), 1.1);
    INSERT INTO t (id) VALUES ('A'), ('b')"#;

#[test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
fn an_empty_database_becomes_a_copy_and_follows_its_source() {
    let postgres = &Server::Postgres(Postgres::start(&[], &[]));
    let cluster = &cluster();
    follow(cluster, "within", postgres, postgres);
    for (name, flavor) in [("maria", Flavor::MariaDb), ("my", Flavor::MySql)] {
        let mysql = &Server::MySql(Database::start(flavor));
        follow(cluster, &format!("within_{name}"), mysql, mysql);
        follow(cluster, &format!("to_{name}"), postgres, mysql);
        follow(cluster, &format!("from_{name}"), mysql, postgres);
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_changed_key_keeps_the_rows_that_refer_to_it() {
    let servers = [
        Server::Postgres(Postgres::start(&[], &[])),
        Server::MySql(Database::start(Flavor::MariaDb)),
    ];
    let cluster = &cluster();
    let tables = "CREATE TABLE a (id int PRIMARY KEY);
        CREATE TABLE b (id int PRIMARY KEY, a int, FOREIGN KEY (a) REFERENCES a (id) ON UPDATE CASCADE ON DELETE CASCADE);
        CREATE TABLE c (id int PRIMARY KEY, b int, FOREIGN KEY (b) REFERENCES b (id) ON DELETE CASCADE)";
    for (from, to, name) in [(0, 0, "within"), (1, 1, "within_maria"), (1, 0, "from_maria")] {
        let from = &servers[from];
        let to = &servers[to];
        let copy = &format!("{name}_copy");
        for (server, database) in [(from, name), (to, copy)] {
            server.create(database);
            server.sql(database, tables);
        }
        from.sql(
            name,
            "INSERT INTO a VALUES (1); INSERT INTO b VALUES (2, 1); INSERT INTO c VALUES (3, 2)",
        );
        cluster.apply(&flow(name, from, to, false).to_string());
        let expect =
            |rows: &str| cluster.wait(name, rows, || to.sql(copy, "SELECT * FROM a, b, c") == rows);
        expect("1|2|1|3|2");
        from.sql(name, "UPDATE a SET id = 9");
        expect("9|2|9|3|2");
        cluster.ok(&format!("flow delete {name} --yes"), "");
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn the_check_compares_computed_tables_with_their_sources() {
    let from = &Server::Postgres(Postgres::start(&[], &[]));
    let cluster = &cluster();
    from.create("shop");
    from.sql(
        "shop",
        "CREATE TABLE absent (id int PRIMARY KEY);
         CREATE TABLE t (id varchar(9) PRIMARY KEY, note varchar(9), mail varchar(9) NOT NULL UNIQUE, more int);
         ALTER TABLE t REPLICA IDENTITY USING INDEX t_mail_key",
    );
    for to in [from, &Server::MySql(Database::start(Flavor::MariaDb))] {
        to.create("shop_copy");
        let key = to.either(
            "CREATE EXTENSION citext; CREATE TABLE t (id citext",
            "CREATE TABLE t (id varchar(9)",
        );
        to.sql("shop_copy", &format!("{key} PRIMARY KEY, note varchar(5), mail varchar(9))"));
        let mut flow = flow("shop", from, to, false);
        let check = |flow: &Value| {
            printed(&cluster.run("flow test --connections -f - -o json", &flow.to_string()))
        };
        let findings = check(&flow);
        for text in [
            "absent",
            "lacks the column `more`",
            "narrower type for `note`",
            "collation",
            "index on `mail`",
        ] {
            assert!(findings.contains(text), "no {text} in {findings}");
        }
        flow["flows"][0]["targets"][0]["config"]["table"] = "t".into();
        assert!(check(&flow).contains("2 tables go to"));
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_timestamp_in_canals_envelope_keeps_its_instant_in_another_time_zone() {
    let from = &Server::MySql(Database::start(Flavor::MariaDb));
    let cluster = &cluster();
    let to = &Server::Postgres(Postgres::start(&[], &[]));
    from.create("shop");
    to.create("shop_copy");
    from.sql(
        "shop",
        "CREATE TABLE t (at timestamp DEFAULT '2000-01-01' PRIMARY KEY, local datetime);
         INSERT INTO t VALUES (from_unixtime(100), '2026-01-01 08:00'), (from_unixtime(200), NULL)",
    );
    to.sql(
        "shop_copy",
        "CREATE TABLE t (at timestamptz PRIMARY KEY, local timestamp);
         ALTER DATABASE shop_copy SET TimeZone = 'Asia/Shanghai'",
    );
    let mut flow = flow("shop", from, to, false);
    flow["flows"][0]["source"]["config"]["envelope"] = "canal".into();
    flow["flows"][0]["targets"][0]["config"]["table"] = "t".into();
    cluster.apply(&flow.to_string());
    let query =
        "SELECT extract(epoch FROM at)::int, extract(hour FROM local)::int FROM t ORDER BY 1";
    let expect = |rows: &str| cluster.wait("shop", rows, || to.sql("shop_copy", query) == rows);
    expect("100|8\n200|");
    from.sql("shop", "DELETE FROM t WHERE local IS NULL; UPDATE t SET at = from_unixtime(300)");
    expect("300|8");
}

#[test]
#[ignore = "needs MariaDB"]
fn a_flow_waits_while_the_case_of_a_name_keeps_a_column_from_being_excluded() {
    let database = Database::start_with(Flavor::MariaDb, "--lower-case-table-names=1");
    let server = &Server::MySql(database);
    let cluster = &cluster();
    server.create("shop");
    server.create("shop_copy");
    server.sql(
        "shop",
        "CREATE TABLE Users (id int PRIMARY KEY, secret text); INSERT INTO Users VALUES (1, 'x')",
    );
    let mut flow = flow("shop", server, server, true);
    flow["flows"][0]["source"]["config"]["exclude"] = "Drafts".into();
    flow["flows"][0]["source"]["config"]["excludeColumns"] = "Users.secret".into();
    cluster.apply(&flow.to_string());
    cluster.wait_for_reason("shop", "write `shop.users`");
    let findings = printed(&cluster.run("flow test --connections shop", ""));
    assert!(findings.contains("`shop.Drafts` in `exclude`"), "{findings}");
    flow["flows"][0]["source"]["config"]["excludeColumns"] = "users.secret".into();
    cluster.apply(&flow.to_string());
    cluster.wait("shop", "the row without its secret", || {
        server.sql("shop_copy", "SHOW TABLES LIKE 'users'") == "users"
            && server.sql("shop_copy", "SELECT * FROM users") == "1"
    });
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_copy_follows_the_migrations_of_an_application() {
    let cluster = &cluster();
    for (name, server) in &both_servers() {
        let copy = &format!("{name}_copy");
        server.create(name);
        server.create(copy);
        server.sql(
            name,
            "CREATE TABLE history (n int); INSERT INTO history VALUES (1), (1);
             CREATE TABLE t (id int PRIMARY KEY, a int, b int); INSERT INTO t VALUES (1, 2, 3)",
        );
        server.sql(copy, "CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL, b int)");
        let expect = |query: &str, rows: &str| {
            let columns = format!(
                "SELECT count(*) FROM information_schema.columns WHERE table_schema = '{}' AND column_name = 'c'",
                server.either("public", copy)
            );
            cluster.wait(name, rows, || {
                server.sql(copy, &columns) == "1" && server.sql(copy, query) == rows
            });
        };

        // The table without a key is left out, and stays writable.
        let mut flow = flow(name, server, server, true);
        flow["flows"][0]["targets"][0]["config"]["followColumns"] = true.into();
        cluster.apply(&flow.to_string());
        cluster.wait(name, "the row", || server.sql(copy, "SELECT * FROM t") == "1|2|3");
        server.sql(name, "UPDATE history SET n = 2; DELETE FROM history; TRUNCATE history");
        for command in ["test --connections", "show", "verify"] {
            let output = cluster.run(&format!("flow {command} {name}"), "");
            let text = printed(&output);
            assert!(
                output.status.success() && text.contains("history has no primary key"),
                "{text}"
            );
        }

        server.sql(
            name,
            "ALTER TABLE t DROP COLUMN a; ALTER TABLE t RENAME COLUMN b TO c; INSERT INTO t VALUES (4, 5)",
        );
        expect("SELECT * FROM t ORDER BY id", "1|2|3\n4||5");

        server.sql(name, "INSERT INTO history VALUES (7); ALTER TABLE history ADD PRIMARY KEY (n)");
        cluster.wait(name, "the table that has gained a key", || {
            printed(&cluster.run(&format!("flow verify {name}"), ""))
                .contains("1 row compared, 0 differ")
        });

        flow["flows"][0]["source"]["config"]["tables"] = "t".into();
        cluster.apply(&flow.to_string());
        server.sql(name, "DELETE FROM t WHERE id = 4");
        expect("SELECT id FROM t", "1");
        server.sql(name, "ALTER TABLE t RENAME TO u");
        cluster.wait_for_reason(name, "was renamed to");
        assert!(!cluster.run(&format!("flow verify {name}"), "").status.success());

        server.sql(name, "ALTER TABLE u RENAME TO t");
        cluster.wait(name, "no reason", || cluster.status(name)["state"] == "running");
        cluster.ok(&format!("flow delete {name} --yes"), "");
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_table_of_the_same_name_in_another_schema_overwrites_no_rows() {
    let cluster = &cluster();
    for (name, server) in &both_servers() {
        let copy = &format!("{name}_copy");
        let table = |name: &str| format!("CREATE TABLE {name} (id int PRIMARY KEY, n int);");
        server.create(name);
        server.create(copy);
        server.sql(name, &(table("t") + "INSERT INTO t VALUES (1, 1)"));
        server.sql(copy, &table("t"));
        let expect =
            |rows: &str| cluster.wait(name, rows, || server.sql(copy, "SELECT * FROM t") == rows);

        let mut flow = flow(name, server, server, false);
        flow["flows"][0]["source"]["config"]["tables"] = json!(["*", "archive.*"]);
        server.sql(name, &format!("CREATE SCHEMA archive; {}", table("archive.other")));
        server.sql(copy, &table("other"));
        cluster.apply(&flow.to_string());
        expect("1|1");

        server.sql(name, &(table("archive.t") + "INSERT INTO archive.t VALUES (1, 2)"));
        cluster.wait_for_reason(name, "have the same copy");
        expect("1|1");
        let findings = printed(&cluster.run(&format!("flow test --connections {name}"), ""));
        assert!(findings.contains("have the same copy"), "{findings}");

        let mut constant = flow.clone();
        constant["flows"][0]["targets"][0]["config"]["table"] = "t".into();
        let findings = printed(&cluster.run("flow test --connections -f -", &constant.to_string()));
        assert!(findings.contains("have the same copy"), "{findings}");

        flow["flows"][0]["source"]["config"]["mergeSchemas"] = true.into();
        cluster.apply(&flow.to_string());
        expect("1|2");
        cluster.ok(&format!("flow delete {name} --yes"), "");
    }
}

#[test]
#[ignore = "needs MariaDB"]
fn a_copy_may_round_its_generated_columns_but_no_others() {
    let server = &Server::MySql(Database::start(Flavor::MariaDb));
    let cluster = &cluster();
    for (database, scale) in [("shop", 3), ("shop_copy", 2)] {
        server.create(database);
        server.sql(
            database,
            &format!(
                "CREATE TABLE t (id int PRIMARY KEY, net decimal(9, {scale}), gross decimal(9, 2) AS (net * 1.19) STORED)"
            ),
        );
    }
    server.sql("shop", "INSERT INTO t (id, net) SELECT seq, 9.99 FROM seq_1_to_200");
    cluster.apply(&flow("shop", server, server, false).to_string());
    let sum = || server.sql("shop_copy", "SELECT sum(gross) FROM t");
    cluster.wait("shop", "all rows", || sum() == "2378.00");

    // The notes about the other rows must not hide the one about the last row.
    server.sql("shop", "UPDATE t SET net = IF(id = 200, 1.001, 1.01)");
    cluster.wait_for_reason("shop", "'net'");
    assert_eq!(server.sql("shop_copy", "SELECT net FROM t WHERE id = 200"), "9.99");
}

#[test]
#[ignore = "needs MariaDB"]
fn a_system_versioned_table_is_left_out_while_the_others_continue() {
    let server = &Server::MySql(Database::start(Flavor::MariaDb));
    let cluster = &cluster();
    let create = |name: &str, option: &str| {
        let statements = format!(
            "CREATE TABLE {name} (id int PRIMARY KEY) {option}; INSERT INTO {name} VALUES (1)"
        );
        server.sql("shop", &statements);
    };
    let expect = |table: &str, rows: &str| {
        cluster.wait("shop", rows, || {
            server.sql("shop_copy", &format!("SHOW TABLES LIKE '{table}'")) == table
                && server.sql("shop_copy", &format!("SELECT id FROM {table} ORDER BY id")) == rows
        });
    };
    server.create("shop");
    server.create("shop_copy");
    create("early", "WITH SYSTEM VERSIONING");
    create("t", "");
    cluster.apply(&flow("shop", server, server, true).to_string());
    expect("t", "1");

    create("late", "WITH SYSTEM VERSIONING");
    server.sql("shop", "UPDATE late SET id = 2; DELETE FROM early; INSERT INTO t VALUES (2)");
    expect("t", "1\n2");
    let shown = cluster.ok("flow show shop", "");
    for table in ["early", "late"] {
        assert!(shown.contains(&format!("shop.{table} is system-versioned")), "{shown}");
    }

    server.sql("shop", "ALTER TABLE late DROP SYSTEM VERSIONING");
    expect("late", "2");
    server.sql("shop", "ALTER TABLE t ADD SYSTEM VERSIONING; INSERT INTO t VALUES (3)");
    cluster.wait_for_reason("shop", "shop.t is system-versioned");
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_copy_follows_harmless_types_and_one_command_makes_the_other_changes() {
    let cluster = &cluster();
    for (name, server) in &both_servers() {
        let copy = &format!("{name}_copy");
        server.create(name);
        server.create(copy);
        server.sql(
            name,
            "CREATE TABLE t (id int PRIMARY KEY, a int, b varchar(150), c date, d int);
             INSERT INTO t VALUES (1, 7, 'ann', '2026-01-31', 1), (2, 8, 'bo', NULL, 0)",
        );
        let mut flow = flow(name, server, server, true);
        flow["flows"][0]["targets"][0]["config"]["followColumns"] = true.into();
        cluster.apply(&flow.to_string());
        let expect_equal = |rows: u32| {
            let line = format!("{rows} rows compared, 0 differ");
            cluster.wait(name, &line, || {
                let output = cluster.run(&format!("flow verify {name}"), "");
                output.status.success() && printed(&output).contains(&line)
            });
        };
        expect_equal(2);

        let types = server.either(
            "ALTER a TYPE varchar(255), ALTER b TYPE varchar(30), ALTER c TYPE timestamp,
             ALTER d TYPE boolean USING d = 1",
            "MODIFY a varchar(255), MODIFY b varchar(30), MODIFY c datetime, MODIFY d boolean",
        );
        server.sql(
            name,
            &format!(
                "ALTER TABLE t {types}; INSERT INTO t VALUES (3, 'x', 'cy', '2026-01-31 08:15', true)"
            ),
        );
        expect_equal(3);

        // The source cannot tell that the new key has the values of the old one.
        server.sql(
            name,
            server.either(
                "BEGIN; ALTER TABLE t ADD k int; UPDATE t SET k = id; ALTER TABLE t DROP id, ADD PRIMARY KEY (k); COMMIT",
                "CREATE DATABASE aside; RENAME TABLE t TO aside.t; ALTER TABLE aside.t RENAME COLUMN id TO k;
                 RENAME TABLE aside.t TO t",
            ),
        );
        server.sql(name, "INSERT INTO t (k) VALUES (4)");
        cluster.wait_for_reason(name, "has another key");
        let shown = printed(&cluster.run(&format!("flow alter {name} --dry-run"), ""));
        assert!(shown.contains("ADD PRIMARY KEY"), "{shown}");

        let path = format!("/v1/flows/{name}/alter");
        let forged = json!({"target": "copy", "table": "t", "statements": ["DROP TABLE t"]});
        let body = json!({"alterations": [forged]}).to_string();
        assert_eq!(cluster.http("POST", &path, "application/json", &body).0, 409);

        cluster.ok(&format!("flow alter {name} --yes"), "");
        expect_equal(4);
        assert_eq!(server.sql(copy, "SELECT k FROM t ORDER BY k"), "1\n2\n3\n4");
        cluster.ok(&format!("flow delete {name} --yes"), "");
    }
}

/// Each server with the name of its source database.
fn both_servers() -> [(&'static str, Server); 2] {
    [
        ("shop", Server::Postgres(Postgres::start(&[], &[]))),
        ("store", Server::MySql(Database::start(Flavor::MariaDb))),
    ]
}

/// A flow from the database `name` to the database `NAME_copy`.
pub(super) fn flow(name: &str, from: &Server, to: &Server, evolves: bool) -> Value {
    let config = json!({"table": "$.data.source.table", "mode": "cdc", "evolveSchema": evolves});
    let mut target = to.end(&format!("{name}_copy"), config);
    target["name"] = "copy".into();
    json!({"flows": [{"name": name, "source": from.end(name, json!({"tables": "*"})), "targets": [target]}]})
}

fn follow(cluster: &Cluster, name: &str, from: &Server, to: &Server) {
    let copy = &format!("{name}_copy");
    from.create(name);
    to.create(copy);
    from.sql(name, from.either(IN_POSTGRES, IN_MYSQL));
    cluster.apply(&flow(name, from, to, true).to_string());
    let expect = |table: &str, query: &str, rows: &str| {
        let schema = to.either("public", copy);
        let exists = format!(
            "SELECT 1 FROM information_schema.tables WHERE table_schema = '{schema}' AND table_name = '{table}'"
        );
        cluster.wait(name, rows, || to.sql(copy, &exists) == "1" && to.sql(copy, query) == rows);
    };
    expect("t", "SELECT count(*) FROM t", "3");
    let (long, value) = match from {
        Server::Postgres(_) => ("doc", "[12345678901234567890.123]"),
        Server::MySql(_) => ("big", "18446744073709551615"),
    };
    assert_eq!(
        to.sql(copy, &format!("SELECT note, m, {long} FROM t WHERE id = 'a'")),
        format!("名|fine|{value}")
    );
    cluster.ok(&format!("flow test --connections {name}"), "");
    cluster.ok(&format!("flow verify {name}"), "");
    from.sql(
        name,
        &format!(
        "ALTER TABLE t ADD extra int, {}; UPDATE t SET note = 'longer', extra = 7 WHERE id = 'a';
         CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)",
        from.either("ALTER note TYPE varchar(9)", "MODIFY note varchar(9)")
    ),
    );
    expect("u", "SELECT * FROM u", "1");
    expect("t", "SELECT note, extra FROM t WHERE id = 'a'", "longer|7");
    from.sql(name, "ALTER TABLE t DROP COLUMN extra; DELETE FROM t WHERE id = 'A'");
    cluster.wait_for_reason(name, "DROP COLUMN");
    to.sql(copy, "ALTER TABLE t DROP COLUMN extra");
    expect("t", "SELECT count(*) FROM t", "2");
    cluster.ok(&format!("flow delete {name} --yes"), "");
}
