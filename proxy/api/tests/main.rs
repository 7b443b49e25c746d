//! A kind of resource that is defined outside the proxy works in `/v1/apply` with one implementation and one row.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use api::{Collection, Deletion, Error, List, Manifest, Plan, Resource, Result};
use api_types::apply::Change;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use remoting::http::Router;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Item {
    name: String,
    size: u32,
    /// The name of a shelf.
    on: Option<String>,
}

#[derive(Default)]
struct Stored {
    items: BTreeMap<(&'static str, String), Item>,
    /// The names in the order in which they were saved or, with `-`, deleted.
    log: Vec<String>,
}

/// The state of a kind: its list, and the store that all kinds share.
type Kind = (&'static str, Arc<Mutex<Stored>>);

fn items(manifest: &Manifest, list: &str) -> Vec<Item> {
    manifest.entries(list).map(|entry| serde_json::from_slice(entry).unwrap()).collect()
}

async fn plan(kind: Arc<Kind>, manifest: Arc<Manifest>) -> Result<Plan> {
    let stored = kind.1.lock();
    let new_shelves = manifest.names("shelves");
    let exists = |it: &String| {
        new_shelves.contains(it) || stored.items.contains_key(&("shelves", it.clone()))
    };
    let mut plan = Plan::default();
    for item in items(&manifest, kind.0) {
        let name = item.name.clone();
        if let Some(shelf) = item.on.as_ref().filter(|it| !exists(it)) {
            return Err(Error::no_such("shelf", shelf).of("item", &name));
        }
        plan.warnings.extend((item.size == 0).then(|| format!("`{name}` is empty")));
        let before = stored.items.get(&(kind.0, name.clone())).cloned();
        plan.losses.extend(before.iter().filter(|it| it.size > item.size).map(|_| name.clone()));
        plan.changes.push(Change::new("item", name, (before, item), |it| json!(it.size)));
    }
    Ok(plan)
}

async fn save(kind: Arc<Kind>, manifest: Arc<Manifest>) -> Result<()> {
    let mut stored = kind.1.lock();
    for item in items(&manifest, kind.0) {
        stored.log.push(item.name.clone());
        stored.items.insert((kind.0, item.name.clone()), item);
    }
    Ok(())
}

async fn names(kind: &Kind) -> Result<Vec<Value>> {
    let stored = kind.1.lock();
    Ok(stored
        .items
        .keys()
        .filter(|key| key.0 == kind.0)
        .map(|key| json!({"name": key.1}))
        .collect())
}

async fn delete(kind: &Kind, deletion: Deletion<'_>) -> Result<Plan> {
    if !deletion.dry_run {
        let mut stored = kind.1.lock();
        stored.log.push(format!("-{}", deletion.name));
        stored.items.remove(&(kind.0, deletion.name.to_owned()));
    }
    Ok(Plan::default())
}

fn start() -> (Router, Arc<Mutex<Stored>>) {
    let stored = Arc::<Mutex<Stored>>::default();
    let row = |list| {
        let collection = Collection::<Kind> {
            stored: |kind, _| Box::pin(names(kind)),
            delete: Some(|kind, deletion| Box::pin(delete(kind, deletion))),
            ..Collection::new("item", List::of::<Item>(list))
        };
        Resource::new(&Arc::new((list, stored.clone())), vec![collection], plan, save)
    };
    let mut table = Vec::from(["doors", "shelves", "books"].map(row));
    table[0].is_saved_last = true;
    let route =
        api::apply_route(table, &stored, |_, _| Box::pin(async { Ok(()) }), |_, _, _| Vec::new());
    let gate = api::Gate::new(Box::new(api::NoUsers), api::Settings::default()).unwrap();
    (api::Service::new(route, gate).router(api::Port::Plain), stored)
}

async fn call(api: &Router, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let request = http::Request::builder().method(method).uri(path);
    let request = request.header("content-type", "application/json").body(body.to_string());
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let response = api.answer(address, address, request.unwrap()).await;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn a_new_kind_is_created_compared_updated_and_documented() {
    let (api, stored) = start();
    let change = |change| json!({"kind": "item", "name": "a", "change": change});
    let update = json!({"kind": "item", "name": "a", "change": "update", "before": 2, "after": 0});
    let shrunk = json!({"changes": [update], "warnings": ["`a` is empty"], "losses": ["a"]});
    for (query, size, mut expected, size_afterwards) in [
        ("?dryRun=true", 2, json!({"changes": [change("create")]}), None),
        ("", 2, json!({"changes": [change("create")]}), Some(2)),
        ("", 2, json!({"changes": [change("none")]}), Some(2)),
        ("?dryRun=true", 0, shrunk.clone(), Some(2)),
        ("", 0, shrunk, Some(0)),
    ] {
        expected["applied"] = json!({"shelves": 1});
        let manifest = json!({"shelves": [{"name": "a", "size": size}]});
        assert_eq!(
            call(&api, "POST", &format!("/v1/apply{query}"), &manifest).await,
            (200, expected)
        );
        assert_eq!(stored.lock().items.values().next().map(|it| it.size), size_afterwards);
    }
    let (_, document) = call(&api, "GET", "/v1/openapi.json", &Value::Null).await;
    let schemas = &document["components"]["schemas"];
    assert_eq!(
        schemas["Manifest"]["properties"]["books"]["items"]["$ref"],
        "#/components/schemas/Item"
    );
    assert!(schemas["ManifestCounts"]["properties"]["books"].is_object());
}

#[tokio::test]
async fn kinds_are_saved_in_the_order_of_the_table_and_only_if_all_are_valid() {
    let (api, stored) = start();
    let manifest = |book: Value| json!({"books": [book], "doors": [{"name": "door", "size": 1}], "shelves": [{"name": "shelf", "size": 1}]});
    let lost = manifest(json!({"name": "book", "size": 1, "on": "floor"}));
    let error = json!({"error": "item `book`: the shelf `floor` does not exist", "code": "noSuch",
        "values": {"kind": "shelf", "name": "floor"}});
    assert_eq!(call(&api, "POST", "/v1/apply", &lost).await, (404, error));
    let (status, error) = call(&api, "POST", "/v1/apply", &manifest(json!({"name": "book"}))).await;
    let expected = "books[0] `book`: the request body is invalid: missing field `size`";
    assert!(status == 400 && error["error"].as_str().unwrap().starts_with(expected), "{error}");
    assert!(stored.lock().log.is_empty());

    let valid = manifest(json!({"name": "book", "size": 1, "on": "shelf"}));
    assert_eq!(call(&api, "POST", "/v1/apply", &valid).await.0, 200);
    assert_eq!(stored.lock().log, ["shelf", "book", "door"]);
}

#[tokio::test]
async fn pruning_follows_saving_and_deletes_only_what_its_dry_run_has_shown() {
    let (api, stored) = start();
    let item = |name| json!([{"name": name, "size": 1}]);
    let all = json!({"doors": item("door"), "shelves": item("shelf"), "books": item("book")});
    assert_eq!(call(&api, "POST", "/v1/apply", &all).await.0, 200);

    let manifest = json!({"shelves": item("rack"), "books": []});
    let confirmed = async || {
        let (_, plan) = call(&api, "POST", "/v1/apply?prune=true&dryRun=true", &manifest).await;
        format!("/v1/apply?prune=true&pruneToken={}", plan["pruneToken"].as_str().unwrap())
    };
    let outdated = confirmed().await;
    assert_eq!(call(&api, "POST", "/v1/apply", &json!({"books": item("atlas")})).await.0, 200);
    stored.lock().log.clear();
    assert_eq!(call(&api, "POST", &outdated, &manifest).await.0, 409);

    assert_eq!(call(&api, "POST", &confirmed().await, &manifest).await.0, 200);
    assert_eq!(stored.lock().log, ["rack", "-atlas", "-book", "-shelf"]);
}
