//! The permissions that routes of the event bridge require.

use api::{Action, Kind, Need, Needs, PUBLISH, Permission, READ, SAVE, SUBSCRIBE, UPDATE};
use connector::Connector;
use remoting::http::Request;
use serde_json::Value;

use super::handler::is_amazon_put;

/// A webhook source publishes to its bus, so saving one requires both changing the bus and publishing.
pub(super) const SAVE_WEBHOOK: Permission =
    Permission::All(&[(Kind::Bus, UPDATE), (Kind::Bus, PUBLISH)]);

pub(super) fn of_webhook(bus: &str) -> Vec<Need> {
    Vec::from([UPDATE, PUBLISH].map(|any| (Kind::Bus, bus.to_owned(), any)))
}

/// An archive reads its bus. The bus of an existing archive cannot be changed, so these also cover the stored archive.
pub(super) fn of_archive(bus: &str) -> Vec<Need> {
    Vec::from([UPDATE, SUBSCRIBE].map(|any| (Kind::Bus, bus.to_owned(), any)))
}

pub(super) fn save_bus() -> Permission {
    Permission::computed("Create or Update on Bus:{bus}, and Pub and Sub on its topic", |request| {
        Some(of_bus(request.param("bus"), &read(request)?))
    })
}

/// A bus gives access to its topic, so saving a bus also requires reading and writing that topic.
pub(super) fn of_bus(name: &str, body: &Value) -> Vec<Need> {
    let topic =
        body["topic"].as_str().map_or_else(|| events::rule::topic_name(name), str::to_owned);
    let of_topic = |any| (Kind::Topic, topic.clone(), any);
    vec![(Kind::Bus, name.to_owned(), SAVE), of_topic(PUBLISH), of_topic(SUBSCRIBE)]
}

pub(super) fn save_rule(table: &'static [Connector]) -> Permission {
    let description =
        "Create or Update on Rule:{bus}/{rule}, Sub on Bus:{bus}, and Pub on each target";
    Permission::computed(description, move |request| {
        of_rule(table, request.param("bus"), request.param("rule"), &read(request)?)
    })
}

/// A rule reads its bus and writes to its targets, so saving a rule also requires both.
pub(super) fn of_rule(table: &[Connector], bus: &str, name: &str, body: &Value) -> Needs {
    let own =
        vec![(Kind::Rule, format!("{bus}/{name}"), SAVE), (Kind::Bus, bus.to_owned(), SUBSCRIBE)];
    Some([own, of_targets(table, list(&body["targets"]))?].concat())
}

pub(super) fn save_target(table: &'static [Connector]) -> Permission {
    let description = "Update on Rule:{bus}/{rule}, Sub on Bus:{bus}, and Pub on the target";
    Permission::computed(description, move |request| {
        let own = vec![on_rule(request, UPDATE), on_bus(request, SUBSCRIBE)];
        Some([own, of_targets(table, &[read(request)?])?].concat())
    })
}

pub(super) fn save_destination() -> Permission {
    let description = "Create or Update on Destination:{destination}, and Pub on its connection";
    Permission::computed(description, |request| {
        Some(of_destination(request.param("destination"), &read(request)?))
    })
}

/// Saving an API destination also requires the use of its connection.
pub(super) fn of_destination(name: &str, body: &Value) -> Vec<Need> {
    let own = (Kind::Destination, name.to_owned(), SAVE);
    [own].into_iter().chain(used(body, "connection", Kind::Connection)).collect()
}

/// A preview shows the events of the bus, and the URLs and parameters that the targets refer to.
pub(super) fn preview() -> Permission {
    let description =
        "Sub or Get on Bus:{bus}, and Pub on the destinations and connections of the rule";
    Permission::computed(description, |request| {
        let body = read(request)?;
        let mut needs = vec![on_bus(request, READ)];
        for target in list(&body["rule"]["targets"]) {
            // A target that is written as an array has no named fields to check.
            target.as_object()?;
            needs.extend(used(target, "destination", Kind::Destination));
            needs.extend(used(target, "connection", Kind::Connection));
        }
        body.is_object().then_some(needs)
    })
}

/// Amazon's `PutEvents` requires publishing on each bus. Its other operations require a super user.
pub(super) fn amazon_operation() -> Permission {
    Permission::computed("depends on the operation", of_amazon)
}

fn on_bus(request: &Request, any: &'static [Action]) -> Need {
    (Kind::Bus, request.param("bus").to_owned(), any)
}

