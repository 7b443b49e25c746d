//! Generates the tables of `docs/reference/metrics.md` from the metrics of all roles.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use telemetry::{Kind, Metric};

use super::all_metrics;

/// Tests run in the folder of their package.
const PAGE: &str = "../docs/reference/metrics.md";

const TABLE_HEAD: &str = "| metric | type | meaning |\n| --- | --- | --- |\n";

/// Each table, with the prefixes of its metrics after `rocketmq_` or `ferromq_`. The first match
/// counts. The page places a table with `<!-- metrics: NAME -->`.
const TABLES: [(&str, &str); 16] = [
    ("clients", "send_cost delivery_ await_ process_time consumer_cached proxy_client_metrics"),
    ("topics", "broker_ topic_ messages_in throughput_in message_size producer_"),
    ("groups", "consumer_ messages_out throughput_out send_to_dlq pulls_ lag_"),
    ("proxies", "proxy_ grpc_ kafka_connections kafka_request"),
    ("transactions", "commit_ rollback_ finish_ half_ discarded_ kafka_"),
    ("storage", "storage_ disk_ damage kept_ promised_ queues append flush_"),
    ("requests", "rpc_ refused_ unsigned_"),
    ("timers", "timer_ timing_ delay_"),
    ("replicas", "replica_"),
    ("tiered storage", "tiered_"),
    ("nameservers", "nameserver_"),
    ("controllers", "role dledger_ active_broker request_ election_ group_ controller"),
    ("events", "event webhook_ schema_"),
    ("flows", "flow_"),
    ("mirrors", "mirror_"),
    ("processes", "process_ metrics_ trace_ unread_ memory_"),
];

fn table_of(name: &str) -> &'static str {
    let subject = name.trim_start_matches("rocketmq_").trim_start_matches("ferromq_");
    for (table, prefixes) in TABLES {
        if prefixes.split(' ').any(|prefix| subject.starts_with(prefix)) {
            return table;
        }
    }
    panic!("`TABLES` has no prefix for {name}");
}

fn row(metric: &Metric) -> String {
    let kind = match metric.kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram(_) => "histogram",
    };
    format!("| `{}` | {kind} | {} |", metric.shown(), metric.help)
}

#[test]
fn the_list_of_metrics_is_current() {
    let mut metrics = Vec::from_iter(all_metrics());
    metrics.sort_by_key(|metric| metric.shown());
    let mut tables = BTreeMap::<&str, String>::new();
    for metric in metrics {
        let rows = tables.entry(table_of(&metric.shown())).or_insert_with(|| TABLE_HEAD.to_owned());
        writeln!(rows, "{}", row(metric)).unwrap();
    }

    let stored = fs::read_to_string(PAGE).unwrap();
    let mut page = stored.clone();
    for (table, rows) in tables {
        let begin = format!("<!-- metrics: {table} -->");
        let end = format!("<!-- end of metrics: {table} -->");
        let (Some(from), Some(to)) = (page.find(&begin), page.find(&end)) else {
            panic!("{PAGE} lacks the lines `{begin}` and `{end}`");
        };
        page.replace_range(from..to, &format!("{begin}\n\n{rows}\n"));
    }

    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PAGE, page).unwrap();
    } else {
        assert!(page == stored, "{PAGE} is out of date; run this test with UPDATE_DOCS=1");
    }
}
