//! Runs the statements, requests and files of the tutorial against PostgreSQL and OpenSearch.

use std::collections::BTreeMap;

use serde_json::Value;

use super::opensearch::Search;
use crate::contract::PASSWORD;
use crate::postgres::server::Postgres;
use crate::support::{Cluster, manual};

const PAGE: &str = "tutorial.md";

#[test]
#[ignore = "needs PostgreSQL and OpenSearch"]
fn the_tutorial_keeps_an_index_in_step_with_a_table() {
    let database = Postgres::start(&["shop"], &[]);
    let search = Search::start("opensearch");
    let cluster = Cluster::start();
    let statements = manual::blocks(PAGE, "sql");
    let [create, change, truncate] = &statements[..] else { panic!("{statements:?}") };
    let requests = manual::blocks(PAGE, "http");
    let request = |at: usize| {
        let (line, body) = requests[at].split_once('\n').unwrap();
        let (method, path) = line.split_once(' ').unwrap();
        search.front.request(method, path, body)
    };
    let wait_for_copy = |count: usize| {
        let query = "SELECT json_build_object('id', id, 'name', name, 'description', description, \
                     'price', price::text) FROM products";
        let rows = database.sql("shop", query);
        let rows = rows.lines().map(|row| serde_json::from_str::<Value>(row).unwrap());
        let rows: BTreeMap<String, Value> = rows.map(|row| (row["id"].to_string(), row)).collect();
        assert_eq!(rows.len(), count);
        cluster.wait("products-search", "an equal index", || {
            let documents = search.documents("products").into_iter();
            rows == documents.map(|(id, it)| (id, serde_json::from_str(&it).unwrap())).collect()
        });
    };

    database.sql("shop", create);
    assert!(request(0).contains("\"acknowledged\":true"));
    let postgres = database.url("shop");
    let url = search.front.url();
    let password = format!("password: {PASSWORD}");
    let replacements = [
        ("postgres://db.example.com/shop", &*postgres),
        ("https://search.example.com:9200", &*url),
        ("password: secret", &*password),
    ];
    let file =
        search.front.daemon.folder.write("search.yaml", manual::example(PAGE, &replacements));
    let commands = manual::blocks(PAGE, "sh");
    let run = |at: usize| {
        for line in commands[at].lines() {
            let line = line.strip_prefix("ferromq ").unwrap();
            cluster.ok(&line.replace("search.yaml", file.to_str().unwrap()), "");
        }
    };
    run(0);
    wait_for_copy(3);
    assert!(request(1).contains("Green tea"));
    database.sql("shop", change);
    wait_for_copy(3);

    // PostgreSQL omits a long value from an update that does not change it.
    let long = "(SELECT string_agg(md5(n::text), ' ') FROM generate_series(1, 500) n)";
    database.sql("shop", &format!("UPDATE products SET description = {long} WHERE id = 1"));
    wait_for_copy(3);
    cluster.kill_proxy();
    database.sql("shop", "UPDATE products SET price = 1 WHERE id = 1");
    cluster.start_proxy();
    wait_for_copy(3);
    database.sql("shop", "UPDATE products SET id = 9 WHERE id = 1");
    wait_for_copy(3);

    database.sql("shop", truncate);
    wait_for_copy(1);
    run(1);
    assert_eq!(cluster.json("dead list --flow products-search"), serde_json::json!([]));
    run(2);
    assert_eq!(database.admin("shop", "SELECT count(*) FROM pg_replication_slots").trim(), "0");
}
