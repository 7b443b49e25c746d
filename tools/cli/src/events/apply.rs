//! `ferromq apply`: makes the event bridge match JSON or YAML files.

pub(super) mod files;
mod prune;

use std::collections::HashMap;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};

use super::flows::apply::PendingFlows;
use super::print::{counted, list, say, text};
use super::server::{DryRun, JSON, Server, encoded};
use super::waiting::{self, rule_path};
use super::{change, diff};
use crate::progress::Progress;
use crate::terminal::notice;
use files::Files;
use prune::Deletion;

const PATH: &str = "/v1/apply";

#[derive(Debug, Clone, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub(super) server: Server,
    /// A JSON or YAML file with `buses`, `connections`, `destinations`, `schemas`, `rules`, `archives`, `flows`, `mirrors`,
    /// `webhooks`, and the catalogue's `teams`, `services`, `channels` and `types`, or a folder of such files; `-` reads standard input. Can be repeated.
    #[arg(short, long = "file", value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also delete the resources that are not in the files, but only of the kinds for which the files have a list.
    #[arg(long)]
    prune: bool,
    /// Allow changes to the stateful steps of flows, and discard the state of these flows.
    #[arg(long)]
    reset_state: bool,
    /// Allow a flow to get another outside source, and discard the positions and the state of such flows.
    #[arg(long)]
    reset_positions: bool,
}

pub(super) fn run(
    ApplyArgs { server, files, prune, reset_state, reset_positions }: &ApplyArgs,
) -> Result<()> {
    let files = Files::read(files)?;
    let progress = Progress::start("validating the files");
    let flows = PendingFlows::check(server, files.with_flows(), *reset_state, *reset_positions)?;
    // Only a super user may use the route, and other users may still apply flows.
    let body = if files.have_only_flows() { None } else { Some(files.without_flows()?) };
    let planned = match &body {
        None => Ok(Value::Null),
        Some(body) if server.is_dry_run() => change::dry_run(server, "POST", PATH, JSON, body),
        Some(body) => server.validate("POST", PATH, JSON, body).map(Option::unwrap_or_default),
    };
    let planned = planned.map_err(|error| files.locate(error))?;
    let deletions = if *prune { prune::plan(server, &files)? } else { Vec::new() };
    let mut losses = flows.losses();
    losses.extend(losses_of_rules(server, &files)?);
    losses.extend(super::archive::losses(&planned));
    confirm(server, &deletions, losses)?;
    if server.is_dry_run() {
        return Err(dry_run(&planned, flows.plan(server)?, &deletions).into());
    }
    progress.label("applying the files");
    let mut answer = json!({"applied": {}, "changes": []});
    if let Some(body) = &body {
        answer = server.ask("POST", PATH, JSON, body).map_err(|error| files.locate(error))?;
        describe(&answer, "").iter().for_each(|line| notice(line));
        change::warn(&answer);
    }
    let (mut applied, mut changes) = (answer["applied"].take(), answer["changes"].take());
    if let Some(count) = flows.save(server)? {
        applied["flows"] = count.into();
    }
    prune::apply(server, &deletions)?;
    if let Some(changes) = changes.as_array_mut() {
        let deleted = |it: &Deletion| json!({"kind": it.kind, "name": it.name, "change": "delete"});
        changes.extend(deletions.iter().map(deleted));
    }
    if body.is_some() && server.out.format() != crate::output::Format::Csv || *prune {
        applied["changes"] = changes;
    }
    server.out.tell(&applied, || if body.is_some() { say(&summary(&applied)) } else { Ok(()) })
}

