//! Prints a type of the catalogue, its sample messages, and the declarations.

use std::collections::BTreeMap;

use anyhow::Result;
use json::Json;
use serde_json::Value;

use crate::events::flows::exact::{items, member};
use crate::events::print::{list, say, say_lines, table, text, time};
use crate::events::server::Server;
use crate::resources::kind::{KINDS, Kind, Place};
use crate::resources::stored::warn_of_unreadable;

pub(super) fn print(it: &Value) -> Result<()> {
    let declaration = &it["declaration"];
    let traffic = &it["traffic"];
    let shape = &it["shape"];
    let hidden = it["consumerCount"]
        .as_u64()
        .unwrap_or(0)
        .saturating_sub(list(&it["consumers"]).count() as u64);
    let facts = [
        ("type", if it["type"] == "" { "(no tag)".to_owned() } else { text(&it["type"]) }),
        ("channel", text(&it["channel"])),
        ("state", it["state"].as_str().unwrap_or("not declared").to_owned()),
        ("successor", text(&declaration["successor"])),
        ("sunset", text(&declaration["sunset"])),
        ("owner", text(&it["owner"])),
        ("summary", text(&it["summary"])),
        ("schema version", text(&it["schemaVersion"])),
        (
            "format",
            super::format::kind(declaration.get("format").unwrap_or_else(|| &it["channelFormat"]))
                .to_owned(),
        ),
        ("messages", text(&traffic["messages"])),
        ("first seen", time(&traffic["firstMs"])),
        ("last seen", time(&traffic["lastMs"])),
        ("sampled", time(&shape["sampledMs"])),
        ("sample error", text(&it["sampleError"])),
        ("more consumers", if hidden > 0 { hidden.to_string() } else { String::new() }),
    ];
    for (name, value) in facts.iter().filter(|it| !it.1.is_empty()) {
        say(&format!("{name:15} {value}"))?;
    }
    if let Some(description) = declaration["description"].as_str() {
        say("")?;
        description.lines().try_for_each(say)?;
    }
    let producer = |it: &Value| {
        let traffic = &it["traffic"];
        [
            text(&it["name"]),
            text(&it["kind"]),
            text(&it["service"]),
            text(&traffic["messages"]),
            time(&traffic["lastMs"]),
        ]
    };
    section(
        ["PRODUCER", "KIND", "SERVICE", "MESSAGES", "LAST"],
        list(&it["producers"]).map(producer).collect(),
    )?;
    let consumer = |it: &Value| {
        let receives = if it["isExact"] == true { "all" } else { "some" }.to_owned();
        [
            text(&it["name"]),
            text(&it["kind"]),
            text(&it["service"]),
            text(&it["isActive"]),
            receives,
            text(&it["filter"]),
        ]
    };
    section(
        ["CONSUMER", "KIND", "SERVICE", "ACTIVE", "RECEIVES", "FILTER"],
        list(&it["consumers"]).map(consumer).collect(),
    )?;
    section(["FIELD", "SCHEMA", "SAMPLE", "SHARE", "DIFFERENCE", "DESCRIPTION"], fields(it))
}

fn section<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    say("")?;
    table(crate::output::Format::Table, head, rows)
}

/// The fields of the schema and of the shape, side by side.
fn fields(it: &Value) -> Vec<[String; 6]> {
    let mut rows = BTreeMap::<String, [String; 6]>::new();
    let mut set = |field: &Value, column: usize, cell: String| {
        let row = rows.entry(text(&field["path"])).or_default();
        (row[0], row[column]) = (text(&field["path"]), cell);
    };
    for field in list(&it["fields"]) {
        let types = list(&field["types"]).map(text).collect::<Vec<_>>().join("|");
        let required = if field["isRequired"] == true { ", required" } else { "" };
        set(field, 1, format!("{}{required}", if types.is_empty() { "any" } else { &types }));
        set(field, 5, text(&field["description"]));
    }
    let sampled = it["shape"]["messages"].as_f64().unwrap_or(1.0);
    for field in list(&it["shape"]["fields"]) {
        let types = field["types"].as_object().into_iter().flatten().map(|it| it.0.as_str());
        set(field, 2, types.collect::<Vec<_>>().join("|"));
        set(
            field,
            3,
            format!("{:.0} %", field["messages"].as_f64().unwrap_or(0.0) * 100.0 / sampled),
        );
    }
    for difference in list(&it["differences"]) {
        set(difference, 4, text(&difference["kind"]));
    }
    rows.into_values().collect()
}

fn members<'j>(object: &'j Json<'j>) -> impl Iterator<Item = (&'j str, &'j Json<'j>)> {
    let members = match &object.value {
        json::Value::Object(members) => members.as_slice(),
        _ => &[],
    };
    members.iter().map(|it| (&*it.key, &it.value))
}

/// Prints one line for each message, or the whole answer for programs.
pub(super) fn samples(server: &Server, answer: &str) -> Result<()> {
    if !server.out.format().is_for_people() {
        return say_lines(answer);
    }
    let parsed = json::parse(answer.as_bytes())?;
    for sample in items(&parsed, "items") {
        let find = |name: &str| members(sample).find(|it| it.0 == name).map(|it| it.1.to_text());
        let left_out = || format!("({} bytes, not shown)", find("bytes").unwrap_or_default());
        let error = member(sample, "decoded").and_then(|it| member(it, "error"));
        let damaged = error.map(|error| format!("(damaged: {})", error.to_text()));
        say(&damaged.or_else(|| find("data")).or_else(|| find("text")).unwrap_or_else(left_out))?;
    }
    Ok(())
}

/// Prints each declaration on a line, without its revision, so that any cluster accepts the file.
pub(super) fn declarations(answer: &str) -> Result<()> {
    let parsed = json::parse(answer.as_bytes())?;
    warn_of_unreadable(&serde_json::from_str(answer).unwrap_or_default());
    let line = |declaration: &Json<'_>| {
        let fields = members(declaration).filter(|it| it.0 != "revision");
        let fields =
            fields.map(|(name, value)| format!("{}:{}", Value::from(name), value.to_text()));
        format!("\n    {{{}}}", fields.collect::<Vec<_>>().join(","))
    };
    let lists = KINDS.iter().filter(|kind| kind.place == Place::Catalog).map(
        |Kind { list: key, .. }| {
            format!(
                "  \"{key}\": [{}\n  ]",
                items(&parsed, key).iter().map(line).collect::<Vec<_>>().join(",")
            )
        },
    );
    say_lines(&format!("{{\n{}\n}}", Vec::from_iter(lists).join(",\n")))
}
