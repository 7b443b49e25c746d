//! The kinds of resources that the event bridge adds to manifests.

use std::collections::HashSet;
use std::sync::Arc;

use api::{Error, Kind, Manifest, Plan, Resource, Result};
use api_types::archives::Archive;
use definitions::keys::key;
use definitions::request::{self, entries};
use definitions::{Diff, IfExists, connections};
use events::rule::{Bus, Destination, HIDDEN, Rule, State};
use events::schema::{Saving, Schema, precision_warning};
use events::secrets::HasSecrets as _;
use events::webhook::Source;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::collections::{self, ARCHIVES, BUSES, DESTINATIONS, RULES, SCHEMAS, SUBJECTS, WEBHOOKS};
use crate::archives::changes;
use crate::bridge::Bridge;
use crate::bus::review::Reviewer;
use crate::control::references::References;
use crate::control::waiting::{self, IfWaiting};

/// The number of rules whose waiting events are counted at the same time.
const COUNTS_MAX: usize = 32;

/// The rows of the event bridge for the table of [`api::apply_route`].
#[rustfmt::skip]
pub fn resources(bridge: &Arc<Bridge>) -> Vec<Resource> {
    let mut rows = vec![
        Resource::new(bridge, vec![collections::buses()], plan_buses, save_buses),
        connections::resource(&bridge.definitions),
        Resource::new(bridge, vec![collections::destinations()], plan_destinations, save_destinations),
        registry_api::resource(&bridge.subjects),
        Resource::new(bridge, vec![collections::schemas()], plan_schemas, save_schemas),
        Resource::new(bridge, vec![collections::rules()], plan_rules, save_rules),
        Resource::new(bridge, vec![collections::webhooks()], plan_webhooks, save_webhooks),
        Resource::new(bridge, vec![collections::archives()], plan_archives, save_archives),
    ];
    for row in &mut rows {
        row.is_always_counted = ![ARCHIVES, SUBJECTS].contains(&row.count.0);
        // The first events of a source must find the rules.
        row.is_saved_last = row.count.0 == WEBHOOKS;
    }
    rows
}

