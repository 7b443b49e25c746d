//! Converts the records of flows that earlier releases have stored.
//!
//! Release 0.5.0 changed the defaults of `independentTables` and `mergeSchemas`. A record without
//! the [`Defaults`] was saved for the earlier ones, so they are written into its definition when it
//! is read. Release 0.5.0 runs the converted record in the same way.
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    separate_schemas: bool,
}

/// A setting whose default has changed.
struct Setting {
    name: &'static str,
    earlier_default: bool,
    /// The keys that lead to the mapping with the setting.
    parent: &'static [&'static str],
    /// The place and the effect of the earlier default, for an error message.
    place: &'static str,
    effect: &'static str,
    matters: fn(&Node) -> bool,
}

const INDEPENDENT_TABLES: Setting = Setting {
    name: "independentTables",
    earlier_default: false,
    parent: &[],
    place: "the flow",
    effect: "all tables of its copy wait together",
    matters: |flow| has_source(flow, &["postgres", "mysql"]) && !copies(flow).is_empty(),
};

const MERGE_SCHEMAS: Setting = Setting {
    name: "mergeSchemas",
    earlier_default: true,
    parent: &["source", "config"],
    place: "`source.config`",
    effect: "tables of the same name in several schemas share a copy",
    matters: |flow| {
        has_source(flow, &["rocketmq", "bus", "kafka"])
            && copies(flow).into_iter().any(has_computed_name)
    },
};

impl Defaults {
    pub(crate) const CURRENT: Self = Self { independent_tables: true, separate_schemas: true };

    /// The settings for which the record has the earlier default.
    fn earlier(self) -> Vec<&'static Setting> {
        let all = [
            (self.independent_tables, &INDEPENDENT_TABLES),
            (self.separate_schemas, &MERGE_SCHEMAS),
        ];
        all.into_iter().filter(|(is_current, _)| !is_current).map(|(_, setting)| setting).collect()
    }
}

impl Setting {
    fn value<'n>(&self, flow: &'n Node) -> Option<&'n Value> {
        let parent = self.parent.iter().try_fold(flow, |node, key| node.get(key))?;
        parent.get(self.name).map(|node| &node.value).filter(|value| **value != Value::Null)
    }

    /// Whether the behaviour of a flow depends on the default.
    fn is_implied(&self, flow: &Node) -> bool {
        (self.matters)(flow) && self.value(flow).is_none()
    }

    fn write_earlier_default(&self, flow: &mut Node) -> Option<()> {
        let mut entries = entries_of(flow)?;
        for key in self.parent {
            entries = entries_of(&mut entries.iter_mut().find(|(known, _)| known == key)?.1)?;
        }

        let value = Value::Bool(self.earlier_default);
        entries.retain(|(known, _)| known != self.name);
        entries.push((self.name.to_owned(), Node { value, line: 0 }));
        Some(())
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut record = Self::deserialize(deserializer)?;
        if record.defaults != Defaults::CURRENT
            && let Ok(mut flow) = Node::from_json(&record.definition)
        {
            for setting in record.defaults.earlier() {
                if setting.is_implied(&flow) && setting.write_earlier_default(&mut flow).is_some() {
                    record.definition = flow.to_json();
                }
            }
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

    for setting in before.defaults.earlier() {
        let Setting { name: key, earlier_default: value, place, effect, .. } = *setting;
        if setting.value(&old) == Some(&Value::Bool(value)) && setting.is_implied(&new) {
            return Err(Error::conflict(format!(
                "the flow `{name}` runs with `{key}: {value}`, so {effect}; the new definition lacks this \
                 setting, whose default is now `{}`; add `{key}: {value}` to {place} to keep it, or `{key}: {}` \
                 to change it",
                !value, !value
            )));
        }
    }
    Ok(())
}

fn entries_of(node: &mut Node) -> Option<&mut Vec<(String, Node)>> {
    match &mut node.value {
        Value::Map(entries) => Some(entries),
        _ => None,
    }
}

fn has_source(flow: &Node, kinds: &[&str]) -> bool {
    let kind = flow.get("source").and_then(|source| source.get("type")?.as_str());
    kind.is_some_and(|kind| kinds.contains(&kind))
}

/// The `config` of each target in the mode `cdc`.
fn copies(flow: &Node) -> Vec<&Node> {
    let Some(Node { value: Value::List(targets), .. }) = flow.get("targets") else {
        return Vec::new();
    };
    let is_copy =
        |config: &&Node| config.get("mode").is_some_and(|mode| mode.to_json().contains("cdc"));
    targets.iter().filter_map(|target| target.get("config")).filter(is_copy).collect()
}

fn has_computed_name(config: &Node) -> bool {
    let mut names = ["table", "index", "key"].into_iter().filter_map(|key| config.get(key));
    names.any(|name| name.as_str().is_none_or(|text| text.contains('$')))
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
        for (definition, converted, line) in [
            (
                OF_DATABASE,
                OF_DATABASE.replace("]}", r#"],"independentTables":false}"#),
                "`independentTables: false`",
            ),
            (
                OF_TOPIC,
                OF_TOPIC.replace(r#""t"}"#, r#""t","mergeSchemas":true}"#),
                "`mergeSchemas: true`",
            ),
        ] {
            // A pause stores the converted record.
            let record = read(json!(read(stored(definition)).next()));
            assert_eq!(record.definition, converted);

            let refusal = check_successor("f", &record, definition).unwrap_err().message;
            assert!(refusal.contains(&format!("add {line}")), "{refusal}");
            let opposite =
                converted.replace("true", "0").replace("false", "true").replace('0', "false");
            for accepted in [converted, opposite] {
                check_successor("f", &record, &accepted).unwrap();
            }
        }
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
