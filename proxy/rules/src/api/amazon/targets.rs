//! Converts between our targets and Amazon's, whose ARN is a URL, an SQS queue (a topic), an event bus or an API
//! destination.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Error, Result};
use events::pattern::Dialect;
use events::rule::{ACCOUNT, Parameter, REGION, Rule, Target, arn};
use events::secrets::{HasSecrets as _, masked_url};
use events::transform::{self, Form, Transform};
use serde_json::{Value, json};

use super::input::{Input, last};
use crate::bridge::Bridge;
use crate::control::waiting::IfWaiting;

/// The members of `HttpParameters`, each with the prefix of the corresponding target parameters.
const NAMED: [(&str, &str); 2] =
    [("HeaderParameters", "header."), ("QueryStringParameters", "query.")];
/// The suffix of a FIFO queue's name, and its replacement in the topic name, which cannot contain a dot.
const FIFO_QUEUE: &str = ".fifo";
const FIFO_TOPIC: &str = "|fifo";

pub(super) async fn put(bridge: &Arc<Bridge>, input: &Input) -> Result<Value> {
    let mut targets = Vec::new();
    let mut failed: Vec<Value> = Vec::new();
    if input.list("Targets").is_empty() {
        return Err(Error::invalid("`Targets` must contain at least one target"));
    }
    for given in input.list("Targets") {
        let given = Input(given.as_object().cloned().unwrap_or_default());
        check_input(&given)?;
        match target_in(&given) {
            Ok(target) => targets.push(target),
            Err(Error { message, .. }) => failed.push(json!({
                "TargetId": given.text("Id"), "ErrorCode": "ValidationException", "ErrorMessage": message,
            })),
        }
    }
    let set = |rule: &mut Rule| {
        targets.iter().for_each(|target| rule.set_target(target.clone()));
        Ok(())
    };
    let bus = input.bus("EventBusName");
    bridge.control.change_rule(bus, input.need("Rule")?, IfWaiting::Refuse, set).await?;
    Ok(json!({"FailedEntryCount": failed.len(), "FailedEntries": failed}))
}

/// Checks the members that define a target's input. As in Amazon's API, an error fails the whole request.
fn check_input(given: &Input) -> Result<()> {
    let id = given.text("Id").unwrap_or_default();
    let bad = |reason: &str| Err(Error::invalid(format!("target `{id}`: {reason}")));
    let transformer = given.0.get("InputTransformer").filter(|value| !value.is_null());
    let constant = given.text("Input");
    let path = given.text("InputPath");
    if constant.iter().chain(&path).count() + usize::from(transformer.is_some()) > 1 {
        return bad("only one of `Input`, `InputPath` and `InputTransformer` is allowed");
    }
    if constant.is_some_and(|text| json::parse(text.as_bytes()).is_err()) {
        return bad("`Input` must be valid JSON; put plain text in double quotes");
    }
    let Some(transformer) = transformer else { return Ok(()) };
    let Some(template) = transformer["InputTemplate"].as_str().filter(|it| !it.is_empty()) else {
        return bad("`InputTransformer` requires an `InputTemplate`");
    };
    let is_defined = |name: &str| transformer["InputPathsMap"].get(name).is_some();
    match transform::undefined_aws_variable(template, is_defined) {
        Some(name) => bad(&format!(
            "`InputTemplate` contains the placeholder <{name}>, which `InputPathsMap` does not define"
        )),
        None => Ok(()),
    }
}

