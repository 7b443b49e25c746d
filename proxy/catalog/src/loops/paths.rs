//! The graph in which loops are searched: its nodes are types on channels, and its edges are consumers that write.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use super::components::components;
use crate::channel::Channel;
use crate::consumer::{Consumer, ConsumerKind, Output, PLAIN_TYPE, Types, Writes};
use crate::view::{Catalog, TypeEntry};
use crate::viewer::Viewer;

/// Limit (Catalogue): Steps of one search for loops.
///
/// A step examines an edge, or a pair of a node and a consumer.
const STEPS_MAX: usize = 2_000_000;
/// Stands for every type that no filter names.
const ANY: &str = "*";

/// The messages of one type on a channel.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node<'c> {
    pub channel: &'c Channel,
    /// `None` for plain messages.
    event_type: Option<&'c str>,
    tag: &'c str,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Edge<'c> {
    pub to: usize,
    pub consumer: &'c Consumer,
    /// The service that receives the messages, and may send the next ones in response.
    pub service: Option<&'c str>,
    pub is_certain: bool,
}

#[derive(Debug, Default)]
pub(super) struct Paths<'c> {
    pub nodes: Vec<Node<'c>>,
    /// The edges that leave each node.
    pub edges: Vec<Vec<Edge<'c>>>,
    pub is_truncated: bool,
    index: HashMap<Node<'c>, usize>,
}

/// One way in which a consumer writes to the channel `to`.
struct Hop<'c> {
    consumer: &'c Consumer,
    to: &'c Channel,
    exit: Exit<'c>,
}

enum Exit<'c> {
    Target(&'c Output),
    Service(&'c str, Rc<BTreeSet<Node<'c>>>),
}

/// The hops that leave one channel.
struct Hops<'c> {
    all: Vec<Hop<'c>>,
    /// The hops whose filter lists a name, and the others.
    by_name: HashMap<&'c str, Vec<usize>>,
    unnamed: Vec<usize>,
}

impl<'c> Hops<'c> {
    fn new(all: Vec<Hop<'c>>) -> Self {
        let mut by_name = HashMap::<&str, Vec<usize>>::new();
        let mut unnamed = Vec::new();
        for (at, &Hop { consumer, .. }) in all.iter().enumerate() {
            match consumer.selector.names() {
                Some(names) => names.iter().for_each(|it| by_name.entry(it).or_default().push(at)),
                None => unnamed.push(at),
            }
        }
        Self { all, by_name, unnamed }
    }

    /// The hops that the messages of a node may take.
    fn candidates(&self, node: &Node<'c>) -> Vec<&Hop<'c>> {
        let names = BTreeSet::from([node.name(), node.tag]);
        let named = names.into_iter().filter_map(|it| self.by_name.get(it)).flatten();
        named.chain(&self.unnamed).map(|at| &self.all[*at]).collect()
    }
}

impl<'c> Node<'c> {
    fn new(channel: &'c Channel, name: &'c str, is_event: bool) -> Self {
        Self { channel, event_type: is_event.then_some(name), tag: name }
    }

    fn of(channel: &'c Channel, entry: &'c TypeEntry) -> Self {
        Self::new(channel, &entry.name, entry.is_event)
    }

    pub(super) fn name(&self) -> &'c str {
        self.event_type.unwrap_or(self.tag)
    }

    fn passes(&self, consumer: &Consumer) -> bool {
        // Rules compare their tags with the type of an event, and brokers with its stored tag.
        let by_tag = matches!(consumer.selector.types, Types::Tags(_))
            && consumer.kind != ConsumerKind::Rule;
        consumer
            .selector
            .selects(if by_tag { self.tag } else { self.name() }, self.event_type.is_some())
    }
}

/// The types that each service is observed or declared to send, by channel.
fn sent_by_services(
    catalog: &Catalog,
) -> HashMap<&str, BTreeMap<&Channel, Rc<BTreeSet<Node<'_>>>>> {
    let mut all = HashMap::<&str, BTreeMap<&Channel, Rc<BTreeSet<Node<'_>>>>>::new();
    for (channel, _, it) in catalog.types() {
        for service in it.senders() {
            Rc::make_mut(all.entry(service).or_default().entry(channel).or_default())
                .insert(Node::of(channel, it));
        }
    }
    for service in catalog.services.values() {
        for named in &service.sends {
            let channel = &named.channel;
            let name = named.name.as_deref().unwrap_or(ANY);
            let known = catalog.channels.get(channel).and_then(|it| it.types.get(name));
            let node = Node::new(
                channel,
                name,
                known.map_or(matches!(channel, Channel::Bus(_)), |it| it.is_event),
            );
            Rc::make_mut(all.entry(&service.name).or_default().entry(channel).or_default())
                .insert(node);
        }
    }
    all
}

