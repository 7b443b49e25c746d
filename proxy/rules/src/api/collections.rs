//! The permissions, the stored entries and the deletions of the event bridge's lists in manifests.

use api::{
    Caller, Collection, DELETE, Deletion, Kind, LIST, Manifest, Needs, Plan, READ, Result, UPDATE,
    entry_of, text_of,
};
use api_types::archives::Archive;
use definitions::request::{list, parse};
use events::rule::{Bus, DEFAULT_BUS, Destination, Rule};
use events::schema::Saving;
use events::secrets::HasSecrets as _;
use events::webhook::Source;
use formats::FormatKind;
use registry::name::Place;
use serde_json::{Value, json};

use super::needs;
use crate::archives::{self, changes};
use crate::bridge::Bridge;
use crate::control::waiting::{self, IfWaiting};

pub(super) const BUSES: &str = "buses";
pub(super) const DESTINATIONS: &str = "destinations";
pub(super) const SUBJECTS: &str = "subjects";
pub(super) const SCHEMAS: &str = "schemas";
pub(super) const RULES: &str = "rules";
pub(super) const WEBHOOKS: &str = "webhooks";
pub(super) const ARCHIVES: &str = "archives";

pub(super) fn buses() -> Collection<Bridge> {
    Collection {
        needs: |_, _, entry| {
            let name = parse::<Bus>(entry)?.name;
            Ok(body(entry).map(|body| needs::of_bus(&name, &body)))
        },
        stored: |bridge, caller| Box::pin(stored_buses(bridge, caller)),
        delete: Some(|bridge, deletion| Box::pin(prune_bus(bridge, deletion))),
        kept: |_, _| vec![DEFAULT_BUS.to_owned()],
        ..Collection::new("bus", list::<Bus>(BUSES))
    }
}

async fn stored_buses(bridge: &Bridge, caller: &Caller) -> Result<Vec<Value>> {
    let all = bridge.definitions.buses();
    Ok(all.iter().filter(|bus| caller.may(Kind::Bus, &bus.name, LIST)).map(entry_of).collect())
}

async fn prune_bus(bridge: &Bridge, deletion: Deletion<'_>) -> Result<Plan> {
    let Deletion { name, caller, dry_run } = deletion;
    caller.require(Kind::Bus, name, DELETE)?;
    if !dry_run {
        bridge.control.delete_bus(name, Some(caller)).await?;
    }
    Ok(Plan::default())
}

pub(super) fn destinations() -> Collection<Bridge> {
    Collection {
        needs: |_, _, entry| {
            let name = parse::<Destination>(entry)?.name;
            Ok(body(entry).map(|body| needs::of_destination(&name, &body)))
        },
        stored: |bridge, caller| Box::pin(stored_destinations(bridge, caller)),
        delete: Some(|bridge, deletion| Box::pin(prune_destination(bridge, deletion))),
        ..Collection::new("destination", list::<Destination>(DESTINATIONS))
    }
}

async fn stored_destinations(bridge: &Bridge, caller: &Caller) -> Result<Vec<Value>> {
    let mut all = bridge.definitions.destinations();
    all.retain(|it| caller.may(Kind::Destination, &it.name, LIST));
    Ok(all.iter().map(|it| entry_of(&it.masked())).collect())
}

async fn prune_destination(bridge: &Bridge, deletion: Deletion<'_>) -> Result<Plan> {
    let Deletion { name, caller, dry_run } = deletion;
    caller.require(Kind::Destination, name, DELETE)?;
    if !dry_run {
        bridge.control.delete_destination(name, Some(caller)).await?;
    }
    Ok(Plan::default())
}

