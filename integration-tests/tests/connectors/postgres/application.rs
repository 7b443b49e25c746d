//! A new user copies pgbench and the databases of web applications with the file of the manual.

use std::process::Command;

use integration_tests::cluster::workspace;
use serde_json::{Value, json};

use super::capture::digest;
use super::server::{Postgres, connection, program, topic, wait_until_streaming};
use crate::contract::{PASSWORD, USER};
use crate::support::{Cluster, installed, manual, printed, run, try_run};

const FLOW: &str = "copy-orders";

/// The tables of a new Laravel application, with some of its own.
const SCHEMA: &str = "
    CREATE TABLE migrations (id serial PRIMARY KEY, migration varchar(255) NOT NULL,
      batch int NOT NULL);
    CREATE TABLE users (id bigserial PRIMARY KEY, name varchar(255) NOT NULL DEFAULT 'Ada',
      email varchar(255) NOT NULL UNIQUE, remember_token varchar(100), created_at timestamp(0));
    CREATE TABLE password_reset_tokens (email varchar(255) NOT NULL, token varchar(255) NOT NULL);
    CREATE TABLE sessions (id varchar(255) PRIMARY KEY, user_id bigint, payload text NOT NULL,
      last_activity int NOT NULL);
    CREATE TABLE jobs (id bigserial PRIMARY KEY, payload json NOT NULL, attempts smallint NOT NULL);
    CREATE TABLE roles (id bigserial PRIMARY KEY, name varchar(255) NOT NULL);
    CREATE TABLE role_user (role_id bigint NOT NULL REFERENCES roles,
      user_id bigint NOT NULL REFERENCES users ON DELETE CASCADE);
    CREATE TABLE orders (id bigserial PRIMARY KEY,
      user_id bigint NOT NULL REFERENCES users ON DELETE CASCADE, net numeric(8, 2) NOT NULL,
      gross numeric(8, 2) GENERATED ALWAYS AS (net * 1.19) STORED, note text);
    INSERT INTO roles (name) VALUES ('admin'), ('customer')";

/// What the application does between two migrations. It names no column that they change.
const TRAFFIC: &str = "
    INSERT INTO users (email, created_at)
      SELECT md5(random()::text), now() FROM generate_series(1, 20);
    INSERT INTO orders (user_id, net) SELECT id, id * 1.25 FROM users;
    INSERT INTO role_user SELECT 2, id FROM users;
    INSERT INTO password_reset_tokens SELECT email, 'token' FROM users;
    INSERT INTO sessions SELECT md5(random()::text), id, 'payload', 0 FROM users;
    INSERT INTO jobs (payload, attempts) VALUES ('{\"job\": \"mail\"}', 0), ('{}', 0);
    UPDATE orders SET net = net + 1 WHERE id % 3 = 0;
    UPDATE sessions SET last_activity = last_activity + 1;
    UPDATE password_reset_tokens SET token = 'other';
    DELETE FROM password_reset_tokens;
    DELETE FROM sessions WHERE last_activity > 2;
    DELETE FROM jobs WHERE id % 2 = 0;
    DELETE FROM users WHERE id % 7 = 0";

const MIGRATIONS: [&str; 7] = [
    "CREATE TABLE posts (id bigserial PRIMARY KEY, title text NOT NULL,
       user_id bigint REFERENCES users ON DELETE SET NULL);
     INSERT INTO posts (title, user_id) SELECT 'Hello', id FROM users",
    "ALTER TABLE users ADD active boolean NOT NULL DEFAULT true",
    "ALTER TABLE users RENAME name TO full_name",
    "ALTER TABLE orders DROP note",
    "CREATE INDEX ON orders (user_id)",
    "ALTER TABLE posts RENAME TO articles; UPDATE articles SET title = 'Edited' WHERE id < 9",
    "DROP TABLE articles",
];

/// The last migrations of Wagtail 2.15. Those of `wagtailsearch` cannot be reversed.
const WAGTAIL_2: [(&str, &str); 6] = [
    ("wagtailcore", "0066"),
    ("wagtaildocs", "0012"),
    ("wagtailforms", "0004"),
    ("wagtailimages", "0023"),
    ("wagtailredirects", "0006"),
    ("wagtailusers", "0010"),
];

#[test]
#[ignore = "needs PostgreSQL"]
fn one_file_copies_pgbench_and_an_application_through_its_migrations() {
    let server = Postgres::start(&["shop", "warehouse"], &[]);
    let cluster = Cluster::start();
    pgbench(&server, &["--initialize", "--quiet"]);
    server.sql("shop", SCHEMA);
    server.sql("shop", TRAFFIC);

    apply_manual(&server, &cluster);
    pgbench(&server, &["--client=2", "--transactions=200"]);
    expect_equal(&server, &cluster);

    for migration in MIGRATIONS {
        println!("{migration}");
        let record = "INSERT INTO migrations (migration, batch) VALUES ('next', 1)";
        server.sql("shop", &format!("BEGIN; {migration}; {record}; COMMIT; {TRAFFIC}"));
        expect_equal(&server, &cluster);
    }

    cluster.wait(FLOW, "no reason for waiting", || cluster.status(FLOW)["state"] == "running");
    assert_eq!(cluster.status(FLOW)["dead"], 0);
    cluster.ok(&format!("flow verify {FLOW}"), "");

    let shown = cluster.ok(&format!("flow show {FLOW}"), "");
    for table in ["pgbench_history", "password_reset_tokens", "role_user"] {
        assert!(shown.contains(&format!("{table} has no primary key")), "{shown}");
    }
}

