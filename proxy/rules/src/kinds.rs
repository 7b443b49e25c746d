//! The kinds of definitions of the event bridge, and the objects that each refers to.

use definitions::Definitions;
use definitions::keys::ARCHIVE;
use definitions::kind::{Kind, Outline, items};
use events::rule::topic_name;
use registry::Subject;
use serde_json::{Value, json};

pub const KINDS: [Kind; 7] = [
    Kind { name: "bus", list: Some("buses"), refers_to: &[], stored: buses, outline: bus },
    Kind {
        name: "destination",
        list: Some("destinations"),
        refers_to: &["connection"],
        stored: |definitions| definitions.sealed_values("destination"),
        outline: destination,
    },
    Kind {
        name: "schema",
        list: Some("schemas"),
        refers_to: &["bus"],
        stored: schemas,
        outline: |schema| Outline::of_bus(schema, "type"),
    },
    Kind {
        name: "rule",
        list: Some("rules"),
        refers_to: &["bus", "connection", "destination"],
        stored: |definitions| definitions.sealed_values("rule"),
        outline: rule,
    },
    Kind {
        name: "webhook",
        list: Some("webhooks"),
        refers_to: &["bus"],
        stored: |definitions| definitions.sealed_values("webhook"),
        outline: |source| Outline::of_bus(source, "name"),
    },
    // The event sources of Apache's API.
    Kind {
        name: "source",
        list: None,
        refers_to: &["bus"],
        stored: |definitions| definitions.sealed_values("source"),
        outline: |source| Outline::of_bus(source, "name"),
    },
    Kind {
        name: "archive",
        list: Some("archives"),
        refers_to: &["bus"],
        stored: |definitions| definitions.sealed_values(ARCHIVE),
        outline: archive,
    },
];

fn buses(definitions: &Definitions) -> Vec<Value> {
    let all = definitions.buses();
    all.iter().map(|bus| json!({"name": bus.name, "topic": bus.topic()})).collect()
}

fn schemas(definitions: &Definitions) -> Vec<Value> {
    let registry = definitions.registry();
    let types = registry.subjects().filter_map(Subject::event_type);
    types.map(|(bus, kind)| json!({"bus": bus, "type": kind})).collect()
}

fn bus(bus: &Value) -> Outline {
    let mut outline = Outline::named(api::Kind::Bus, bus);
    outline.add_topics_and_groups(bus);
    if bus["topic"].is_null() {
        outline.add("topic", &json!(bus["name"].as_str().map(topic_name)));
    }
    outline
}

fn destination(destination: &Value) -> Outline {
    let mut outline = Outline::named(api::Kind::Destination, destination);
    outline.add("connection", &destination["connection"]);
    outline
}

fn rule(rule: &Value) -> Outline {
    let mut outline = Outline::of_bus(rule, "name").with_owner(api::Kind::Rule);
    items(&rule["targets"]).iter().for_each(|target| outline.add_endpoint(target));
    outline.add_topics_and_groups(rule);
    outline
}

fn archive(archive: &Value) -> Outline {
    let name = archive["name"].as_str().unwrap_or_default();
    let mut outline = Outline::of_bus(archive, "name").with_name(name);
    outline.add_topics_and_groups(archive);
    outline
}
