//! The API of apache/rocketmq-eventbridge. Every operation is a POST with a JSON body, and every response has a result
//! code.

use std::sync::{Arc, OnceLock};

use api::Permission::SuperUser;
use api::{Call, Error, Result};
use definitions::IfExists;
use events::pattern::{Dialect, PATTERN_BYTES_MAX, Pattern};
use events::rule::{Bus, Order, Parameter, Rule, State, Target, check_name};
use events::secrets::HasSecrets as _;
use json::Exact;
use remoting::http::{Method, Reply, Request, StatusCode};
use serde_json::{Map, Value, json};

use super::handler::Rows;
use crate::bridge::Bridge;
use crate::control::waiting::IfWaiting;
use failure::{Failure, WithCode as _};
use input::{Input, page};
use publish::{WEBHOOK_PATH, put, webhook};
pub(super) use publish::{is_for_source, serve_source};

mod connections;
mod failure;
mod http_source;
mod input;
mod publish;
mod sources;

/// The paths of the management operations.
const PATHS: [&str; 33] = [
    "/bus/createEventBus",
    "/bus/getEventBus",
    "/bus/deleteEventBus",
    "/bus/listEventBuses",
    "/rule/createEventRule",
    "/rule/updateEventRule",
    "/rule/getEventRule",
    "/rule/deleteEventRule",
    "/rule/enableEventRule",
    "/rule/disableEventRule",
    "/rule/listEventRules",
    "/target/createEventTargets",
    "/target/updateEventTargets",
    "/target/deleteEventTargets",
    "/target/listEventTargets",
    "/source/createEventSource",
    "/source/updateEventSource",
    "/source/getEventSource",
    "/source/deleteEventSource",
    "/source/listEventSources",
    "/type/listEventTypes",
    "/connection/createConnection",
    "/connection/updateConnection",
    "/connection/getConnection",
    "/connection/selectOneConnection",
    "/connection/deleteConnection",
    "/connection/listConnections",
    "/connection/listEnumsResponse",
    "/api-destination/createApiDestination",
    "/api-destination/updateApiDestination",
    "/api-destination/getApiDestination",
    "/api-destination/deleteApiDestination",
    "/api-destination/listApiDestinations",
];

pub(super) fn routes(rows: &mut Rows) {
    let summary = "Apache RocketMQ EventBridge";
    for path in PATHS {
        let route = rows.add(Method::POST, path, summary, SuperUser, manage).undocumented();
        if ["/get", "/list", "/select"].iter().any(|verb| path.contains(verb)) {
            route.reads();
        }
    }
    rows.add_for_events(Some(Method::POST), "/putEvents", summary, SuperUser, put).undocumented();
    rows.add_for_events(None, WEBHOOK_PATH, summary, SuperUser, webhook).undocumented();
}

/// Builds a response in this API's format, with a request id and a result code.
fn respond(bridge: &Bridge, mut output: Value, failure: Option<&Failure>) -> Reply {
    output["requestId"] = bridge.buses.message_id().into();
    output["code"] = failure.map_or("Success", |failure| failure.code).into();
    if let Some(failure) = failure {
        output["message"] = failure.message.as_str().into();
    }
    Reply::json(failure.map_or(StatusCode::OK, |failure| failure.status), &output)
}

fn answer(bridge: &Bridge, outcome: Result<Value, Failure>) -> Reply {
    match outcome {
        Ok(output) => respond(bridge, output, None),
        Err(failure) => respond(bridge, json!({}), Some(&failure)),
    }
}

async fn manage(bridge: Arc<Bridge>, Call { request, caller, .. }: Call) -> Result<Reply> {
    // An operation without parameters may be sent with an empty body.
    let body: &[u8] = if request.body.is_empty() { b"{}" } else { &request.body };
    let outcome = match Exact::parse(body).map(|it| it.marked()) {
        Ok(Value::Object(input)) => serve(&bridge, &request, &Input(input), caller.name()).await,
        _ => Err(Error::invalid("the request body must be a JSON object").into()),
    };
    Ok(answer(&bridge, outcome))
}

