//! The permissions that saving or trying a definition requires.
//!
//! Permissions are computed before the caller is authenticated, and compiling a definition runs its functions. They are
//! therefore derived from the text of the definition, and [`verify`] compares them with the compiled plan afterwards.
//! Names keep their spelling, because only the API's gate can find the topic for which a Kafka name stands.

use api::{Need, Result};
use auth::Action::{Create, Pub, Sub, Update};
use auth::{Action, Kind};
use connector::{Connector, REGISTRY_CONNECTION};
use flow::{Definition, Node, Plan, SourceKind};
use serde_json::{Value, json};

use crate::problem::invalid_field;

const SAVE: &[Action] = &[Create, Update];
const READ: &[Action] = &[Sub];
/// The permission to use a connection.
const USE: &[Action] = &[Pub];

/// Returns the permissions for a definition, or `None` if only super users may save it.
pub(crate) fn of_definition(table: &[Connector], definition: &Definition) -> Option<Vec<Need>> {
    let name = &definition.name;
    let flow = definition.node().to_serde();
    let named = |kind: Kind, value: &Value, any: &'static [Action]| -> Vec<Need> {
        let names = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
        names.iter().filter_map(text).map(|name| (kind, name, any)).collect()
    };
    let mut needs = vec![(Kind::Flow, name.clone(), SAVE)];
    needs.extend(function_field(definition).map(|_| (Kind::Function, name.clone(), SAVE)));
    let source = &flow["source"];
    // The topics and groups of an outside source belong to its own server.
    if matches!(source["type"].as_str(), Some("rocketmq" | "bus")) {
        needs.extend(named(Kind::Topic, &source["config"]["topic"], READ));
        needs.extend(named(Kind::Bus, &source["config"]["bus"], READ));
        let group = text(&source["config"]["group"]);
        needs.extend(group.map(|group| (Kind::Group, group, READ)));
    }
    needs.extend(named(Kind::Connection, &source["connection"], USE));
    needs.extend(named(Kind::Connection, &source["config"][REGISTRY_CONNECTION], USE));
    for step in flow["steps"].as_array().into_iter().flatten() {
        needs.extend(step["encode"]["subject"].as_str().and_then(connector::subject_permission));
        needs.extend(named(Kind::Topic, &step["lookup"]["topic"], READ));
        needs.extend(named(Kind::Connection, &step["call"]["connection"], USE));
    }
    for target in flow["targets"].as_array().into_iter().flatten() {
        needs.extend(connector::permissions(table, &as_in_rules(target))?);
    }
    Some(needs)
}

/// YAML may give a name such as `2026` as a number.
fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string))
}

/// Marks the parameters of a target that contain paths as computed, so that they are not mistaken for names.
fn as_in_rules(target: &Value) -> Value {
    let mut target = target.clone();
    let config = target.get_mut("config").and_then(Value::as_object_mut);
    for value in config.into_iter().flat_map(|config| config.values_mut()) {
        if value.as_str().is_some_and(|text| text.starts_with('$') || text.contains("${")) {
            *value = json!({"form": "JSONPATH", "value": "$"});
        }
    }
    target
}

/// The first field of a definition that contains JavaScript or SQL.
pub(crate) fn function_field(definition: &Definition) -> Option<String> {
    let flow::Value::List(steps) = &definition.node().get("steps")?.value else { return None };
    let field_of = |step: &Node| {
        let has =
            |field: &&str| field.split('.').try_fold(step, |node, key| node.get(key)).is_some();
        ["js", "state.js", "window.select"].into_iter().find(has)
    };
    steps.iter().enumerate().find_map(|(at, step)| Some(format!("steps[{at}].{}", field_of(step)?)))
}

/// Refuses a plan that uses a resource which [`of_definition`] did not see, and which was therefore not checked.
pub(crate) fn verify(table: &[Connector], definition: &Definition, plan: &Plan) -> Result<()> {
    let Some(checked) = of_definition(table, definition) else { return Ok(()) };
    if of_plan(table, plan).is_some_and(|needs| needs.iter().all(|it| checked.contains(it))) {
        return Ok(());
    }
    let reason = "the permissions for this flow cannot be determined; write the names of its topics, buses, groups \
                  and connections as plain strings";
    Err(invalid_field(definition, "source", reason))
}