pub(super) fn schemas() -> Collection<Bridge> {
    Collection {
        name_of: |entry| on_bus(entry, "type"),
        needs: |_, _, entry| Ok(Some(vec![(Kind::Bus, parse::<Saving>(entry)?.bus, UPDATE)])),
        stored: |bridge, caller| Box::pin(stored_schemas(bridge, caller)),
        optional_fields: &["compatibility", "description", "enforce", "schema"],
        delete: Some(|bridge, deletion| Box::pin(prune_schema(bridge, deletion))),
        kept: |_, manifest| schemas_of_other_lists(manifest),
        ..Collection::new("schema", list::<Saving>(SCHEMAS))
    }
}

/// An export lists a schema with another format, or with references, only as a subject.
async fn stored_schemas(bridge: &Bridge, caller: &Caller) -> Result<Vec<Value>> {
    let registry = bridge.definitions.registry();
    let mut entries = Vec::new();
    for bus in bridge.definitions.buses() {
        if !caller.may(Kind::Bus, &bus.name, READ) || !caller.may(Kind::Bus, &bus.name, LIST) {
            continue;
        }
        for subject in registry.types_of(&bus.name) {
            let newest = subject.newest().and_then(|it| registry.schema_of(it).ok());
            let definition = newest.map(|it| &it.definition);
            if definition
                .is_some_and(|it| it.format == FormatKind::Json && it.references.is_empty())
            {
                let view = registry.view(subject);
                entries.push(
                    json!({"bus": view.bus, "type": view.kind, "description": view.description,
                    "enforce": view.enforce, "compatibility": view.compatibility,
                    "schema": view.newest().map(|it| &it.schema.rounded)}),
                );
            }
        }
    }
    Ok(entries)
}

/// The schemas that a manifest has under `subjects`, or in the declarations of types.
fn schemas_of_other_lists(manifest: &Manifest) -> Vec<String> {
    let mut names = Vec::new();
    for subject in manifest.names(SUBJECTS) {
        if let Place::Type { bus, kind } = Place::of(&subject) {
            names.push(format!("{bus}/{kind}"));
        }
    }
    for declared in manifest.entries("types").map(api::fields_of) {
        let bus = declared["channel"].as_str().and_then(|it| it.strip_prefix("bus:"));
        if let Some(bus) = bus.filter(|_| !declared["schema"].is_null()) {
            names.push(format!("{bus}/{}", text_of(&declared["type"])));
        }
    }
    names
}

async fn prune_schema(bridge: &Bridge, deletion: Deletion<'_>) -> Result<Plan> {
    let Deletion { name, caller, dry_run } = deletion;
    let (bus, kind) = name.split_once('/').unwrap_or_default();
    caller.require(Kind::Bus, bus, UPDATE)?;
    if !dry_run {
        bridge.control.delete_schema(bus, kind, None, caller, false).await?;
    }
    Ok(Plan::default())
}

pub(super) fn rules() -> Collection<Bridge> {
    Collection {
        name_of: |entry| on_bus(entry, "name"),
        needs: needs_of_rule,
        stored: |bridge, caller| Box::pin(stored_rules(bridge, caller)),
        delete: Some(|bridge, deletion| Box::pin(prune_rule(bridge, deletion))),
        kept: rules_of_hidden_buses,
        ..Collection::new("rule", list::<Rule>(RULES))
    }
}

fn needs_of_rule(bridge: &Bridge, _: &Caller, entry: &[u8]) -> Result<Needs> {
    let Rule { bus, name, .. } = parse(entry)?;
    Ok(body(entry).and_then(|body| needs::of_rule(bridge.connectors(), &bus, &name, &body)))
}

async fn stored_rules(bridge: &Bridge, caller: &Caller) -> Result<Vec<Value>> {
    let mut all = bridge.configuration.plan().all_rules();
    all.retain(|it| caller.may(Kind::Rule, &format!("{}/{}", it.rule.bus, it.rule.name), LIST));
    Ok(all.iter().map(|it| entry_of(&bridge.configuration.as_written(&it.rule))).collect())
}

