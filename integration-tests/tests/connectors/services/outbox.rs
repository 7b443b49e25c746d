//! Runs the statements, commands and the flow of the recipe for a transactional outbox.

use crate::contract::PASSWORD;
use crate::postgres::server::Postgres;
use crate::support::{Cluster, Folder, manual};

const PAGE: &str = "outbox.md";

#[test]
#[ignore = "needs PostgreSQL"]
fn the_outbox_sends_each_committed_message_once_and_in_order() {
    let database = Postgres::start(&["shop"], &[]);
    let cluster = Cluster::start();
    let folder = Folder::new();
    let statements = manual::blocks(PAGE, "sql");
    let commands = manual::blocks(PAGE, "sh");
    let [create, write, clean] = &statements[..] else { panic!("{statements:?}") };
    let url = database.url("shop");
    let password = format!("password: {PASSWORD}");
    let replacements =
        [("postgres://db.example.com/shop", &*url), ("password: secret", &*password)];
    let file = folder.write("outbox.yaml", manual::example(PAGE, &replacements));
    let run = |at: usize| {
        for line in commands[at].lines() {
            let line = line.strip_prefix("ferromq ").unwrap();
            cluster.ok(&line.replace("outbox.yaml", file.to_str().unwrap()), "");
        }
    };
    let insert = |n: u32| {
        format!("INSERT INTO outbox (key, type, payload) VALUES ('order-7', 'n', '[{n}]');")
    };
    let messages = |count: usize| {
        cluster.wait("outbox", "the messages", || {
            Some(cluster.messages("order-events")).filter(|it| it.len() >= count)
        })
    };

    database.sql(
        "shop",
        &format!("{create} {} UPDATE outbox SET created_at = '2000-01-01'", insert(0)),
    );
    run(0);
    messages(1);
    database.sql("shop", write);
    messages(3);
    cluster.kill_proxy();
    database.sql("shop", &format!("BEGIN; {} ROLLBACK; {clean}", insert(1)));
    assert_eq!(database.sql("shop", "SELECT count(*) FROM outbox"), "2");
    database.sql(
        "shop",
        &format!("BEGIN; {} DELETE FROM outbox; COMMIT; TRUNCATE outbox; {}", insert(2), insert(3)),
    );
    cluster.start_proxy();

    let all = messages(5);
    let bodies: Vec<_> = all.iter().map(|it| it["body"].as_str().unwrap()).collect();
    assert_eq!(bodies, ["[0]", r#"{"order": 7, "total": 19.90}"#, r#"{"order": 7}"#, "[2]", "[3]"]);
    assert!(
        all.iter().all(|it| it["queue"] == all[0]["queue"] && !it["queue"].is_null()),
        "{all:?}"
    );
    assert!(
        all[2]["tag"] == "order.paid" && all[2]["keys"].to_string().contains("outbox-3"),
        "{}",
        all[2]
    );
    run(1);
    assert_eq!(database.admin("shop", "SELECT count(*) FROM pg_replication_slots"), "0");
}
