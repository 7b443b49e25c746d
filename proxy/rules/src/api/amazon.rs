//! Amazon EventBridge's JSON API, which has one path and names the operation in a header. An SQS queue corresponds to a
//! topic, and an API destination to a URL with a connection.

use std::sync::Arc;

use api::{Call, Effect, Error, Result};
use events::event::{Event, RESOURCES};
use events::pattern::{Dialect, Pattern};
use events::rule::{ACCOUNT, Bus, REGION, Rule, State, arn, rule_arn};
use events::schedule::Missed;
use remoting::http::{Method, Reply, Request, StatusCode};
use serde_json::{Value, json};

use super::handler::{Rows, is_amazon_put};
use super::needs;
use crate::bridge::Bridge;
use crate::control::waiting::IfWaiting;
use input::{Input, if_exists, last, milliseconds, page, seconds};

mod archives;
mod connections;
pub(crate) mod input;
mod tags;
mod targets;

const PREFIX: &str = "AWSEvents.";

pub(super) fn routes(rows: &mut Rows) {
    let route = rows.add(Method::POST, "/", "Amazon EventBridge", needs::amazon_operation(), serve);
    route.undocumented().for_senders().effect_by(effect);
}

fn effect(request: &Request) -> Effect {
    let operation = request.header("x-amz-target").unwrap_or_default();
    let reads = ["Describe", "List", "Test"].iter().any(|verb| operation.contains(verb));
    match (is_amazon_put(request), reads) {
        (true, _) => Effect::Messages,
        (_, true) => Effect::Read,
        _ => Effect::Change,
    }
}

async fn serve(bridge: Arc<Bridge>, Call { request, caller, .. }: Call) -> Result<Reply> {
    let operation = request.header("x-amz-target").and_then(|name| name.strip_prefix(PREFIX));
    let Some(operation) = operation else {
        let message = "the path `/` serves Amazon EventBridge's JSON API and requires the header `X-Amz-Target: AWSEvents.OPERATION`";
        return Err(Error::not_found(message));
    };
    let outcome = match serde_json::from_slice(&request.body) {
        Ok(Value::Object(input)) if operation == "PutEvents" => {
            put_events(&bridge, &Input(input), &request).await
        }
        Ok(Value::Object(input)) => {
            answer_user(&bridge, operation, &Input(input), caller.name()).await
        }
        _ => Err(Error::invalid("the request body must be a JSON object")),
    };
    let kind = "application/x-amz-json-1.1";
    Ok(match outcome {
        Ok(mut output) => {
            if let Some(region) = request.header("authorization").and_then(signed_region) {
                set_region(&mut output, region);
            }
            Reply::new(StatusCode::OK, kind, output.to_string())
        }
        Err(Error { status, message, .. }) => {
            let name = match status {
                StatusCode::NOT_FOUND => "ResourceNotFoundException",
                StatusCode::CONFLICT
                    if operation.starts_with("Create") || operation == "StartReplay" =>
                {
                    "ResourceAlreadyExistsException"
                }
                // The resource is still in use, so the error must not be one that clients retry.
                StatusCode::CONFLICT
                    if matches!(operation, "DeleteEventBus" | "DeleteApiDestination") =>
                {
                    "ValidationException"
                }
                StatusCode::CONFLICT if operation == "CancelReplay" => "IllegalStatusException",
                StatusCode::CONFLICT => "ConcurrentModificationException",
                StatusCode::NOT_IMPLEMENTED => "UnknownOperationException",
                StatusCode::BAD_REQUEST if message.starts_with("pattern") => {
                    "InvalidEventPatternException"
                }
                StatusCode::BAD_REQUEST => "ValidationException",
                _ => "InternalException",
            };
            let status = if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
                StatusCode::INTERNAL_SERVER_ERROR
            } else {
                StatusCode::BAD_REQUEST
            };
            Reply::new(status, kind, json!({"__type": name, "message": message}).to_string())
        }
    })
}

/// The region in `Credential=KEY/DATE/REGION/events/aws4_request`.
fn signed_region(authorization: &str) -> Option<&str> {
    authorization.split_once("/aws4_request")?.0.rsplit('/').nth(1)
}

