//! The schema registry on the way of a message: enforcement in proxies, mirrors, and backups.

mod backups;
mod enforcement;
mod mirrors;

use std::io::Write as _;
use std::net::SocketAddr;

use flate2::write::ZlibEncoder;
use serde_json::{Value, json};

use crate::events::target::try_ask;
use crate::mirrors::harness::Site;

/// `line` has the method, and the path after `/v1/`.
fn call(proxy: SocketAddr, line: &str, body: &Value) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    try_ask(proxy, method, &format!("/v1/{path}"), body).unwrap()
}

#[track_caller]
fn ok(site: &Site, line: &str, body: &Value) -> Value {
    let (status, answer) = call(site.proxy(), line, body);
    assert!(status < 300, "{line}: {answer}");
    answer
}

fn subject(site: &Site, name: &str) -> Value {
    call(site.proxy(), &format!("GET subjects/{name}"), &Value::Null).1
}

/// An Avro record with one number.
fn record(field: &str) -> Value {
    json!({"type": "record", "name": "Order", "fields": [{"name": field, "type": "long", "default": 0}]})
}

/// Saves a subject, and returns the id of its last version.
fn save(site: &Site, name: &str, document: &Value) -> u32 {
    let saved = ok(site, &format!("PUT subjects/{name}"), document);
    saved["versions"].as_array().unwrap().last().unwrap()["id"]
        .as_u64()
        .unwrap()
        .try_into()
        .unwrap()
}

fn register(site: &Site, name: &str, field: &str) -> u32 {
    save(site, name, &json!({"format": "avro", "schema": record(field)}))
}

/// Registers a record whose field `order` is version 1 of the subject `base`.
fn register_referrer(site: &Site, name: &str) -> u32 {
    let schema =
        json!({"type": "record", "name": "Paid", "fields": [{"name": "order", "type": "Order"}]});
    let references = json!([{"name": "Order", "subject": "base", "version": 1}]);
    save(site, name, &json!({"format": "avro", "schema": schema, "references": references}))
}

fn import(site: &Site, name: &str, id: u32, field: &str) {
    let version =
        json!({"version": 1, "id": id, "format": "avro", "schema": record(field).to_string()});
    ok(site, "POST apply", &json!({"subjects": [{"name": name, "versions": [version]}]}));
}

/// A [`record`] with the number 1.
fn framed(id: u32) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), &[2]].concat()
}

fn compressed(body: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

/// Asserts that SQL finds the number 1 at this path in exactly one message.
#[track_caller]
fn assert_readable(site: &Site, topic: &str, path: &str) {
    let query = format!(
        "SELECT 'found ' || count(*) AS n FROM topic('{topic}') WHERE body ->> '$.{path}' = 1"
    );
    let output =
        site.command(&format!("sql --proxy {}", site.proxy())).arg(query).output().unwrap();
    let printed = crate::mirrors::harness::printed(&output);
    assert!(printed.contains("found 1"), "{path}: {printed}");
}
