//! Writes AsyncAPI 3: a channel for each topic or bus, a message for each type, and the operations of services.

use std::collections::{BTreeMap, HashMap};

use catalog::Channel;
use catalog::declaration::Service;
use serde_json::{Map, Value, json};

use super::parts::{self, Described, Schemas, TopicSettings, VERSION};
use super::selection::{Scope, Selection};
use crate::error::Result;
use crate::names::Keys;
use crate::schema::bundle::Target;
use crate::tree::without_empty;

/// The key of each channel, and the keys of its types.
type ChannelKeys<'c> = HashMap<&'c Channel, (String, HashMap<&'c str, String>)>;

pub(super) fn document(
    selection: &Selection<'_>,
    version: &str,
    topics: &BTreeMap<String, TopicSettings>,
    schemas: &mut Schemas,
) -> Result<Value> {
    let mut channel_keys = Keys::default();
    let mut message_keys = Keys::default();
    let mut channels = Map::new();
    let mut messages = Map::new();
    let mut keys = ChannelKeys::new();
    for (&channel, names) in &selection.channels {
        let entry = &selection.catalog.channels[channel];
        let kafka_name = kafka_name(channel, topics);
        let key = channel_keys.add(kafka_name.unwrap_or_else(|| channel.name()));
        let mut listed = Map::new();
        let mut type_keys = HashMap::new();
        for &name in names {
            let key = message_keys.add(&format!("{key}.{name}"));
            let described = schemas.describe((channel, entry), name, &key, Target::Draft7)?;
            messages.insert(key.clone(), message(channel, name, described));
            listed.insert(key.clone(), json!({"$ref": format!("#/components/messages/{key}")}));
            type_keys.insert(name, key);
        }
        let mut settings = match (channel, topics.get(channel.name())) {
            (Channel::Bus(bus), _) => json!({"bus": bus}),
            (_, Some(it)) => json!({"queues": it.queues, "messageType": it.message_type}),
            _ => Value::Null,
        };
        if kafka_name.is_some() {
            settings["kafka"] = true.into();
        }
        let (description, extension) = parts::channel(entry);
        let described = json!({
            "address": kafka_name.unwrap_or(&entry.topic), "description": description, "messages": listed,
            "x-rocketmq": settings, "x-ferromq": extension,
        });
        channels.insert(key.clone(), without_empty(described));
        keys.insert(channel, (key, type_keys));
    }
    let mut info = json!({"title": title(selection.scope, topics), "version": VERSION});
    let mut extension = without_empty(json!({"teams": parts::teams(selection)}));
    if let (Scope::Service(_), [only]) = (selection.scope, &selection.services[..]) {
        info["description"] = only.description.as_str().into();
        extension["service"] = without_empty(json!({"owner": only.owner, "sources": only.sources}));
    } else {
        extension["services"] = selection.services.iter().copied().map(service).collect();
    }
    let mut components = json!({"messages": messages, "schemas": std::mem::take(&mut schemas.all)});
    if selection
        .channels
        .iter()
        .any(|(channel, names)| names.iter().any(|it| is_event(channel, it)))
    {
        let headers = json!({"type": "object", "properties": parts::attributes("CE_")});
        components["messageTraits"] = json!({"cloudEvent": {"headers": headers}});
    }
    let endpoint = json!({"default": "127.0.0.1:8081", "description": "The address of a proxy."});
    let server =
        json!({"host": "{proxy}", "protocol": "rocketmq", "variables": {"proxy": endpoint}});
    Ok(without_empty(json!({
        "asyncapi": version, "info": without_empty(info), "defaultContentType": "application/json",
        "servers": {"cluster": server}, "channels": channels, "operations": operations(selection, &keys),
        "components": without_empty(components), "x-ferromq": extension,
    })))
}

/// The title of a document, and the start of its file name.
pub(super) fn title<'a>(scope: &'a Scope, topics: &'a BTreeMap<String, TopicSettings>) -> &'a str {
    match scope {
        Scope::Channel(channel) => kafka_name(channel, topics).unwrap_or_else(|| scope.title()),
        _ => scope.title(),
    }
}

fn kafka_name<'a>(
    channel: &Channel,
    topics: &'a BTreeMap<String, TopicSettings>,
) -> Option<&'a str> {
    let Channel::Topic(stored) = channel else { return None };
    topics.get(stored)?.kafka_name.as_deref()
}

fn is_event(channel: &Channel, name: &str) -> bool {
    matches!(channel, Channel::Bus(_)) && !name.is_empty()
}

/// Users and addresses are left out, because documents get published.
fn service(Service { name, owner, description, sources, .. }: &Service) -> Value {
    without_empty(
        json!({"name": name, "owner": owner, "description": description, "sources": sources}),
    )
}

fn message(channel: &Channel, name: &str, it: Described<'_>) -> Value {
    let examples = it.examples.into_iter().map(|(name, data)| {
        let mut example = without_empty(json!({"name": name}));
        example["payload"] = data;
        example
    });
    let mut message = without_empty(json!({
        "name": name, "summary": it.summary, "description": it.description, "deprecated": it.deprecated,
        "contentType": it.binary, "payload": it.schema, "examples": examples.collect::<Value>(),
        "x-rocketmq": {"tag": name}, "x-ferromq": it.extension,
    }));
    if is_event(channel, name) {
        let attribute = json!({"type": "string", "const": name});
        message["headers"] = json!({"type": "object", "properties": {"CE_type": attribute}});
        message["traits"] = json!([{"$ref": "#/components/messageTraits/cloudEvent"}]);
    }
    message
}

fn operations(selection: &Selection<'_>, keys: &ChannelKeys<'_>) -> Map<String, Value> {
    let mut all = Map::new();
    let mut operation_keys = Keys::default();
    for (&(service, action, channel), types) in &selection.edges {
        let (channel_key, type_keys) = &keys[channel];
        let path = format!("#/channels/{channel_key}");
        // An operation without a list has all messages of its channel.
        let messages: Option<Value> = types
            .iter()
            .map(|name| Some(json!({"$ref": format!("{path}/messages/{}", type_keys[(*name)?])})))
            .collect();
        let groups =
            selection.catalog.services.get(service).map(|it| selection.viewer.service(it).groups);
        let is_named = !matches!(selection.scope, Scope::Service(_));
        let operation = json!({
            "action": action, "channel": {"$ref": path}, "messages": messages,
            "x-rocketmq": without_empty(json!({"groups": groups})),
            "x-ferromq": is_named.then(|| json!({"service": service})),
        });
        let key = operation_keys.add(&format!("{service}.{action}.{channel_key}"));
        all.insert(key, without_empty(operation));
    }
    all
}