/// Converts a target from Amazon's format.
fn target_in(given: &Input) -> Result<Target> {
    let id = given.need("Id")?;
    let arn = given.need("Arn")?;
    let constant = |text: &str| Parameter::Constant(text.into());
    let mut config: BTreeMap<String, Parameter> = BTreeMap::new();
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let mut destination = None;
    let kind = match parts[..] {
        _ if arn.starts_with("http://") || arn.starts_with("https://") => {
            config.insert("url".to_owned(), constant(arn));
            "http"
        }
        [_, _, "sqs", _, _, queue] => {
            config.insert("topic".to_owned(), constant(&queue.replace(FIFO_QUEUE, FIFO_TOPIC)));
            "rocketmq"
        }
        [_, _, "events", _, _, bus] if bus.starts_with("event-bus/") => {
            config.insert("bus".to_owned(), constant(last(bus)));
            "bus"
        }
        [_, _, "events", _, _, name] if name.starts_with("api-destination/") => {
            destination = name.split('/').nth(1);
            "http"
        }
        _ => {
            return Err(Error::invalid(format!(
                "`{arn}` is not a supported target: use a URL, or the ARN of an SQS queue (a topic), an event bus or an \
                 API destination"
            )));
        }
    };
    config.extend(parameters_in(given));
    let body = body_in(given);
    // By default, a bus target receives the event itself, not a new event that wraps it in `detail`.
    if kind != "bus" || body.form != Form::Original {
        config.insert("body".to_owned(), Parameter::Made(body));
    }
    let attempts = &given.0.get("RetryPolicy").cloned().unwrap_or_default();
    let mut target = json!({"name": id, "type": kind, "config": config});
    if let Some(destination) = destination {
        target["destination"] = destination.into();
    }
    // Amazon counts retries, while `attempts` includes the first attempt.
    if let Some(retries) = attempts["MaximumRetryAttempts"].as_u64() {
        target["retry"]["attempts"] = retries.saturating_add(1).into();
    }
    if let Some(age) = attempts["MaximumEventAgeInSeconds"].as_u64() {
        target["retry"]["ageSeconds"] = age.into();
    }
    serde_json::from_value(target).map_err(|error| Error::invalid(error.to_string()))
}

/// Converts `SqsParameters` and `HttpParameters` to target parameters.
fn parameters_in(given: &Input) -> Vec<(String, Parameter)> {
    let mut all = Vec::new();
    if let Some(group) = given.0.get("SqsParameters").and_then(|sqs| sqs.get("MessageGroupId")) {
        all.push(("group".to_owned(), group));
    }
    if let Some(http) = given.0.get("HttpParameters") {
        for (member, prefix) in NAMED {
            let named = http[member].as_object().into_iter().flatten();
            all.extend(named.map(|(name, value)| (format!("{prefix}{name}"), value)));
        }
        let parts = http["PathParameterValues"].as_array().into_iter().flatten();
        all.extend(parts.enumerate().map(|(at, part)| (format!("path.{}", at + 1), part)));
    }
    all.into_iter()
        .filter_map(|(name, value)| Some((name, parameter_in(value.as_str()?))))
        .collect()
}

/// A value that is a valid JSON path is evaluated for each event. Any other value is a constant.
fn parameter_in(text: &str) -> Parameter {
    if !text.starts_with("$.") || Transform::path(text, Dialect::Aws).is_err() {
        return Parameter::Constant(text.into());
    }
    let value = Some(text.to_owned());
    Parameter::Made(transform::Parameter { form: Form::JsonPath, value, ..Default::default() })
}

fn parameter_out(parameter: &Parameter) -> Option<&str> {
    match parameter {
        Parameter::Constant(value) => value.as_str(),
        Parameter::Made(made) => made.value.as_deref().filter(|_| made.form != Form::Template),
    }
}

fn body_in(given: &Input) -> transform::Parameter {
    let made = |form, value: Option<String>, template| transform::Parameter {
        form,
        value,
        template,
        written: None,
    };
    if let Some(input) = given.text("Input") {
        return made(Form::Constant, Some(input.to_owned()), None);
    }
    if let Some(path) = given.text("InputPath") {
        return made(Form::JsonPath, Some(path.to_owned()), None);
    }
    match given.0.get("InputTransformer").filter(|value| !value.is_null()) {
        Some(transformer) => {
            let paths = transformer.get("InputPathsMap").map(Value::to_string);
            let template = transformer["InputTemplate"].as_str().unwrap_or_default();
            made(Form::Template, paths, Some(template.to_owned()))
        }
        None => made(Form::Original, None, None),
    }
}

/// Normalizes a target's ARN to the region and account that this API reports.
pub(super) fn own_arn(arn: &str) -> String {
    let members = [("Id".to_owned(), json!("any")), ("Arn".to_owned(), json!(arn))];
    let target = target_in(&Input(members.into_iter().collect()));
    target.map_or_else(|_| arn.to_owned(), |target| target_arn(&target))
}

