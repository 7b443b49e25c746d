//! Copies the definitions of the source's rules and flows, with the buses, connections and API destinations that
//! they use. The mirror changes and deletes only the records that it has created.

use std::collections::{BTreeMap, BTreeSet};

use events::standby::Source;
use json::Exact;
use mirror::report::ProblemKind;
use protocol::flows::hash;
use protocol::wildcard;
use serde_json::Value;
use worker::ConfigStore;

use super::configuration;
use crate::context::Context;
use crate::record::Host;

const KEY: &str = "definitions";
const PROBLEMS: &str = "followers/definitions";
const PROBLEMS_MAX: usize = 20;
/// The kinds of records. A kind comes after those that it refers to.
const KINDS: [&str; 5] = ["bus", "connection", "destination", "rule", "flow"];
/// The kinds that other records name in a field. They are never deleted, because the target's own rules may use them.
const USED_KINDS: [&str; 3] = ["bus", "connection", "destination"];

/// The keys of the records that the mirror has created, each with the hash of the source's value that it last saved.
type Copied = BTreeMap<String, u64>;

/// Saves the definitions that have changed. Returns false if one could not be saved yet.
pub(super) async fn copy(context: &Context, host: &dyn Host) -> worker::Result<bool> {
    let definition = context.definition();
    let known = context.configurations.source().zip(context.configurations.listed());
    let Some((source, listed)) = known.filter(|_| definition.copies_definitions()) else {
        return Ok(true);
    };
    let Some(target) = configuration::of_target(context).await? else { return Ok(true) };
    let mut stored = read(context).await?;
    let returning = configuration::lists_of_target(context, &source);
    let mut copied = stored.clone();
    let mut changes = Vec::new();
    for (key, value) in wanted(context, &source, &listed) {
        let digest = digest(&key, &value);
        let exists = target.get(&key).is_some();
        // The target has just deleted it, and a mirror in the other direction is about to delete it at the source.
        if !exists && !copied.contains_key(&key) && returning.iter().any(|it| lists(it, &key)) {
            continue;
        }
        if !exists || copied.get(&key).is_some_and(|it| *it != digest) {
            // The key is stored first, so that the record still counts as the mirror's after a crash.
            copied.entry(key.clone()).or_default();
            changes.push((key, Some(value), digest));
        }
    }
    let gone =
        copied.keys().filter(|it| matches!(kind(it), "rule" | "flow") && source.get(it).is_none());
    changes.extend(gone.map(|key| (key.clone(), None, 0)));
    store(context, &mut stored, &copied).await?;
    let mut failures = Vec::new();
    let has_deletions = changes.iter().any(|it| it.1.is_none());
    for (key, value, digest) in changes {
        let is_deleted = value.is_none();
        let is_done = is_deleted && target.get(&key).is_none();
        match if is_done { Ok(()) } else { host.adopt(&key, value).await } {
            Ok(()) if is_deleted => drop(copied.remove(&key)),
            Ok(()) => drop(copied.insert(key, digest)),
            Err(reason) => {
                // A record that an operator now creates by hand is the target's own.
                if target.get(&key).is_none() {
                    copied.remove(&key);
                }
                let (kind, name) = key.split_once('/').unwrap_or_default();
                failures.push(format!("cannot copy the {kind} `{name}`: {reason}"));
            }
        }
    }
    store(context, &mut stored, &copied).await?;
    if has_deletions {
        // The caller reports a lasting failure.
        let _ = configuration::list(context).await;
    }
    for number in 0..PROBLEMS_MAX {
        let key = format!("{PROBLEMS}/{number}");
        match failures.get(number) {
            Some(message) => context.problems.set(&key, ProblemKind::Warning, None, message),
            None => context.problems.clear(&key),
        }
    }
    Ok(failures.is_empty())
}

/// The keys of the target's records that [`copy`] will delete.
pub(super) async fn doomed(
    context: &Context,
    target: &ConfigStore,
) -> worker::Result<BTreeSet<String>> {
    let source = context.configurations.source();
    let Some(source) = source.filter(|_| context.definition().copies_definitions()) else {
        return Ok(BTreeSet::new());
    };
    let keys = created_keys(context).await?.into_iter();
    Ok(keys.filter(|it| source.get(it).is_none() && target.get(it).is_some()).collect())
}

/// The keys of the target's records that the mirror has created.
pub(crate) async fn created_keys(context: &Context) -> worker::Result<BTreeSet<String>> {
    Ok(read(context).await?.into_keys().collect())
}

fn lists(list: &Source, key: &str) -> bool {
    match key.split_once('/') {
        Some(("rule", path)) => list.rules.contains_key(path),
        Some(("flow", name)) => list.flows.contains(name),
        _ => false,
    }
}

async fn read(context: &Context) -> worker::Result<Copied> {
    let stored = context.home.read(KEY).await?.map(|row| serde_json::from_slice(&row.value));
    Ok(stored.transpose().map_err(|it| it.to_string())?.unwrap_or_default())
}

async fn store(context: &Context, stored: &mut Copied, copied: &Copied) -> worker::Result<()> {
    if stored != copied {
        context.home.put(KEY, &serde_json::to_vec(copied).map_err(|it| it.to_string())?).await?;
        stored.clone_from(copied);
    }
    Ok(())
}

/// The records that the mirror selects and those that these use, in the order in which they can be saved.
fn wanted(context: &Context, source: &ConfigStore, listed: &Source) -> Vec<(String, Exact)> {
    let definition = context.definition();
    let selects = |all: &[String], name: &str| all.iter().any(|it| wildcard::matches(it, name));
    let name = |path: &&String| path.rsplit('/').next().unwrap_or_default().to_owned();
    let rules = listed.rules.keys().filter(|it| selects(&definition.rules, &name(it)));
    let flows = listed.flows.iter().filter(|it| selects(&definition.flows, it));
    let mut open: Vec<String> =
        rules.map(|it| format!("rule/{it}")).chain(flows.map(|it| format!("flow/{it}"))).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(key) = open.pop() {
        if !seen.insert(key.clone()) {
            continue;
        }
        let Some(record) = source.get(&key) else { continue };
        match kind(&key) {
            "rule" | "destination" => add_used(&record.value, &mut open),
            "flow" => {
                let text = record.value["definition"].as_str().unwrap_or_default();
                add_used(&serde_json::from_str(text).unwrap_or_default(), &mut open);
            }
            _ => {}
        }
        found.push((key, record.value));
    }
    found.sort_by_key(|(key, _)| KINDS.iter().position(|it| *it == kind(key)));
    found
}

/// Adds the keys of the records that a definition names.
fn add_used(value: &Value, keys: &mut Vec<String>) {
    for (field, inner) in value.as_object().into_iter().flatten() {
        match inner.as_str().filter(|_| USED_KINDS.contains(&field.as_str())) {
            Some(name) => keys.push(format!("{field}/{name}")),
            None => add_used(inner, keys),
        }
    }
    value.as_array().into_iter().flatten().for_each(|inner| add_used(inner, keys));
}

/// Never 0. The record of a flow also changes when a retirement moves it, which must not undo a change at the target.
fn digest(key: &str, value: &Exact) -> u64 {
    let text = match kind(key) {
        "flow" => format!("{}{}", value["definition"], value["paused"]),
        _ => serde_json::to_string(value).unwrap_or_default(),
    };
    hash(&[text.as_bytes()]).max(1)
}

fn kind(key: &str) -> &str {
    key.split('/').next().unwrap_or_default()
}