/// Released scripts can match this line, so its first four nouns stay in the plural.
fn summary(applied: &Value) -> String {
    let (buses, rules) = (&applied["buses"], &applied["rules"]);
    let (connections, schemas) = (&applied["connections"], &applied["schemas"]);
    let sources = applied["webhooks"].as_u64().filter(|count| *count > 0);
    let sources = sources.map(|count| format!(", {count} webhook sources")).unwrap_or_default();
    let mirrors = applied["mirrors"].as_u64().map(|count| format!(", {count} mirrors"));
    let mirrors = mirrors.unwrap_or_default();
    let archives = applied["archives"]
        .as_u64()
        .map(|count| format!(", {}", counted(&count.into(), "archive")));
    let archives = archives.unwrap_or_default();
    let flows =
        applied["flows"].as_u64().map(|count| format!(", {count} flows")).unwrap_or_default();
    let declarations =
        applied["declarations"].as_u64().map(|count| format!(", {count} declarations"));
    let declarations = declarations.unwrap_or_default();
    format!(
        "applied: {buses} buses, {connections} connections, {rules} rules, {schemas} schemas{sources}{archives}{mirrors}{flows}{declarations}"
    )
}

/// A line for each resource that a response creates or updates, followed by the fields that differ.
pub(super) fn describe(response: &Value, tense: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for change in list(&response["changes"]).filter(|it| it["change"] != "none") {
        let [kind, name, verb] = ["kind", "name", "change"].map(|field| text(&change[field]));
        lines.push(format!("{kind} `{name}` {tense}{verb}d"));
        if verb == "update" {
            let fields = diff::lines(&change["before"], &change["after"]);
            lines.extend(if fields.is_empty() {
                vec!["  a secret differs".to_owned()]
            } else {
                fields
            });
        }
    }
    lines
}

fn dry_run(planned: &Value, of_flows: Vec<String>, deletions: &[Deletion]) -> DryRun {
    let mut details = describe(planned, "would be ");
    details.extend(of_flows);
    details
        .extend(deletions.iter().map(|it| format!("{} `{}` would be deleted", it.kind, it.name)));
    let count =
        |verb: &str| details.iter().filter(|it| it.contains(&format!("` would be {verb}"))).count();
    let [created, updated, deleted] = ["created", "updated", "deleted"].map(count);
    let action = format!("create {created}, update {updated} and delete {deleted} resources");
    DryRun { action, details }
}

/// Lists the deletions, and asks once for them and for all data that the changes would drop.
fn confirm(server: &Server, deletions: &[Deletion], mut losses: Vec<String>) -> Result<()> {
    let mut actions = Vec::new();
    if !deletions.is_empty() && !server.is_dry_run() {
        deletions
            .iter()
            .for_each(|it| notice(&format!("{} `{}` is not in the files", it.kind, it.name)));
        actions.push(format!("delete these {} resources", deletions.len()));
    }
    losses.extend(deletions.iter().flat_map(|it| it.losses.clone()));
    if !losses.is_empty() {
        actions.push(format!("drop {}", losses.join(", ")));
    }
    if actions.is_empty() { Ok(()) } else { server.confirm(&actions.join(" and ")) }
}

/// Returns the undelivered events that the files' rules would drop, and warns about rules that they would enable.
fn losses_of_rules(server: &Server, files: &Files) -> Result<Vec<String>> {
    let mut by_bus: HashMap<&str, HashMap<String, Value>> = HashMap::new();
    let (mut dropped, mut resumed) = (Vec::new(), Vec::new());
    for rule in files.entries("rules") {
        let (bus, name) = (rule["bus"].as_str().unwrap_or("default"), text(&rule["name"]));
        if !by_bus.contains_key(bus) {
            let listed =
                server.existing(&format!("/v1/buses/{}/rules", encoded(bus)))?.unwrap_or_default();
            by_bus.insert(
                bus,
                list(&listed["rules"]).map(|it| (text(&it["name"]), it.clone())).collect(),
            );
        }
        let Some(before) = by_bus[bus].get(&name) else { continue };
        dropped.extend(waiting::dropped(server, &rule_path(bus, &name), before, Some(rule))?);
        if before["state"] != "enabled" && rule["state"].is_null() {
            resumed.push(format!("{name} ({})", text(&before["state"])));
        }
    }
    if !resumed.is_empty() {
        notice(&format!(
            "warning: the file has no `state` for these rules, so applying the file enables them: {}",
            resumed.join(", ")
        ));
    }
    Ok(dropped)
}
