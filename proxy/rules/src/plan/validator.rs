//! Validates the data of events against the enforced schemas of their bus.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use events::event::Event;
use events::schema::{Checker, ERROR_ATTRIBUTE, Enforce, Fault, Schema, Version, list};

use crate::plan::keys::decode_part;

/// The message property that marks an event as validated when it was published. Messages that clients send directly to
/// the topic do not have it. Its value selects the format of the event's delivery ids.
pub(crate) const CHECKED: &str = "EB_CHECKED";
/// Validation yields to other tasks after this many bytes of event data.
const YIELD_AFTER_BYTES: usize = 256 * 1024;

/// The enforced schemas of one bus, by event type.
#[derive(Debug, Clone, Default)]
pub(crate) struct SchemaValidator(HashMap<String, Arc<EnforcedSchema>>);

#[derive(Debug)]
struct EnforcedSchema {
    bus: String,
    enforce: Enforce,
    /// The schema's versions, oldest first. An old version is compiled when an event first refers to it.
    versions: Vec<(Version, OnceLock<Option<Checker>>)>,
}

impl EnforcedSchema {
    /// The version that an event names with `dataschema`, or the newest.
    fn version(&self, event: &Event) -> Option<(u32, &Checker)> {
        let named = event.dataschema.as_deref().and_then(|uri| {
            self.versions
                .iter()
                .rfind(|(version, _)| refers_to(uri, &self.bus, &event.kind, version))
        });
        let (version, checker) = named.or_else(|| self.versions.last())?;
        let checker = checker.get_or_init(|| Checker::new(&version.schema).ok());
        checker.as_ref().map(|checker| (version.version, checker))
    }
}

/// Whether a URI refers to this version: it ends with `/BUS/schemas/TYPE/versions/N` or with the version's id.
fn refers_to(uri: &str, bus: &str, kind: &str, version: &Version) -> bool {
    let path = uri.split(['?', '#']).next().unwrap_or_default();
    let number = version.version.to_string();
    let suffix = [number.as_str(), "versions", kind, "schemas", bus];
    path.ends_with(&version.id) || path.rsplit('/').map(decode_part).take(suffix.len()).eq(suffix)
}

impl SchemaValidator {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds or replaces the schema of an event type.
    pub(crate) fn change(&mut self, schema: &Schema) -> Result<(), String> {
        self.0.remove(&schema.kind);
        let Some(newest) = schema.newest().filter(|_| schema.enforce != Enforce::Off) else {
            return Ok(());
        };
        let checker = Checker::new(&newest.schema).map_err(|invalid| invalid.to_string())?;
        let versions = schema.versions.iter().cloned();
        let mut versions: Vec<_> = versions.map(|version| (version, OnceLock::new())).collect();
        if let Some((_, newest)) = versions.last_mut() {
            *newest = Some(checker).into();
        }
        let enforced =
            EnforcedSchema { bus: schema.bus.clone(), enforce: schema.enforce, versions };
        self.0.insert(schema.kind.clone(), Arc::new(enforced));
        Ok(())
    }

    pub(crate) fn remove(&mut self, kind: &str) {
        self.0.remove(kind);
    }

    /// Validates an event. Depending on the schema's `enforce` setting, an invalid event is rejected or gets an error
    /// attribute.
    pub(crate) fn validate(&self, event: &mut Event) -> Result<(), SchemaViolation> {
        let Some(enforced) = self.0.get(&event.kind) else { return Ok(()) };
        let Some((version, checker)) = enforced.version(event) else { return Ok(()) };
        let faults = checker.check(event);
        if faults.is_empty() {
            event.unset(ERROR_ATTRIBUTE);
            return Ok(());
        }
        let message = if enforced.enforce == Enforce::Reject {
            let (kind, faults) = (&event.kind, list(&faults));
            format!("the data does not fit version {version} of the schema of `{kind}`: {faults}")
        } else {
            let first: String = faults[0].to_string().chars().filter(|c| !c.is_control()).collect();
            let Err(error) = event.set(ERROR_ATTRIBUTE, &first) else { return Ok(()) };
            error.to_string()
        };
        Err(SchemaViolation { message, faults })
    }

    /// Validates a batch of events, and yields regularly so that other tasks can run.
    pub(crate) async fn validate_all(
        &self,
        events: &mut [Event],
    ) -> Vec<Result<(), SchemaViolation>> {
        let (mut all, mut bytes) = (Vec::with_capacity(events.len()), 0);
        for event in events {
            bytes += event.data.as_ref().map_or(0, |data| data.len());
            all.push(self.validate(event));
            if bytes > YIELD_AFTER_BYTES {
                bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        all
    }
}

/// The error for an event whose data does not match the schema of its type.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub(crate) struct SchemaViolation {
    message: String,
    pub(crate) faults: Vec<Fault>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_may_name_the_version_that_its_data_follows() {
        let versions = json!([
            {"version": 3, "id": "aa", "schema": {"required": ["old"]}},
            {"version": 4, "id": "bb", "schema": {"required": ["new"]}}
        ]);
        let schema = json!({"bus": "b", "type": "a/b", "enforce": "reject", "versions": versions});
        let mut validator = SchemaValidator::default();
        validator.change(&serde_json::from_value(schema).unwrap()).unwrap();
        for (named, version) in [
            (None, 4),
            (Some("http://h:8081/v1/buses/b/schemas/a%2Fb/versions/3"), 3),
            (Some("/v1/buses/b/schemas/a%2Fb/versions/3#x"), 3),
            (Some("urn:schema:aa"), 3),
            (Some("/v1/buses/c/schemas/a%2Fb/versions/3"), 4),
            (Some("/v1/buses/b/schemas/c/versions/3"), 4),
            (Some("https://example.com/order.json"), 4),
        ] {
            let mut event = Event::new("1", "/s", "a/b");
            event.datacontenttype = Some("application/json".to_owned());
            event.data = Some("{}".into());
            event.dataschema = named.map(str::to_owned);
            let refused = validator.validate(&mut event).unwrap_err().to_string();
            assert!(refused.contains(&format!("version {version} of")), "{named:?}: {refused}");
        }
    }
}