async fn plan_buses(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<Plan> {
    let mut plan = Plan::default();
    for bus in entries::<Bus>(&manifest, BUSES)? {
        bridge
            .control
            .check_default_topic(&bus)
            .await
            .map_err(|error| error.of("bus", &bus.name))?;
        let diff = bridge.control.try_bus(&bus).map_err(|it| it.of("bus", &bus.name))?;
        plan.changes.push(diff.change("bus", bus.name, Bus::clone));
    }
    Ok(plan)
}

async fn save_buses(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<()> {
    for bus in entries(&manifest, BUSES)? {
        bridge.control.save_bus(bus, IfExists::Replace).await?;
    }
    Ok(())
}

async fn plan_destinations(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<Plan> {
    let configuration = &bridge.configuration;
    let connections = &entries(&manifest, connections::LIST)?;
    let references = References { configuration, connections, destinations: &[] };
    let mut plan = Plan::default();
    for after in entries::<Destination>(&manifest, DESTINATIONS)? {
        let name = after.name.clone();
        let diff = bridge.control.try_destination(after, &references);
        let diff = diff.map_err(|it| it.of("destination", &name))?;
        plan.changes.push(diff.change("destination", name, Destination::masked));
    }
    Ok(plan)
}

async fn save_destinations(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<()> {
    for destination in entries(&manifest, DESTINATIONS)? {
        bridge.control.save_destination(destination, IfExists::Replace).await?;
    }
    Ok(())
}

async fn plan_schemas(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<Plan> {
    let schemas = entries::<Saving>(&manifest, SCHEMAS)?;
    let mut plan = Plan::default();
    let new_buses = HashSet::<String>::from_iter(manifest.names(BUSES));
    for schema @ Saving { bus, kind, .. } in &schemas {
        let diff = bridge.control.try_schema(schema, new_buses.contains(bus));
        let diff = diff.map_err(|it| it.of("schema", kind))?;
        plan.changes.push(diff.change("schema", format!("{bus}/{kind}"), newest));
        plan.warnings.extend(schema.schema.as_ref().and_then(|it| precision_warning(kind, it)));
    }
    let names = schemas.iter().map(|it| (it.bus.as_str(), it.kind.as_str()));
    bridge.control.check_room(&Vec::from_iter(names)).map(|()| plan)
}

/// The settings of a schema with its newest version.
fn newest(schema: &Schema) -> Value {
    let Schema { description, enforce, compatibility, .. } = schema;
    let newest = schema.newest();
    json!({"description": description, "enforce": enforce, "compatibility": compatibility,
        "version": newest.map(|it| it.version), "schema": newest.map(|it| it.schema.marked())})
}

async fn save_schemas(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<()> {
    for schema in entries(&manifest, SCHEMAS)? {
        // An export names the level that a subject inherits. Applying it must not make that level the subject's own.
        let Diff { before, after } = bridge.control.try_schema(&schema, false)?;
        if before.as_ref().map(newest) != Some(newest(&after)) {
            bridge.control.save_schema(&schema).await?;
        }
    }
    Ok(())
}

async fn plan_rules(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<Plan> {
    let connections = &entries(&manifest, connections::LIST)?;
    let destinations = &entries(&manifest, DESTINATIONS)?;
    let references = References { configuration: &bridge.configuration, connections, destinations };
    let rules = interpreted_rules(&bridge, &manifest)?;
    let buses = entries(&manifest, BUSES)?;
    let mut plan = Plan::default();
    let mut path = paths(&bridge, &manifest, "rule");
    let mut saved = Vec::new();
    let mut enabled = Vec::new();
    for (rule, text) in rules.iter().zip(Vec::from_iter(manifest.entries(RULES))) {
        let Rule { bus, name, .. } = rule;
        let diff = bridge.control.try_rule(rule, &references).map_err(|it| it.of("rule", name))?;
        if let Some(before) = diff.before.as_ref().filter(|it| it.state != State::Enabled)
            && api::fields_of(text)["state"].is_null()
            && manifest.caller.may(Kind::Rule, &format!("{bus}/{name}"), api::LIST)
        {
            enabled.push(format!("{name} ({})", api::text_of(&json!(before.state)).to_lowercase()));
        }
        saved.extend(diff.before.is_some().then(|| diff.after.clone()));
        plan.changes.push(
            diff.change("rule", path(bus, name)?, |rule| bridge.configuration.as_written(rule)),
        );
        tokio::task::coop::consume_budget().await;
    }
    if !enabled.is_empty() {
        let names = enabled.join(", ");
        plan.notes.push(format!(
            "the file has no `state` for these rules, so applying the file enables them: {names}"
        ));
    }
    for some in saved.chunks(COUNTS_MAX) {
        let counts = Vec::from_iter(some.iter().map(|rule| bridge.control.losses(rule)));
        plan.losses.extend(try_join_all(counts).await?.concat());
    }
    plan.hazards.extend(waiting::hazard(plan.losses.clone()));

    let checks = bridge.control.warnings(references, &buses);
    for (rule, text) in rules.iter().zip(Vec::from_iter(manifest.entries(RULES))) {
        let given = request::parse(text)?;
        plan.warnings.extend(checks.of_rule(rule, &given).await);
    }
    let mut reviewer = Reviewer::new(&bridge.buses);
    for rule in &rules {
        plan.warnings.extend(reviewer.warnings("rule", rule).await);
    }
    plan.warnings.extend(bridge.rule_warnings(&rules, &buses, Some(&manifest.caller)));
    Ok(plan)
}

async fn save_rules(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<()> {
    for rule in interpreted_rules(&bridge, &manifest)? {
        // The route has checked the hazards of the plan.
        let saved = bridge.control.save_rule(rule, IfWaiting::Drop).await?;
        bridge
            .control
            .add_author(manifest.caller.name(), &saved.rule.bus, &saved.rule.name)
            .await?;
    }
    Ok(())
}

fn interpreted_rules(bridge: &Bridge, manifest: &Manifest) -> Result<Vec<Rule>> {
    let rules = entries::<Rule>(manifest, RULES)?;
    rules.into_iter().map(|rule| bridge.configuration.interpreted(rule)).collect()
}

async fn plan_webhooks(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<Plan> {
    let mut plan = Plan::default();
    let mut path = paths(&bridge, &manifest, "webhook");
    for source @ Source { bus, name, .. } in &entries(&manifest, WEBHOOKS)? {
        if let Some(command) = missing_secret(&bridge, source) {
            plan.skipped += 1;
            plan.notes.push(format!(
                "the webhook source `{bus}/{name}` is not created, because its secret is masked: run `{command}`, then \
                 apply the file again"
            ));
            continue;
        }
        let diff = bridge.control.try_webhook(source).map_err(|it| it.of("webhook", name))?;
        plan.changes.push(diff.change("webhook", path(bus, name)?, Source::shown));
    }
    Ok(plan)
}

async fn save_webhooks(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<()> {
    for source in entries(&manifest, WEBHOOKS)? {
        if missing_secret(&bridge, &source).is_none() {
            bridge.control.save_webhook(&source).await?;
        }
    }
    Ok(())
}

/// If a new source has masks in place of its secrets, as in an export, the command that creates it.
fn missing_secret(bridge: &Bridge, Source { bus, name, verify, .. }: &Source) -> Option<String> {
    if bridge.definitions.contains(&key("webhook", &[bus, name])) {
        return None;
    }

    let verify = json!(verify);
    let mut flags = Vec::new();
    for (field, flag) in [("secret", "--secret-file"), ("encryptionKey", "--encryption-key-file")] {
        if verify[field] == HIDDEN {
            flags.extend([flag, "FILE"]);
        }
    }
    let scheme = verify["type"].as_str().filter(|_| !flags.is_empty())?;
    if let Some(header) = verify["header"].as_str() {
        flags.extend(["--header", header]);
    }
    let command = ["ferromq", "event", "webhook", "create", name, "--bus", bus, "--verify", scheme];
    Some([&command[..], &flags].concat().join(" "))
}

/// Returns a function that gives `BUS/NAME` for a resource of a bus. The bus must exist or be in the manifest, and the
/// resource must be listed only once.
fn paths(
    bridge: &Bridge,
    manifest: &Manifest,
    kind: &str,
) -> impl FnMut(&str, &str) -> Result<String> {
    let new_buses = HashSet::<String>::from_iter(manifest.names(BUSES));
    let mut seen = HashSet::new();
    move |bus, name| {
        if !new_buses.contains(bus) {
            bridge.definitions.bus(bus).map_err(|it| it.of(kind, name))?;
        }
        let path = format!("{bus}/{name}");
        let twice =
            || Error::invalid(format!("{kind} `{name}` is listed twice for the bus `{bus}`"));
        seen.insert(path.clone()).then_some(path).ok_or_else(twice)
    }
}

async fn plan_archives(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<Plan> {
    let archives = entries(&manifest, ARCHIVES)?;
    let buses = entries::<Bus>(&manifest, BUSES)?;
    let mut plan = Plan::default();
    let mut seen = HashSet::new();
    let mut reviewer = Reviewer::new(&bridge.buses);
    for archive @ Archive { name, .. } in &archives {
        if !seen.insert(name) {
            return Err(Error::invalid(format!("archive `{name}` is listed twice")));
        }
        let new_bus = buses.iter().find(|bus| bus.name == archive.bus);
        let trying = changes::try_save(&bridge.buses, archive, new_bus).await;
        let (diff, effect) = trying.map_err(|it| it.of("archive", name))?;
        plan.changes.push(diff.change("archive", name.clone(), Archive::clone));
        plan.losses.extend(effect.losses);
        plan.warnings.extend(effect.warnings);
        plan.warnings.extend(reviewer.warnings("archive", archive).await);
    }
    Ok(plan)
}

async fn save_archives(bridge: Arc<Bridge>, manifest: Arc<Manifest>) -> Result<()> {
    for archive in entries::<Archive>(&manifest, ARCHIVES)? {
        changes::save(&bridge.buses, &archive.name, &|_| Ok(archive.clone())).await?;
    }
    Ok(())
}
