//! All direct connections between the objects of the catalogue.

use schemars::JsonSchema;
use serde::Serialize;

use crate::channel::Channel;
use crate::consumer::{Consumer, ConsumerKind};
use crate::declaration::TypeRef;
use crate::traffic::{Producer, ProducerKind};
use crate::view::{ArchiveEntry, Catalog, ChannelEntry, TypeEntry};
use crate::viewer::Viewer;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "GraphNodeKind")]
pub enum NodeKind {
    Service,
    /// A producer that no service claims.
    Producer,
    /// The system outside the cluster that a flow reads.
    Source,
    Topic,
    Bus,
    Group,
    Rule,
    Flow,
    Archive,
    /// A target that is neither a channel of this cluster nor claimed by a service.
    Target,
}

/// The kind of an object, and the names that identify it. Unused names are empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Key<'c> {
    pub kind: NodeKind,
    /// The bus of a rule, or the kind of a producer.
    pub scope: &'c str,
    pub name: &'c str,
    /// The name of a target within its rule or flow.
    pub part: &'c str,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Link<'c> {
    pub from: Key<'c>,
    pub to: Key<'c>,
    pub cause: Cause<'c>,
    /// The channel that a target writes to.
    written: Option<&'c Channel>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Cause<'c> {
    Sent(&'c Channel, &'c TypeEntry, &'c Producer),
    Declared(&'c TypeRef),
    Archived(&'c ChannelEntry, &'c ArchiveEntry),
    /// The link leads to or from a consumer of this channel.
    Consumed(&'c Channel, &'c ChannelEntry, &'c Consumer),
    /// The link leads to or from a flow that reads no channel.
    Outside(&'c Consumer),
}

impl NodeKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Producer => "producer",
            Self::Source => "source",
            Self::Topic => "topic",
            Self::Bus => "bus",
            Self::Group => "group",
            Self::Rule => "rule",
            Self::Flow => "flow",
            Self::Archive => "archive",
            Self::Target => "target",
        }
    }
}

impl<'c> Key<'c> {
    fn new(kind: NodeKind, name: &'c str) -> Self {
        Self { kind, scope: "", name, part: "" }
    }

    fn of_channel(channel: &'c Channel) -> Self {
        Self::new(
            if matches!(channel, Channel::Bus(_)) { NodeKind::Bus } else { NodeKind::Topic },
            channel.name(),
        )
    }

    fn of_consumer(channel: &'c str, consumer: &'c Consumer) -> Self {
        match consumer.kind {
            ConsumerKind::Group => Self::new(NodeKind::Group, &consumer.name),
            ConsumerKind::Rule => {
                Self { scope: channel, ..Self::new(NodeKind::Rule, &consumer.name) }
            }
            ConsumerKind::Flow => Self::new(NodeKind::Flow, &consumer.name),
        }
    }

    /// Parses the id of a node that can be a focus.
    pub(super) fn parse(id: &'c str) -> Option<Self> {
        use NodeKind::{Bus, Flow, Group, Producer, Rule, Service, Topic};
        let (kind, rest) = id.split_once(':')?;
        let kind = [Service, Producer, Topic, Bus, Group, Rule, Flow, NodeKind::Archive]
            .into_iter()
            .find(|it| it.name() == kind)?;
        let (scope, name) =
            if matches!(kind, Producer | Rule) { rest.split_once('/')? } else { ("", rest) };
        Some(Self { scope, ..Self::new(kind, name) })
    }

    pub(super) fn id(&self) -> String {
        let separator = |name: &str| if name.is_empty() { "" } else { "/" };
        let Self { kind, scope, name, part } = self;
        format!("{}:{scope}{}{name}{}{part}", kind.name(), separator(scope), separator(part))
    }

    pub(super) fn channel(&self) -> Option<Channel> {
        match self.kind {
            NodeKind::Topic => Some(Channel::Topic(self.name.to_owned())),
            NodeKind::Bus => Some(Channel::Bus(self.name.to_owned())),
            _ => None,
        }
    }
}

impl Link<'_> {
    pub(super) fn is_visible(&self, viewer: &dyn Viewer) -> bool {
        self.written.is_none_or(|it| viewer.may_read(it))
            && match self.cause {
                Cause::Sent(channel, ..) => viewer.may_read(channel),
                Cause::Archived(_, archive) => viewer.may_read(&archive.bus),
                Cause::Declared(named) => viewer.may_read(&named.channel),
                Cause::Consumed(channel, _, consumer) => {
                    viewer.may_read(channel) && viewer.may_see(channel, consumer)
                }
                // The permission for a flow does not depend on a channel.
                Cause::Outside(flow) => viewer.may_see(&Channel::Topic(String::new()), flow),
            }
    }

    /// Whether messages of a type can take this link.
    pub(super) fn carries(&self, name: &str) -> bool {
        match self.cause {
            Cause::Sent(_, entry, _) => entry.name == name,
            Cause::Archived(entry, archive) => {
                archive.selector.selects(name, entry.types.get(name).is_none_or(|it| it.is_event))
            }
            Cause::Declared(named) => named.name.as_ref().is_none_or(|it| it == name),
            Cause::Consumed(_, entry, consumer) => {
                consumer.selector.selects(name, entry.types.get(name).is_none_or(|it| it.is_event))
            }
            Cause::Outside(_) => true,
        }
    }
}

pub(super) fn all(catalog: &Catalog) -> Vec<Link<'_>> {
    let mut links = Vec::new();
    let link = |from, to, cause| Link { from, to, cause, written: None };
    for (channel, entry) in &catalog.channels {
        let here = Key::of_channel(channel);
        for it in entry.types.values() {
            // Rules and flows have links of their own.
            for producer in it
                .producers
                .iter()
                .filter(|it| !it.is_forwarded && it.kind != ProducerKind::Cluster)
            {
                let from = match &producer.service {
                    Some(service) => Key::new(NodeKind::Service, service),
                    None => Key {
                        scope: producer.kind.name(),
                        ..Key::new(NodeKind::Producer, &producer.name)
                    },
                };
                links.push(link(from, here, Cause::Sent(channel, it, producer)));
            }
        }
        for consumer in &entry.consumers {
            let (key, cause) = (
                Key::of_consumer(channel.name(), consumer),
                Cause::Consumed(channel, entry, consumer),
            );
            add_consumer(&mut links, link(here, key, cause), consumer);
        }
    }
    for flow in catalog.flows.iter().filter(|it| it.inputs.is_empty()) {
        let (key, source) =
            (Key::of_consumer("", &flow.consumer), Key::new(NodeKind::Source, &flow.consumer.name));
        add_consumer(
            &mut links,
            link(Key { part: &flow.connector, ..source }, key, Cause::Outside(&flow.consumer)),
            &flow.consumer,
        );
    }
    links.extend(catalog.archives.iter().filter_map(|it| {
        let cause = Cause::Archived(catalog.channels.get(&it.bus)?, it);
        Some(link(Key::of_channel(&it.bus), Key::new(NodeKind::Archive, &it.name), cause))
    }));
    for service in catalog.services.values() {
        let key = Key::new(NodeKind::Service, &service.name);
        links.extend(
            service
                .sends
                .iter()
                .map(|it| link(key, Key::of_channel(&it.channel), Cause::Declared(it))),
        );
        for named in &service.receives {
            let consumers =
                catalog.channels.get(&named.channel).map_or(&[][..], |it| &it.consumers);
            if !consumers.iter().flat_map(Consumer::services).any(|it| *it == service.name) {
                links.push(link(Key::of_channel(&named.channel), key, Cause::Declared(named)));
            }
        }
    }
    links
}

/// Adds the link to a consumer, and those that leave it.
fn add_consumer<'c>(links: &mut Vec<Link<'c>>, input: Link<'c>, consumer: &'c Consumer) {
    let from = input.to;
    links.push(input);
    links.extend(consumer.service.iter().map(|it| Link {
        from,
        to: Key::new(NodeKind::Service, it),
        ..input
    }));
    for output in &consumer.outputs {
        let to = match (&output.channel, &output.service) {
            (Some(channel), _) => Key::of_channel(channel),
            (_, Some(service)) => Key::new(NodeKind::Service, service),
            _ => Key { kind: NodeKind::Target, part: &output.name, ..from },
        };
        links.push(Link { from, to, written: output.channel.as_ref(), ..input });
    }
}
