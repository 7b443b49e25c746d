//! Builds the view of the catalogue from declarations, configuration and observations.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use events::rule::Bus;
use formats::Format;
use protocol::body::catalog::{Observed, Sent, Subscribed};
use protocol::naming::{Name, stored_part};

use crate::channel::Channel;
use crate::consumer::{Consumer, ConsumerKind, Flow};
use crate::declaration::{Declarations, Service, Unreadable};
use crate::mirrors::Mirror;
use crate::search;
use crate::shape::Shape;
use crate::traffic::{Place, Producer, ProducerKind, Traffic};
use crate::view::{ArchiveEntry, Catalog, ChannelEntry, TypeEntry, TypeSchema};

/// Finds the schema of a type by its channel, its topic and its name.
type SchemaLookup<'a> = &'a mut dyn FnMut(&Channel, &str, &str) -> Option<TypeSchema>;

/// Everything that a catalogue is made from.
#[derive(Debug, Default)]
pub struct Inputs {
    pub now_ms: i64,
    pub declarations: Declarations,
    pub unreadable: Vec<Unreadable>,
    pub buses: Vec<Bus>,
    /// Each rule with its bus.
    pub rules: Vec<(String, Consumer)>,
    pub flows: Vec<Flow>,
    pub mirrors: Vec<Mirror>,
    pub archives: Vec<ArchiveEntry>,
    /// The types that have a schema of their own.
    pub with_schema: Vec<(Channel, String)>,
    /// The observations of each broker, with its name.
    pub observed: Vec<(String, Vec<Observed>)>,
}

/// Finds the service that lists a name. An exact name wins over the longest prefix.
#[derive(Default)]
struct Claims(HashMap<String, String>, Vec<(String, String)>);

impl Claims {
    fn new(services: &BTreeMap<String, Service>, names: fn(&Service) -> &Vec<String>) -> Self {
        let mut claims = Self::default();
        // Declared services come last, so that they win over the sources of Apache's API.
        let (declared, implicit): (Vec<_>, Vec<_>) =
            services.values().partition(|it| it.revision.is_some());
        for service in implicit.into_iter().chain(declared) {
            for name in names(service) {
                match name.strip_suffix('*') {
                    Some(prefix) => claims.1.push((prefix.to_owned(), service.name.clone())),
                    None => drop(claims.0.insert(name.clone(), service.name.clone())),
                }
            }
        }
        claims.1.sort_by_key(|it| Reverse(it.0.len()));
        claims
    }

    /// Makes the claims for Kafka names apply to the stored names of their groups.
    fn with_stored_groups(self) -> Self {
        let stored = |group: String| Name::group(&group).map_or(group, Name::into_stored);
        Self(
            self.0.into_iter().map(|(group, service)| (stored(group), service)).collect(),
            self.1.into_iter().map(|(prefix, service)| (stored_part(&prefix), service)).collect(),
        )
    }

    fn of(&self, name: &str) -> Option<String> {
        self.0
            .get(name)
            .or_else(|| self.1.iter().find(|it| name.starts_with(&it.0)).map(|it| &it.1))
            .cloned()
    }
}

impl Catalog {
    /// A catalogue without schemas.
    pub fn assemble(inputs: Inputs) -> Self {
        Self::assemble_with(inputs, &mut |_, _, _| None)
    }

    pub fn assemble_with(inputs: Inputs, schema_of: SchemaLookup<'_>) -> Self {
        let Inputs {
            now_ms,
            declarations,
            unreadable,
            buses,
            rules,
            flows,
            mirrors,
            archives,
            with_schema,
            observed,
        } = inputs;
        let mut catalog = Self { now_ms, unreadable, archives, ..Self::default() };
        let mut buses_of = HashMap::<&str, Vec<Channel>>::new();
        for bus in &buses {
            let channel = Channel::Bus(bus.name.clone());
            catalog.entry(&channel).topic = bus.topic().to_owned();
            catalog.bus_of_topic.entry(bus.topic().to_owned()).or_insert_with(|| bus.name.clone());
            buses_of.entry(bus.topic()).or_default().push(channel);
        }
        catalog.declare(declarations, with_schema);
        let of_flows: HashSet<&String> = flows.iter().filter_map(|it| it.group.as_ref()).collect();
        let mut groups = BTreeMap::<(Channel, &str), &Subscribed>::new();
        for (broker, topic) in
            observed.iter().flat_map(|(broker, all)| all.iter().map(move |it| (broker, it)))
        {
            let plain = [Channel::Topic(topic.topic.clone())];
            for channel in buses_of.get(topic.topic.as_str()).map_or(&plain[..], Vec::as_slice) {
                catalog.entry(channel).observe(broker, topic);
                for new in topic.subscribed.iter().filter(|it| !of_flows.contains(&it.group)) {
                    let known = groups.entry((channel.clone(), &new.group)).or_insert(new);
                    if (new.last_ms, new.filter.is_some()) > (known.last_ms, known.filter.is_some())
                    {
                        *known = new;
                    }
                }
            }
        }
        for ((channel, _), subscribed) in groups {
            catalog.entry(&channel).consumers.push(Consumer::of_group(subscribed, now_ms));
        }
        for (bus, rule) in rules {
            catalog.entry(&Channel::Bus(bus)).consumers.push(rule);
        }
        for mut flow in flows {
            for input in &mut flow.inputs {
                *input = catalog.resolve(input);
                catalog.entry(input).consumers.push(flow.consumer.clone());
            }
            catalog.flows.push(flow);
        }
        catalog.add_mirrors(mirrors);
        catalog.complete(schema_of);
        catalog.mark_forwarded();
        catalog
    }

