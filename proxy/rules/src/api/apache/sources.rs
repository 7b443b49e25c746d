//! The event sources and event types of Apache's API. A source without a class is only a description; types are derived
//! from stored events.

use std::collections::BTreeMap;
use std::sync::Arc;

use definitions::contended;
use definitions::keys::key;
use remoting::clock;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::failure::{Failure, WithCode as _};
use super::http_source;
use super::input::{Input, page};
use crate::bridge::Bridge;
use crate::bus::past::{TimeRange, TypeStats};

/// Event types are collected from the events of the last seven days.
const TYPES_WINDOW_MS: i64 = 7 * 86_400_000;

/// The description of an application that publishes events to a bus.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Source {
    pub(super) bus: String,
    pub(super) name: String,
    description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    class_name: Option<String>,
    pub(super) config: Map<String, Value>,
    status: Option<i64>,
    created_ms: i64,
    modified_ms: i64,
}

impl Source {
    /// The token in the webhook URL of an `HttpEvent` source.
    fn token(&self) -> Option<&str> {
        self.class_name.as_ref().and_then(|_| self.config.get("Token"))?.as_str()
    }
}

pub(super) fn of_bus(bridge: &Bridge, bus: &str) -> Vec<Source> {
    bridge.definitions.list(&key("source", &[bus, ""]))
}

/// The `HttpEvent` source that has this token.
pub(super) async fn with_token(bridge: &Bridge, token: &str) -> Result<Source, Failure> {
    let find = || {
        let record = bridge.configuration.plan().source_tokens.record(token)?;
        let source: Source = bridge.definitions.get(&record).ok()?.0?;
        // The record may have been replaced since the plan was updated.
        (source.token() == Some(token)).then_some(source)
    };
    let unknown = || Failure::new(http_source::CHECK_FAILED, "no event source has this token");
    bridge.definitions.find_current(find).await?.ok_or_else(unknown)
}

/// Serves the operations on sources. `host` is the address at which the client reached this proxy.
pub(super) async fn serve_source(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
    host: &str,
) -> Result<Value, Failure> {
    let bus = input.need("eventBusName")?;
    bridge.definitions.bus(bus).code("EventBusNotExist")?;
    if operation == "listEventSources" {
        let all = of_bus(bridge, bus);
        return Ok(page("eventSources", all.iter().map(source_out).collect(), input));
    }
    let name = input.need("eventSourceName").code("EventSourceNameInvalid")?;
    events::rule::check_name("eventSourceName", name).code("EventSourceNameInvalid")?;
    let record = key("source", &[bus, name]);
    let (known, revision) = bridge.definitions.get::<Source>(&record)?;
    let before = match (operation, known) {
        ("createEventSource", None) => new_source(bus, name, input.text("className"))?,
        ("createEventSource", Some(_)) => {
            let message = format!("the event source `{name}` already exists");
            return Err(Failure::new("EventSourceAlreadyExist", message));
        }
        (_, None) => {
            let message = format!("the bus `{bus}` has no event source `{name}`");
            return Err(Failure::new("EventSourceNotExist", message));
        }
        ("getEventSource", Some(source)) => return Ok(source_out(&source)),
        ("deleteEventSource", Some(_)) => {
            bridge.definitions.delete(&record).await?;
            return Ok(json!({}));
        }
        (_, Some(source)) => source,
    };
    let after = changed(before, input, host)?;
    match bridge.definitions.replace(&record, Some(after), revision).await? {
        true => Ok(json!({ "eventSourceName": name })),
        false if revision.is_none() => Err(contended()).code("EventSourceAlreadyExist"),
        false => Err(contended().into()),
    }
}

fn new_source(bus: &str, name: &str, class: Option<&str>) -> Result<Source, Failure> {
    if let Some(class) = class.filter(|class| *class != http_source::CLASS) {
        let message = format!(
            "the source class `{class}` is not supported; use {}, or publish events over HTTP or as messages to \
             the bus's topic",
            http_source::CLASS
        );
        return Err(Failure::new("EventSourceTypeOrClassInvalid", message));
    }
    let bus = bus.to_owned();
    let name = name.to_owned();
    let class_name = class.map(str::to_owned);
    Ok(Source { bus, name, class_name, created_ms: clock::now_ms(), ..Source::default() })
}

/// Applies a request to a source. Omitted members keep their values, and the class never changes.
fn changed(mut source: Source, input: &Input, host: &str) -> Result<Source, Failure> {
    let status = input.value("status").and_then(Value::as_i64);
    if !matches!(status, None | Some(0 | 1)) {
        return Err(Failure::new("EventSourceStatusInvalid", "status must be 0 or 1"));
    }
    let config = input.value("config").and_then(Value::as_object).unwrap_or(&source.config).clone();
    source.config = match source.class_name {
        Some(_) => http_source::complete(config, source.token(), host)?,
        None => config,
    };
    if let Some(description) = input.text("description") {
        description.clone_into(&mut source.description);
    }
    Ok(Source { status: status.or(source.status), modified_ms: clock::now_ms(), ..source })
}

fn source_out(source: &Source) -> Value {
    json!({"eventBusName": source.bus, "eventSourceName": source.name, "status": source.status.unwrap_or(1),
        "description": source.description, "className": source.class_name, "config": source.config, "gmtCreate": source.created_ms,
        "gmtModify": source.modified_ms})
}

/// Lists the types of the recent events on a bus, with their sources.
pub(super) async fn types(bridge: &Arc<Bridge>, input: &Input) -> Result<Value, Failure> {
    let bus = input.need("eventBusName")?;
    let source = input.text("eventSourceName");
    bridge.definitions.bus(bus).code("EventBusNotExist")?;
    let until_ms = clock::now_ms() + 1000;
    let range = TimeRange { from_ms: until_ms - TYPES_WINDOW_MS, until_ms };
    let seen: BTreeMap<(String, String), TypeStats> = bridge.buses.types(bus, range).await?;
    let seen = seen.iter().filter(|((from, _), _)| source.is_none_or(|source| from == source));
    let types = seen.map(|((source, kind), seen)| {
        json!({"eventBusName": bus, "eventSourceName": source, "eventTypeName": kind,
            "description": format!("{} events", seen.count), "gmtCreate": seen.first_ms, "gmtModify": seen.last_ms})
    });
    Ok(page("eventTypes", types.collect(), input))
}
