//! Reads AsyncAPI 2 and 3.

use std::collections::{HashMap, HashSet};

use catalog::Channel;
use serde_json::{Value, json};

use super::payload::{self, Message, TYPE_HEADERS};
use super::reader::{NewChannel, OWN, ROCKETMQ, Reader};
use crate::error::{Error, Result};
use crate::files::endless;
use crate::names::simplified;
use crate::notes::Kind;
use crate::place::Place;
use crate::schema::dialect::Dialect;
use crate::tree::{self, items};

/// The levels of `oneOf` in a message of AsyncAPI 2.
const LEVELS_MAX: usize = 8;

pub(super) fn read(reader: &mut Reader<'_, '_>, is_version_2: bool) -> Result<()> {
    let root = reader.files.main.clone();
    let service = reader.header(true)?;
    let read = "asyncapi info servers defaultContentType channels operations components x-ferromq";
    reader.leave_rest(&root, read);
    reader.leave_foreign(&root, "servers");
    let (channels, messages, used) = Default::default();
    let mut walk = Walk { reader, is_version_2, service, channels, messages, used };
    for channel in walk.entries(&root, "channels")? {
        if is_version_2 { walk.channel_2(&channel)? } else { drop(walk.channel_3(&channel)?) }
    }
    for operation in walk.entries(&root, "operations")? {
        walk.operation_3(&operation)?;
    }
    for message in root.get("components").iter().flat_map(|it| it.all("messages")) {
        let target = walk.reader.files.follow(&message).ok();
        if !target.is_some_and(|it| walk.used.contains(&it.identity())) {
            walk.reader.notes.add(Kind::Unused, "", &message);
        }
    }
    Ok(())
}

/// A channel of the document. Several can become one channel of the catalogue.
#[derive(Clone)]
struct Source {
    channel: Channel,
    /// The type of a message that has no name.
    unnamed: String,
    types: Vec<String>,
}

struct Walk<'w, 'r, 'a> {
    reader: &'w mut Reader<'r, 'a>,
    is_version_2: bool,
    service: Option<String>,
    /// The channels and messages that were read, by their identities.
    channels: HashMap<usize, Source>,
    messages: HashMap<(Channel, usize), String>,
    used: HashSet<usize>,
}

