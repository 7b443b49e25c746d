//! Finds and deletes the stored resources that the files of `apply --prune` do not contain.

use std::collections::HashSet;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::files::{Files, identity};
use crate::events::catalog::kinds::KINDS;
use crate::events::change::warn;
use crate::events::print::{list, text};
use crate::events::server::{JSON, Server, encoded, has_status};
use crate::events::{archive, flows, mirrors, waiting};
use crate::progress::Progress;
use crate::terminal::notice;

/// The lists with the name of one entry, in the order of deletion. A resource refers only to resources of later lists.
const LISTS: [(&str, &str); 9] = [
    ("mirrors", "mirror"),
    ("webhooks", "webhook"),
    ("archives", "archive"),
    ("rules", "rule"),
    ("flows", "flow"),
    ("schemas", "schema"),
    ("destinations", "destination"),
    ("connections", "connection"),
    ("buses", "bus"),
];
/// The kinds that other resources refer to, in a field of the same name.
const REFERRED: [&str; 3] = ["destination", "connection", "bus"];

/// A stored resource that is not in the files.
#[derive(Debug)]
pub(super) struct Deletion {
    pub(super) kind: &'static str,
    pub(super) name: String,
    path: String,
    /// The undelivered events, state and dead letters that the deletion drops.
    pub(super) losses: Vec<String>,
}

/// Plans the deletions. A kind without a list in the files is kept, and so is every resource that is still in use.
pub(super) fn plan(server: &Server, files: &Files) -> Result<Vec<Deletion>> {
    let unlisted: Vec<&str> =
        LISTS.iter().map(|it| it.0).filter(|it| !files.has_list(it)).collect();
    if !unlisted.is_empty() {
        notice(&format!(
            "--prune keeps all {}, because the files have no such list",
            unlisted.join(", ")
        ));
    }
    let needs_uses = LISTS.iter().any(|(key, kind)| REFERRED.contains(kind) && files.has_list(key));
    let mut used = HashSet::from([("bus", "default".to_owned())]);
    let mut deletions = of_catalog(server, files)?;
    for (key, kind) in LISTS.into_iter().filter(|(key, _)| needs_uses || files.has_list(key)) {
        let mut wanted: HashSet<String> = files.entries(key).map(|it| identity(key, it)).collect();
        if key == "schemas" {
            let types = files.entries("types").filter(|it| !it["schema"].is_null());
            wanted.extend(
                types.filter_map(|it| Some(identity("types", it).strip_prefix("bus:")?.to_owned())),
            );
        }
        files.entries(key).for_each(|entry| add_uses(entry, &mut used));
        for (path, stored) in stored(server, key)? {
            let name = identity(key, &stored);
            if wanted.contains(&name) {
                continue;
            }
            if !files.has_list(key) || used.contains(&(kind, name.clone())) {
                if files.has_list(key) && (kind, name.as_str()) != ("bus", "default") {
                    notice(&format!("--prune keeps the {kind} `{name}`, because it is in use"));
                }
                add_uses(&stored, &mut used);
                continue;
            }
            let losses = match kind {
                "rule" => Vec::from_iter(waiting::dropped(server, &path, &stored, None)?),
                "flow" => flows::losses_of_deletion(server, &name)?,
                "mirror" => mirrors::losses_of_deletion(server, &name)?,
                "archive" => archive::losses_of(server, &name, None)?,
                _ => Vec::new(),
            };
            deletions.push(Deletion { kind, name, path, losses });
        }
    }
    Ok(deletions)
}

/// Plans the deletions of declarations. Other resources do not depend on them.
fn of_catalog(server: &Server, files: &Files) -> Result<Vec<Deletion>> {
    let listed: Vec<_> = KINDS.into_iter().rev().filter(|it| files.has_list(it.list)).collect();
    let stored =
        if listed.is_empty() { Value::Null } else { server.get("/v1/catalog/declarations")? };
    let mut deletions = Vec::new();
    for kind in listed {
        let wanted: HashSet<String> =
            files.entries(kind.list).map(|it| identity(kind.list, it)).collect();
        let readable = list(&stored[kind.list]).map(|it| identity(kind.list, it));
        let unreadable = list(&stored["unreadable"]).filter(|it| it["kind"] == kind.name);
        for name in
            readable.chain(unreadable.map(|it| text(&it["name"]))).filter(|it| !wanted.contains(it))
        {
            let path = kind.path_of(&name);
            deletions.push(Deletion { kind: kind.name, name, path, losses: Vec::new() });
        }
    }
    Ok(deletions)
}

pub(super) fn apply(server: &Server, deletions: &[Deletion]) -> Result<()> {
    let progress = Progress::start("deleting resources");
    for (at, Deletion { kind, name, path, .. }) in deletions.iter().enumerate() {
        progress.set(at as u64, Some(deletions.len() as u64));
        let response = server.ask("DELETE", path, JSON, "");
        warn(&response.with_context(|| format!("{kind} `{name}`"))?);
        notice(&format!("{kind} `{name}` deleted"));
    }
    Ok(())
}

/// The stored resources of one list, each with its path.
fn stored(server: &Server, key: &str) -> Result<Vec<(String, Value)>> {
    let parents = match key {
        "webhooks" | "rules" | "schemas" => {
            stored(server, "buses")?.into_iter().map(|it| it.0).collect()
        }
        _ => vec!["/v1".to_owned()],
    };
    let query = if matches!(key, "flows" | "mirrors") { "?status=false" } else { "" };
    let name = if key == "schemas" { "type" } else { "name" };
    let mut all = Vec::new();
    for parent in parents {
        let response = match server.get(&format!("{parent}/{key}{query}")) {
            // A proxy of an earlier release has no flows, mirrors, archives or webhook sources.
            Err(error) if has_status(&error, &[404]) => continue,
            response => response?,
        };
        let path = |it: &Value| format!("{parent}/{key}/{}", encoded(&text(&it[name])));
        all.extend(list(&response[key]).map(|it| (path(it), it.clone())));
    }
    Ok(all)
}

/// Adds the destinations, connections and buses that a resource names at any depth.
fn add_uses(resource: &Value, used: &mut HashSet<(&'static str, String)>) {
    for kind in REFERRED {
        used.extend(resource[kind].as_str().map(|name| (kind, name.to_owned())));
    }
    // A side of a mirror names the connection with its client certificate.
    let certificate = resource["certificate"].as_str().filter(|_| resource["site"].is_string());
    used.extend(certificate.map(|name| ("connection", name.to_owned())));
    let fields = resource.as_object().into_iter().flat_map(|it| it.values());
    fields.chain(list(resource)).for_each(|inner| add_uses(inner, used));
}
