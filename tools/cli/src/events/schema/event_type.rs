//! The JSON Schemas of event types, through the routes of their bus.

use anyhow::Result;
use serde_json::{Value, json};

use crate::events::catalog::impact::{add_to_check, fault};
use crate::events::change::Resource;
use crate::events::flags::exact_json_of;
use crate::events::numbers;
use crate::events::print::{list, say, text, time};
use crate::events::server::{Server, encoded};

pub(super) fn path(bus: &str, kind: &str) -> String {
    format!("/v1/buses/{bus}/schemas/{}", encoded(kind))
}

/// Whether these routes can take the result of `FileFlags::read`.
pub(super) fn accepts(file: &Value) -> bool {
    file["format"].as_str().is_none_or(|format| format == "json")
        && list(&file["references"]).next().is_none()
}

/// The JSON Schema in the result of `FileFlags::read`.
pub(super) fn schema_in(file: &Value) -> Result<Value> {
    exact_json_of(&text(&file["schema"]), "schema")
}

pub(super) fn all(server: &Server, bus: &str) -> Result<Value> {
    Ok(server.exact().get(&format!("/v1/buses/{bus}/schemas"))?["schemas"].clone())
}

pub(super) fn print_all(server: &Server, schemas: &Value) -> Result<()> {
    let row = |schema: &Value| {
        let cell = |name: &str| text(&schema[name]);
        let changed = time(&schema["modifiedMs"]);
        [cell("type"), cell("version"), cell("enforce"), cell("compatibility"), changed]
    };
    server.out.table(["TYPE", "VERSION", "ENFORCE", "COMPATIBILITY", "CHANGED"], schemas, row)
}

pub(super) fn show(server: &Server, bus: &str, kind: &str, version: Option<u32>) -> Result<()> {
    let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
    let answer = server.exact().get(&format!("{}/versions/{version}", path(bus, kind)))?;
    server.out.show(&answer["schema"])
}

pub(super) fn save(
    server: &Server,
    bus: &str,
    kind: &str,
    body: &Value,
    is_update: bool,
) -> Result<()> {
    let server = &server.exact();
    let resource = Resource::new(server, path(bus, kind), "schema", kind);
    let before = if is_update || server.is_dry_run() { resource.stored(is_update)? } else { None };
    let saved = resource.put(before.as_ref(), &numbers::to_json(body))?;

    server.out.tell(&saved, || {
        broken_rules(&saved).try_for_each(|line| say(&line))?;
        let [kind, version, enforce, compatibility] =
            ["type", "version", "enforce", "compatibility"].map(|field| text(&saved[field]));
        say(&format!(
            "{kind} has version {version}, enforcement mode {enforce}, compatibility mode {compatibility}"
        ))
    })
}

/// Asks whether a schema is compatible and which rules it breaks. People get its impact on standard error.
pub(super) fn check(server: &Server, bus: &str, kind: &str, request: &Value) -> Result<Value> {
    let server = &server.exact();
    let body = json!({"schema": schema_in(request)?, "compatibility": request["compatibility"]});
    let mut answer =
        server.query(&format!("{}/check", path(bus, kind)), &numbers::to_json(&body))?;
    add_to_check(server, bus, kind, &body["schema"], &mut answer);
    Ok(answer)
}

pub(super) fn broken_rules(answer: &Value) -> impl Iterator<Item = String> {
    list(&answer["rules"])
        .map(|one| format!("breaks the rule {}: {}", text(&one["rule"]), fault(one)))
}

pub(super) fn delete(server: &Server, bus: &str, kind: &str, version: Option<u32>) -> Result<()> {
    let (path, noun) = match version {
        None => (path(bus, kind), "schema".to_owned()),
        Some(version) => (
            format!("{}/versions/{version}", path(bus, kind)),
            format!("version {version} of the schema"),
        ),
    };
    Resource::new(server, path, &noun, kind).delete()
}
