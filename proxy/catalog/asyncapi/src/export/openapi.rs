//! Writes OpenAPI 3.1 for a bus: the request that publishes its events, and as webhooks the requests that targets get.

use catalog::Channel;
use serde_json::{Map, Value, json};

use super::parts::{self, Described, Schemas, VERSION};
use super::selection::Selection;
use crate::error::Result;
use crate::names::Keys;
use crate::schema::bundle::Target;
use crate::tree::without_empty;

const REQUIRED: [&str; 4] = ["specversion", "id", "source", "type"];
/// No key of a type begins with `_`.
const ATTRIBUTES: &str = "_attributes";
const EVENT: &str = "_event";

pub(super) fn document(
    selection: &Selection<'_>,
    bus: &Channel,
    schemas: &mut Schemas,
) -> Result<Value> {
    let entry = &selection.catalog.channels[bus];
    let mut keys = Keys::default();
    let mut webhooks = Map::new();
    let mut events = Vec::new();
    // Messages without a tag are not events.
    for name in selection.channels[bus].iter().filter(|it| !it.is_empty()) {
        let key = keys.add(name);
        let described = schemas.describe((bus, entry), name, &key, Target::OpenApi)?;
        let mut event = json!({"title": name, "properties": {"type": {"const": name}}});
        if let Some(content_type) = described.binary {
            event["properties"]["data_base64"] = json!({"type": "string", "contentEncoding": "base64", "contentMediaType": content_type});
        } else if !described.schema.is_null() {
            event["properties"]["data"] = described.schema.clone();
            event["required"] = json!(["data"]);
        }
        events.push(event);
        webhooks.insert(key, json!({"post": webhook(name, described)}));
    }
    let mut attributes = parts::attributes("");
    let mut parameters = Map::new();
    for (name, schema) in &attributes {
        parameters.insert(name.clone(), header(name, schema));
    }
    attributes.insert("type".to_owned(), json!({"type": "string"}));
    let mut all = std::mem::take(&mut schemas.all);
    let common = json!({"type": "object", "required": REQUIRED, "properties": attributes});
    let event =
        without_empty(json!({"allOf": [reference("schemas", ATTRIBUTES)], "oneOf": events}));
    all.extend([(ATTRIBUTES.to_owned(), common), (EVENT.to_owned(), event)]);

    let (description, channel) = parts::channel(entry);
    let proxy = json!({"default": "127.0.0.1:8081", "description": "The address of a proxy."});
    Ok(without_empty(json!({
        "openapi": "3.1.0",
        "info": without_empty(json!({"title": bus.name(), "version": VERSION, "description": description})),
        "servers": [{"url": "http://{proxy}", "variables": {"proxy": proxy}}],
        "paths": {format!("/v1/buses/{}/events", bus.name()): {"post": publishing()}},
        "webhooks": webhooks,
        "components": {
            "schemas": all, "parameters": parameters,
            "securitySchemes": {"user": {"type": "http", "scheme": "basic"}},
        },
        "x-rocketmq": {"bus": bus.name(), "topic": entry.topic},
        "x-ferromq": without_empty(json!({"channel": channel, "teams": parts::teams(selection)})),
    })))
}

fn reference(kind: &str, key: &str) -> Value {
    json!({"$ref": format!("#/components/{kind}/{key}")})
}

fn header(name: &str, schema: &Value) -> Value {
    json!({"name": format!("ce-{name}"), "in": "header", "required": REQUIRED.contains(&name), "schema": schema})
}

fn publishing() -> Value {
    let event = reference("schemas", EVENT);
    json!({
        "operationId": "putEvents",
        "summary": "Publish one event or a batch of events",
        "security": [{}, {"user": []}],
        "requestBody": {"required": true, "content": {
            "application/cloudevents+json": {"schema": event},
            "application/cloudevents-batch+json": {"schema": {"type": "array", "items": event}},
        }},
        "responses": {
            "202": {"description": "All events were stored."},
            "207": {"description": "Only some events were stored."},
            "400": {"description": "No event was stored, and repeating the request will not help."},
            "503": {"description": "No event was stored, because the brokers cannot accept events at the moment."},
        },
    })
}

fn webhook(name: &str, it: Described<'_>) -> Value {
    let mut parameters = vec![header("type", &json!({"type": "string", "const": name}))];
    parameters.extend(parts::attributes("").keys().map(|key| reference("parameters", key)));
    let width = it.examples.len().to_string().len();
    let examples = it.examples.into_iter().enumerate().map(|(at, (name, data))| {
        let mut example = without_empty(json!({"summary": name}));
        example["value"] = data;
        (format!("example-{:0width$}", at + 1), example)
    });
    let content_type = it.binary.unwrap_or("application/json");
    let media =
        without_empty(json!({"schema": it.schema, "examples": examples.collect::<Map<_, _>>()}));
    without_empty(json!({
        "summary": it.summary, "description": it.description, "deprecated": it.deprecated,
        "parameters": parameters, "requestBody": {"content": {content_type: media}},
        "responses": {"2XX": {"description": "The target has accepted the event."}},
        "x-ferromq": it.extension,
    }))
}