async fn serve(
    bridge: &Arc<Bridge>,
    request: &Request,
    input: &Input,
    user: Option<&str>,
) -> Result<Value, Failure> {
    let path = request.path.trim_start_matches('/');
    let (subject, operation) = path.split_once('/').unwrap_or_default();
    match subject {
        "source" => {
            let host = request.header("host");
            let host = host.map_or_else(|| request.local.to_string(), str::to_owned);
            sources::serve_source(bridge, operation, input, &host).await
        }
        "type" => sources::types(bridge, input).await,
        "connection" => connections::serve_connection(bridge, operation, input).await,
        "api-destination" => connections::serve_destination(bridge, operation, input).await,
        "bus" => serve_bus(bridge, operation, input).await,
        _ => {
            let output = serve_rule(bridge, operation, input).await?;
            if operation.starts_with("create") || operation.starts_with("update") {
                let bus = input.need("eventBusName")?;
                bridge.control.add_author(user, bus, input.need("eventRuleName")?).await?;
            }
            Ok(output)
        }
    }
}

async fn serve_bus(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value, Failure> {
    if operation == "listEventBuses" {
        let buses = bridge.definitions.buses();
        let buses = buses
            .iter()
            .map(|bus| json!({"eventBusName": bus.name, "description": bus.description}));
        return Ok(page("eventBuses", buses.collect(), input));
    }
    let name = input.need("eventBusName").code("EventBusNameInvalid")?;
    let known = bridge.definitions.bus(name).code("EventBusNotExist");
    if operation == "createEventBus" {
        let description = input.text("description").unwrap_or_default().to_owned();
        let bus = Bus { description, ..Bus::named(name) };
        bus.check().code("EventBusNameInvalid")?;
        bridge
            .control
            .save_bus(bus, IfExists::Fail)
            .await
            .code_if_exists("EventBusAlreadyExist")?;
        return Ok(json!({ "eventBusName": name }));
    }
    let bus = known?;
    if operation == "getEventBus" {
        return Ok(json!({"eventBusName": bus.name, "description": bus.description,
            "createTimestamp": bus.created_ms}));
    }
    let codes =
        [("rule", "EventBusRuleNotEmptyForDelete"), ("source", "EventBusSourceNotEmptyForDelete")];
    bridge.control.delete_bus(name, None).await.code_if_used(&codes)?;
    Ok(json!({}))
}

/// Serves the operations on rules and targets.
async fn serve_rule(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
) -> Result<Value, Failure> {
    let bus = input.need("eventBusName")?;
    bridge.definitions.bus(bus).code("EventBusNotExist")?;
    if operation == "listEventRules" {
        let rules = bridge.configuration.plan().rules(bus);
        let rules = rules.iter().map(|compiled| rule_out(&compiled.rule)).collect();
        return Ok(page("eventRules", rules, input));
    }
    let name = input.need("eventRuleName").code("EventRuleNameInvalid")?;
    let known = bridge.configuration.rule(bus, name).code("EventRuleNotExist");
    if operation == "createEventRule" {
        check_name("eventRuleName", name).code("EventRuleNameInvalid")?;
        check_pattern(input, Dialect::Ferro)?;
        let rule = json!({"bus": bus, "name": name, "description": input.text("description").unwrap_or(""),
            "pattern": input.text("filterPattern").and_then(pattern_in)});
        let rule =
            serde_json::from_value(rule).map_err(|error| Error::invalid(error.to_string()))?;
        bridge.control.create_rule(rule).await.code_if_exists("EventRuleAlreadyExist")?;
        return Ok(json!({ "eventRuleName": name }));
    }
    let compiled = known?;
    match operation {
        "getEventRule" => return Ok(rule_out(&compiled.rule)),
        "listEventTargets" => {
            let targets: Vec<Value> = compiled.rule.targets.iter().map(target_out).collect();
            return Ok(json!({ "eventTargets": targets }));
        }
        "deleteEventRule" => bridge.control.delete_rule(bus, name, IfWaiting::Refuse).await?,
        _ => {
            // The shared operation passes on only a `Error`, so the failure with its code is kept here.
            let refused = OnceLock::new();
            let change = |rule: &mut Rule| {
                change_rule(rule, operation, input).map_err(|failure| {
                    Error::invalid(refused.get_or_init(|| failure).message.as_str())
                })
            };
            let changed = bridge.control.change_rule(bus, name, IfWaiting::Refuse, change).await;
            changed.map_err(|problem| refused.into_inner().unwrap_or_else(|| problem.into()))?;
        }
    }
    Ok(json!({}))
}

fn change_rule(rule: &mut Rule, operation: &str, input: &Input) -> Result<(), Failure> {
    let list = |name: &str| {
        let list = input.value(name).and_then(Value::as_array);
        list.ok_or_else(|| Error::invalid(format!("{name} is missing")))
    };
    match operation {
        "updateEventRule" => {
            check_pattern(input, rule.dialect)?;
            if let Some(pattern) = input.text("filterPattern") {
                rule.pattern = pattern_in(pattern);
            }
            if let Some(description) = input.text("description") {
                description.clone_into(&mut rule.description);
            }
        }
        "enableEventRule" => rule.state = State::Enabled,
        "disableEventRule" => rule.state = State::Disabled,
        "deleteEventTargets" => {
            let names = list("eventTargetNames")?;
            for name in names {
                require_target(rule, name.as_str().unwrap_or_default())?;
            }
            rule.targets.retain(|target| names.iter().all(|name| name != target.name.as_str()));
        }
        _ => {
            for given in list("eventTargets")? {
                let target = target_in(&Input::of(given))?;
                let known = require_target(rule, &target.name);
                if operation == "updateEventTargets" {
                    known?;
                } else if known.is_ok() {
                    let message = format!("the target `{}` already exists", target.name);
                    return Err(Failure::new("EventTargetAlreadyExist", message));
                }
                rule.set_target(target);
            }
        }
    }
    Ok(())
}

fn require_target(rule: &Rule, name: &str) -> Result<(), Failure> {
    if rule.targets.iter().any(|target| target.name == name) {
        return Ok(());
    }
    let message = format!("the rule `{}` has no target `{name}`", rule.name);
    Err(Failure::new("EventTargetNotExist", message))
}

/// Converts a filter pattern. The empty pattern `{}` matches all events.
fn pattern_in(text: &str) -> Option<Value> {
    let is_empty = serde_json::from_str::<Map<String, Value>>(text).is_ok_and(|it| it.is_empty());
    (!is_empty).then(|| text.into())
}

fn check_pattern(input: &Input, dialect: Dialect) -> Result<(), Failure> {
    const INVALID: &str = "EventRuleFilterPatternSchemaError";
    let Some(given) = input.value("filterPattern") else { return Ok(()) };
    // A rule without its pattern would match all events.
    let text = given.as_str().ok_or_else(|| {
        Failure::new(
            INVALID,
            "`filterPattern` must be a string that contains the JSON of the pattern",
        )
    })?;
    if text.is_empty() || pattern_in(text).is_none() {
        return Ok(());
    }

    let code =
        if text.len() > PATTERN_BYTES_MAX { "EventRuleFilterPatternExceedLimit" } else { INVALID };
    match Pattern::parse(text, dialect) {
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::new(code, format!("`filterPattern` is invalid at {error}"))),
    }
}