fn of_plan(table: &[Connector], plan: &Plan) -> Option<Vec<Need>> {
    let source = plan.source();
    let kind = if source.kind == SourceKind::Bus { Kind::Bus } else { Kind::Topic };
    let mut needs: Vec<Need> = source.spellings.iter().map(|it| (kind, it.clone(), READ)).collect();
    needs.extend(source.group.as_ref().map(|group| (Kind::Group, group.to_string(), READ)));
    needs.extend(plan.lookup_topics().into_iter().map(|it| (Kind::Topic, it.to_string(), READ)));
    needs.extend(plan.encodings().filter_map(|it| connector::subject_permission(&it.subject)));
    if let Some(name) = source.outside.as_ref().and_then(|it| it.config.get(REGISTRY_CONNECTION)) {
        needs.push((Kind::Connection, name.constant()?.into(), USE));
    }
    let calls = plan.calls();
    let used = calls.iter().filter_map(|call| call.connection).chain(source.connection.as_deref());
    needs.extend(used.map(|name| (Kind::Connection, name.to_owned(), USE)));
    needs.extend(plan.uses_functions().then(|| (Kind::Function, plan.name().to_owned(), SAVE)));
    for target in plan.targets() {
        needs.extend(connector::permissions(table, &json!(target.target))?);
    }
    Some(needs)
}

#[cfg(test)]
mod tests {
    use connector::CONNECTORS;

    use super::*;

    /// The permissions of a flow from the topic `in` to the topic `out`, with some fields replaced.
    fn needs(fields: &Value) -> String {
        let mut flow = json!({"name": "f", "source": {"type": "rocketmq", "config": {"topic": "in"}},
            "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out", "keys": "$.id"}}]});
        flow.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let definition = Definition::from_json(&flow.to_string()).unwrap();
        verify(CONNECTORS, &definition, &Plan::compile(&definition).unwrap()).unwrap();
        let Some(needs) = of_definition(CONNECTORS, &definition) else { return "super".to_owned() };
        let show = |(kind, name, any): &Need| {
            format!("{}={}", auth::Named { kind: *kind, name }, any[0].name())
        };
        needs[1..].iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_definition_needs_the_permissions_for_everything_that_it_uses() {
        let remote = json!({"type": "rocketmq", "connection": "far",
            "config": {"nameserver": "ns:9876", "topic": ["a", "b"], "group": "g"}});
        let lookup =
            json!({"lookup": {"topic": "users", "key": "$.data.id", "into": "$.data.user"}});
        let call =
            json!({"call": {"url": "http://crm/x", "connection": "crm", "into": "$.data.x"}});
        let select = json!({"window": {"size": "1m", "columns": {"a": "$.data.a"}, "select": "SELECT a FROM events"}});
        let with_function = "Function:f=Create Topic:in=Sub Topic:out=Pub";
        let to = |config: Value| json!({"targets": [{"name": "t", "type": "rocketmq", "config": config}]});
        for (fields, expected) in [
            (json!({}), "Topic:in=Sub Topic:out=Pub"),
            (
                json!({"source": {"type": "rocketmq", "config": {"topic": "a.t", "group": "a.g"}}}),
                "Topic:a.t=Sub Group:a.g=Sub Topic:out=Pub",
            ),
            (json!({"source": {"type": "bus", "config": {"bus": "b"}}}), "Bus:b=Sub Topic:out=Pub"),
            (
                json!({"source": {"type": "kafka", "connection": "k", "config": {"topic": "t"}}}),
                "Connection:k=Pub Topic:out=Pub",
            ),
            (
                json!({ "source": remote }),
                "Topic:a=Sub Topic:b=Sub Group:g=Sub Connection:far=Pub Topic:out=Pub",
            ),
            (
                json!({"steps": [lookup, call]}),
                "Topic:in=Sub Topic:users=Sub Connection:crm=Pub Topic:out=Pub",
            ),
            (json!({"steps": [{"js": "export default e => e"}]}), with_function),
            (json!({ "steps": [select] }), with_function),
            (to(json!({"topic": "$.data.topic"})), "super"),
            (to(json!({"topic": "out-${$.data.kind}"})), "super"),
            (json!({"targets": [{"name": "t", "type": "stdout"}]}), "super"),
        ] {
            assert_eq!(needs(&fields), expected, "{fields}");
        }
    }
}
