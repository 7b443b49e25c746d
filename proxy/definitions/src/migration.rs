//! Reads the definitions that earlier releases have stored, and keeps their meaning when they are saved again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use api::{Error, Result};
use connector::{Connector, written};
use events::rule::{Parameter, Target};
use events::webhook::Source;
use json::Exact;
use registry::Format;
use registry::name::Scope;
use serde::Deserialize;
use serde_json::Value;

use crate::keys::decode_part;

/// The formats inside the declarations of the catalogue, where they are up to storage format 23 and at cluster level 1.
/// Such a format replaces the setting of its subject, until the catalogue has moved it there.
#[derive(Debug, Default)]
pub(crate) struct DeclaredFormats {
    formats: BTreeMap<Scope, Format>,
    /// The declarations of buses, with or without a format.
    of_buses: BTreeSet<Scope>,
}

#[derive(Deserialize)]
struct Declaration {
    format: Option<Format>,
}

impl DeclaredFormats {
    /// Applies a changed record, which is `None` if it was deleted. Other records than declarations are ignored.
    pub(crate) fn change(&mut self, key: &str, record: Option<&Exact>) {
        let Some(scope) = scope_of(key) else { return };
        if record.is_none() {
            self.of_buses.remove(&scope);
        } else if scope.bus().is_some() {
            self.of_buses.insert(scope.clone());
        }

        let text = record.and_then(|record| record["definition"].as_str());
        match text.and_then(|text| serde_json::from_str::<Declaration>(text).ok()?.format) {
            Some(format) => self.formats.insert(scope, format),
            None => self.formats.remove(&scope),
        };
    }

