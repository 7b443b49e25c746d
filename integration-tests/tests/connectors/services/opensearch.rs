//! The search targets against OpenSearch and Elasticsearch. A proxy in front of the node adds TLS and the password.

use std::collections::BTreeMap;

use connector::percent_encode;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::script::{self, Script};
use crate::contract::{Access, Contract, Promise, Security, Server, Target, path};
use crate::support::{Cluster, Daemon, Folder, Relay, free_port, installed, manual, printed, wait};

pub(super) struct Search {
    kind: &'static str,
    node: Daemon,
    pub(super) front: Script,
}

#[derive(serde::Deserialize)]
struct Hits<T> {
    hits: T,
}

impl Search {
    pub(super) fn start(kind: &'static str) -> Self {
        let folder = Folder::new();
        let port = free_port();
        let mut java = folder.command("java");
        java.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]);
        java.arg(installed(kind).join("*")).arg(script::file(&format!("{kind}/SearchNode.java")));
        java.args([port, free_port()].map(|port| port.to_string()));
        let front = Script::start("python3", "search_front.py", &[port.to_string()]);
        let search = Self { kind, node: Daemon::start(folder, java, port), front };
        search.wait_until_ready();
        search
    }

    fn wait_until_ready(&self) {
        let health = "/_cluster/health?wait_for_status=yellow&wait_for_no_initializing_shards=true";
        wait("a healthy node", || {
            self.front.request("GET", health, "").contains("\"timed_out\":false")
        });
    }

    #[track_caller]
    pub(super) fn put(&self, path: &str, body: &str) {
        let answer = self.front.request("PUT", path, body);
        assert!(answer.contains("\"acknowledged\":true"), "{answer}");
    }

    /// The sources of all documents, by their ids.
    pub(super) fn documents(&self, index: &str) -> BTreeMap<String, String> {
        let index = percent_encode(index);
        self.front.request("POST", &format!("/{index}/_refresh"), "");
        let answer = self.front.request("POST", &format!("/{index}/_search"), r#"{"size":10000}"#);
        let found =
            serde_json::from_str::<Hits<Hits<Vec<BTreeMap<String, Box<RawValue>>>>>>(&answer);
        let hits = found.map(|found| found.hits.hits).unwrap_or_default().into_iter();
        hits.map(|hit| {
            (serde_json::from_str(hit["_id"].get()).unwrap(), hit["_source"].get().to_owned())
        })
        .collect()
    }

    #[track_caller]
    fn expect(&self, cluster: &Cluster, name: &str, expected: &[(&str, &str)]) {
        let expected = expected.iter().map(|(id, source)| ((*id).to_owned(), (*source).to_owned()));
        let expected: BTreeMap<_, _> = expected.collect();
        cluster.wait(name, &format!("{expected:?}"), || self.documents(name) == expected);
    }

    /// Saves a flow from a topic to an index, all with the same name.
    fn save(&self, cluster: &Cluster, name: &str, mut config: Value) {
        (config["url"], config["index"]) = (self.front.url().into(), name.into());
        script::save_target(cluster, name, self.kind, &config);
    }
}

impl Server for Search {
    fn type_name(&self) -> &'static str {
        self.kind
    }

    fn port(&self, security: Security) -> u16 {
        self.front.port(security)
    }

    fn restart(&self) {
        self.node.restart();
        self.wait_until_ready();
    }

    fn create(&self, access: &Access) {
        let mapping = json!({"mappings": {"properties": {"big": {"type": "long"}, "amount": {"type": "keyword"}}}});
        self.put(&format!("/{}", percent_encode(&access.name)), &mapping.to_string());
    }

    fn example(&self, cluster: &Cluster) {
        let url = self.front.url();
        let kind = format!("type: {}", self.kind);
        let password = format!("password: {}", crate::contract::PASSWORD);
        let replacements = [
            ("https://search.example.com:9200", &*url),
            ("password: secret", &*password),
            ("type: opensearch", &*kind),
        ];
        cluster.apply(&manual::example("opensearch.md", &replacements));
        cluster.publish_bytes("products", &["{\"sku\":\"a/1\",\n\"name\":\"Tea\"}"]);
        let found = cluster
            .wait("index-products", "a document", || self.documents("products").remove("a/1"));
        assert_eq!(found, r#"{"sku":"a/1", "name":"Tea"}"#);
    }

    fn is_verbatim(&self) -> bool {
        false
    }

    fn awkward_name(&self) -> &'static str {
        "-it's;`名`%2f&x=1"
    }
}

impl Target for Search {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": script::url(access), "index": access.name, "id": path("$.data.id")})
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let mut records: Vec<_> = self.documents(&access.name).into_iter().collect();
        records.sort_by_key(|(id, _)| id.parse::<u64>().unwrap());
        records.into_iter().map(|(_, source)| source.into_bytes()).collect()
    }
}

#[test]
#[ignore = "needs OpenSearch"]
fn opensearch_fulfils_the_contract() {
    Contract::of(&Search::start("opensearch")).target().run();
}