/// Puts the client's region into the ARNs of a response, because Terraform rejects a region that does not look like
/// Amazon's. Rule ARNs are not changed, so that they match the ARNs in events.
fn set_region(answer: &mut Value, region: &str) {
    match answer {
        Value::Array(items) => items.iter_mut().for_each(|item| set_region(item, region)),
        Value::Object(members) => {
            for (name, value) in members {
                match value {
                    Value::String(arn)
                        if name.ends_with("Arn")
                            && arn.starts_with("arn:")
                            && !arn.contains(":rule/") =>
                    {
                        *arn = arn.replacen(&format!(":{REGION}:"), &format!(":{region}:"), 1);
                    }
                    other => set_region(other, region),
                }
            }
        }
        _ => {}
    }
}

/// Like [`answer`], and records who has saved a rule or its targets.
async fn answer_user(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
    user: Option<&str>,
) -> Result<Value> {
    let output = answer(bridge, operation, input).await?;
    let rule = match operation {
        "PutRule" => input.need("Name")?,
        "PutTargets" => input.need("Rule")?,
        _ => return Ok(output),
    };
    bridge.control.add_author(user, input.bus("EventBusName"), rule).await?;
    Ok(output)
}

async fn answer(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value> {
    match operation {
        "TestEventPattern" => test(input),
        "CreateEventBus" | "DescribeEventBus" | "DeleteEventBus" | "ListEventBuses"
        | "UpdateEventBus" => buses(bridge, operation, input).await,
        "PutRule" => put_rule(bridge, input).await,
        "DescribeRule" => {
            let compiled =
                bridge.configuration.rule(input.bus("EventBusName"), input.need("Name")?)?;
            Ok(shown(&compiled.rule))
        }
        "DeleteRule" => {
            // Amazon reports success if the rule does not exist, but not if the bus does not exist.
            let bus = input.bus("EventBusName");
            let name = input.need("Name")?;
            bridge.definitions.bus(bus)?;
            match bridge.configuration.rule(bus, name) {
                Ok(compiled) if !compiled.rule.targets.is_empty() => {
                    Err(Error::invalid("Rule can't be deleted since it has targets."))
                }
                Ok(_) => bridge
                    .control
                    .delete_rule(bus, name, IfWaiting::Refuse)
                    .await
                    .map(|()| json!({})),
                Err(_) => Ok(json!({})),
            }
        }
        "EnableRule" | "DisableRule" => {
            let state = if operation == "EnableRule" { State::Enabled } else { State::Disabled };
            let bus = input.bus("EventBusName");
            let name = input.need("Name")?;
            bridge
                .control
                .set_state(bus, name, state, false, IfWaiting::Refuse)
                .await
                .map(|_| json!({}))
        }
        "ListRules" | "ListRuleNamesByTarget" => rules(bridge, operation, input),
        "PutTargets" => targets::put(bridge, input).await,
        "RemoveTargets" => targets::remove(bridge, input).await,
        "ListTargetsByRule" => {
            let compiled =
                bridge.configuration.rule(input.bus("EventBusName"), input.need("Rule")?)?;
            page(input, "Targets", compiled.rule.targets.iter().map(targets::shown))
        }
        "StartReplay" | "DescribeReplay" | "CancelReplay" | "ListReplays" => {
            archives::replays(bridge, operation, input).await
        }
        "CreateConnection" | "UpdateConnection" | "DescribeConnection" | "DeleteConnection"
        | "ListConnections" => connections::connections(bridge, operation, input).await,
        "CreateArchive" | "UpdateArchive" | "DescribeArchive" | "DeleteArchive"
        | "ListArchives" => archives::serve(bridge, operation, input).await,
        "CreateApiDestination"
        | "UpdateApiDestination"
        | "DescribeApiDestination"
        | "DeleteApiDestination"
        | "ListApiDestinations" => connections::destinations(bridge, operation, input).await,
        "TagResource" | "UntagResource" | "ListTagsForResource" => {
            tags::serve(bridge, operation, input).await
        }
        "PutPermission" | "RemovePermission" => {
            let message = format!(
                "{operation} is not supported because FerroMQ has no AWS accounts; grant access to a bus \
                 with `ferromq tools admin createAcl`"
            );
            Err(Error::unsupported(message))
        }
        _ => {
            let message = format!("the operation {operation} is not supported");
            Err(Error::unsupported(message))
        }
    }
}

async fn put_events(bridge: &Arc<Bridge>, input: &Input, request: &Request) -> Result<Value> {
    let mut entries: Vec<Value> = Vec::new();
    let mut failed = 0;
    let list = input.list("Entries");
    if list.is_empty() {
        return Err(Error::invalid("`Entries` is missing"));
    }
    let refused = |code: &str, message: String| json!({"ErrorCode": code, "ErrorMessage": message});
    for entry in list {
        let entry = Input(entry.as_object().cloned().unwrap_or_default());
        let outcome = match event_in(&entry, bridge.buses.message_id().to_lowercase()) {
            Ok(event) if !has_object_detail(&event) => {
                refused("MalformedDetail", malformed_detail(&event))
            }
            Ok(mut event) => {
                super::put::keep_trace(request, &mut event);
                let id = event.id.clone();
                let stored = bridge.buses.publish(entry.bus("EventBusName"), vec![event]).await;
                match stored.map(|mut outcomes| outcomes.pop()) {
                    Ok(Some(Ok(_))) => json!({"EventId": id}),
                    Ok(Some(Err(error))) => {
                        let code = if error.is_retryable() {
                            "InternalFailure"
                        } else {
                            "InvalidArgument"
                        };
                        refused(code, error.to_string())
                    }
                    Ok(None) => refused("InternalFailure", "the event was not stored".to_owned()),
                    Err(Error { status: StatusCode::NOT_FOUND, message, .. }) => {
                        refused("ResourceNotFoundException", message)
                    }
                    Err(Error { message, .. }) => refused("InternalFailure", message),
                }
            }
            Err(Error { message, .. }) => refused("InvalidArgument", message),
        };
        failed += usize::from(outcome.get("EventId").is_none());
        entries.push(outcome);
    }
    Ok(json!({"FailedEntryCount": failed, "Entries": entries}))
}

fn has_object_detail(event: &Event) -> bool {
    let parsed = json::parse(event.data.as_deref().unwrap_or_default());
    parsed.is_ok_and(|it| matches!(it.value, json::Value::Object(_)))
}

/// Amazon's message, with the reason if Amazon would accept the JSON.
fn malformed_detail(event: &Event) -> String {
    let data = event.data.as_deref().unwrap_or_default();
    match (json::parse(data), serde_json::from_slice::<serde::de::IgnoredAny>(data)) {
        (Err(error), Ok(_)) => format!("Detail is not supported: {}", error.what),
        _ => "Detail is malformed.".to_owned(),
    }
}

fn event_in(entry: &Input, id: String) -> Result<Event> {
    let mut event = Event::new(id, entry.need("Source")?, entry.need("DetailType")?);
    let detail = entry.need("Detail")?;
    event.datacontenttype = Some("application/json".to_owned());
    event.data = Some(detail.to_owned().into());
    let at_ms = match entry.0.get("Time") {
        Some(time) => milliseconds(Some(time), "Time")?,
        None => remoting::clock::now_ms(),
    };
    // Amazon's events have whole seconds.
    event.time = Some(remoting::clock::rfc3339(at_ms.saturating_sub(at_ms.rem_euclid(1000))));
    let mut set = |name: &str, value: &str| {
        event.set(name, value).map_err(|error| Error::invalid(error.to_string()))
    };
    set("account", ACCOUNT)?;
    set("region", REGION)?;
    if let Some(resources) = entry.0.get("Resources").filter(|list| list.is_array()) {
        set(RESOURCES, &resources.to_string())?;
    }
    event.check().map_err(|error| Error::invalid(error.to_string()))?;
    Ok(event)
}

fn test(input: &Input) -> Result<Value> {
    let pattern = Pattern::parse(input.need("EventPattern")?, Dialect::Aws)
        .map_err(|error| Error::invalid(format!("pattern: {error}")))?;
    let event = input.need("Event")?.as_bytes();
    let result = pattern.matches_document(event);
    let result = result.map_err(|error| Error::invalid(format!("event: {error}")))?;
    Ok(json!({ "Result": result }))
}

fn bus_out(bus: &Bus) -> Value {
    json!({"Name": bus.name, "Arn": arn("event-bus", &bus.name), "Description": bus.description,
        "CreationTime": seconds(bus.created_ms)})
}

async fn buses(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value> {
    match operation {
        "ListEventBuses" => {
            let prefix = input.text("NamePrefix").unwrap_or_default();
            let buses = bridge.definitions.buses();
            let found = buses.iter().filter(|bus| bus.name.starts_with(prefix));
            page(input, "EventBuses", found.map(bus_out))
        }
        "DescribeEventBus" => Ok(bus_out(&bridge.definitions.bus(input.bus("Name"))?)),
        "DeleteEventBus" => {
            match bridge.control.delete_bus(last(input.need("Name")?), None).await {
                // Amazon reports success when the resource to delete does not exist.
                Ok(()) | Err(Error { status: StatusCode::NOT_FOUND, .. }) => Ok(json!({})),
                Err(problem) => Err(problem),
            }
        }
        _ => {
            let mut bus = if operation == "UpdateEventBus" {
                bridge.definitions.bus(input.bus("Name"))?
            } else {
                Bus { labels: tags::given(input)?, ..Bus::named(input.need("Name")?) }
            };
            if let Some(description) = input.0.get("Description").and_then(Value::as_str) {
                description.clone_into(&mut bus.description);
            }
            let saved = bridge.control.save_bus(bus, if_exists(operation)).await?;
            Ok(json!({"EventBusArn": arn("event-bus", &saved.name), "Name": saved.name}))
        }
    }
}

async fn put_rule(bridge: &Arc<Bridge>, input: &Input) -> Result<Value> {
    let pattern = input.text("EventPattern");
    let schedule = input.text("ScheduleExpression");
    if pattern.is_none() && schedule.is_none() {
        return Err(Error::invalid("either `EventPattern` or `ScheduleExpression` is required"));
    }
    let bus = input.bus("EventBusName");
    let name = input.need("Name")?;
    let states = ["ENABLED", "DISABLED", "ENABLED_WITH_ALL_CLOUDTRAIL_MANAGEMENT_EVENTS"];
    let state = input.one_of("State", &states)?;
    let set = |rule: &mut Rule| {
        rule.description = input.text("Description").unwrap_or_default().to_owned();
        // Stored as text, so that duplicate keys are interpreted the way Amazon does.
        rule.pattern = pattern.map(Into::into);
        rule.schedule = schedule.map(str::to_owned);
        rule.dialect = Dialect::Aws;
        // PutRule replaces the whole rule, so clear the settings that Amazon's API does not have.
        (rule.expr, rule.cesql, rule.sql, rule.tags) = (None, None, None, None);
        (rule.time_zone, rule.missed) = (None, Missed::default());
        rule.state = match state {
            Some("DISABLED") => State::Disabled,
            _ => State::Enabled,
        };
        Ok(())
    };
    let saved = if bridge.configuration.rule(bus, name).is_ok() {
        bridge.control.change_rule(bus, name, IfWaiting::Refuse, set).await?
    } else {
        let new = json!({"bus": bus, "name": name, "labels": tags::given(input)?});
        let mut rule =
            serde_json::from_value(new).map_err(|error| Error::invalid(error.to_string()))?;
        set(&mut rule)?;
        match bridge.control.create_rule(rule).await {
            // Another request has just created the rule, and its targets must be kept.
            Err(Error { status: StatusCode::CONFLICT, .. }) => {
                bridge.control.change_rule(bus, name, IfWaiting::Refuse, set).await?
            }
            created => created?,
        }
    };
    Ok(json!({"RuleArn": rule_arn(&saved.rule.bus, &saved.rule.name)}))
}

fn shown(rule: &Rule) -> Value {
    let state = if rule.state == State::Enabled { "ENABLED" } else { "DISABLED" };
    let mut out = json!({"Name": rule.name, "Arn": rule_arn(&rule.bus, &rule.name), "State": state,
        "EventBusName": rule.bus});
    if let Some(pattern) = &rule.pattern {
        let text = pattern.as_str().map_or_else(|| pattern.to_string(), str::to_owned);
        out["EventPattern"] = text.into();
    }
    if let Some(schedule) = &rule.schedule {
        out["ScheduleExpression"] = schedule.as_str().into();
    }
    if !rule.description.is_empty() {
        out["Description"] = rule.description.as_str().into();
    }
    out
}

fn rules(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value> {
    let bus = input.bus("EventBusName");
    bridge.definitions.bus(bus)?;
    let rules = bridge.configuration.plan().rules(bus);
    if operation == "ListRules" {
        let prefix = input.text("NamePrefix").unwrap_or_default();
        let wanted = rules.iter().filter(|compiled| compiled.rule.name.starts_with(prefix));
        return page(input, "Rules", wanted.map(|compiled| shown(&compiled.rule)));
    }
    let wanted = targets::own_arn(input.need("TargetArn")?);
    let has = |rule: &Rule| rule.targets.iter().any(|target| targets::target_arn(target) == wanted);
    let found = rules.iter().filter(|compiled| has(&compiled.rule));
    page(input, "RuleNames", found.map(|compiled| compiled.rule.name.as_str().into()))
}
