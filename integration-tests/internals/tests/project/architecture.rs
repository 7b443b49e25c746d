//! Which crate uses which: Cargo's answer against the table in `dependencies.md`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::process::Command;

use integration_tests::cluster::workspace;
use serde_json::Value;

use crate::inventory::cargo;

const TABLE_HEAD: &str = "| crate | may use (of ours) |";

type Uses = BTreeMap<String, BTreeSet<String>>;

#[test]
fn every_crate_uses_what_the_table_allows_and_the_table_knows_every_crate() {
    let allowed = table();
    let metadata = metadata();
    let actual = uses(&metadata);
    let names = |uses: &Uses| uses.keys().cloned().collect::<BTreeSet<_>>();
    assert_eq!(
        names(&actual),
        names(&allowed),
        "the crates of the workspace, the rows of the table"
    );
    for (name, used) in &actual {
        let forbidden: Vec<_> = used.difference(&allowed[name]).collect();
        assert!(forbidden.is_empty(), "{name} uses {forbidden:?}, which dependencies.md forbids");
    }
    for (name, used) in &allowed {
        let may_use_tests = name == "internal-tests";
        assert!(
            may_use_tests || !used.contains("integration-tests"),
            "{name} may not use the tests"
        );
    }
}

#[test]
fn a_top_level_folder_uses_only_the_folders_before_it() {
    let order = [
        "protocol",
        "store",
        "nameserver",
        "broker",
        "client",
        "proxy",
        "tools",
        "integration-tests",
    ];
    let metadata = metadata();
    let root = metadata["workspace_root"].as_str().unwrap();
    let rank = |path: &Value| {
        let folder = path.as_str().unwrap().strip_prefix(root).unwrap().split('/').nth(1).unwrap();
        order.iter().position(|it| *it == folder).expect("the folder is in the list")
    };
    for package in ours(&metadata) {
        for used in package["dependencies"].as_array().unwrap() {
            if used["path"].is_string() && used["kind"] != "dev" {
                let is_allowed = rank(&used["path"]) <= rank(&package["manifest_path"]);
                assert!(is_allowed, "{} uses {}", package["name"], used["name"]);
            }
        }
    }
}

#[test]
fn an_edit_of_the_broker_rebuilds_only_the_proxy_and_the_programs() {
    let metadata = metadata();
    let names = ours(&metadata).into_iter().map(|package| package["name"].as_str().unwrap());
    let users: BTreeSet<&str> =
        names.filter(|name| reached(&metadata, name).contains("broker-state")).collect();
    assert_eq!(users, BTreeSet::from(["broker", "broker-core", "ferromq", "proxy", "simulator"]));
}

#[test]
fn an_edit_of_a_connector_a_rule_or_a_flow_rebuilds_no_optimized_crate() {
    let metadata = metadata();
    let manifest: toml::Table = toml::from_str(include_str!("../../../../Cargo.toml")).unwrap();
    let settings = manifest["profile"]["dev"]["package"].as_table().unwrap();
    let optimized: Vec<&str> = ours(&metadata)
        .into_iter()
        .map(|package| package["name"].as_str().unwrap())
        .filter(|name| settings.get(*name).is_some_and(|it| it.get("opt-level").is_some()))
        .collect();
    assert!(optimized.contains(&"proxy-gateway"), "the optimized crates are {optimized:?}");

    for name in optimized {
        let reached = reached(&metadata, name);
        for edited in ["connector", "rules", "flow", "mirror"] {
            assert!(!reached.contains(edited), "{name} is optimized and depends on {edited}");
        }
    }
}

#[test]
fn protocol_and_store_know_no_tokio() {
    let metadata = metadata();
    for name in ["protocol", "store"] {
        let reached = reached(&metadata, name);
        assert!(reached.len() > 3, "{name} reaches {reached:?}");
        assert!(!reached.contains("tokio"), "{name} depends on tokio");
    }
    assert!(reached(&metadata, "remoting").contains("tokio"), "the walk sees tokio where it is");
}

