//! Targets as Amazon's clients name them: a URL, a queue of SQS (a topic), an event bus, an API destination.

use std::collections::BTreeMap;
use std::sync::Arc;

use eventbridge::rule::{ACCOUNT, Kind, Parameter, REGION, Rule, Target, arn};
use eventbridge::transform::{self, Form};
use serde_json::{Value, json};

use super::{Input, last};
use crate::events::Bridge;
use crate::events::problem::Problem;

pub(super) async fn put(bridge: &Arc<Bridge>, input: &Input) -> Result<Value, Problem> {
    let mut targets = Vec::new();
    let mut failed: Vec<Value> = Vec::new();
    for given in input.list("Targets") {
        let given = Input(given.as_object().cloned().unwrap_or_default());
        match target_in(&given) {
            Ok(target) => targets.push(target),
            Err(Problem { message, .. }) => failed.push(json!({
                "TargetId": given.text("Id"), "ErrorCode": "ValidationException", "ErrorMessage": message,
            })),
        }
    }
    let set = |rule: &mut Rule| {
        targets.iter().for_each(|target| rule.set_target(target.clone()));
        Ok(())
    };
    bridge.change_rule(input.bus("EventBusName"), input.need("Rule")?, set).await?;
    Ok(json!({"FailedEntryCount": failed.len(), "FailedEntries": failed}))
}

/// Amazon's target as ours.
fn target_in(given: &Input) -> Result<Target, Problem> {
    let (id, arn) = (given.need("Id")?, given.need("Arn")?);
    let constant = |text: &str| Parameter::Constant(text.into());
    let mut config: BTreeMap<String, Parameter> = BTreeMap::new();
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let mut destination = None;
    let kind = match parts[..] {
        _ if arn.starts_with("http://") || arn.starts_with("https://") => {
            config.insert("url".to_owned(), constant(arn));
            Kind::Http
        }
        [_, _, "sqs", _, _, queue] => {
            config.insert("topic".to_owned(), constant(queue));
            Kind::Rocketmq
        }
        [_, _, "events", _, _, bus] if bus.starts_with("event-bus/") => {
            config.insert("bus".to_owned(), constant(last(bus)));
            Kind::Bus
        }
        [_, _, "events", _, _, name] if name.starts_with("api-destination/") => {
            destination = name.split('/').nth(1);
            Kind::Http
        }
        _ => {
            return Err(Problem::bad(format!(
                "`{arn}` is not a target here: use a URL, or the ARN of an SQS queue (a topic), an event bus or an \
                 API destination"
            )));
        }
    };
    if let Some(group) = given.0.get("SqsParameters").and_then(|sqs| sqs["MessageGroupId"].as_str())
    {
        config.insert("group".to_owned(), constant(group));
    }
    if let Some(parameters) = given.0.get("HttpParameters") {
        for (member, prefix) in
            [("HeaderParameters", "header."), ("QueryStringParameters", "query.")]
        {
            for (name, value) in parameters[member].as_object().into_iter().flatten() {
                config.insert(
                    format!("{prefix}{name}"),
                    constant(value.as_str().unwrap_or_default()),
                );
            }
        }
    }
    let parts = given.0.get("HttpParameters").map(|parameters| &parameters["PathParameterValues"]);
    let parts = parts.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    config.extend(parts.enumerate().map(|(at, part)| (format!("path.{}", at + 1), constant(part))));
    let body = body_in(given);
    // Another bus gets the event itself, not an event whose `detail` is this one.
    if kind != Kind::Bus || body.form != Form::Original {
        config.insert("body".to_owned(), Parameter::Made(body));
    }
    let attempts = &given.0.get("RetryPolicy").cloned().unwrap_or_default();
    let mut target = json!({"name": id, "type": kind, "config": config});
    if let Some(destination) = destination {
        target["destination"] = destination.into();
    }
    // Amazon counts the attempts after the first.
    if let Some(retries) = attempts["MaximumRetryAttempts"].as_u64() {
        target["retry"]["attempts"] = retries.saturating_add(1).into();
    }
    if let Some(age) = attempts["MaximumEventAgeInSeconds"].as_u64() {
        target["retry"]["ageSeconds"] = age.into();
    }
    serde_json::from_value(target).map_err(|error| Problem::bad(error.to_string()))
}

fn body_in(given: &Input) -> transform::Parameter {
    let made =
        |form, value: Option<String>, template| transform::Parameter { form, value, template };
    if let Some(input) = given.text("Input") {
        return made(Form::Constant, Some(input.to_owned()), None);
    }
    if let Some(path) = given.text("InputPath") {
        return made(Form::JsonPath, Some(path.to_owned()), None);
    }
    match given.0.get("InputTransformer") {
        Some(transformer) => {
            let paths = transformer.get("InputPathsMap").map(Value::to_string);
            let template = transformer["InputTemplate"].as_str().unwrap_or_default();
            made(Form::Template, paths, Some(template.to_owned()))
        }
        None => made(Form::Original, None, None),
    }
}

pub(super) fn target_arn(target: &Target) -> String {
    let text = |name: &str| match target.config.get(name) {
        Some(Parameter::Constant(Value::String(text))) => text.clone(),
        _ => String::new(),
    };
    match (target.kind, &target.destination) {
        (_, Some(destination)) => arn("api-destination", destination),
        (Kind::Http, _) => text("url"),
        (Kind::Rocketmq, _) => format!("arn:aws:sqs:{REGION}:{ACCOUNT}:{}", text("topic")),
        (Kind::Bus, _) => arn("event-bus", &text("bus")),
        (Kind::File | Kind::Stdout, _) => arn("target", &target.name),
    }
}

pub(super) fn shown(target: &Target) -> Value {
    let mut out = json!({"Id": target.name, "Arn": target_arn(target)});
    if let Some(Parameter::Constant(Value::String(group))) = target.config.get("group") {
        out["SqsParameters"] = json!({"MessageGroupId": group});
    }
    if let Some(Parameter::Made(made)) = target.config.get("body") {
        match (made.form, &made.value) {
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

pub(super) async fn remove(bridge: &Arc<Bridge>, input: &Input) -> Result<Value, Problem> {
    let remove = |rule: &mut Rule| {
        rule.targets.retain(|target| input.list("Ids").iter().all(|id| id != target.name.as_str()));
        Ok(())
    };
    bridge.change_rule(input.bus("EventBusName"), input.need("Rule")?, remove).await?;
    Ok(json!({"FailedEntryCount": 0, "FailedEntries": []}))
}
