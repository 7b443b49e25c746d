//! Exports the definitions of archives, and finds the archived events that an import would drop.

use std::collections::BTreeMap;

use admin::import::{Action, ImportPlan};
use admin::setup::{Definition, Kind};
use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::events::archive::losses_of;
use crate::events::server::{Server, has_status};

/// Fields that are in the key of an entry, or that the proxy sets.
const OMITTED: [&str; 4] = ["name", "bus", "copyTopic", "createdMs"];

/// The archives by `BUS/NAME`.
pub(super) fn load(proxy: &Server) -> Result<BTreeMap<String, Definition>> {
    let listed = match proxy.get("/v1/archives") {
        // An older proxy does not have this route.
        Err(error) if has_status(&error, &[404]) => return Ok(BTreeMap::new()),
        listed => listed?,
    };
    let entry = |archive: &Value| {
        let key = format!("{}/{}", archive["bus"].as_str()?, archive["name"].as_str()?);
        let mut fields = archive.as_object()?.clone();
        fields.retain(|field, _| !OMITTED.contains(&field.as_str()));
        Some((key, Definition(fields)))
    };
    Ok(listed["archives"].as_array().into_iter().flatten().filter_map(entry).collect())
}

/// The bus and the name in the key of an archive.
pub(super) fn split(key: &str) -> Result<(&str, &str)> {
    key.split_once('/')
        .with_context(|| format!("the archive name `{key}` must have the form BUS/NAME"))
}

/// The request that saves an archive.
pub(super) fn body(key: &str, definition: &Definition) -> String {
    let mut fields = definition.0.clone();
    fields.extend(split(key).ok().map(|(bus, _)| ("bus".to_owned(), bus.into())));
    Value::Object(fields).to_string()
}

/// Describes, for a prompt, the events that the plan's changes of archives would drop.
pub(super) fn check(proxy: &Server, plan: &ImportPlan) -> Result<Vec<String>> {
    let mut losses = Vec::new();
    for change in
        plan.changes.iter().filter(|it| it.kind == Kind::Archive && it.action != Action::Create)
    {
        let body = plan.desired.archives.get(&change.name).map(|it| body(&change.name, it));
        let lost = losses_of(proxy, split(&change.name)?.1, body.as_deref())?;
        losses.extend(lost.iter().map(|events| format!("drop {events}")));
    }
    Ok(losses)
}
