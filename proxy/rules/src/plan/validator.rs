//! Validates the data of events against the enforced schemas of their bus.

use std::sync::Arc;

use definitions::keys::decode_part;
use events::event::Event;
use events::rule::Bus;
use events::schema::{ERROR_ATTRIBUTE, Enforce, Fault, list};
use registry::{Formats, Registry, Subject, TopicFormats, Version, check_body, name};

/// The message property that marks an event as validated when it was published. Messages that
/// clients send directly to the topic do not have it. Its value selects the format of the event's
/// delivery ids.
pub(crate) const CHECKED: &str = "EB_CHECKED";
/// Validation yields to other tasks after this many bytes of event data.
const YIELD_AFTER_BYTES: usize = 256 * 1024;

/// The enforced schemas of one bus.
#[derive(Debug)]
pub(crate) struct SchemaValidator {
    bus: String,
    registry: Arc<Registry>,
    formats: TopicFormats,
}

impl SchemaValidator {
    pub(crate) fn new(bus: &Bus, formats: &Arc<Formats>) -> Self {
        Self {
            bus: bus.name.clone(),
            registry: formats.registry().clone(),
            formats: formats.of_topic(bus.topic(), &|_| false),
        }
    }

    /// Whether a URI refers to this version: it ends with `/BUS/schemas/TYPE/versions/N` or with
    /// the schema's hash.
    fn refers_to(&self, uri: &str, kind: &str, version: &Version) -> bool {
        let path = uri.split(['?', '#']).next().unwrap_or_default();
        let number = version.version.to_string();
        let suffix = [number.as_str(), "versions", kind, "schemas", &self.bus];
        self.registry.schema_of(version).is_ok_and(|schema| path.ends_with(&schema.hash))
            || path.rsplit('/').map(decode_part).take(suffix.len()).eq(suffix)
    }

    /// The faults of an event, under the version that its data or `dataschema` names, or else the
    /// newest.
    fn faults(&self, subject: &Subject, event: &Event) -> Option<(u32, Vec<Fault>)> {
        let named = event.dataschema.as_deref().and_then(|uri| {
            subject.live().rfind(|version| self.refers_to(uri, &event.kind, version))
        });
        let version = named.or_else(|| subject.newest())?;

        let decode = || Some(self.formats.decode_event(event)?.json);
        if let Some(checker) =
            self.registry.codec_of(version).ok().and_then(|codec| codec.checker())
        {
            let faults = Some(checker.check(event)).filter(|faults| !faults.is_empty())?;
            if decode().is_none() {
                return Some((version.version, faults));
            }
        }

        let body = event.data.as_deref().unwrap_or_default();
        let checked = check_body(&self.registry, subject, named, body, &decode);
        checked.err().map(|violation| (violation.version, violation.faults))
    }

    /// Validates an event. Depending on the schema's `enforce` setting, an invalid event is
    /// rejected or gets an error attribute.
    pub(crate) fn validate(&self, event: &mut Event) -> Result<(), SchemaViolation> {
        let subject = self.registry.subject(&name::of_type(&self.bus, &event.kind));
        let Some(enforced) =
            subject.filter(|subject| subject.enforce != Enforce::Off && !subject.of_topic)
        else {
            return Ok(());
        };
        let Some((version, faults)) = self.faults(enforced, event) else {
            event.unset(ERROR_ATTRIBUTE);
            return Ok(());
        };

        let message = if enforced.enforce == Enforce::Reject {
            let kind = &event.kind;
            let faults = list(&faults);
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
        let mut all = Vec::with_capacity(events.len());
        let mut bytes = 0;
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
    pub(crate) message: String,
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
        let mut registry = Registry::default();
        registry.change("schema/b/a%2Fb", Some(&schema.into())).unwrap();
        let formats = Formats::new(registry.into(), Default::default());
        let validator = SchemaValidator::new(&Bus::named("b"), &formats.into());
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
