//! The contract through which each kind of definition says what it refers to.

use std::collections::BTreeSet;

use api_types::dependents::Id;
use connector::REGISTRY_CONNECTION;
use events::rule::DEFAULT_BUS;
use protocol::naming::{Name, stored_part};
use registry::name::{self, Place};
use serde_json::{Value, json};

use crate::store::Definitions;

/// One kind of definition. The crate that owns the kind has its row, and the proxy passes all rows to
/// [`Definitions::new`].
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    pub name: &'static str,
    /// Its list in a manifest, if it has one.
    pub list: Option<&'static str>,
    /// The kinds of definitions to which it can refer. A deletion of another kind does not read this one.
    pub refers_to: &'static [&'static str],
    /// All stored definitions, in the form of the entries of a manifest. Their secrets may be sealed or missing.
    pub stored: fn(&Definitions) -> Vec<Value>,
    /// It also gets entries that have not been validated, and must accept any value.
    pub outline: fn(&Value) -> Outline,
}

/// The name of a definition, and the objects that it refers to.
#[derive(Debug)]
pub struct Outline {
    pub(crate) name: String,
    /// The resource whose permissions decide who may see the definition.
    pub(crate) owner: (api::Kind, String),
    pub(crate) references: BTreeSet<Id>,
}

impl Outline {
    /// A definition with a field `name`, and with permissions of its own.
    pub fn named(owner: api::Kind, definition: &Value) -> Self {
        let name = names(&definition["name"]).next().unwrap_or_default();
        Self { owner: (owner, name.clone()), name, references: BTreeSet::new() }
    }

    /// A definition of a bus, with the name `BUS/NAME` and the permissions of the bus. `field` has its own name.
    pub fn of_bus(definition: &Value, field: &str) -> Self {
        let bus = definition["bus"].as_str().unwrap_or(DEFAULT_BUS);
        Self {
            name: format!("{bus}/{}", names(&definition[field]).next().unwrap_or_default()),
            owner: (api::Kind::Bus, bus.to_owned()),
            references: BTreeSet::from([Id::new("bus", bus)]),
        }
    }