/// The hops that lie on a cycle of channels. No other hop can be part of a loop. If the second value is true, there
/// were too many hops, and some are left out.
fn cyclic_hops<'c>(
    catalog: &'c Catalog,
    viewer: &dyn Viewer,
) -> (BTreeMap<&'c Channel, Hops<'c>>, bool) {
    let readable: Vec<&Channel> =
        catalog.channels.keys().filter(|it| viewer.may_read(it)).collect();
    // Buses can share a topic, and then each gets the events of all.
    let mut sharing = HashMap::<&String, Vec<&Channel>>::new();
    for channel in &readable {
        sharing.entry(&catalog.channels[*channel].topic).or_default().push(channel);
    }
    let reached = |to: &Channel| {
        let entry = catalog.channels.get(to).filter(|_| readable.binary_search(&to).is_ok());
        entry.and_then(|it| sharing.get(&it.topic)).map_or(&[][..], Vec::as_slice)
    };
    let sent = sent_by_services(catalog);
    let mut hops = Vec::<Vec<(usize, Hop<'_>)>>::new();
    let mut count = 0;
    for channel in &readable {
        let mut of_channel = Vec::new();
        for consumer in catalog.channels[*channel]
            .consumers
            .iter()
            .filter(|it| it.is_active || it.kind == ConsumerKind::Group)
        {
            let targets = consumer.outputs.iter().flat_map(|output| {
                output.channel.iter().flat_map(&reached).map(move |to| (*to, Exit::Target(output)))
            });
            let services = consumer.services().filter_map(|name| sent.get_key_value(name.as_str()));
            let services = services.flat_map(|(name, sent)| {
                sent.iter().map(move |(to, nodes)| (*to, Exit::Service(name, nodes.clone())))
            });
            let mut exits = targets.chain(services).peekable();
            if count > STEPS_MAX || exits.peek().is_none() || !viewer.may_see(channel, consumer) {
                continue;
            }
            for (to, exit) in exits {
                count += 1;
                let at = readable.binary_search(&to).ok();
                of_channel.extend(at.map(|at| (at, Hop { consumer, to, exit })));
            }
        }
        hops.push(of_channel);
    }
    let numbers =
        components(&hops.iter().map(|all| all.iter().map(|it| it.0).collect()).collect::<Vec<_>>());
    let cyclic = hops.into_iter().enumerate().map(|(from, all)| {
        (
            readable[from],
            Vec::from_iter(
                all.into_iter().filter(|it| numbers[it.0] == numbers[from]).map(|it| it.1),
            ),
        )
    });
    let cyclic = cyclic.filter(|it| !it.1.is_empty()).map(|(from, all)| (from, Hops::new(all)));
    (cyclic.collect(), count > STEPS_MAX)
}

/// The types that a filter names, although no such message may exist yet.
fn named<'c>(channel: &'c Channel, consumer: &'c Consumer) -> Vec<Node<'c>> {
    let event = |name: &'c String| match name.as_str() {
        PLAIN_TYPE => Node::new(channel, ANY, false),
        name => Node::new(channel, name, true),
    };
    match &consumer.selector.types {
        Types::All | Types::Expr(_) => Vec::new(),
        Types::Tags(tags) => tags
            .iter()
            .map(|it| Node::new(channel, it, matches!(channel, Channel::Bus(_))))
            .collect(),
        Types::Events(names) => names.iter().map(event).collect(),
        Types::Pattern(_, examples) => examples.iter().map(event).collect(),
    }
}

impl<'c> Paths<'c> {
    pub(super) fn of(catalog: &'c Catalog, viewer: &dyn Viewer) -> Self {
        let (hops, lacks_hops) = cyclic_hops(catalog, viewer);
        let mut paths = Self::default();
        let mut seeds = HashMap::<&Channel, BTreeSet<usize>>::new();
        for (channel, hops) in &hops {
            let known = catalog.channels[*channel].types.values().map(|it| Node::of(channel, it));
            let all = known
                .chain(hops.all.iter().flat_map(|it| named(channel, it.consumer)))
                .chain([Node::new(channel, ANY, true)]);
            seeds.insert(channel, all.map(|it| paths.number(it)).collect());
        }
        let mut steps = 0;
        while let Some(node) = paths.nodes.get(paths.edges.len()).cloned() {
            let of_channel = hops
                .get(node.channel)
                .filter(|_| !paths.is_truncated)
                .map(|it| it.candidates(&node))
                .unwrap_or_default();
            let mut edges = Vec::new();
            for hop in of_channel.iter().filter(|it| node.passes(it.consumer)) {
                paths.follow(&node, hop, &seeds[hop.to], &mut edges);
                if steps + edges.len() > STEPS_MAX {
                    break;
                }
            }
            steps += of_channel.len() + edges.len();
            paths.is_truncated = steps > STEPS_MAX;
            paths.edges.push(edges);
        }
        paths.is_truncated |= lacks_hops;
        paths
    }

    fn number(&mut self, node: Node<'c>) -> usize {
        *self.index.entry(node).or_insert_with_key(|node| {
            self.nodes.push(node.clone());
            self.nodes.len() - 1
        })
    }

    /// `seeds` are the known types of the hop's destination.
    fn follow(
        &mut self,
        from: &Node<'c>,
        hop: &Hop<'c>,
        seeds: &BTreeSet<usize>,
        edges: &mut Vec<Edge<'c>>,
    ) {
        let possible = Edge { to: 0, consumer: hop.consumer, service: None, is_certain: false };
        let output: &'c Output = match &hop.exit {
            Exit::Target(output) => output,
            Exit::Service(name, sent) => {
                let mut ends: Vec<usize> = sent.iter().map(|it| self.number(it.clone())).collect();
                // A service that is declared without a type can send each type of the channel.
                if sent.iter().any(|it| it.tag == ANY) {
                    ends.extend(seeds);
                }
                return edges.extend(ends.into_iter().map(|to| Edge {
                    to,
                    service: Some(name),
                    ..possible
                }));
            }
        };
        let same = Node::new(hop.to, from.name(), from.event_type.is_some());
        let to = self.number(match &output.writes {
            Writes::Same | Writes::Unknown => same,
            Writes::Type(name) => Node::new(hop.to, name, true),
            Writes::Tag(tag) => Node { tag, ..same },
        });
        if output.writes == Writes::Unknown {
            edges.extend(seeds.iter().chain([&to]).map(|to| Edge { to: *to, ..possible }));
        } else {
            edges.push(Edge {
                to,
                is_certain: hop.consumer.selector.is_exact && !output.is_conditional,
                ..possible
            });
        }
    }
}
