//! Writes the tables of `docs/reference/routes.md` from the OpenAPI document, which a test of the
//! program `api` keeps equal to the proxy's table of routes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use integration_tests::cluster::workspace;
use serde_json::Value;

use crate::manual;

const TABLE_HEAD: &str = "| route | purpose | permission |\n| --- | --- | --- |\n";

/// The order of the rows of one path.
const METHODS: [&str; 6] = ["get", "put", "post", "patch", "delete", "options"];

/// Each table, with the prefixes of its paths after `/v1/`. The first match counts. The page places
/// a table with `<!-- routes: NAME -->`.
const TABLES: [(&str, &str); 17] = [
    ("cluster", "overview findings history changes graph search console-links apply dependents"),
    ("servers", "brokers nameservers controllers proxies clients level"),
    ("topics", "topics kafka-names"),
    ("groups", "groups"),
    ("dead letters", "dead-letters"),
    ("pending messages", "timers transactions"),
    ("users", "users roles quotas credentials sign-in"),
    ("rules", "buses/{bus}/rules rules test- event-counters"),
    ("schemas", "buses/{bus}/schemas subjects"),
    ("webhooks", "buses/{bus}/webhooks hooks webhooks"),
    ("archives", "buses/{bus}/replays archives"),
    ("buses", "buses"),
    ("connections", "connect destinations"),
    ("catalog", "catalog"),
    ("flows", "flows"),
    ("sql", "sql"),
    ("mirrors", "mirrors"),
];

#[test]
fn the_manual_lists_every_route() {
    let document = fs::read_to_string(workspace().join("proxy/console/openapi.json")).unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();

    let mut tables = BTreeMap::<&str, String>::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        let mut operations = Vec::from_iter(operations.as_object().unwrap());
        operations.sort_by_key(|(method, _)| METHODS.iter().position(|known| known == method));

        let rows = tables.entry(table_of(path)).or_insert_with(|| TABLE_HEAD.to_owned());
        for (method, operation) in operations {
            let method = method.to_uppercase();
            let summary = operation["summary"].as_str().unwrap();
            let permission = operation["x-permission"].as_str().unwrap();
            writeln!(rows, "| `{method} {path}` | {summary}. | {permission} |").unwrap();
        }
    }

    let page = workspace().join("docs/reference/routes.md");
    for (table, rows) in tables {
        manual::check_generated(&page, &format!("routes: {table}"), &rows);
    }
}

fn table_of(path: &str) -> &'static str {
    let subject = path.trim_start_matches("/v1/");
    for (table, prefixes) in TABLES {
        if prefixes.split(' ').any(|prefix| subject.starts_with(prefix)) {
            return table;
        }
    }
    panic!("`TABLES` has no prefix for {path}");
}