    fn entry(&mut self, channel: &Channel) -> &mut ChannelEntry {
        self.channels
            .entry(self.resolve(channel))
            .or_insert_with(|| ChannelEntry::new(channel.name()))
    }

    fn add_mirrors(&mut self, mut mirrors: Vec<Mirror>) {
        for topic in mirrors.iter().flat_map(Mirror::named_topics) {
            self.entry(&Channel::Topic(topic));
        }
        for mirror in &mut mirrors {
            let copied = self.channels.iter().filter(|it| mirror.copies(&it.1.topic));
            mirror.channels = copied.map(|it| it.0.clone()).collect();
        }
        self.mirrors = mirrors;
    }

    fn declare(&mut self, mut declarations: Declarations, with_schema: Vec<(Channel, String)>) {
        // A topic may have been declared before it got a bus. The declarations of the bus come later, and win.
        declarations.channels.sort_by_key(|it| matches!(it.channel, Channel::Bus(_)));
        declarations.types.sort_by_key(|it| matches!(it.channel, Channel::Bus(_)));
        self.teams = declarations.teams.into_iter().map(|it| (it.name.clone(), it)).collect();
        for mut service in declarations.services {
            for named in service.sends.iter_mut().chain(&mut service.receives) {
                named.channel = self.resolve(&named.channel);
                self.entry(&named.channel);
            }
            self.services.insert(service.name.clone(), service);
        }
        for declaration in declarations.channels {
            let entry = self.entry(&declaration.channel);
            entry.declaration = Some(declaration);
        }
        for declaration in declarations.types {
            let entry = self.entry(&declaration.channel).type_named(&declaration.name);
            entry.declaration = Some(declaration);
        }
        for (channel, name) in with_schema {
            self.entry(&channel).type_named(&name);
        }
    }

    /// Assigns producers and consumers to services, and builds the indexes.
    fn complete(&mut self, schema_of: SchemaLookup<'_>) {
        let lists: [fn(&Service) -> &Vec<String>; 4] =
            [|it| &it.users, |it| &it.groups, |it| &it.sources, |it| &it.addresses];
        let [users, groups, sources, addresses] =
            lists.map(|names| Claims::new(&self.services, names));
        let groups = groups.with_stored_groups();
        let bus_of_topic = &self.bus_of_topic;
        let claim = |consumer: &mut Consumer| {
            if consumer.kind == ConsumerKind::Group {
                consumer.service = groups.of(&consumer.name);
            }
            for output in &mut consumer.outputs {
                output.service = output.address.as_ref().and_then(|it| addresses.of(it));
                if let Some(Channel::Topic(topic)) = &output.channel
                    && let Some(bus) = bus_of_topic.get(topic)
                {
                    output.channel = Some(Channel::Bus(bus.clone()));
                }
            }
        };
        self.flows.iter_mut().for_each(|it| claim(&mut it.consumer));
        for (channel, entry) in &mut self.channels {
            entry.consumers.iter_mut().for_each(claim);
            entry.index_consumers();
            let usual_format =
                entry.declaration.as_ref().and_then(|it| it.format.as_ref()).map(Format::digest);
            for it in entry.types.values_mut() {
                for producer in &mut it.producers {
                    producer.service = match producer.kind {
                        ProducerKind::Source => sources.of(&producer.name),
                        ProducerKind::User => users.of(&producer.name),
                        ProducerKind::Group => groups.of(&producer.name),
                        ProducerKind::Address => addresses.of(&producer.name),
                        ProducerKind::Cluster | ProducerKind::Other => None,
                    };
                }
                it.producers
                    .sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
                it.places.sort_by_key(|it| Reverse(it.stored_ms));
                it.is_event = match it.producers.iter().find(|it| it.kind != ProducerKind::Other) {
                    Some(first) => first.kind == ProducerKind::Source,
                    None => matches!(channel, Channel::Bus(_)),
                };
                let owner = it.declaration.as_ref().and_then(|it| it.owner.clone());
                it.owner = owner.or_else(|| entry.declaration.as_ref()?.owner.clone());
                let format = it.declaration.as_ref().and_then(|it| it.format.as_ref());
                it.format_digest = format.map(Format::digest).or(usual_format);
                if let Some(TypeSchema { schema, fields, subject }) =
                    schema_of(channel, &entry.topic, &it.name)
                {
                    (it.schema, it.fields, it.subject) = (Some(schema), fields, subject);
                }
                it.text = search::text_of(channel, it);
            }
        }
    }
}

