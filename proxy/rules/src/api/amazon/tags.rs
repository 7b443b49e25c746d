//! Amazon's tags, which are stored as the labels of buses and rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Error, Result};
use definitions::IfExists;
use events::rule::{Bus, DEFAULT_BUS, Rule};
use serde_json::{Value, json};

use super::input::Input;
use crate::bridge::Bridge;
use crate::control::waiting::IfWaiting;

type Labels = BTreeMap<String, String>;

/// A resource that can have tags.
#[expect(clippy::large_enum_variant, reason = "it lives for one request")]
enum Resource {
    Bus(Bus),
    Rule(Rule),
}

/// Looks up the resource of an ARN that ends in `:event-bus/BUS`, `:rule/RULE` or `:rule/BUS/RULE`.
fn find(bridge: &Bridge, arn: &str) -> Result<Resource> {
    let resource = arn.splitn(6, ':').nth(5).unwrap_or_default();
    match resource.split('/').collect::<Vec<_>>()[..] {
        ["event-bus", bus] => bridge.definitions.bus(bus).map(Resource::Bus),
        ["rule", rule] => bridge
            .configuration
            .rule(DEFAULT_BUS, rule)
            .map(|compiled| Resource::Rule(compiled.rule.clone())),
        ["rule", bus, rule] => bridge
            .configuration
            .rule(bus, rule)
            .map(|compiled| Resource::Rule(compiled.rule.clone())),
        _ => Err(Error::invalid(format!("`{arn}` is not the ARN of a rule or an event bus"))),
    }
}

/// The tags in a request.
pub(super) fn given(input: &Input) -> Result<Labels> {
    let one = |tag: &Value| {
        let value = tag["Value"].as_str().unwrap_or_default().to_owned();
        tag["Key"].as_str().map(|key| (key.to_owned(), value))
    };
    let tags: Option<Labels> = input.list("Tags").iter().map(one).collect();
    match tags {
        Some(tags) if tags.len() == input.list("Tags").len() => Ok(tags),
        Some(_) => Err(Error::invalid("`Tags` must not contain the same `Key` twice")),
        None => Err(Error::invalid("each entry of `Tags` must have a `Key` and a `Value`")),
    }
}

pub(super) async fn serve(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value> {
    let tagged = find(bridge, input.need("ResourceARN")?)?;
    if operation == "ListTagsForResource" {
        let (Resource::Bus(Bus { labels, .. }) | Resource::Rule(Rule { labels, .. })) = &tagged;
        let tags = labels.iter().map(|(key, value)| json!({"Key": key, "Value": value}));
        return Ok(json!({"Tags": tags.collect::<Vec<_>>()}));
    }
    let change = |labels: &mut Labels| {
        match operation {
            "TagResource" => labels.extend(given(input)?),
            _ => labels
                .retain(|key, _| input.list("TagKeys").iter().all(|gone| gone != key.as_str())),
        }
        Ok(())
    };
    match tagged {
        Resource::Bus(mut bus) => {
            change(&mut bus.labels)?;
            bridge.control.save_bus(bus, IfExists::Replace).await.map(|_| json!({}))
        }
        Resource::Rule(Rule { bus, name, .. }) => {
            let changed = bridge
                .control
                .change_rule(&bus, &name, IfWaiting::Refuse, |rule| change(&mut rule.labels))
                .await;
            changed.map(|_| json!({}))
        }
    }
}