pub(super) fn target_arn(target: &Target) -> String {
    let text = |name: &str| match target.config.get(name) {
        Some(Parameter::Constant(Value::String(text))) => text.clone(),
        _ => String::new(),
    };
    match (target.kind.as_str(), &target.destination) {
        (_, Some(destination)) => arn("api-destination", destination),
        ("http", _) => masked_url(&text("url")),
        ("rocketmq", _) => {
            let queue = text("topic").replace(FIFO_TOPIC, FIFO_QUEUE);
            format!("arn:aws:sqs:{REGION}:{ACCOUNT}:{queue}")
        }
        ("bus", _) => arn("event-bus", &text("bus")),
        _ => arn("target", &target.name),
    }
}

pub(super) fn shown(target: &Target) -> Value {
    let target = &target.masked();
    let mut out = json!({"Id": target.name, "Arn": target_arn(target)});
    if let Some(group) = target.config.get("group").and_then(parameter_out) {
        out["SqsParameters"] = json!({"MessageGroupId": group});
    }
    for (name, parameter) in &target.config {
        for (member, prefix) in NAMED {
            if let Some((name, value)) = name.strip_prefix(prefix).zip(parameter_out(parameter)) {
                out["HttpParameters"][member][name] = value.into();
            }
        }
    }
    let parts = (1..=target.config.len()).filter_map(|at| target.config.get(&format!("path.{at}")));
    let parts: Vec<&str> = parts.filter_map(parameter_out).collect();
    if !parts.is_empty() {
        out["HttpParameters"]["PathParameterValues"] = json!(parts);
    }
    if let Some(Parameter::Made(made)) = target.config.get("body") {
        match (made.form, &made.value) {
            // Amazon's API has no expressions, so such a body is shown as it was written.
            (_, None) if made.written.is_some() => {
                out["InputTransformer"] = json!({"InputTemplate": made.written});
            }
            (Form::Constant, value) => out["Input"] = json!(value),
            (Form::JsonPath, value) => out["InputPath"] = json!(value),
            (Form::Template, paths) => {
                let paths =
                    paths.as_deref().and_then(|text| serde_json::from_str::<Value>(text).ok());
                out["InputTransformer"] = json!({"InputTemplate": made.template});
                if let Some(paths) = paths {
                    out["InputTransformer"]["InputPathsMap"] = paths;
                }
            }
            (Form::Original, _) => {}
        }
    }
    if let Some(attempts) = target.retry.attempts {
        out["RetryPolicy"]["MaximumRetryAttempts"] = (attempts - 1).into();
    }
    if let Some(age) = target.retry.age_seconds {
        out["RetryPolicy"]["MaximumEventAgeInSeconds"] = age.into();
    }
    out
}

pub(super) async fn remove(bridge: &Arc<Bridge>, input: &Input) -> Result<Value> {
    let remove = |rule: &mut Rule| {
        rule.targets.retain(|target| input.list("Ids").iter().all(|id| id != target.name.as_str()));
        Ok(())
    };
    let bus = input.bus("EventBusName");
    bridge.control.change_rule(bus, input.need("Rule")?, IfWaiting::Refuse, remove).await?;
    Ok(json!({"FailedEntryCount": 0, "FailedEntries": []}))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Converts a target, checks that it converts back unchanged, and returns its parameters.
    fn config(given: &Value) -> Value {
        let target = target_in(&Input(given.as_object().unwrap().clone())).unwrap();
        assert_eq!(&shown(&target), given);
        json!(target.config)
    }

    #[test]
    fn parameters_that_are_paths_come_from_the_event() {
        let found = config(&json!({"Id": "1", "Arn": "http://a/*", "HttpParameters": {
            "PathParameterValues": ["$.detail.id"], "HeaderParameters": {"price": "$5"}}}));
        assert_eq!(found["path.1"], json!({"form": "JSONPATH", "value": "$.detail.id"}));
        assert_eq!(found["header.price"], "$5");
    }

    #[test]
    fn an_ordered_queue_is_a_topic_with_a_valid_name() {
        let arn = own_arn("arn:aws:sqs:eu-west-1:1:orders.fifo");
        let given = json!({"Id": "1", "Arn": arn, "SqsParameters": {"MessageGroupId": "$.id"}});
        assert_eq!(config(&given)["topic"], "orders|fifo");
    }
}
