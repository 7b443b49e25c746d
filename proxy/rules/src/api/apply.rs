//! Applies a manifest of buses, connections, API destinations, schemas, rules, archives, flows, mirrors and declarations in one request.

use std::collections::HashSet;
use std::sync::Arc;

use api::Json;
use api::Permission::SuperUser;
use events::rule::{Bus, Connection, Destination, Rule};
use events::schema::{Saving, Schema};
use events::webhook::Source;
use remoting::http::{Method, Request};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::handler::{Answer, Rows, body, is_dry_run};
use crate::archives::changes::{self, Effect};
use crate::archives::definition::Archive;
use crate::bridge::{Bridge, SavedDeclaration, SavedMirror};
use crate::control::IfExists;
use crate::control::references::References;
use crate::control::trial::{Change, Trial};
use crate::problem::Problem;

/// Maximum number of invalid entries that one error lists.
const NAMED_MAX: usize = 5;

/// The resources to create or update.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Manifest {
    #[serde(default)]
    buses: Vec<Bus>,
    #[serde(default)]
    connections: Vec<Connection>,
    #[serde(default)]
    destinations: Vec<Destination>,
    #[serde(default)]
    schemas: Vec<Saving>,
    #[serde(default)]
    rules: Vec<Rule>,
    #[serde(default)]
    webhooks: Vec<Source>,
    #[serde(default)]
    archives: Vec<Archive>,
    // The crate `flow-api` reads these from the request body, so that their numbers stay exact.
    #[serde(default)]
    #[schemars(with = "Vec<Value>")]
    flows: Vec<serde::de::IgnoredAny>,
    /// The definitions of mirrors, as for `PUT /v1/mirrors/{mirror}`.
    #[serde(default)]
    mirrors: Vec<Value>,
    /// Declarations of the catalogue, as for `PUT /v1/catalog/teams`.
    #[serde(default)]
    #[schemars(with = "Vec<Value>")]
    teams: Vec<serde::de::IgnoredAny>,
    /// Declarations of the catalogue, as for `PUT /v1/catalog/services`.
    #[serde(default)]
    #[schemars(with = "Vec<Value>")]
    services: Vec<serde::de::IgnoredAny>,
    /// Declarations of the catalogue, as for `PUT /v1/catalog/channels`.
    #[serde(default)]
    #[schemars(with = "Vec<Value>")]
    channels: Vec<serde::de::IgnoredAny>,
    /// Declarations of the catalogue, as for `PUT /v1/catalog/types`.
    #[serde(default)]
    #[schemars(with = "Vec<Value>")]
    types: Vec<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct GivenRules {
    #[serde(default)]
    rules: Vec<Value>,
}

#[derive(Serialize, JsonSchema)]
struct AppliedManifest {
    applied: ManifestCounts,
    /// The effect on each resource except the flows.
    changes: Vec<Change>,
    /// Likely mistakes in the rules and mirrors. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The archived events that the changes drop. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    losses: Vec<String>,
}

/// The number of resources of each kind in the manifest.
#[derive(Serialize, JsonSchema)]
struct ManifestCounts {
    #[serde(skip_serializing_if = "Option::is_none")]
    archives: Option<usize>,
    buses: usize,
    connections: usize,
    /// The teams, services, channels and types of the catalogue.
    #[serde(skip_serializing_if = "Option::is_none")]
    declarations: Option<usize>,
    destinations: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    flows: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirrors: Option<usize>,
    rules: usize,
    schemas: usize,
    webhooks: usize,
}

pub(super) fn routes(rows: &mut Rows) {
    let summary = "Create or update all resources in a manifest";
    let route = rows.add(Method::POST, "/v1/apply", summary, SuperUser, apply);
    route.id("apply").accepts::<Manifest>().dry_run();
}

/// Parses the manifest. An error names the invalid entries, because line numbers are useless if the client converted
/// the file from YAML.
fn read(request: &Request) -> Result<Manifest, Problem> {
    body(request).map_err(|problem| match unreadable_entries(request) {
        Some(entries) => Problem::bad(format!("{entries}: {}", problem.message)),
        None => problem,
    })
}