fn rule_out(rule: &Rule) -> Value {
    let status = if rule.state == State::Enabled { "ENABLE" } else { "DISABLE" };
    let pattern = rule.pattern.as_ref();
    let pattern =
        pattern.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    let targets: Vec<Value> = rule.targets.iter().map(target_out).collect();
    json!({"eventBusName": rule.bus, "eventRuleName": rule.name, "description": rule.description,
        "filterPattern": pattern, "status": status, "gmtCreate": rule.created_ms,
        "gmtModify": rule.modified_ms, "eventTargets": targets})
}

/// Apache's target class names, with the corresponding target types.
const CLASSES: [(&str, &str); 8] = [
    ("http", "http"),
    ("acs.http", "http"),
    ("acs.dingtalk", "http"),
    ("acs.eventbridge", "bus"),
    ("rocketmq", "rocketmq"),
    ("acs.rocketmq", "rocketmq"),
    ("file", "file"),
    (DESTINATION, "http"),
];
/// The target class whose `name` parameter refers to an API destination.
const DESTINATION: &str = "acs.api.destination";
/// Apache's parameter names, with the corresponding names here.
const PARAMETERS: [(&str, &str); 13] = [
    ("url", "url"),
    ("URL", "url"),
    ("WebHook", "url"),
    ("method", "method"),
    ("body", "body"),
    ("line", "body"),
    ("fileName", "path"),
    ("topic", "topic"),
    ("tags", "tags"),
    ("keys", "keys"),
    ("shardingKey", "group"),
    ("eventBusName", "bus"),
    ("busName", "bus"),
];