fn on_rule(request: &Request, any: &'static [Action]) -> Need {
    (Kind::Rule, format!("{}/{}", request.param("bus"), request.param("rule")), any)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The permissions for writing to the targets, as their connectors define them.
fn of_targets(table: &[Connector], targets: &[Value]) -> Option<Vec<Need>> {
    let needs = targets.iter().map(|target| connector::permissions(table, target));
    Some(needs.collect::<Option<Vec<_>>>()?.concat())
}

fn used(target: &Value, field: &str, kind: Kind) -> Option<Need> {
    target[field].as_str().map(|name| (kind, name.to_owned(), PUBLISH))
}

/// Parses the body as the handlers do. A body that cannot be parsed cannot be checked, so it requires a super user.
fn read(request: &Request) -> Option<Value> {
    if request.body.is_empty() {
        Some(Value::Null)
    } else {
        definitions::request::body(request).ok()
    }
}

fn of_amazon(request: &Request) -> Option<Vec<Need>> {
    if !is_amazon_put(request) {
        return None;
    }
    let body: Value = serde_json::from_slice(&request.body).ok()?;
    let bus = |entry: &Value| {
        let name = entry["EventBusName"].as_str().filter(|name| !name.is_empty());
        let name = name.map_or(events::rule::DEFAULT_BUS, crate::api::amazon::input::last);
        (Kind::Bus, name.to_owned(), PUBLISH)
    };
    Some(body["Entries"].as_array().map(|all| all.iter().map(bus).collect()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use connector::CONNECTORS;
    use remoting::http::{HeaderMap, Method};

    use super::*;

    fn needs(permission: &Permission, path: &str, body: &str) -> String {
        let Permission::Computed(_, compute) = permission else { panic!("{permission:?}") };
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-target", "AWSEvents.PutEvents".parse().unwrap());
        let request = Request {
            method: Method::POST,
            path: path.to_owned(),
            params: vec![("bus".into(), "b".into()), ("rule".into(), "r".into())],
            query: Vec::new(),
            headers,
            peer: ([127, 0, 0, 1], 1).into(),
            local: ([127, 0, 0, 1], 1).into(),
            body: body.to_owned().into(),
        };
        let Some(needs) = compute(&request) else { return "everything".to_owned() };
        let one = |(kind, name, any): &Need| {
            let any: Vec<&str> = any.iter().map(|action| action.name()).collect();
            format!("{}={}", auth::Named { kind: *kind, name }, any.join("|"))
        };
        needs.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_target_with_an_unknown_destination_requires_a_super_user() {
        for target in [
            r#"["t", "http", {"url": "http://x"}, "crm"]"#,
            r#"{"type": {"rocketmq": null}, "config": {"topic": "t"}}"#,
            r#"{"type": "rocketmq", "config": {"topic": {"form": "CONSTANT", "value": "t"}}}"#,
            r#"{"type": "file", "config": {"path": "a"}}"#,
        ] {
            let body = format!(r#"{{"targets": [{target}]}}"#);
            assert_eq!(needs(&save_rule(CONNECTORS), "", &body), "everything", "{target}");
        }
    }

    #[test]
    fn each_route_requires_the_permissions_of_all_that_it_uses() {
        let targets = r#"{"targets": [
            {"type": "http", "connection": "crm"},
            {"type": "rocketmq", "config": {"topic": "t"}},
            {"type": "bus", "config": {"bus": "c"}}
        ]}"#;
        let of_rule = "Rule:b/r=Create|Update Bus:b=Sub Connection:crm=Pub Topic:t=Pub Bus:c=Pub";
        let target = r#"{"type": "http", "destination": "d"}"#;
        let draft = format!(r#"{{"rule": {{"targets": [{target}]}}}}"#);
        let entries = r#"{"Entries": [{"EventBusName": "arn:aws:events:r:1:event-bus/b"}, {}]}"#;
        for (permission, path, body, expected) in [
            (save_rule(CONNECTORS), "", targets, of_rule),
            (save_rule(CONNECTORS), "", "{", "everything"),
            (save_target(CONNECTORS), "", target, "Rule:b/r=Update Bus:b=Sub Destination:d=Pub"),
            (save_bus(), "", r#"{"topic": "t"}"#, "Bus:b=Create|Update Topic:t=Pub Topic:t=Sub"),
            (preview(), "", &draft, "Bus:b=Sub|Get Destination:d=Pub"),
            (preview(), "", r#"[{"targets": []}]"#, "everything"),
            (amazon_operation(), "/", entries, "Bus:b=Pub Bus:default=Pub"),
        ] {
            assert_eq!(needs(&permission, path, body), expected, "{permission:?} {body}");
        }
    }
}