/// The positions and names of the first entries that cannot be parsed.
fn unreadable_entries(request: &Request) -> Option<String> {
    let lists: serde_json::Map<String, Value> = body(request).ok()?;
    let mut found = Vec::new();
    for (list, entries) in &lists {
        for (at, entry) in entries.as_array()?.iter().enumerate() {
            if Manifest::deserialize(json!({ list: [entry] })).is_err() {
                let name = entry["name"].as_str().map(|name| format!(" `{name}`"));
                found.push(format!("{list}[{at}]{}", name.unwrap_or_default()));
            }
        }
    }
    found.truncate(NAMED_MAX);
    (!found.is_empty()).then(|| found.join(", "))
}

/// Validates all resources except the flows and mirrors, and returns the effect of saving them.
fn check(bridge: &Bridge, manifest: &Manifest) -> Result<Vec<Change>, Problem> {
    let Bridge { control, configuration, .. } = bridge;
    let Manifest { buses, connections, destinations, .. } = manifest;
    let references = References { configuration, connections, destinations };
    let new_buses: HashSet<&str> = buses.iter().map(|bus| bus.name.as_str()).collect();
    let mut seen = HashSet::new();
    let mut name_on_bus = |kind: &'static str, bus: &str, name: &str| {
        if !new_buses.contains(bus) {
            configuration.bus(bus).map_err(of(kind, name))?;
        }
        let path = format!("{bus}/{name}");
        if !seen.insert((kind, path.clone())) {
            return Err(Problem::bad(format!(
                "{kind} `{name}` is listed twice for the bus `{bus}`"
            )));
        }
        Ok(path)
    };
    let mut changes = Vec::new();
    for bus @ Bus { name, .. } in buses {
        let trial = control.try_bus(bus).map_err(of("bus", name))?;
        changes.push(trial.change("bus", name.clone(), Bus::clone));
    }
    for connection @ Connection { name, .. } in connections {
        let trial = control.try_connection(connection).map_err(of("connection", name))?;
        changes.push(trial.change("connection", name.clone(), Connection::shown));
    }
    for after @ Destination { name, .. } in destinations {
        references.check_destination(after).map_err(of("destination", name))?;
        let trial = Trial { before: configuration.destination(name).ok(), after: after.clone() };
        changes.push(trial.change("destination", name.clone(), Destination::clone));
    }
    for schema @ Saving { bus, kind, .. } in &manifest.schemas {
        let trial = control.try_schema(schema, new_buses.contains(bus.as_str()));
        changes.push(trial.map_err(of("schema", kind))?.change(
            "schema",
            format!("{bus}/{kind}"),
            newest,
        ));
    }
    let schemas = manifest.schemas.iter().map(|it| (it.bus.as_str(), it.kind.as_str()));
    control.check_room(&Vec::from_iter(schemas))?;
    for rule @ Rule { bus, name, .. } in &manifest.rules {
        let trial = control.try_rule(rule, &references).map_err(of("rule", name))?;
        changes.push(trial.change("rule", name_on_bus("rule", bus, name)?, Rule::clone));
    }
    for source @ Source { bus, name, .. } in &manifest.webhooks {
        let trial = control.try_webhook(source).map_err(of("webhook", name))?;
        changes.push(trial.change("webhook", name_on_bus("webhook", bus, name)?, Source::shown));
    }
    Ok(changes)
}