fn target_in(given: &Input) -> Result<Target, Failure> {
    let name = given.need("eventTargetName")?;
    let class = given.need("className")?;
    let kind = CLASSES.iter().find(|(known, _)| *known == class).map(|(_, kind)| *kind);
    let kind = kind.ok_or_else(|| {
        let known: Vec<&str> = CLASSES.iter().map(|(known, _)| *known).collect();
        Failure::new(
            "EventTargetClassNotExist",
            format!(
                "className `{class}` is not supported; the supported classes are {}",
                known.join(", ")
            ),
        )
    })?;
    let mut config: Map<String, Value> = Map::new();
    let mut destination = None;
    for (name, value) in given.value("config").and_then(Value::as_object).into_iter().flatten() {
        if class == DESTINATION && name.eq_ignore_ascii_case("name") {
            destination = value.get("value").or(Some(value)).and_then(Value::as_str);
            continue;
        }
        let known = PARAMETERS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        let known = known.ok_or_else(|| {
            let message = format!("the target parameter config.{name} is not supported");
            Failure::new("EventTargetIneffectiveAttribute", message)
        })?;
        config.insert(known.1.to_owned(), parameter_in(known.1, value));
    }
    if destination.is_none() {
        require_parameters(class, kind, &config)?;
    }
    let mut target = json!({"name": name, "type": kind, "config": config});
    if let Some(destination) = destination {
        target["destination"] = destination.into();
    }
    let options = Input::of(given.value("runOptions").unwrap_or(&Value::Null));
    let retry = Input::of(options.value("retryStrategy").unwrap_or(&Value::Null));
    if let Some(profile) = retry.text("pushRetryStrategy") {
        target["retry"]["profile"] = profile.into();
    }
    for (name, ours) in
        [("maximumRetryAttempts", "attempts"), ("maximumEventAgeInSeconds", "ageSeconds")]
    {
        if let Some(number) = retry.value(name).and_then(Value::as_u64) {
            target["retry"][ours] = number.into();
        }
    }
    if options.text("errorsTolerance") == Some("NONE") {
        target["order"] = "queue".into();
    }
    serde_json::from_value(target).map_err(|error| Error::invalid(error.to_string()).into())
}

fn require_parameters(class: &str, kind: &str, config: &Map<String, Value>) -> Result<(), Failure> {
    let connector = connector::CONNECTORS.iter().find(|connector| connector.name == kind);
    let mut parameters = connector.into_iter().flat_map(|connector| connector.parameters);
    let Some(missing) = parameters.find(|it| it.required && !config.contains_key(it.name)) else {
        return Ok(());
    };
    let known = PARAMETERS.iter().find(|(_, ours)| *ours == missing.name);
    let name = if class == DESTINATION { "name" } else { known.map_or(missing.name, |it| it.0) };
    let message = format!("a target of the class `{class}` requires config.{name}");
    Err(Failure::new("EventTargetMissingAttribute", message))
}

