//! Converts between a rule's target as users write it and as it is stored.
//!
//! In a stored target, a string is always a constant. Paths and expressions are recognized when a user saves a target,
//! and never in a setting, which cannot depend on the event.

use auth::Kind;
use events::rule::Target;
use serde_json::{Value, json};

use crate::connector::{Connector, Need, PUBLISH, REGISTRY_CONNECTION};

/// Marks the paths and expressions of a target as computed.
pub fn interpret(table: &[Connector], target: &mut Target) {
    for (key, value) in &mut target.config {
        if may_be_computed(table, &target.kind, key) {
            *value = value.interpreted();
        }
    }
    for edit in &mut target.edits {
        *edit = edit.interpreted();
    }
}

/// The reverse of [`interpret`], for the answers of the HTTP API.
pub fn as_written(table: &[Connector], target: &mut Target) {
    for (key, value) in &mut target.config {
        if may_be_computed(table, &target.kind, key) {
            *value = value.as_written();
        }
    }
    for edit in &mut target.edits {
        *edit = edit.as_written();
    }
}

/// Whether a parameter of a type of target may depend on the event.
pub fn may_be_computed(table: &[Connector], kind: &str, key: &str) -> bool {
    let parameter =
        Connector::find(table, kind).ok().and_then(|connector| connector.parameter(key));
    parameter.is_some_and(|parameter| !parameter.is_constant)
}

/// Returns the permissions that a user needs to save the target in a request body, or `None` if only super users may
/// save it. Mistakes in other fields are ignored here, so that the handler of the request can report them.
pub fn permissions(table: &[Connector], target: &Value) -> Option<Vec<Need>> {
    let connector = Connector::find(table, target["type"].as_str()?).ok()?;
    let mut needs = Vec::new();
    for (field, kind) in [("connection", Kind::Connection), ("destination", Kind::Destination)] {
        needs.extend(target[field].as_str().map(|name| (kind, name.to_owned(), PUBLISH)));
    }
    let config = target["config"].as_object().cloned().unwrap_or_default();
    let target = json!({"name": "", "type": connector.name, "config": config});
    let mut target: Target = serde_json::from_value(target).ok()?;
    interpret(table, &mut target);
    if let Some(name) = target.config.get(REGISTRY_CONNECTION) {
        needs.push((Kind::Connection, name.constant()?.into(), PUBLISH));
    }
    needs.extend((connector.permissions)(&target)?);
    Some(needs)
}

#[cfg(test)]
mod tests {
    use events::event::Event;

    use super::*;
    use crate::{CONNECTORS, CompiledTarget, Delivery};

    fn target(body: &Value, value: &Value) -> Target {
        let edit = json!({"op": "insert", "path": "$.data.v", "value": value});
        let target =
            json!({"name": "t", "type": "stdout", "config": {"body": body}, "edits": [edit]});
        serde_json::from_value(target).unwrap()
    }

    fn saved(mut target: Target) -> Target {
        interpret(CONNECTORS, &mut target);
        serde_json::from_value(json!(target)).unwrap()
    }

    fn shown(mut target: Target) -> Target {
        as_written(CONNECTORS, &mut target);
        target
    }

    /// The parameter `body`, and the field that the edit has set.
    fn results(target: &Target) -> (String, Value) {
        let rule = serde_json::from_value(json!({"name": "r"})).unwrap();
        let compiled = CompiledTarget::new(CONNECTORS, &rule, target.clone()).unwrap();
        let event = Event { data: Some(r#"{"n":7}"#.into()), ..Event::new("1", "/s", "t") };

        let edited = compiled.outgoing(&Delivery::new(&event, "d")).unwrap();
        let data: Value = serde_json::from_slice(edited.data.as_ref().unwrap()).unwrap();
        (compiled.text("body", &edited).unwrap().unwrap(), data["v"].clone())
    }

    #[test]
    fn a_written_value_is_computed_and_a_stored_string_is_a_constant() {
        for (value, computed) in [
            (json!("$.data.n"), json!(7)),
            (json!("${{ $.data.n * 2 }}"), json!(14)),
            (json!("[${$.data.n}] ${{ 1 + 1 }}"), json!("[7] 2")),
            (json!({"a": ["$.id", "${{ $.data.n > 1 }}"]}), json!({"a": ["1", true]})),
            (json!("${HOME}"), json!("${HOME}")),
            (json!("$.50"), json!("$.50")),
        ] {
            let expected = |result: &Value| {
                (result.as_str().map_or_else(|| result.to_string(), str::to_owned), result.clone())
            };
            let given = target(&value, &value);
            let new = saved(given.clone());
            assert_eq!(results(&new), expected(&computed), "{value}");
            assert_eq!(shown(new), given);

            assert_eq!(results(&given), expected(&value), "{value}");
            assert_eq!(results(&saved(shown(given))), expected(&value), "{value}");
        }
    }

    #[test]
    fn only_a_super_user_may_save_a_computed_destination() {
        for name in ["$.data.to", "${{ $.data.to }}", "a-${$.data.to}"] {
            for (kind, key) in [("rocketmq", "topic"), ("bus", "bus")] {
                let target = json!({"type": kind, "config": {key: name}});
                assert!(permissions(CONNECTORS, &target).is_none(), "{target}");
            }
        }
    }
}