/// Validates the archives, and adds their changes and warnings. Returns their losses.
async fn check_archives(
    bridge: &Bridge,
    manifest: &Manifest,
    changes: &mut Vec<Change>,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, Problem> {
    let (mut losses, mut seen) = (Vec::new(), HashSet::new());
    for archive @ Archive { name, .. } in &manifest.archives {
        if !seen.insert(name) {
            return Err(Problem::bad(format!("archive `{name}` is listed twice")));
        }
        let new_bus = manifest.buses.iter().find(|bus| bus.name == archive.bus);
        let trying = changes::try_save(&bridge.buses, archive, new_bus).await;
        let (trial, Effect { losses: lost, warnings: found }) =
            trying.map_err(of("archive", name))?;
        changes.push(trial.change("archive", name.clone(), Archive::clone));
        losses.extend(lost);
        warnings.extend(found);
    }
    Ok(losses)
}

/// Names the resource in its error.
fn of(kind: &str, name: &str) -> impl FnOnce(Problem) -> Problem {
    move |Problem { status, message }| Problem::new(status, format!("{kind} `{name}`: {message}"))
}

/// The settings of a schema with its newest version.
fn newest(schema: &Schema) -> Value {
    let Schema { description, enforce, compatibility, .. } = schema;
    let newest = schema.newest();
    json!({"description": description, "enforce": enforce, "compatibility": compatibility,
        "version": newest.map(|it| it.version), "schema": newest.map(|it| &it.schema)})
}

/// `given` is the manifest as the request wrote it.
async fn warnings(bridge: &Bridge, manifest: &Manifest, given: &GivenRules) -> Vec<String> {
    let Manifest { buses, connections, destinations, .. } = manifest;
    let references = References { configuration: &bridge.configuration, connections, destinations };
    let (checks, mut warnings) = (bridge.control.warnings(references, buses), Vec::new());
    for (rule, given) in manifest.rules.iter().zip(&given.rules) {
        warnings.extend(checks.of_rule(rule, given).await);
    }
    warnings.extend(bridge.loop_warnings(&manifest.rules, buses, None));
    warnings
}

async fn apply(bridge: Arc<Bridge>, request: Request) -> Answer<AppliedManifest> {
    let manifest = read(&request)?;
    // Validate everything before changing anything.
    let mut changes = check(&bridge, &manifest)?;
    if !manifest.flows.is_empty() {
        bridge.apply_flows(&request.body, true).await?;
    }
    let mut warnings = warnings(&bridge, &manifest, &body(&request)?).await;
    let losses = check_archives(&bridge, &manifest, &mut changes, &mut warnings).await?;
    let connections: Vec<&str> = manifest.connections.iter().map(|it| it.name.as_str()).collect();
    for mirror in bridge.apply_mirrors(&manifest.mirrors, &connections, true).await? {
        let SavedMirror { name, before, after, warnings: found } = mirror;
        warnings.extend(found.iter().map(|warning| format!("mirror `{name}`: {warning}")));
        changes.push(Trial { before, after }.change("mirror", name, Value::clone));
    }
    let declarations = manifest.teams.len()
        + manifest.services.len()
        + manifest.channels.len()
        + manifest.types.len();
    if declarations > 0 {
        for SavedDeclaration { kind, name, before, after } in
            bridge.apply_catalog(&request.body, true).await?
        {
            changes.push(Trial { before, after }.change(kind, name, Value::clone));
        }
    }
    let applied = ManifestCounts {
        archives: Some(manifest.archives.len()).filter(|count| *count > 0),
        declarations: Some(declarations).filter(|count| *count > 0),
        buses: manifest.buses.len(),
        connections: manifest.connections.len(),
        destinations: manifest.destinations.len(),
        flows: Some(manifest.flows.len()).filter(|count| *count > 0),
        mirrors: Some(manifest.mirrors.len()).filter(|count| *count > 0),
        rules: manifest.rules.len(),
        schemas: manifest.schemas.len(),
        webhooks: manifest.webhooks.len(),
    };
    if !is_dry_run(&request) {
        save(&bridge, manifest, &request, declarations > 0).await?;
    }
    Ok(Json(AppliedManifest { applied, changes, warnings, losses }))
}

async fn save(
    bridge: &Bridge,
    manifest: Manifest,
    request: &Request,
    has_declarations: bool,
) -> Result<(), Problem> {
    for bus in manifest.buses {
        bridge.control.save_bus(bus, IfExists::Replace).await?;
    }
    for connection in manifest.connections {
        bridge.control.save_connection(connection, IfExists::Replace).await?;
    }
    for destination in manifest.destinations {
        bridge.control.save_destination(destination, IfExists::Replace).await?;
    }
    for schema in &manifest.schemas {
        bridge.control.save_schema(schema).await?;
    }
    for rule in manifest.rules {
        bridge.control.save_rule(rule).await?;
    }
    for archive in &manifest.archives {
        changes::save(&bridge.buses, &archive.name, &|_| Ok(archive.clone())).await?;
    }
    if !manifest.flows.is_empty() {
        bridge.apply_flows(&request.body, false).await?;
    }
    bridge.apply_mirrors(&manifest.mirrors, &[], false).await?;
    if has_declarations {
        bridge.apply_catalog(&request.body, false).await?;
    }
    // Sources come last, so that their first events find the rules.
    for source in &manifest.webhooks {
        bridge.control.save_webhook(source).await?;
    }
    Ok(())
}