/// Converts a target parameter. A transform may arrive as JSON inside a string. In a file path, `~/` stands for the
/// directory of file targets.
fn parameter_in(name: &str, value: &Value) -> Value {
    let text = value.as_str().unwrap_or_default();
    if let Ok(Parameter::Made(made)) = serde_json::from_str::<Parameter>(text) {
        return json!(made);
    }
    match text.strip_prefix("~/") {
        Some(file) if name == "path" => file.into(),
        _ => match Exact::from_marked(value) {
            Ok(long) if long.long_text().is_some() => json!(Parameter::from(long)),
            _ => value.clone(),
        },
    }
}

fn target_out(target: &Target) -> Value {
    let target = &target.masked();
    let class = match &target.destination {
        Some(_) => DESTINATION,
        None => CLASSES
            .iter()
            .find(|(_, kind)| *kind == target.kind)
            .map_or(target.kind.as_str(), |(name, _)| name),
    };
    let mut config: Map<String, Value> = target
        .config
        .iter()
        .map(|(name, parameter)| {
            let value = match parameter {
                Parameter::Made(made) => json!(made),
                Parameter::Constant(value) => json!({"form": "CONSTANT", "value": value}),
            };
            let known = PARAMETERS.iter().find(|(_, ours)| ours == name);
            (known.map_or(name.as_str(), |(theirs, _)| theirs).to_owned(), value)
        })
        .collect();
    if let Some(destination) = &target.destination {
        config.insert("name".to_owned(), json!({"form": "CONSTANT", "value": destination}));
    }
    let tolerance = if target.order == Order::Queue { "NONE" } else { "ALL" };
    json!({"eventTargetName": target.name, "className": class, "config": config,
        "runOptions": {"errorsTolerance": tolerance, "retryStrategy": {"pushRetryStrategy": target.retry.profile,
            "maximumRetryAttempts": target.retry.attempts,
            "maximumEventAgeInSeconds": target.retry.age_seconds}}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_and_parameters_are_read_as_apache_documents_them() {
        assert_eq!(pattern_in("{ }"), None);
        assert_eq!(pattern_in("{"), Some(json!("{")));
        let form = json!({"form": "JSONPATH", "value": "$.data"});
        assert_eq!(parameter_in("body", &json!(form.to_string())), form);
        assert_eq!(parameter_in("path", &json!("~/demo")), "demo");
        for constant in ["~/demo", r#"{"form": "tax"}"#] {
            assert_eq!(parameter_in("body", &json!(constant)), constant);
        }
    }

    #[test]
    fn a_bad_pattern_has_the_code_of_apaches_api() {
        let long = format!(r#"{{"type": ["{}"]}}"#, "a".repeat(PATTERN_BYTES_MAX));
        for (pattern, code) in [
            (json!("{}"), None),
            (json!(r#"{"type": ["a"]}"#), None),
            (json!("{"), Some("EventRuleFilterPatternSchemaError")),
            (json!(r#"{"type": [{"prefx": "a"}]}"#), Some("EventRuleFilterPatternSchemaError")),
            (json!({"type": ["a"]}), Some("EventRuleFilterPatternSchemaError")),
            (json!(long), Some("EventRuleFilterPatternExceedLimit")),
        ] {
            let checked =
                check_pattern(&Input::of(&json!({"filterPattern": pattern})), Dialect::Ferro);
            assert_eq!(checked.err().map(|failure| failure.code), code);
        }
    }

    #[test]
    fn a_target_shows_the_tolerance_with_which_it_was_saved() {
        for (given, shown) in [("NONE", "NONE"), ("ALL", "ALL"), ("", "ALL")] {
            let target = json!({"eventTargetName": "t", "className": "file", "config": {"fileName": "f"},
                "runOptions": {"errorsTolerance": given}});
            let target = target_in(&Input::of(&target)).unwrap();
            assert_eq!(target_out(&target)["runOptions"]["errorsTolerance"], shown);
        }
    }

    #[test]
    fn the_last_page_names_no_next_one() {
        let next = |count| page("all", vec![Value::Null; count], &Input(Map::new()));
        assert_eq!(next(11)["nextToken"], "10");
        assert!(next(10)["nextToken"].is_null());
    }
}
