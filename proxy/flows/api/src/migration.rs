//! Converts the records of flows that earlier releases have stored.
//!
//! Release 0.5.0 changed the default of `independentTables`. A record without the [`Defaults`] was
//! saved for the earlier one, so that is written into its definition when it is read. Release 0.5.0
//! runs the converted record in the same way.
//!
//! [`Record::plain_keys`] is absent for the state of release 0.4.0 and earlier. Such state cannot be
//! converted, because the text of a key selects its partition.

use api::{Error, Result};
use json::node::{Node, Value};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::record::Record;

/// The fields of a record that say for which defaults its definition was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Defaults {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    independent_tables: bool,
    /// Only release 0.5.0 reads it. Without it, that release lets equally named tables share a copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    separate_schemas: bool,
}

const INDEPENDENT_TABLES: &str = "independentTables";

impl Defaults {
    pub(crate) const CURRENT: Self = Self { independent_tables: true, separate_schemas: true };
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut record = Self::deserialize(deserializer)?;
        if !record.defaults.independent_tables
            && let Ok(mut flow) = Node::from_json(&record.definition)
            && depends_on_default(&flow)
            && let Value::Map(entries) = &mut flow.value
        {
            entries.retain(|(key, _)| key != INDEPENDENT_TABLES);
            entries
                .push((INDEPENDENT_TABLES.to_owned(), Node { value: Value::Bool(false), line: 0 }));
            record.definition = flow.to_json();
        }
        Ok(record)
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

/// Refuses a definition that lacks a setting which the conversion has added to `before`. The user's
/// file is then unchanged, and must not change how the flow writes its copies.
pub(crate) fn check_successor(name: &str, before: &Record, definition: &str) -> Result<()> {
    let parsed = [&before.definition, definition].map(Node::from_json);
    let [Ok(old), Ok(new)] = parsed else { return Ok(()) };

    let is_converted = !before.defaults.independent_tables
        && old.get(INDEPENDENT_TABLES).is_some_and(|node| node.value == Value::Bool(false));
    if is_converted && depends_on_default(&new) {
        return Err(Error::conflict(format!(
            "the flow `{name}` runs with `independentTables: false`, so all tables of its copy wait together; the \
             new definition lacks this setting, whose default is now `true`; add `independentTables: false` to the \
             flow to keep it, or `independentTables: true` to change it"
        )));
    }
    Ok(())
}

/// Whether a flow copies the tables of a database without saying whether they wait together.
fn depends_on_default(flow: &Node) -> bool {
    let kind = flow.get("source").and_then(|source| source.get("type")?.as_str());
    let Some(Node { value: Value::List(targets), .. }) = flow.get("targets") else { return false };
    let mut modes = targets.iter().filter_map(|target| target.get("config")?.get("mode"));

    matches!(kind, Some("postgres" | "mysql"))
        && modes.any(|mode| mode.to_json().contains("cdc"))
        && flow.get(INDEPENDENT_TABLES).is_none_or(|node| node.value == Value::Null)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OF_DATABASE: &str = r#"{"name":"f","source":{"type":"postgres","config":{"url":"u"}},"targets":[{"type":"mysql","config":{"mode":"cdc","table":"$.data.source.table"}}]}"#;
    const OF_TOPIC: &str = r#"{"name":"f","source":{"type":"rocketmq","config":{"topic":"t"}},"targets":[{"type":"mysql","config":{"mode":"cdc","table":"$.data.source.table"}}]}"#;

    /// A record with the fields that release 0.4.0 stored.
    fn stored(definition: &str) -> serde_json::Value {
        let identity = json!({"id": "00000000000000aa", "startedMs": 1, "homes": ["a"],
            "positionResets": 0, "stateResets": 0, "stateHomes": ["a"]});
        json!({"identity": identity, "revision": 3, "definition": definition, "paused": false,
            "layout": {"fingerprints": [], "partitions": 0}, "createdMs": 1, "modifiedMs": 1})
    }

    fn read(stored: serde_json::Value) -> Record {
        serde_json::from_value(stored).unwrap()
    }

    #[test]
    fn a_copy_of_release_0_4_gets_its_setting_and_refuses_a_file_without_it() {
        // A pause stores the converted record.
        let record = read(json!(read(stored(OF_DATABASE)).next()));
        let converted = OF_DATABASE.replace("]}", r#"],"independentTables":false}"#);
        assert_eq!(record.definition, converted);

        let refusal = check_successor("f", &record, OF_DATABASE).unwrap_err().message;
        assert!(refusal.contains("add `independentTables: false`"), "{refusal}");
        for accepted in [converted.replace("false", "true"), converted] {
            check_successor("f", &record, &accepted).unwrap();
        }
    }

    #[test]
    fn a_copy_of_release_0_4_from_a_topic_keeps_equally_named_tables_apart() {
        assert_eq!(read(stored(OF_TOPIC)).definition, OF_TOPIC);
    }

    #[test]
    fn a_definition_that_does_not_depend_on_the_defaults_is_unchanged() {
        for definition in [
            OF_DATABASE.replace("cdc", "insert"),
            OF_DATABASE.replace("]}", r#"],"independentTables":true}"#),
            OF_TOPIC.replace("$.data.source.table", "orders"),
            OF_TOPIC.replace(r#""t"}"#, r#""t","mergeSchemas":false}"#),
        ] {
            let record = read(stored(&definition));
            assert_eq!(record.definition, definition);
            check_successor("f", &record, OF_DATABASE).unwrap();
            check_successor("f", &record, OF_TOPIC).unwrap();
        }
    }

    #[test]
    fn a_record_of_release_0_5_is_stored_again_as_it_was() {
        for definition in [OF_DATABASE, OF_TOPIC] {
            let mut stored = stored(definition);
            stored["independentTables"] = true.into();
            stored["separateSchemas"] = true.into();

            let record = read(stored.clone());
            assert_eq!((record.defaults, record.others.len()), (Defaults::CURRENT, 0));
            assert_eq!(json!(record), stored);
        }
    }

    #[test]
    fn the_state_of_release_0_4_keeps_its_literal_keys() {
        let mut stored = stored(OF_TOPIC);
        assert!(read(stored.clone()).next().parse().unwrap().has_literal_keys);

        stored["plainKeys"] = true.into();
        assert!(!read(stored).next().parse().unwrap().has_literal_keys);
    }
}