impl<'a> Walk<'_, '_, 'a> {
    /// The entries of a map, which can itself be a reference.
    fn entries(&self, object: &Place<'a>, key: &str) -> Result<Vec<Place<'a>>> {
        let Some(map) = object.get(key) else { return Ok(Vec::new()) };
        let map = self.object(&map)?;
        Ok(map.children())
    }

    fn object(&self, place: &Place<'a>) -> Result<Place<'a>> {
        let found = self.reader.files.follow(place)?;
        if found.value.is_object() {
            Ok(found)
        } else {
            Err(Error::new(&found, "must be an object"))
        }
    }

    fn channel(&mut self, place: &Place<'a>, address: &str, key: &str) -> Result<Source> {
        let settings = &place.value[ROCKETMQ];
        let is_bus =
            |name: &str| self.reader.stored.channels.contains_key(&Channel::Bus(name.to_owned()));
        let bus = settings["bus"].as_str().or_else(|| Some(address).filter(|it| is_bus(it)));
        let title = self.reader.files.main.value["info"]["title"].as_str().unwrap_or_default();
        let mut names = [address, key, title].into_iter().map(topic_name);
        let name = names.find(|it| !it.is_empty()).unwrap_or_else(|| "unnamed".to_owned());
        // The documents of other brokers have dots in their addresses too, so a Kafka name must be marked, or be that
        // of a topic.
        let is_kafka = settings["kafka"] == true;
        let topic = format!("topic:{address}").parse::<Channel>().ok();
        let topic = topic
            .filter(|topic| is_kafka || topic.name() == address || (self.reader.exists)(topic));
        let is_renamed = topic.is_none();
        let channel = match bus {
            Some(bus) => {
                format!("bus:{bus}").parse().map_err(|it: String| Error::new(place, it))?
            }
            None => topic.unwrap_or_else(|| Channel::Topic(name.clone())),
        };
        let is_moved = self.reader.options.channel.is_some();
        if bus.is_none() && is_renamed && !is_moved {
            self.reader.notes.add(Kind::Renamed, &channel.to_string(), place);
        }
        let has_other_name = match bus {
            Some(bus) => bus != address && !address.is_empty(),
            None => !is_renamed && channel.name() != address,
        };
        let new = NewChannel {
            topic: has_other_name.then(|| address.to_owned()),
            queues: settings["queues"].as_u64(),
            message_type: settings["messageType"].as_str().map(str::to_owned),
            channel,
        };
        let text =
            ["description", "summary", "title"].into_iter().find(|it| place.text(it).is_some());
        let read = "address messages publish subscribe x-rocketmq x-ferromq";
        self.reader.leave_rest(place, &format!("{read} {}", text.unwrap_or("description")));
        let fields = json!({"description": text.and_then(|it| place.text(it))});
        let found = self.reader.found(place, fields, place.get(OWN), "owner labels")?;
        let channel = self.reader.add_channel(new, found);
        // An event always has a type, and the messages of different channels must stay apart.
        let needs_name = is_moved || matches!(channel, Channel::Bus(_));
        Ok(Source {
            channel,
            unnamed: if needs_name { name } else { String::new() },
            types: Vec::new(),
        })
    }

    fn channel_2(&mut self, entry: &Place<'a>) -> Result<()> {
        let place = self.object(entry)?;
        let source = self.channel(&place, entry.key, "")?;
        // Version 2 describes what others may do: the application receives what they publish.
        for (key, list) in [("publish", "receives"), ("subscribe", "sends")] {
            let Some(operation) = place.get(key) else { continue };
            let operation = self.object(&operation)?;
            self.reader.leave_rest(&operation, "message x-rocketmq");
            let mut types = Vec::new();
            if let Some(message) = operation.get("message") {
                self.alternatives(&source, &message, 0, &mut types)?;
            }
            self.add_edges(&operation, list, &source.channel, types)?;
        }
        Ok(())
    }

    fn alternatives(
        &mut self,
        source: &Source,
        entry: &Place<'a>,
        level: usize,
        types: &mut Vec<String>,
    ) -> Result<()> {
        let place = self.object(entry)?;
        if level > LEVELS_MAX {
            return Err(endless(&place));
        }
        self.used.insert(place.identity());
        if place.get("oneOf").is_some() {
            let all = place.all("oneOf");
            return all.iter().try_for_each(|it| self.alternatives(source, it, level + 1, types));
        }
        let is_inline = entry.identity() == place.identity();
        let numbered = format!("message-{}", types.len() + 1);
        let fallback = match (is_inline || matches!(place.key, "" | "message"), level) {
            (false, _) => place.key,
            (true, 0) => &source.unnamed,
            (true, _) => &numbered,
        };
        types.push(self.message(&source.channel, &place, fallback)?);
        Ok(())
    }

    fn channel_3(&mut self, entry: &Place<'a>) -> Result<Source> {
        let place = self.object(entry)?;
        if let Some(known) = self.channels.get(&place.identity()) {
            let bytes = known.types.iter().map(|it| tree::VALUE_BYTES + it.len()).sum();
            self.reader.files.budget.spend(bytes, entry)?;
            return Ok(known.clone());
        }
        let mut source =
            self.channel(&place, place.text("address").unwrap_or_default(), entry.key)?;
        for message in self.entries(&place, "messages")? {
            let message = self.object(&message)?;
            source.types.push(self.message(&source.channel, &message, message.key)?);
        }
        self.channels.insert(place.identity(), source.clone());
        Ok(source)
    }

    fn operation_3(&mut self, entry: &Place<'a>) -> Result<()> {
        let operation = self.object(entry)?;
        let lists = match operation.text("action") {
            Some("send") => ["sends", "receives"],
            Some("receive") => ["receives", "sends"],
            _ => return Err(Error::new(&operation, "`action` must be `send` or `receive`")),
        };
        if operation.get("channel").is_none() {
            return Err(Error::new(&operation, "`channel` is missing"));
        }
        self.reader.leave_rest(&operation, "action channel messages reply x-rocketmq x-ferromq");
        let reply = operation.get("reply").map(|it| self.object(&it)).transpose()?;
        if let Some(reply) = &reply {
            self.reader.leave_rest(
                reply,
                if reply.get("channel").is_some() { "channel messages" } else { "" },
            );
        }
        // A reply travels in the other direction.
        for (part, list) in [Some(operation.clone()), reply].into_iter().flatten().zip(lists) {
            let Some(channel) = part.get("channel") else { continue };
            let Source { channel, types: all, .. } = self.channel_3(&channel)?;
            let mut types = Vec::new();
            for message in part.all("messages") {
                let message = self.object(&message)?;
                types.push(self.message(&channel, &message, message.key)?);
            }
            if types.is_empty() && !self.reader.is_export {
                types = all;
            }
            self.add_edges(&operation, list, &channel, types)?;
        }
        Ok(())
    }

    /// Without types, the service uses all types of the channel.
    fn add_edges(
        &mut self,
        operation: &Place<'a>,
        list: &'static str,
        channel: &Channel,
        types: Vec<String>,
    ) -> Result<()> {
        let name = operation.value[OWN]["service"].as_str().or(self.service.as_deref());
        let service = name.and_then(|it| self.reader.services.get_mut(it));
        let Some((name, service)) = name.zip(service) else {
            let reason = "`x-ferromq.service` must name one of the document's `x-ferromq.services`";
            return Err(Error::new(operation, reason));
        };
        let groups = &operation.value[ROCKETMQ]["groups"];
        let bytes = tree::bytes(groups) + (types.len() + 1) * (tree::OBJECT_BYTES + name.len());
        self.reader.files.budget.spend(bytes, operation)?;
        if !items(groups).is_empty() {
            service.fields["groups"] = tree::union(&service.fields["groups"], groups);
        }
        let all = types.is_empty().then_some(None);
        for it in types.into_iter().map(Some).chain(all) {
            self.reader.edges.insert((name.to_owned(), list, channel.clone(), it));
        }
        Ok(())
    }

    /// The message and its traits. The first one that has a field determines it.
    fn layers(&self, message: &Place<'a>) -> Result<Vec<Place<'a>>> {
        let traits = message.all("traits");
        let mut layers = traits
            .iter()
            .rev()
            .map(|it| self.reader.files.follow(it))
            .collect::<Result<Vec<_>>>()?;
        layers.insert(if self.is_version_2 { layers.len() } else { 0 }, message.clone());
        Ok(layers)
    }

    /// Declares the type of a message, and returns its name.
    fn message(&mut self, channel: &Channel, place: &Place<'a>, fallback: &str) -> Result<String> {
        let files = self.reader.files;
        let key = (channel.clone(), place.identity());
        if let Some(known) = self.messages.get(&key) {
            files.budget.spend(known.len(), place)?;
            return Ok(known.clone());
        }
        self.used.insert(place.identity());
        let layers = self.layers(place)?;
        let get = |key: &str| layers.iter().find_map(|it| it.get(key));
        let text = |key: &str| layers.iter().find_map(|it| it.text(key));
        let read = "name messageId summary description deprecated contentType schemaFormat payload examples \
            traits headers x-rocketmq x-ferromq";
        let mut in_header = None;
        for layer in &layers {
            let title = if text("summary").is_none() { " title" } else { "" };
            self.reader.leave_rest(layer, &format!("{read}{title}"));
            self.reader.leave_foreign(layer, "headers");
            // Headers are only searched for the type, so one that cannot be read is no reason to refuse.
            let fixed =
                layer.get("headers").map(|it| payload::fixed_property(files, &it, &TYPE_HEADERS));
            in_header = in_header.or_else(|| fixed?.ok()?);
        }
        let mut examples = Vec::new();
        for example in get("examples").iter().flat_map(Place::children) {
            let example = files.follow(&example)?;
            let label = if example.text("name").is_some() { "name" } else { "summary" };
            self.reader.leave_rest(&example, &format!("payload {label}"));
            examples.extend(example.value.get("payload").map(|data| (example.text(label), data)));
        }
        let message = Message {
            summary: text("summary").or_else(|| text("title")),
            description: text("description"),
            is_deprecated: get("deprecated").is_some_and(|it| *it.value == Value::Bool(true)),
            content_type: text("contentType").or_else(|| files.main.text("defaultContentType")),
            format: text("schemaFormat"),
            payload: place.get("payload"),
            examples,
            extension: get(OWN),
        };
        let (found, in_payload) = payload::declare(self.reader, place, message, Dialect::Draft7)?;
        let tag = get(ROCKETMQ).and_then(|it| it.value["tag"].as_str());
        let names: Vec<&str> = match tag.or(in_header).or(in_payload) {
            Some(certain) => vec![certain],
            None => {
                [text("name"), text("messageId"), Some(fallback)].into_iter().flatten().collect()
            }
        };
        files.budget.spend(names.iter().map(|it| it.len()).sum(), place)?;
        let name = self.reader.add_type(channel, &names, found);
        self.messages.insert(key, name.clone());
        Ok(name)
    }
}

/// Makes the name of a topic from an address such as `lights/{id}/dim`.
fn topic_name(address: &str) -> String {
    let mut is_parameter = false;
    let fixed = address.chars().take(1000).map(|letter| {
        let is_hidden = is_parameter || letter == '{';
        is_parameter = is_hidden && letter != '}';
        if is_hidden { '_' } else { letter }
    });
    simplified(&fixed.collect::<String>(), "-")
}
