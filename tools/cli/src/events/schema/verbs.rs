//! Lists, prints, checks and deletes the schema that has a name.

use std::collections::HashSet;

use admin::text::counted;
use anyhow::{Result, bail};
use events::rule::DEFAULT_BUS;
use registry::name as subjects;
use serde_json::{Value, json};

use super::flags::CheckFlags;
use super::name::{Name, is_live};
use super::{event_type, subject};
use crate::events::catalog::{format, impact};
use crate::events::print::{self, say};
use crate::events::server::{Server, encoded, has_status};
use crate::failure::Failure;
use crate::terminal::notice;

/// Lists the event types of a bus. Without `--bus`, a second table has all other schemas.
pub(super) fn list(
    server: &Server,
    bus: Option<&str>,
    all: bool,
    with_deleted: bool,
) -> Result<()> {
    if all || with_deleted {
        let channel = bus.map(|bus| format!("bus:{bus}"));
        return list_channel(server, channel.as_deref(), with_deleted);
    }
    if let Some(bus) = bus {
        return event_type::print_all(server, &event_type::all(server, bus)?);
    }

    let types = event_type::all(server, DEFAULT_BUS);
    let mut others = subject::all(server, false)?;
    let listed = types.as_ref().unwrap_or(&Value::Null);
    let listed = print::list(listed)
        .map(|schema| subjects::of_type(DEFAULT_BUS, &print::text(&schema["type"])));
    let listed = HashSet::<String>::from_iter(listed);
    others.retain(|row| !listed.contains(&print::text(&row["name"])));

    if others.is_empty() || !server.out.format().is_for_people() {
        event_type::print_all(server, &types?)?;
        if !others.is_empty() {
            let count = counted(others.len(), "more schema");
            notice(&format!("note: the registry has {count}; add --all to list them"));
        }
        return Ok(());
    }
    match types {
        Ok(types) if !listed.is_empty() => {
            event_type::print_all(server, &types)?;
            say("")?;
        }
        // The user may have permissions only for topics.
        Err(error) if !has_status(&error, &[403]) => return Err(error),
        _ => {}
    }
    subject::print_all(server, &others)
}

/// Lists the subjects of a topic, or the versions of one schema.
pub(super) fn list_of(server: &Server, name: &Name, with_deleted: bool) -> Result<()> {
    match name.place() {
        Some(place) if place.r#type.is_none() => {
            list_channel(server, Some(&place.channel), with_deleted)
        }
        _ => subject::list_versions(server, &name.subject(server)?),
    }
}

fn list_channel(server: &Server, channel: Option<&str>, with_deleted: bool) -> Result<()> {
    let mut rows = subject::all(server, with_deleted)?;
    rows.retain(|row| channel.is_none_or(|channel| row["channel"] == channel));
    subject::print_all(server, &rows)
}

pub(super) fn show(server: &Server, name: &Name, version: Option<u32>) -> Result<()> {
    if let Some((bus, kind)) = name.event_type() {
        match event_type::show(server, bus, kind, version) {
            Err(error) if is_only_declared(server, name, &error)? => {}
            shown => return shown.map(|()| note_source(server, name)),
        }
    }

    match name.declared(server)? {
        Some((_, declared)) if version.is_none() => {
            format::print(server, &declared)?;
            note_own_subject(server, name, "also has")
        }
        _ => subject::show(server, &name.subject(server)?, version),
    }
}

/// Whether the routes of a bus lack an event type that has a declared format.
fn is_only_declared(server: &Server, name: &Name, error: &anyhow::Error) -> Result<bool> {
    Ok(has_status(error, &[404]) && name.declared(server)?.is_some())
}

/// The routes of a bus show Avro and Protobuf as the JSON Schema of the decoded data.
fn note_source(server: &Server, name: &Name) {
    let Ok(source) = name.subject(server) else { return };
    let stored = server.get(&subject::path(&source)).unwrap_or_default();
    if subject::live(&stored).pop().is_some_and(|newest| newest["format"] != "json") {
        notice(&format!(
            "note: this JSON Schema describes the decoded data; `ferromq schema show {}` prints the schema of the bodies",
            Name::Subject(source)
        ));
    }
}

/// A name can have a subject beside its declared format.
fn note_own_subject(server: &Server, name: &Name, verb: &str) -> Result<()> {
    let own = name.own_subject(server)?;
    if is_live(server, &own)? && name.subject(server).is_ok() {
        let own = Name::Subject(own);
        notice(&format!("note: the registry {verb} versions under `{own}`"));
    }
    Ok(())
}

pub(super) fn delete(
    server: &Server,
    name: &Name,
    version: Option<u32>,
    is_permanent: bool,
) -> Result<()> {
    if let Some((bus, kind)) = name.event_type().filter(|_| !is_permanent) {
        match event_type::delete(server, bus, kind, version) {
            Err(error) if is_only_declared(server, name, &error)? => {}
            deleted => return deleted,
        }
    }

    match name.declared(server)? {
        Some((place, _)) if version.is_none() && !is_permanent => {
            format::delete(server, &place)?;
            note_own_subject(server, name, "keeps")
        }
        _ => subject::delete(server, &name.subject(server)?, version, is_permanent),
    }
}

/// Checks a new version without saving it.
pub(super) fn check(server: &Server, name: &Name, flags: &CheckFlags) -> Result<()> {
    match name {
        Name::Bus { bus, kind: Some(kind) } => check_on_bus(server, bus, kind, flags.request()?),
        Name::Bus { kind: None, .. } => bail!(Failure::Wrong("name the event type".to_owned())),
        Name::Topic { topic, tag } => {
            check_on_topic(server, topic, tag.as_deref(), flags.request()?)
        }
        Name::Subject(name) => subject::check(server, name, flags),
    }
}

fn check_on_topic(
    server: &Server,
    topic: &str,
    tag: Option<&str>,
    mut request: Value,
) -> Result<()> {
    let mut first = request.clone();
    (request["channel"], request["type"]) = (json!(format!("topic:{topic}")), json!(tag));
    let answer = match impact::ask(server, &request) {
        // The catalogue does not know a topic without traffic and schemas.
        Err(error) if has_status(&error, &[404]) => {
            server.get(&format!("/v1/topics/{}", encoded(topic)))?;
            let subject =
                tag.map_or_else(|| subjects::of_topic(topic), |tag| subjects::of_tag(topic, tag));
            first["subject"] = subject.into();
            impact::ask(server, &first)?
        }
        answer => answer?,
    };
    impact::report_check(server, &answer)
}

fn check_on_bus(server: &Server, bus: &str, kind: &str, mut request: Value) -> Result<()> {
    if !event_type::accepts(&request) {
        (request["channel"], request["type"]) = (json!(format!("bus:{bus}")), json!(kind));
        return impact::report_check(server, &impact::ask(server, &request)?);
    }

    let answer = event_type::check(server, bus, kind, &request)?;
    let verdict = impact::require_compatible(&answer);
    server.out.tell(&answer, || {
        event_type::broken_rules(&answer).try_for_each(|line| say(&line))?;
        if verdict.is_ok() { say("compatible") } else { Ok(()) }
    })?;
    verdict
}
