//! The parts that the catalogue adds to routes of the event bridge: manifests, and warnings about loops.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::Caller;
use catalog::consumer::Consumer;
use catalog::loops::{self, Loop, Step};
use catalog::viewer::Viewer as _;
use catalog::{Catalog, Channel, Inputs};
use events::rule::{Bus, Rule};
use formats::Formats;
use futures_util::future::BoxFuture;
use remoting::http::Refused;
use rules::{Bridge, CatalogApi, SavedDeclaration};

use crate::access::Access;
use crate::state::Catalogs;
use crate::{inputs, save};

/// The stored rules that are examined when a rule is saved. The findings have no such limit.
const RULES_MAX: usize = 1000;

impl CatalogApi for Catalogs {
    fn apply<'a>(
        &'a self,
        manifest: &'a [u8],
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Vec<SavedDeclaration>, Refused>> {
        let applying =
            async move { save::apply(self.current_bridge().await?, manifest, dry_run).await };
        Box::pin(async { applying.await.map_err(|it| Refused::new(it.status, it.message)) })
    }

    fn formats(&self) -> Arc<Formats> {
        self.bridge.as_ref().map(|bridge| self.formats.current(bridge)).unwrap_or_default()
    }

    fn loop_warnings(&self, rules: &[Rule], buses: &[Bus], caller: Option<&Caller>) -> Vec<String> {
        let Some(bridge) = self.bridge.as_deref().filter(|_| rules.iter().any(forwards)) else {
            return Vec::new();
        };
        let saved: HashSet<(&str, &str)> =
            rules.iter().map(|it| (it.bus.as_str(), it.name.as_str())).collect();
        let catalog = Catalog::assemble(reachable(bridge, rules, &saved, buses));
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
    bridge: &Bridge,
    new: &[Rule],
    saved: &HashSet<(&str, &str)>,
    new_buses: &[Bus],
) -> Inputs {
    let mut buses = bridge.all_buses();
    let new_buses = Vec::from_iter(
        new_buses.iter().filter(|it| buses.iter().all(|known| known.name != it.name)).cloned(),
    );
    buses.extend(new_buses);
    let (flows, mut rules) =
        (inputs::flows(bridge), Vec::from_iter(new.iter().map(|it| inputs::rule(bridge, it))));
    let topics: HashMap<&String, &str> = buses.iter().map(|it| (&it.name, it.topic())).collect();
    let topic_of = |channel: &Channel| match channel {
        Channel::Bus(name) => topics.get(name).map_or_else(|| name.clone(), |it| (*it).to_owned()),
        Channel::Topic(name) => name.clone(),
    };
    let written = |it: &Consumer| {
        Vec::from_iter(it.outputs.iter().filter_map(|it| it.channel.as_ref()).map(topic_of))
    };
    let (mut open, mut visited) =
        (Vec::from_iter(rules.iter().flat_map(|it| written(&it.1))), HashSet::new());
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
            bridge.visit_rules(&bus.name, |rule| {
                if rules.len() < new.len() + RULES_MAX
                    && forwards(rule)
                    && !saved.contains(&(rule.bus.as_str(), rule.name.as_str()))
                {
                    let found = inputs::rule(bridge, rule);
                    open.extend(written(&found.1));
                    rules.push(found);
                }
            });
        }
    }
    Inputs { buses, rules, flows, ..Inputs::default() }
}