#[test]
fn the_sdk_includes_no_exporter_and_no_server_code() {
    let reached = reached(&metadata(), "ferromq-client");
    assert!(reached.contains("ferromq-protocol"), "the SDK reaches {reached:?}");
    for name in ["opentelemetry_sdk", "opentelemetry-otlp", "reqwest", "protocol", "remoting"] {
        assert!(!reached.contains(name), "the SDK depends on {name}");
    }
}

#[test]
fn the_crate_rules_names_no_type_of_flows_mirrors_or_the_catalogue() {
    let mut paths = vec![workspace().join("proxy/rules/src")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        for word in text.split(|c: char| !c.is_alphanumeric()) {
            // `ControlFlow` belongs to the standard library, and `Catalog` is the list of connectors.
            let is_foreign =
                ["Flow", "Mirror", "Catalog", "Declaration"].iter().any(|it| word.contains(it));
            assert!(!is_foreign || matches!(word, "ControlFlow" | "Catalog"), "{word} in {path:?}");
        }
    }
}

/// The table of `dependencies.md`.
fn table() -> Uses {
    let text = include_str!("dependencies.md");
    let (_, rows) = text.split_once(TABLE_HEAD).expect("dependencies.md has the table");
    let rows = rows.lines().skip(2).take_while(|row| row.starts_with('|'));
    let named = |cell: &str| -> BTreeSet<String> {
        cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
    };
    let mut uses = Uses::new();
    for row in rows {
        let mut cells = row.trim_matches('|').split('|');
        let crates = named(cells.next().unwrap());
        let used = named(cells.next().unwrap());
        assert!(!crates.is_empty(), "a row without a crate: {row}");
        uses.extend(crates.into_iter().map(|name| (name, used.clone())));
    }
    uses
}

fn metadata() -> Value {
    // Of this platform only: crates of other platforms may never have been downloaded.
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let host = Command::new(rustc).args(["--print", "host-tuple"]).output().unwrap().stdout;
    let host = String::from_utf8(host).unwrap();
    let command =
        format!("metadata --format-version 1 --offline --filter-platform {}", host.trim());
    serde_json::from_str(&cargo(&command)).unwrap()
}

fn ours(metadata: &Value) -> Vec<&Value> {
    let members: BTreeSet<&str> = texts(&metadata["workspace_members"]);
    metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|package| members.contains(package["id"].as_str().unwrap()))
        .collect()
}

/// Crates of ours that each crate of ours names in its Cargo.toml, for whatever purpose.
fn uses(metadata: &Value) -> Uses {
    let ours = ours(metadata);
    let name = |value: &Value| value["name"].as_str().unwrap().to_owned();
    let names: BTreeSet<String> = ours.iter().map(|package| name(package)).collect();
    let used = |package: &&Value| {
        let dependencies = package["dependencies"].as_array().unwrap().iter().map(name);
        dependencies.filter(|dependency| names.contains(dependency)).collect()
    };
    ours.iter().map(|package| (name(package), used(package))).collect()
}

/// Names of all packages that a crate of ours is built with, tests aside.
fn reached(metadata: &Value, name: &str) -> BTreeSet<String> {
    let packages = metadata["packages"].as_array().unwrap();
    let names: HashMap<&str, &str> = packages
        .iter()
        .map(|package| (package["id"].as_str().unwrap(), package["name"].as_str().unwrap()))
        .collect();
    let nodes: HashMap<&str, &Value> = metadata["resolve"]["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| (node["id"].as_str().unwrap(), node))
        .collect();
    let members = texts(&metadata["workspace_members"]);
    let own = members.into_iter().find(|id| names[id] == name).expect("it is a crate of ours");
    let mut found = BTreeSet::new();
    let mut left = vec![own];
    while let Some(id) = left.pop() {
        for dependency in nodes[id]["deps"].as_array().unwrap() {
            let mut kinds = dependency["dep_kinds"].as_array().unwrap().iter();
            let id = dependency["pkg"].as_str().unwrap();
            if kinds.any(|kind| kind["kind"] != "dev") && found.insert(id) {
                left.push(id);
            }
        }
    }
    found.into_iter().map(|id| names[id].to_owned()).collect()
}

fn texts(list: &Value) -> BTreeSet<&str> {
    list.as_array().unwrap().iter().map(|text| text.as_str().unwrap()).collect()
}
