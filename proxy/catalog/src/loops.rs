//! Finds feedback loops: cycles between types on channels, through rules, flows and services.

mod components;
mod paths;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;

use crate::channel::Channel;
use crate::consumer::ConsumerKind;
use crate::view::Catalog;
use crate::viewer::{Unrestricted, Viewer};
use paths::{Edge, Paths};

/// The value of `ebhops` at which rules and flows stop forwarding an event.
const HOPS_MAX: u32 = 8;
/// Limit (Catalogue): Warnings about loops for one request.
///
/// Each loop that `closed_by` returns takes a search of its own.
const CLOSED_MAX: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "LoopCertainty")]
pub enum Certainty {
    /// A service, a further condition or a computed type is part of the cycle.
    Possible,
    /// Rules and flows forward every message of the type around the cycle.
    Certain,
    /// Sampled events have reached the limit of `ebhops`.
    Seen,
}

/// Types that can all lead to each other.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "CatalogLoop")]
pub struct Loop {
    pub certainty: Certainty,
    /// One short cycle. The last step leads back to the first.
    pub steps: Vec<Step>,
    /// All types that are part of the loop.
    #[serde(skip)]
    pub members: BTreeSet<(Channel, String)>,
}

/// A type, and the consumer that takes it to the next step.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "LoopStep")]
pub struct Step {
    pub channel: Channel,
    /// `*` stands for any text.
    #[serde(rename = "type")]
    pub name: String,
    pub kind: ConsumerKind,
    pub consumer: String,
    pub service: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "CatalogLoops")]
pub struct Loops {
    pub items: Vec<Loop>,
    /// The search ended at its limit, so there may be more loops.
    pub is_truncated: bool,
}

impl fmt::Display for Loop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Step { channel, name, kind, consumer, service } in &self.steps {
            write!(f, "{channel}/{name} -> {} {consumer} -> ", kind.name())?;
            service.iter().try_for_each(|service| write!(f, "service {service} -> "))?;
        }
        self.steps.first().map_or(Ok(()), |first| write!(f, "{}/{}", first.channel, first.name))
    }
}

/// The components of all edges, or of the certain ones.
struct Layer<'p, 'c> {
    paths: &'p Paths<'c>,
    certainty: Certainty,
    numbers: Vec<usize>,
}

impl<'p, 'c> Layer<'p, 'c> {
    fn new(paths: &'p Paths<'c>, certainty: Certainty) -> Self {
        let ends = |edges: &Vec<Edge<'_>>| {
            edges
                .iter()
                .filter(|it| it.is_certain || certainty == Certainty::Possible)
                .map(|it| it.to)
                .collect()
        };
        let numbers = components::components(&paths.edges.iter().map(ends).collect::<Vec<_>>());
        Self { paths, certainty, numbers }
    }

    /// The edges of a node that lie on a cycle.
    fn cyclic(&self, from: usize) -> impl Iterator<Item = Edge<'c>> {
        let is_usable = move |it: &Edge<'_>| it.is_certain || self.certainty == Certainty::Possible;
        self.paths.edges[from]
            .iter()
            .copied()
            .filter(move |it| is_usable(it) && self.numbers[it.to] == self.numbers[from])
    }

    /// The shortest cycle that begins with an edge.
    fn cycle(&self, start: usize, first: Edge<'c>) -> Loop {
        let mut reached_by = HashMap::from([(first.to, (start, first))]);
        let mut queue = VecDeque::from([first.to]);
        while let Some(node) = queue.pop_front().filter(|_| !reached_by.contains_key(&start)) {
            for edge in self.cyclic(node) {
                reached_by.entry(edge.to).or_insert_with(|| {
                    queue.push_back(edge.to);
                    (node, edge)
                });
            }
        }
        let mut steps = Vec::new();
        let mut at = start;
        while let Some((from, Edge { consumer, service, .. })) = reached_by.remove(&at) {
            let channel = self.paths.nodes[from].channel.clone();
            let name = self.paths.nodes[from].name().to_owned();
            steps.push(Step {
                channel,
                name,
                kind: consumer.kind,
                consumer: consumer.name.clone(),
                service: service.map(str::to_owned),
            });
            at = from;
        }
        steps.reverse();
        Loop { certainty: self.certainty, steps, members: BTreeSet::new() }
    }

    /// The nodes of each component that has a cycle.
    fn groups(&self) -> Vec<Vec<usize>> {
        let mut groups = BTreeMap::<usize, Vec<usize>>::new();
        for node in (0..self.numbers.len()).filter(|it| self.cyclic(*it).next().is_some()) {
            groups.entry(self.numbers[node]).or_default().push(node);
        }
        let mut groups: Vec<_> = groups.into_values().collect();
        groups.sort_unstable();
        groups
    }
}

/// The loops whose channels and consumers the viewer may all see. Types that take the same way form one loop.
pub fn find(catalog: &Catalog, viewer: &dyn Viewer) -> Loops {
    let paths = Paths::of(catalog, viewer);
    let mut by_way = BTreeMap::<_, Loop>::new();
    let mut reported = vec![false; paths.nodes.len()];
    for layer in [Certainty::Certain, Certainty::Possible].map(|it| Layer::new(&paths, it)) {
        for mut nodes in layer.groups() {
            nodes.retain(|it| !std::mem::replace(&mut reported[*it], true));
            let Some((start, first)) =
                nodes.first().and_then(|it| Some((*it, layer.cyclic(*it).next()?)))
            else {
                continue;
            };
            let found = layer.cycle(start, first);
            let way: BTreeSet<_> = found
                .steps
                .iter()
                .map(|it| (it.channel.clone(), it.kind, it.consumer.clone()))
                .collect();
            let members = nodes
                .iter()
                .map(|it| (paths.nodes[*it].channel.clone(), paths.nodes[*it].name().to_owned()));
            by_way.entry((way, layer.certainty)).or_insert(found).members.extend(members);
        }
    }
    let mut items: Vec<Loop> = by_way.into_values().collect();
    let hops = |(channel, name): &(Channel, String)| {
        Some(catalog.channels.get(channel)?.types.get(name)?.shape.as_ref()?.hops)
    };
    for it in items.iter_mut().filter(|it| it.members.iter().any(|it| hops(it) >= Some(HOPS_MAX))) {
        it.certainty = Certainty::Seen;
    }
    Loops { items, is_truncated: paths.is_truncated }
}

/// For the first 20 of these rules that are part of a certain loop, one such loop. It begins with the rule.
pub fn closed_by(catalog: &Catalog, is_wanted: impl Fn(&Channel, &str) -> bool) -> Vec<Loop> {
    let paths = Paths::of(catalog, &Unrestricted);
    let layer = Layer::new(&paths, Certainty::Certain);
    let mut found = BTreeMap::new();
    for (at, node) in paths.nodes.iter().enumerate() {
        for edge in layer.cyclic(at).filter(|it| {
            it.consumer.kind == ConsumerKind::Rule && is_wanted(node.channel, &it.consumer.name)
        }) {
            found.entry((node.channel, &edge.consumer.name)).or_insert((at, edge));
        }
    }
    found.into_values().take(CLOSED_MAX).map(|(at, edge)| layer.cycle(at, edge)).collect()
}
