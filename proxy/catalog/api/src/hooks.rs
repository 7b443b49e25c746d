//! The parts that the catalogue adds to routes of the event bridge: manifests, and warnings about loops.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::{Caller, Manifest, Plan, Resource, Result};
use api_types::apply::Change;
use catalog::consumer::Consumer;
use catalog::declaration::TypeDeclaration;
use catalog::loops::{self, Loop, Step};
use catalog::viewer::Viewer as _;
use catalog::{Catalog, Channel, Inputs};
use events::rule::{Bus, Rule};
use events::schema::precision_warning;
use registry_api::Subjects;
use rules::{Bridge, Extension};

use crate::access::Access;
use crate::save::{self, Saved};
use crate::state::Catalogs;
use crate::store::Store;
use crate::{collections, format, inputs};

/// Limit (Catalogue): Stored rules that are examined for loops when a rule is saved. The findings
/// have no such limit.
const RULES_MAX: usize = 1000;

/// The row of the declarations for the table of [`api::apply_route`]. Its four lists are validated together.
pub fn resource(catalogs: &Arc<Catalogs>) -> Resource {
    let save = |catalogs, manifest| async { apply(catalogs, manifest, false).await.map(drop) };
    let mut row =
        Resource::new(catalogs, collections::all(), |it, manifest| apply(it, manifest, true), save);
    row.count = ("declarations", "The teams, services, channels and types of the catalogue.");
    row
}

async fn apply(catalogs: Arc<Catalogs>, manifest: Arc<Manifest>, dry_run: bool) -> Result<Plan> {
    let store = catalogs.current_store().await?;
    // The second call also sees the buses that the manifest has created.
    format::check_removals(&store.definitions, &manifest)?;
    let saved = save::apply(store, &manifest.text, dry_run).await?;
    let warning = |it: &Saved| {
        let declared: TypeDeclaration = serde_json::from_str(&it.texts.1).ok()?;
        precision_warning(&it.name, &declared.schema?)
    };
    let warnings = saved.iter().filter_map(warning).collect();
    // The texts are compared, because a `Value` cannot hold every number of an example.
    let change = |Saved { kind, name, texts }| Change::new(kind, name, texts, |it| save::shown(it));
    Ok(Plan { changes: saved.into_iter().map(change).collect(), warnings, ..Plan::default() })
}

/// Gives the event bridge a warning for each loop that a rule closes.
#[derive(Debug)]
pub struct CatalogExtension(pub Arc<Subjects>);

impl Extension for CatalogExtension {
    fn rule_warnings(
        &self,
        bridge: &Arc<Bridge>,
        rules: &[Rule],
        buses: &[Bus],
        caller: Option<&Caller>,
    ) -> Vec<String> {
        if !rules.iter().any(forwards) {
            return Vec::new();
        }
        let saved: HashSet<(&str, &str)> =
            rules.iter().map(|it| (it.bus.as_str(), it.name.as_str())).collect();
        let catalog =
            Catalog::assemble(reachable(&Store::new(&self.0, bridge), rules, &saved, buses));
        let is_visible = |access: Access<'_>, step: &Step| {
            let mut consumers = catalog.channels[&step.channel].consumers.iter();
            let consumer = consumers.find(|it| it.kind == step.kind && it.name == step.consumer);
            access.may_read(&step.channel)
                && consumer.is_some_and(|it| access.may_see(&step.channel, it))
        };
        let found =
            loops::closed_by(&catalog, |channel, rule| saved.contains(&(channel.name(), rule)));
        let warning = |it: &Loop| {
            let is_shown = caller
                .is_none_or(|caller| it.steps.iter().all(|step| is_visible(Access(caller), step)));
            let path = if is_shown {
                it.to_string()
            } else {
                "you may not see its other rules or buses".to_owned()
            };
            format!(
                "the rule `{}` closes a loop, so events will circle until the limit of `ebhops`: {path}",
                it.steps[0].consumer
            )
        };
        found.iter().map(warning).collect()
    }
}

fn forwards(rule: &Rule) -> bool {
    rule.targets.iter().any(|it| matches!(it.kind.as_str(), "bus" | "rocketmq"))
}

/// The flows, the new rules, and the stored rules that events from the new rules can reach. Most rules reach no bus, so
/// saving one does not read the others.
fn reachable(
    store: &Store,
    new: &[Rule],
    saved: &HashSet<(&str, &str)>,
    new_buses: &[Bus],
) -> Inputs {
    let mut buses = store.definitions.buses();
    let new_buses = Vec::from_iter(
        new_buses.iter().filter(|it| buses.iter().all(|known| known.name != it.name)).cloned(),
    );
    buses.extend(new_buses);
    let flows = inputs::flows(store);
    let mut rules = Vec::from_iter(new.iter().map(|it| inputs::rule(store, it)));
    let topics: HashMap<&String, &str> = buses.iter().map(|it| (&it.name, it.topic())).collect();
    let topic_of = |channel: &Channel| match channel {
        Channel::Bus(name) => topics.get(name).map_or_else(|| name.clone(), |it| (*it).to_owned()),
        Channel::Topic(name) => name.clone(),
    };
    let written = |it: &Consumer| {
        Vec::from_iter(it.outputs.iter().filter_map(|it| it.channel.as_ref()).map(topic_of))
    };
    let mut open = Vec::from_iter(rules.iter().flat_map(|it| written(&it.1)));
    let mut visited = HashSet::new();
    while let Some(topic) = open.pop().filter(|_| rules.len() < new.len() + RULES_MAX) {
        if !visited.insert(topic.clone()) {
            continue;
        }
        open.extend(
            flows
                .iter()
                .filter(|it| it.inputs.iter().any(|it| topic_of(it) == topic))
                .flat_map(|it| written(&it.consumer)),
        );
        for bus in buses.iter().filter(|it| it.topic() == topic) {
            store.bridge.visit_rules(&bus.name, |rule| {
                if rules.len() < new.len() + RULES_MAX
                    && forwards(rule)
                    && !saved.contains(&(rule.bus.as_str(), rule.name.as_str()))
                {
                    let found = inputs::rule(store, rule);
                    open.extend(written(&found.1));
                    rules.push(found);
                }
            });
        }
    }
    Inputs { buses, rules, flows, ..Inputs::default() }
}