/// The caller's export lacks these rules, so applying it must not delete them.
fn rules_of_hidden_buses(bridge: &Bridge, manifest: &Manifest) -> Vec<String> {
    let mut all = bridge.configuration.plan().all_rules();
    all.retain(|it| !manifest.caller.may(Kind::Bus, &it.rule.bus, LIST));
    all.iter().map(|it| format!("{}/{}", it.rule.bus, it.rule.name)).collect()
}

async fn prune_rule(bridge: &Bridge, deletion: Deletion<'_>) -> Result<Plan> {
    deletion.caller.require(Kind::Rule, deletion.name, DELETE)?;
    let (bus, name) = deletion.name.split_once('/').unwrap_or_default();
    if !deletion.dry_run {
        // The route has checked the hazards of the dry run.
        return bridge
            .control
            .delete_rule(bus, name, IfWaiting::Drop)
            .await
            .map(|()| Plan::default());
    }

    let compiled = bridge.configuration.rule(bus, name)?;
    let losses = waiting::dropped(&bridge.buses, &compiled, None).await.losses;
    let hazards = Vec::from_iter(waiting::hazard(losses.clone()));
    Ok(Plan { losses, hazards, ..Plan::default() })
}

pub(super) fn webhooks() -> Collection<Bridge> {
    Collection {
        name_of: |entry| on_bus(entry, "name"),
        needs: |_, _, entry| Ok(Some(needs::of_webhook(&parse::<Source>(entry)?.bus))),
        stored: |bridge, caller| Box::pin(stored_webhooks(bridge, caller)),
        delete: Some(|bridge, deletion| Box::pin(prune_webhook(bridge, deletion))),
        ..Collection::new("webhook", list::<Source>(WEBHOOKS))
    }
}

async fn stored_webhooks(bridge: &Bridge, caller: &Caller) -> Result<Vec<Value>> {
    let all = bridge.control.all_webhooks();
    Ok(all.iter().filter(|it| caller.may(Kind::Bus, &it.bus, LIST)).map(entry_of).collect())
}

async fn prune_webhook(bridge: &Bridge, deletion: Deletion<'_>) -> Result<Plan> {
    let (bus, name) = deletion.name.split_once('/').unwrap_or_default();
    deletion.caller.require(Kind::Bus, bus, UPDATE)?;
    if !deletion.dry_run {
        bridge.control.delete_webhook(bus, name).await?;
    }
    Ok(Plan::default())
}

pub(super) fn archives() -> Collection<Bridge> {
    Collection {
        needs: |_, _, entry| Ok(Some(needs::of_archive(&parse::<Archive>(entry)?.bus))),
        stored: |bridge, caller| Box::pin(stored_archives(bridge, caller)),
        delete: Some(|bridge, deletion| Box::pin(prune_archive(bridge, deletion))),
        ..Collection::new("archive", list::<Archive>(ARCHIVES))
    }
}

async fn stored_archives(bridge: &Bridge, caller: &Caller) -> Result<Vec<Value>> {
    let all = bridge.all_archives();
    Ok(all.iter().filter(|it| archives::is_visible(caller, it)).map(entry_of).collect())
}

async fn prune_archive(bridge: &Bridge, deletion: Deletion<'_>) -> Result<Plan> {
    let Deletion { name, caller, dry_run } = deletion;
    let compiled = bridge.permitted_archive(caller, name, DELETE)?;
    if dry_run {
        let effect = changes::try_delete(&bridge.buses, &compiled.archive).await?;
        return Ok(Plan { losses: effect.losses, notes: effect.warnings, ..Plan::default() });
    }
    let effect = changes::delete(&bridge.buses, name).await?;
    Ok(Plan { warnings: effect.warnings, ..Plan::default() })
}

/// The name `BUS/NAME` of an entry whose own name is in `field`.
fn on_bus(entry: &Value, field: &str) -> String {
    format!("{}/{}", entry["bus"].as_str().unwrap_or(DEFAULT_BUS), text_of(&entry[field]))
}

/// An entry that cannot be parsed cannot be checked, so it requires a super user.
fn body(entry: &[u8]) -> Option<Value> {
    parse(entry).ok()
}