#[test]
#[ignore = "needs PostgreSQL and Wagtail"]
fn one_file_copies_wagtail_through_its_upgrade_and_downgrade() {
    let server = Postgres::start(&["shop", "warehouse"], &[]);
    let cluster = Cluster::start();
    let wagtail = |release: &str, arguments: &[&str]| {
        println!("Wagtail {release}: {arguments:?}");
        let mut command = Command::new(installed(&format!("wagtail-{release}/bin/python")));
        command.arg(workspace().join("integration-tests/connectors/wagtail/application.py"));
        command.arg(server.port.to_string()).arg(USER).args(arguments);
        run(command.env("PGPASSWORD", PASSWORD).env("PGSSLMODE", "disable"), "");
    };
    wagtail("2", &["migrate"]);
    wagtail("2", &["work"]);
    apply_manual(&server, &cluster);
    wagtail("2", &["work"]);
    expect_equal(&server, &cluster);

    wagtail("7", &["migrate"]);
    wagtail("7", &["work"]);
    expect_equal(&server, &cluster);

    for (application, migration) in WAGTAIL_2 {
        wagtail("7", &["migrate", application, migration]);
    }
    expect_equal(&server, &cluster);

    cluster.wait(FLOW, "no reason for waiting", || cluster.status(FLOW)["state"] == "running");
    assert_eq!(cluster.status(FLOW)["dead"], 0);
    cluster.ok(&format!("flow verify {FLOW}"), "");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_of_many_tables_during_a_pause_gives_each_its_snapshot() {
    let server = Postgres::start(&["shop", "warehouse"], &[]);
    let cluster = Cluster::start();
    let for_all = |statements: &str| {
        let of_table = |number: u32| statements.replace("NAME", &format!("t{number}"));
        server.sql("shop", &(0..20).map(of_table).collect::<String>());
    };
    for_all("CREATE TABLE NAME (id int PRIMARY KEY); INSERT INTO NAME VALUES (1);");
    apply_manual(&server, &cluster);
    expect_equal(&server, &cluster);

    cluster.ok(&format!("flow pause {FLOW}"), "");
    let is_active = "SELECT bool_or(active) FROM pg_replication_slots";
    cluster.wait(FLOW, "the pause", || server.sql("shop", is_active) == "f");
    for_all("ALTER TABLE NAME ALTER id TYPE bigint, ADD tenant int NOT NULL DEFAULT 1;");
    for_all("INSERT INTO NAME VALUES (2, 2);");
    cluster.ok(&format!("flow resume {FLOW}"), "");
    expect_equal(&server, &cluster);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_check_names_tables_that_would_make_a_total_wrong_or_share_a_topic() {
    let server = Postgres::start(&["shop"], &[]);
    let cluster = Cluster::start();
    server.sql(
        "shop",
        r#"CREATE TABLE "a b" (id int PRIMARY KEY, n int); CREATE TABLE "a$b" (id int PRIMARY KEY)"#,
    );
    let check = |steps: Value, written: &str| {
        let mut target = topic(written);
        target["name"] = "out".into();
        let source = server.end("shop", json!({"tables": "public.*"}));
        let flow = json!({"name": "f", "source": source, "steps": steps, "targets": [target]});
        let file = json!({"connections": [connection()], "flows": [flow]});
        let output = cluster.run("flow test --connections -f - -o json", &file.to_string());
        assert!(!output.status.success());
        printed(&output)
    };

    let total = json!([{"window": {"changes": true, "key": "$.data.id", "fields": {"n": {"sum": "$.data.n"}}}}]);
    let findings = check(total, "totals");
    assert!(findings.contains("deletes of public.a b lack their old rows"), "{findings}");
    assert!(!findings.contains("deletes of public.a$b"), "{findings}");

    let findings = check(json!([]), "shop.${{ $.subject }}");
    assert!(findings.contains("both go to the topic `shop.public.a_b`"), "{findings}");
}

/// Applies the file of the manual, and waits for the end of the first snapshot.
fn apply_manual(server: &Postgres, cluster: &Cluster) {
    let address = format!("127.0.0.1:{}", server.port);
    let user = format!("username: {USER}");
    let password = format!("password: {PASSWORD}");
    let replacements = [
        ("db.example.com", &*address),
        ("username: ferromq", &user),
        ("password: secret", &password),
    ];
    cluster.apply(&manual::example("copies.md", &replacements));
    wait_until_streaming(cluster, FLOW);
}

fn pgbench(server: &Postgres, arguments: &[&str]) {
    let mut command = Command::new(program("pgbench"));
    command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &server.port.to_string()]);
    command.env("PGSSLMODE", "disable").env("PGOPTIONS", format!("-c role={USER}"));
    run(command.args(arguments).arg("shop"), "");
}

/// Waits until each table with a key has the same rows in the copy, in all columns that it logs.
fn expect_equal(server: &Postgres, cluster: &Cluster) {
    let selections = "SELECT format('(SELECT %s FROM %s)',
          string_agg(quote_ident(attname), ', ' ORDER BY attnum), attrelid::regclass)
        FROM pg_attribute JOIN pg_constraint ON conrelid = attrelid AND contype = 'p'
        WHERE connamespace = 'public'::regnamespace AND attnum > 0 AND NOT attisdropped
          AND attgenerated = ''
        GROUP BY attrelid";

    for selection in server.sql("shop", selections).lines() {
        let query = digest(selection);
        let expected = server.sql("shop", &query);
        cluster.wait(FLOW, selection, || {
            // The copy may lack the table or a column so far.
            let output = try_run(&mut server.psql("warehouse"), &query);
            String::from_utf8_lossy(&output.stdout).trim_end() == expected
        });
    }
}