#[test]
#[ignore = "needs Elasticsearch"]
fn elasticsearch_fulfils_the_contract() {
    Contract::of(&Search::start("elasticsearch")).target().run();
}

#[test]
#[ignore = "needs OpenSearch"]
fn each_mode_keeps_the_newest_version_of_a_document() {
    let search = Search::start("opensearch");
    let cluster = Cluster::start();
    upserts(&search, &cluster);
    changes(&search, &cluster);
    data_stream(&search, &cluster);
    versions(&search, &cluster);
}

#[test]
#[ignore = "needs OpenSearch"]
fn retries_and_repetitions_of_changes_lose_no_column_and_revive_no_row() {
    let search = Search::start("opensearch");
    let cluster = Cluster::start();
    search.put("/rows", r#"{"settings":{"index.gc_deletes":"0s"}}"#);
    search.front.request("PUT", "/rows/_doc/2", r#"{"id":2,"long":"text"}"#);
    let moved = r#"{"v":7,"op":"u","before":{"id":2},"after":{"id":3,"long":"__debezium_unavailable_value"}}"#;
    let inserted = r#"{"v":5,"op":"c","after":{"id":1}}"#;
    let deleted = r#"{"v":6,"op":"d","before":{"id":1}}"#;
    cluster.publish_bytes("rows", &[inserted, deleted, moved]);
    // While the pipeline is missing, the server rejects writes and accepts deletions.
    let config = json!({"mode": "cdc", "key": ["id"], "version": "$.data.v", "pipeline": "p"});
    search.save(&cluster, "rows", config);
    cluster.wait_for_reason("rows", "pipeline");
    search.put("/_ingest/pipeline/p", r#"{"processors":[]}"#);
    let document = ("3", r#"{"long":"text","id":3}"#);
    search.expect(&cluster, "rows", &[document]);
    cluster.publish_bytes("rows", &[moved, r#"{"v":8,"op":"c","after":{"id":4}}"#]);
    search.expect(&cluster, "rows", &[document, ("4", r#"{"id":4}"#)]);
    script::dead_letters(&cluster, "rows", 0);

    large_documents(&search, &cluster);
    overload(&search, &cluster);
}

/// The stored documents of the batch exceed the limit together, but not one by one.
fn large_documents(search: &Search, cluster: &Cluster) {
    search.put("/large", r#"{"mappings":{"dynamic":false,"properties":{"id":{"type":"long"}}}}"#);
    let document = json!({"text": "x".repeat(3 << 20)}).to_string();
    for id in 0..12 {
        search.front.request("PUT", &format!("/large/_doc/{id}"), &document);
    }
    cluster.publish_bytes("large", &Vec::from_iter((0..12).map(|id| format!(r#"{{"id":{id}}}"#))));
    search.save(cluster, "large", json!({"mode": "update", "id": "$.data.id"}));
    cluster.wait("large", "all updates", || {
        search.front.request("GET", "/large/_count?q=id:*", "").contains(r#""count":12,"#)
    });
}

fn overload(search: &Search, cluster: &Cluster) {
    let documents = [r#"{"id":1}"#, r#"{"id":2,"note":"hurried"}"#, r#"{"id":3}"#];
    cluster.publish_bytes("busy", &documents);
    search.save(cluster, "busy", json!({"id": "$.data.id"}));
    search.expect(
        cluster,
        "busy",
        &[("1", documents[0]), ("2", documents[1]), ("3", documents[2])],
    );
    assert_eq!(search.front.received("rejected").len(), 1);
    script::dead_letters(cluster, "busy", 0);
}

fn versions(search: &Search, cluster: &Cluster) {
    let config = json!({"id": "$.data.id"});
    let newest = r#"{"id":1,"v":3}"#;
    cluster.publish_bytes("kept", &[r#"{"id":1,"v":1}"#, r#"{"id":1,"v":2}"#]);
    search.save(cluster, "kept", config.clone());
    search.expect(cluster, "kept", &[("1", r#"{"id":1,"v":2}"#)]);
    // A new flow with new offsets still overwrites the documents of its predecessor.
    cluster.ok("flow delete kept --yes", "");
    search.put("/kept/_settings", r#"{"index.blocks.write":true}"#);
    cluster.publish_bytes("kept", &[newest]);
    search.save(cluster, "kept", config);
    cluster.wait_for_reason("kept", "blocked");
    assert!(
        printed(&cluster.run("flow test --connections kept", "")).contains("index.blocks.write")
    );
    search.put("/kept/_settings", r#"{"index.blocks.write":null}"#);
    search.expect(cluster, "kept", &[("1", newest)]);
    script::dead_letters(cluster, "kept", 0);

    let late = [r#"{"id":1,"v":9}"#, r#"{"id":1,"v":8}"#, r#"{"id":2,"v":1}"#];
    cluster.publish_bytes("late", &late);
    search.save(cluster, "late", json!({"id": "$.data.id", "version": "$.data.v"}));
    search.expect(cluster, "late", &[("1", late[0]), ("2", late[2])]);

    // The write of an earlier event arrives after this one, as if it had been delayed on its way.
    let relay = Relay::to(search.port(Security::Plain));
    let url = format!("http://127.0.0.1:{}", relay.port);
    relay.cut();
    cluster.publish_bytes("delayed", &[r#"{"id":1,"v":4}"#, r#"{"id":2}"#]);
    let config = json!({"url": url, "index": "kept", "id": "$.data.id"});
    script::save_target(cluster, "delayed", search.kind, &config);
    cluster.wait_for_reason("delayed", "127.0.0.1");
    cluster.publish_bytes("kept", &[r#"{"id":1,"v":5}"#]);
    search.expect(cluster, "kept", &[("1", r#"{"id":1,"v":5}"#)]);
    relay.heal();
    search.expect(cluster, "kept", &[("1", r#"{"id":1,"v":5}"#), ("2", r#"{"id":2}"#)]);
}

fn upserts(search: &Search, cluster: &Cluster) {
    let first = r#"{"id":1,"exact":12345678901234567890.123,"n":1}"#;
    cluster.publish_bytes("merged", &[first, r#"{"id":1,"n":"bad"}"#, r#"{"id":1,"m":null}"#]);
    search.save(cluster, "merged", json!({"mode": "upsert", "id": "$.data.id"}));
    search.expect(
        cluster,
        "merged",
        &[("1", r#"{"exact":12345678901234567890.123,"n":1,"id":1,"m":null}"#)],
    );
    assert!(script::dead_letters(cluster, "merged", 1).contains("mapper_parsing_exception"));
    search.save(cluster, "merged", json!({"mode": "update", "id": "$.data.id"}));
    let mut id = 1;
    // A proxy may still run the old definition for a moment.
    cluster.wait("merged", "a refused update", || {
        id += 1;
        cluster.publish_bytes("merged", &[format!(r#"{{"id":{id}}}"#)]);
        cluster.json("dead list --flow merged").to_string().contains("does not exist")
    });
}

fn changes(search: &Search, cluster: &Cluster) {
    let changes = [
        r#"{"op":"c","after":{"id":1,"n":1}}"#,
        r#"{"op":"t"}"#,
        r#"{"op":"c","after":{"id":2,"n":1,"long":"text"}}"#,
        r#"{"op":"c","after":{"id":3,"n":1}}"#,
    ];
    cluster.publish_bytes("rows", &changes);
    search.save(cluster, "rows", json!({"mode": "cdc", "key": ["id"]}));
    search.expect(
        cluster,
        "rows",
        &[("2", r#"{"id":2,"n":1,"long":"text"}"#), ("3", r#"{"id":3,"n":1}"#)],
    );
    let moved = r#"{"op":"u","before":{"id":2},"after":{"id":4,"n":2,"long":"__debezium_unavailable_value"}}"#;
    cluster.publish_bytes("rows", &[moved, r#"{"op":"d","before":{"id":3}}"#]);
    search.expect(cluster, "rows", &[("4", r#"{"long":"text","id":4,"n":2}"#)]);
    script::dead_letters(cluster, "rows", 0);
}

fn data_stream(search: &Search, cluster: &Cluster) {
    search.put("/_index_template/logs", r#"{"index_patterns":["logs"],"data_stream":{}}"#);
    search.put("/_data_stream/logs", "");
    let line = r#"{"@timestamp":"2026-01-31T08:15:00Z"}"#;
    cluster.publish_bytes("logs", &[line, line]);
    search.save(cluster, "logs", json!({}));
    cluster.wait_for_reason("logs", "data stream");
    assert!(printed(&cluster.run("flow test --connections logs", "")).contains("mode: create"));
    search.save(cluster, "logs", json!({"mode": "create"}));
    cluster.wait("logs", "two documents", || search.documents("logs").len() == 2);
    script::dead_letters(cluster, "logs", 0);
}

#[test]
#[ignore = "needs OpenSearch"]
fn both_forms_of_keys_give_the_same_ids_and_other_events_are_skipped() {
    let search = Search::start("opensearch");
    let cluster = Cluster::start();
    script::save_connection(&cluster);
    let config = json!({"url": search.front.url(), "mode": "cdc", "index": "$.data.source.table"});
    let target = json!({"type": "opensearch", "connection": "server", "config": config});
    crate::support::send_changes(&cluster, target);
    let ids = || Vec::from_iter(search.documents("users").into_keys());
    cluster.wait("changes", "the documents", || ids() == ["1", "3"]);
}

#[test]
#[ignore = "needs OpenSearch and PostgreSQL"]
fn rows_that_leave_without_deletes_are_removed() {
    let search = Search::start("opensearch");
    let config = json!({"url": search.front.url(), "mode": "cdc", "index": "t"});
    crate::postgres::losses::check("opensearch", &config, || search.documents("t").len());
}