impl Catalog {
    /// A forwarded event keeps its `source`, although that producer never wrote to the second channel.
    /// The results of a flow have the flow as their source, which is no further producer either.
    fn mark_forwarded(&mut self) {
        let mut found = Vec::new();
        for (from, entry) in &self.channels {
            let mut forwarders = HashMap::<&Channel, Vec<&Consumer>>::new();
            for consumer in &entry.consumers {
                let outputs = consumer.outputs.iter().filter_map(|it| it.channel.as_ref());
                outputs
                    .filter(|to| *to != from)
                    .for_each(|to| forwarders.entry(to).or_default().push(consumer));
            }
            for (to, consumers) in forwarders {
                let is_selected = |it: &&TypeEntry| {
                    it.is_event && consumers.iter().any(|one| one.selector.selects(&it.name, true))
                };
                let Some(written) = self.channels.get(to) else { continue };
                let mut first_ms = HashMap::<&str, i64>::new();
                for producer in
                    entry.types.values().filter(is_selected).flat_map(|it| &it.producers)
                {
                    let known = first_ms.entry(&producer.name).or_insert(i64::MAX);
                    *known = producer.traffic.first_ms.min(*known);
                }
                let flows = consumers.iter().filter(|it| it.kind == ConsumerKind::Flow);
                let own = Vec::from_iter(flows.map(|it| format!("/flows/{}", it.name)));
                first_ms.extend(own.iter().map(|it| (it.as_str(), i64::MIN)));
                for it in written.types.values() {
                    for (at, Producer { kind, name, traffic, .. }) in
                        it.producers.iter().enumerate()
                    {
                        if *kind == ProducerKind::Source
                            && first_ms.get(name.as_str()).is_some_and(|ms| *ms <= traffic.first_ms)
                        {
                            found.push((to.clone(), it.name.clone(), at));
                        }
                    }
                }
            }
        }
        for (channel, name, at) in found {
            self.entry(&channel).type_named(&name).producers[at].is_forwarded = true;
        }
    }
}

impl ChannelEntry {
    fn type_named(&mut self, name: &str) -> &mut TypeEntry {
        self.types
            .entry(name.to_owned())
            .or_insert_with(|| TypeEntry { name: name.to_owned(), ..TypeEntry::default() })
    }

    fn observe(&mut self, broker: &str, observed: &Observed) {
        for sent @ Sent { type_name, producer: name, queue_id, last_ms, .. } in &observed.sent {
            let traffic = Traffic::of(sent);
            let kind = ProducerKind::from(sent.kind);
            let Some(type_name) = type_name else {
                self.other = Some(traffic.plus(self.other));
                continue;
            };
            let entry = self.type_named(type_name);
            entry.traffic = Some(traffic.plus(entry.traffic));
            entry.places.push(Place {
                broker: broker.to_owned(),
                queue_id: *queue_id,
                stored_ms: *last_ms,
            });
            match entry.producers.iter_mut().find(|it| it.kind == kind && it.name == *name) {
                Some(known) => known.traffic = traffic.plus(Some(known.traffic)),
                None => entry.producers.push(Producer {
                    kind,
                    name: name.clone(),
                    service: None,
                    is_forwarded: false,
                    traffic,
                }),
            }
        }
        for sampled in &observed.sampled {
            if let Ok(shape) = serde_json::from_str::<Shape>(&sampled.shape) {
                let known = &mut self.type_named(&sampled.type_name).shape;
                if known.as_ref().is_none_or(|it| it.sampled_ms < shape.sampled_ms) {
                    *known = Some(shape);
                }
            }
        }
    }
}
