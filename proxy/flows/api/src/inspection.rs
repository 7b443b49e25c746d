//! Describes the stored flows for the plans of administrative changes.

use std::collections::BTreeSet;

use admin::Error;
use admin::inspector::{Inspector, StateUser, TopicUser};
use admin::stored::{Definitions, Stored};
use definitions::kind::{endpoint_uses, items, names_topic};
use flow_runner::names;
use protocol::naming::Name;
use serde_json::Value;

use crate::record::{KIND, Record};

#[derive(Debug)]
pub(crate) struct Inspection;

impl Inspector for Inspection {
    fn state_users(&self, stored: &Definitions, topics: &[&str]) -> Result<Vec<StateUser>, Error> {
        let flows = stored.of_kind::<Record>(KIND)?;
        let mut users = Vec::new();
        for &topic in topics {
            if let Some(flow) = flows.iter().find(|flow| has_state_in(&flow.record, topic)) {
                users.push(StateUser {
                    topic: topic.to_owned(),
                    kind: KIND,
                    name: flow.name.clone(),
                });
            }
        }
        Ok(users)
    }

    fn readers(
        &self,
        stored: &Definitions,
        topic: &str,
        buses: &BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        let mut readers = Vec::new();
        for Stored::<Record> { name, record, .. } in stored.of_kind(KIND)? {
            if may_read(&record, topic, buses) {
                readers.push(format!("the flow `{name}`"));
            }
        }
        Ok(readers)
    }

    fn topic_users(
        &self,
        stored: &Definitions,
        topic: &str,
        buses: &BTreeSet<String>,
    ) -> Result<Vec<TopicUser>, Error> {
        let mut users = Vec::new();
        for Stored::<Record> { name, record, .. } in stored.of_kind(KIND)? {
            if uses(&record, topic, buses) {
                let title = format!("the flow `{name}`");
                users.push(TopicUser { title, resource: Some((api::Kind::Flow, name)) });
            }
        }
        Ok(users)
    }
}

/// Whether the source, a target or a lookup of a flow names a topic or one of its buses.
fn uses(flow: &Record, topic: &str, buses: &BTreeSet<String>) -> bool {
    let definition: Value = serde_json::from_str(&flow.definition).unwrap_or_default();
    let mut endpoints = items(&definition["targets"]).iter().chain([&definition["source"]]);
    let steps = items(&definition["steps"]);
    endpoints.any(|endpoint| endpoint_uses(endpoint, topic, buses))
        || steps.iter().any(|step| names_topic(&step["lookup"]["topic"], topic))
}

/// The names of these topics end with that of a broker group.
fn has_state_in(flow: &Record, topic: &str) -> bool {
    topic.starts_with(&names::checkpoint_topic(""))
        || topic.starts_with(&names::state_topic(&flow.identity, ""))
}

/// Whether the source of a flow names a topic or one of its buses. The definition is not compiled, because its secrets
/// are sealed.
fn may_read(flow: &Record, topic: &str, buses: &BTreeSet<String>) -> bool {
    let definition: Value = serde_json::from_str(&flow.definition).unwrap_or_default();
    let is_read = |name: &str| stands_for(name, &flow.bus_topics, topic) || buses.contains(name);
    mentions(&definition["source"]["config"], &is_read)
}

/// Whether a name in a flow means this topic. [`Record::bus_topics`] decides between two.
fn stands_for(written: &str, bus_topics: &[String], topic: &str) -> bool {
    let Ok(name) = Name::topic(written) else { return false };
    let of_bus = name.bus_topic().filter(|of_bus| bus_topics.contains(of_bus));
    of_bus.as_deref().unwrap_or_else(|| name.stored()) == topic
}

fn mentions(value: &Value, is_name: &dyn Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => is_name(text),
        Value::Array(items) => items.iter().any(|it| mentions(it, is_name)),
        Value::Object(fields) => fields.values().any(|it| mentions(it, is_name)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn flow(config: &Value) -> Record {
        let identity = json!({"id": "00000000000000aa", "startedMs": 1, "homes": ["a"],
            "positionResets": 0, "stateResets": 2, "stateHomes": ["a"]});
        let definition = json!({"source": {"config": config}}).to_string();
        let stored = json!({"identity": identity, "revision": 3, "definition": definition, "paused": false,
            "layout": {"fingerprints": [], "partitions": 0}, "createdMs": 1, "modifiedMs": 1});
        serde_json::from_value(stored).unwrap()
    }

    #[test]
    fn a_flow_uses_the_topics_of_checkpoints_and_of_its_current_state() {
        let flow = flow(&json!({}));
        for (topic, is_used) in [
            ("FLOW_TASKS_b", true),
            ("FLOW_STATE_00000000000000aa_2_b", true),
            ("FLOW_STATE_00000000000000aa_1_b", false),
            ("orders", false),
        ] {
            assert_eq!(has_state_in(&flow, topic), is_used, "{topic}");
        }
    }

    #[test]
    fn a_flow_reads_a_topic_by_its_name_or_through_a_bus() {
        let buses = BTreeSet::from(["shop".to_owned()]);
        for (config, is_read) in [
            (json!({"topic": ["other", "orders"]}), true),
            (json!({"bus": "shop"}), true),
            (json!({"topic": "other"}), false),
        ] {
            assert_eq!(may_read(&flow(&config), "orders", &buses), is_read, "{config}");
        }
    }
}