    pub(crate) fn get(&self, scope: &Scope) -> Option<&Format> {
        self.formats.get(scope)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (Scope, Format)> {
        self.formats.iter().map(|(scope, format)| (scope.clone(), format.clone()))
    }

    /// Leaves out the formats of a topic whose bus has a declaration in their place.
    pub(crate) fn in_effect(&self, buses: &HashMap<String, String>) -> Vec<(Scope, Format)> {
        let is_replaced = |scope: &Scope| {
            let bus = scope.topic().and_then(|topic| buses.get(topic));
            bus.is_some_and(|bus| {
                self.of_buses.contains(&Scope::new(format!("bus:{bus}"), scope.kind.as_deref()))
            })
        };
        self.all().filter(|(scope, _)| !is_replaced(scope)).collect()
    }
}

fn scope_of(key: &str) -> Option<Scope> {
    if let Some(channel) = key.strip_prefix("catalog/channel/") {
        return Some(Scope::new(decode_part(channel), None));
    }
    let name = decode_part(key.strip_prefix("catalog/type/")?);
    let (channel, kind) = name.split_once('/')?;
    Some(Scope::new(channel.to_owned(), Some(kind)))
}

/// Parses the record of a webhook source. Release 0.5.0 stores `computed`, but does not depend on it.
pub(crate) fn webhook_source(mut record: Value) -> serde_json::Result<Source> {
    if let Some(fields) = record.as_object_mut() {
        fields.remove("computed");
    }
    serde_json::from_value(record)
}

/// Refuses a written target that would turn a stored constant of the same text into a path or an expression. Before
/// release 0.5.0, every string was a constant, and an unchanged file must not change what the target receives.
pub fn check_target(table: &[Connector], stored: &Target, given: &Target) -> Result<()> {
    let refuse = |what: String| {
        Err(Error::conflict(format!(
            "the target `{}` has {what} as a constant, but this text is now a path or an expression; to keep the \
             constant, write `{{form: CONSTANT, value: …}}`; to compute it, save it in that form once, and then as it is",
            given.name
        )))
    };

    for (key, value) in &given.config {
        let Some(old) = stored.config.get(key) else { continue };
        let is_same_text = match value {
            // A structure with a long number was stored as a string.
            Parameter::Made(made) => {
                made.written.is_some() && made.written.as_deref() == old.constant().as_deref()
            }
            Parameter::Constant(_) => value == old && value.looks_computed(),
        };
        if is_same_text && written::may_be_computed(table, &given.kind, key) {
            return refuse(format!("the parameter `{key}`"));
        }
    }

    match given
        .edits
        .iter()
        .position(|edit| stored.edits.contains(edit) && edit.interpreted() != *edit)
    {
        Some(index) => refuse(format!("the value of `edits[{index}]`")),
        None => Ok(()),
    }
}

/// Like [`check_target`], for the type of a webhook source's events.
pub fn check_webhook_source(stored: &Source, given: &Source) -> Result<()> {
    let mut interpreted = given.clone();
    interpreted.interpret();
    match (&stored.event_type, &interpreted.event_type) {
        (Some(text), Some(path)) if stored.event_type == given.event_type && text != path => {
            Err(Error::conflict(format!(
                "the webhook source `{}` gives all events the type `{text}`, but this text is now a path; to compute \
                 the type, write `{path}`",
                given.name
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use connector::CONNECTORS;
    use serde_json::json;

    use super::*;

    fn target(body: &str, value: &str) -> Target {
        let edit = format!(r#"{{"op":"insert","path":"$.data.v","value":{value}}}"#);
        let target = format!(
            r#"{{"name":"t","type":"stdout","config":{{"body":{body}}},"edits":[{edit}]}}"#
        );
        serde_json::from_str(&target).unwrap()
    }

    #[test]
    fn an_unchanged_file_cannot_turn_a_constant_of_release_0_4_into_a_path() {
        for text in [r#""$.data.n""#, r#""a ${{ 1 }}""#, r#"{"a":["$.id"]}"#] {
            for (stored, place) in
                [(target(text, "1"), "`body`"), (target("1", text), "`edits[0]`")]
            {
                let refusal = check_target(CONNECTORS, &stored, &stored).unwrap_err().message;
                assert!(refusal.contains(place), "{refusal}");

                // The two steps that the error advises.
                let mut escaped = stored.clone();
                written::as_written(CONNECTORS, &mut escaped);
                check_target(CONNECTORS, &stored, &escaped).unwrap();
                written::interpret(CONNECTORS, &mut escaped);
                check_target(CONNECTORS, &escaped, &stored).unwrap();
            }
        }

        let long = r#"{"a":"$.id","n":123456789012345678901234}"#;
        let stored = target(&json!(long).to_string(), "1");
        assert!(check_target(CONNECTORS, &stored, &target(long, "1")).is_err());
    }

    #[test]
    fn a_computed_value_is_stored_as_release_0_5_stores_it() {
        for (text, body) in [
            (r#""$.id""#, json!({"form": "JSONPATH", "value": "$.id", "written": r#""$.id""#})),
            (r#""${{ 1 }}""#, json!({"form": "JSONPATH", "written": r#""${{ 1 }}""#})),
            (r#""a${$.id}""#, json!({"form": "TEMPLATE", "written": r#""a${$.id}""#})),
        ] {
            let given = target(text, text);
            let mut stored = given.clone();
            written::interpret(CONNECTORS, &mut stored);

            let record = json!(stored);
            assert_eq!(
                (&record["config"]["body"], &record["edits"][0]["computed"]),
                (&body, &json!(true))
            );
            check_target(CONNECTORS, &stored, &given).unwrap();
        }
    }

    #[test]
    fn a_webhook_source_loses_its_mark_and_keeps_a_constant_type() {
        let record = |kind: &str| {
            json!({"bus": "b", "name": "w", "verify": {"type": "github", "secret": "s"}, "eventType": kind,
                "status": 200, "path": "/v1/hooks/b/w", "createdMs": 1})
        };
        let mut marked = record("${$.data.Body.kind}");
        marked["computed"] = true.into();
        let computed = webhook_source(marked).unwrap();
        assert_eq!(json!(computed), record("${$.data.Body.kind}"));

        let constant = webhook_source(record("$.data.Body.kind")).unwrap();
        assert!(check_webhook_source(&constant, &constant).is_err());
        check_webhook_source(&constant, &computed).unwrap();
        check_webhook_source(&computed, &constant).unwrap();
    }
}