    /// Replaces the name, for a definition of a bus whose name is unique among all buses.
    pub fn with_name(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    /// Gives a definition of a bus permissions of its own.
    pub fn with_owner(self, owner: api::Kind) -> Self {
        Self { owner: (owner, self.name.clone()), ..self }
    }

    /// Adds the definitions of a kind that a field names.
    pub fn add(&mut self, kind: &str, field: &Value) {
        self.references.extend(names(field).map(|name| Id::new(kind, name)));
    }

    /// Adds the connections, the API destination and the bus of a target or a source, and a pattern for the topics of
    /// this cluster that a target chooses for each event.
    pub fn add_endpoint(&mut self, endpoint: &Value) {
        self.add("connection", &endpoint["connection"]);
        self.add("connection", &endpoint["config"][REGISTRY_CONNECTION]);
        self.add("destination", &endpoint["destination"]);
        if endpoint["type"] == "bus" {
            self.add("bus", &endpoint["config"]["bus"]);
        }
        if endpoint["type"] == "rocketmq"
            && endpoint["config"]["nameserver"].is_null()
            && let Some(pattern) = computed_names(&endpoint["config"]["topic"])
        {
            // A Kafka name can also stand for the topic of a bus.
            self.add("topic", &json!([stored_part(&pattern), pattern.replace('.', "|")]));
        }
    }

    /// Adds a subject, which can also be the schema of an event type.
    pub fn add_subject(&mut self, field: &Value) {
        for subject in names(field).map(|written| name::canonical(&written)) {
            if let Place::Type { bus, kind } = Place::of(&subject) {
                self.references.insert(Id::new("schema", format!("{bus}/{kind}")));
            }
            self.references.insert(Id::new("subject", subject));
        }
    }

    /// Adds the values of all fields `topic` and `group` at any depth, under each name that they may be stored with.
    /// Only pruning follows these references, and there a needless one is harmless while a missed one loses messages.
    pub fn add_topics_and_groups(&mut self, value: &Value) {
        for written in names(&value["topic"]) {
            let parsed = Name::topic(&written).ok();
            let of_bus = parsed.as_ref().and_then(Name::bus_topic);
            let stored = parsed.map_or(written, Name::into_stored);
            self.references
                .extend(of_bus.into_iter().chain([stored]).map(|it| Id::new("topic", it)));
        }
        for written in names(&value["group"]) {
            let stored = Name::group(&written).map_or(written, Name::into_stored);
            self.references.insert(Id::new("group", stored));
        }

        let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
        fields.chain(items(value)).for_each(|inner| self.add_topics_and_groups(inner));
    }
}

/// Whether a source or a target names this topic of this cluster, or one of its `buses`. Unlike an [`Outline`], it
/// ignores the topics of other systems and computed names.
pub fn endpoint_uses(endpoint: &Value, topic: &str, buses: &BTreeSet<String>) -> bool {
    let config = &endpoint["config"];
    match endpoint["type"].as_str() {
        Some("bus") => names(&config["bus"]).any(|bus| buses.contains(&bus)),
        Some("rocketmq") => config["nameserver"].is_null() && names_topic(&config["topic"], topic),
        _ => false,
    }
}

/// Whether a field has a name that can stand for this stored topic.
pub fn names_topic(field: &Value, topic: &str) -> bool {
    let mut parsed = names(field).filter_map(|written| Name::topic(&written).ok());
    parsed.any(|name| name.stored() == topic || name.bus_topic().as_deref() == Some(topic))
}

/// The items of a list; none for another value.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A source can have a list of names, a target can have a constant, and YAML reads some names as numbers.
fn names(field: &Value) -> impl Iterator<Item = String> {
    let constant = (field["form"] == "CONSTANT").then(|| &field["value"]);
    items(field).iter().chain([field]).chain(constant).filter_map(|name| match name {
        Value::String(name) => Some(name.clone()),
        Value::Number(name) => Some(name.to_string()),
        _ => None,
    })
}

/// A pattern for all names that a parameter can compute, or `None` for a constant. A stored parameter has its text in
/// the field `written`.
fn computed_names(field: &Value) -> Option<String> {
    let written: Option<String> =
        field["written"].as_str().and_then(|text| serde_json::from_str(text).ok());
    let Some(text) = written.as_deref().or_else(|| field.as_str()) else {
        return (field.is_object() && field["form"] != "CONSTANT").then(|| "*".to_owned());
    };

    let (prefix, rest) = text.split_once('$')?;
    let suffix = rest.rsplit_once("}}").map_or("", |(_, suffix)| suffix);
    Some(format!("{prefix}*{suffix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references(add: fn(&mut Outline, &Value), value: &Value) -> String {
        let mut outline = Outline::named(api::Kind::Flow, &Value::Null);
        add(&mut outline, value);
        let all = outline.references.iter().map(|id| format!("{}:{}", id.kind, id.name));
        Vec::from_iter(all).join(" ")
    }

    #[test]
    fn a_topic_or_group_is_in_use_under_its_kafka_name_too() {
        let source = json!({"from": {"topic": ["a.t"], "group": "a.g"}});
        let found = references(Outline::add_topics_and_groups, &source);
        assert_eq!(found, "group:a%g topic:a%t topic:a|t");
    }

    #[test]
    fn an_endpoint_uses_only_the_topics_that_it_names_in_this_cluster() {
        let buses = BTreeSet::from(["shop".to_owned()]);
        for (kind, config, is_used) in [
            ("rocketmq", json!({"topic": ["other", "a.t"]}), true),
            ("rocketmq", json!({"topic": {"form": "CONSTANT", "value": "a%t"}}), true),
            ("bus", json!({"bus": "shop"}), true),
            ("bus", json!({"bus": "other"}), false),
            ("rocketmq", json!({"topic": "$.data.topic"}), false),
            ("rocketmq", json!({"topic": "a.t", "nameserver": "other:9876"}), false),
            ("kafka", json!({"topic": "a.t"}), false),
        ] {
            let endpoint = json!({"type": kind, "config": config});
            assert_eq!(endpoint_uses(&endpoint, "a%t", &buses), is_used, "{endpoint}");
        }
    }

    #[test]
    fn a_target_uses_all_topics_that_it_can_compute() {
        for (config, expected) in [
            (json!({"topic": "a"}), ""),
            (json!({"topic": {"form": "CONSTANT", "value": "a"}}), ""),
            (json!({"topic": "$.data.topic"}), "topic:*"),
            (json!({"topic": {"form": "JSONPATH", "value": "$.id"}}), "topic:*"),
            (json!({"topic": "a.${{ $.x }}-${{ $.y }}-b"}), "topic:a%*-b topic:a|*-b"),
            (json!({"topic": {"form": "TEMPLATE", "written": "\"a-${{ $.x }}\""}}), "topic:a-*"),
            (json!({"topic": "$.data.topic", "nameserver": "other:9876"}), ""),
        ] {
            let target = json!({"type": "rocketmq", "config": config});
            assert_eq!(references(Outline::add_endpoint, &target), expected, "{target}");
        }
    }

    #[test]
    fn only_the_fields_of_an_endpoint_name_its_definitions() {
        let constant = json!({"form": "CONSTANT", "value": "b"});
        for (endpoint, expected) in [
            (json!({"type": "bus", "config": {"bus": ["a", 7]}}), "bus:7 bus:a"),
            (json!({"type": "bus", "config": {"bus": constant}}), "bus:b"),
            (
                json!({"type": "http", "destination": "d", "config": {"body": {"bus": "b"}}}),
                "destination:d",
            ),
            (
                json!({"connection": "a", "config": {"registryConnection": "b"}}),
                "connection:a connection:b",
            ),
            (json!(["connection"]), ""),
        ] {
            assert_eq!(references(Outline::add_endpoint, &endpoint), expected, "{endpoint}");
        }
    }
}
