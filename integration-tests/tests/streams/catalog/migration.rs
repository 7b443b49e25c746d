//! The formats that earlier releases have stored inside declarations.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use integration_tests::cluster::{Standalone, wait_until, workspace};
use integration_tests::shell::Shell;
use protocol::name::EVENT_RULES_TOPIC;
use serde_json::{Value, json};

use super::records::store;
use super::support::{Api, becomes, items, lines, start};

/// The keys of the stored declarations that contain a format, and of the records about their registration.
fn old_records(api: &Api) -> Vec<String> {
    let path = format!("/v1/topics/{EVENT_RULES_TOPIC}/export");
    let mut newest = serde_json::Map::new();
    for line in api.text("GET", &path, "text/plain", "").1.lines() {
        let message: Value = serde_json::from_str(line).unwrap();
        // An empty body deletes its key.
        let body = message["body"].as_str().unwrap_or_default();
        let mut record: Value = serde_json::from_str(body).unwrap_or_default();
        newest.insert(message["keys"][0].as_str().unwrap().to_owned(), record["value"].take());
    }

    newest.retain(|key, value| {
        key.starts_with("catalog/registered/") && !value.is_null()
            || value["definition"].as_str().is_some_and(|text| text.contains(r#""format":{"#))
    });
    newest.into_iter().map(|(key, _)| key).collect()
}

/// Stores the records of `golden/declared-formats.json`, and returns the answers of the program that wrote them.
fn store_recorded(broker: SocketAddr) -> Value {
    let path = workspace().join("integration-tests/golden/declared-formats.json");
    let recorded: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let record = |it: &Value| (it["key"].as_str().unwrap().to_owned(), it["value"].clone());
    store(broker, &Vec::from_iter(items(&recorded["records"]).map(record)));
    recorded
}

#[test]
fn formats_move_to_their_subjects_with_the_same_ids_and_versions() {
    let (server, api) = start();
    let recorded = store_recorded(server.0.broker);
    becomes([""; 0], || old_records(&api));

    for (path, answer) in recorded["answers"].as_object().unwrap() {
        assert_eq!(api.get(path), *answer, "{path}");
    }
    for (subject, count) in [("orders-value", 2), ("format:topic:clash", 1), ("format:bus:shop", 1)]
    {
        let stored = api.get(&format!("/v1/subjects/{subject}"));
        assert_eq!(items(&stored["decoding"]["schemaIds"]).count(), count, "{stored}");
    }

    // A producer has registered the first version, and the format the second.
    api.shell.ok("schema delete --topic orders --yes", "");
    let versions = api.get("/v1/subjects/orders-value")["versions"].take();
    assert_eq!(lines(&versions, &["version", "deleted"]), ["1", "2 true"]);
}

#[test]
fn a_format_that_the_registry_refuses_stays_in_its_declaration() {
    let (server, api) = start();
    api.shell.ok("schema update --subject __GLOBAL --mode readonly", "");
    let declared = json!({"channel": "topic:orders", "format": {"avro": "\"int\""}});
    let record = json!({"revision": 1, "definition": declared.to_string()});
    store(server.0.broker, &[("catalog/channel/topic%3Aorders".into(), record)]);
    server.0.process.line(|line| line.contains("cannot move a format").then_some(())).unwrap();

    let mut described = declared.clone();
    described["description"] = "All orders".into();
    api.shell.apply(&json!({"channels": [described]}).to_string());
    assert_eq!(api.get("/v1/catalog/formats")["items"], json!([declared]));

    // The next change of the catalogue repeats the attempt.
    api.shell.ok("schema update --subject __GLOBAL --mode readwrite", "");
    api.shell.apply("teams: [{name: sales}]");
    becomes([""; 0], || old_records(&api));
    assert_eq!(api.get("/v1/catalog/formats")["items"], json!([declared]));
}

fn open(data: &Path) -> (Standalone, Api) {
    let settings = [
        ("httpPort", "0"),
        ("mappedFileSizeCommitLog", "1048576"),
        ("maxMessageSize", "262144"),
        // The recorded messages must never expire.
        ("fileReservedTime", "1000000"),
    ];
    let server = Standalone::start(data, &settings).unwrap();
    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
    (server, Api::new(shell))
}

#[test]
fn formats_stay_readable_for_the_previous_release_until_the_level_is_raised() {
    let data = tempfile::tempdir().unwrap();
    let archive = workspace().join("integration-tests/golden/flows-and-schemas.tar.gz");
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(data.path()).status();
    assert!(tar.unwrap().success());
    let (server, api) = open(data.path());
    let decodes = |api: &Api| {
        let command = format!("sql - -o csv --proxy {}", api.shell.proxy);
        let output = api.shell.run(&command, "SELECT body ->> 'n' AS n FROM topic('orders')");
        String::from_utf8_lossy(&output.stdout).lines().any(|line| line == "7")
    };
    wait_until("the format of release 0.3.0", || decodes(&api));

    for topic in ["new", "gone"] {
        let create =
            format!("schema create --topic {topic} --framing none --schema-format avro -f -");
        api.shell.ok(&create, "\"int\"");
    }
    api.shell.ok("schema delete --topic gone --yes", "");
    assert_eq!(api.get("/v1/subjects/gone-value")["versions"][0]["deleted"], true);
    let setting = "schema update --subject new-value --framing auto";
    api.shell.fails(setting, "", &["cluster level 2"]);
    assert_eq!(old_records(&api).len(), 2);
    let versions = api.get("/v1/subjects/new-value")["versions"].take();

    wait_until("the raise", || api.shell.run("cluster level raise --yes", "").status.success());
    becomes([""; 0], || old_records(&api));
    drop(server);

    let (_server, api) = open(data.path());
    wait_until("the moved format", || decodes(&api));
    let subject = api.get("/v1/subjects/new-value");
    assert_eq!(subject["versions"], versions);
    assert_eq!(subject["decoding"], json!({"framing": "none", "schemaIds": [versions[0]["id"]]}));
    api.shell.ok(setting, "");
}
