//! Events in the bodies of the HTTP API. They stay JSON text, which keeps their numbers and the
//! order of their keys.

use std::borrow::Cow;
use std::collections::BTreeMap;

use api::Raw;
use events::event::Event;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

/// An event in an answer.
#[derive(Debug, Serialize)]
pub struct CloudEvent(Raw);

impl From<&Event> for CloudEvent {
    fn from(event: &Event) -> Self {
        Self(Raw(event.to_json()))
    }
}

impl CloudEvent {
    /// The event with JSON in place of its data, if a schema has decoded it.
    pub fn decoded(event: &Event) -> Option<Self> {
        event.decoded_json().map(|_| Self::from(&*event.decoded()))
    }
}

impl JsonSchema for CloudEvent {
    fn schema_name() -> Cow<'static, str> {
        "Event".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let text = json_schema!({"type": "string"});
        let name = json_schema!({"type": "string", "minLength": 1});
        json_schema!({
            "description": "A CloudEvent in JSON. Further fields are extension attributes.",
            "type": "object",
            "properties": {
                "specversion": {"const": "1.0"},
                "id": name,
                "source": name,
                "type": name,
                "subject": text,
                "time": {"type": "string", "format": "date-time"},
                "datacontenttype": text,
                "dataschema": text,
                "data": {},
                "data_base64": text,
            },
            "required": ["specversion", "id", "source", "type"],
            "additionalProperties": true,
        })
    }
}

/// Parses an event that a user wrote for a test, and fills in the required attributes that it
/// omits.
pub fn sample_event(json: &str) -> Result<Event, String> {
    let complete = || {
        let mut event: BTreeMap<String, Box<RawValue>> = serde_json::from_str(json)?;
        for (name, value) in
            [("specversion", "1.0"), ("id", "test"), ("source", "/test"), ("type", "test")]
        {
            event.entry(name.to_owned()).or_insert(to_raw_value(value)?);
        }
        serde_json::to_vec(&event)
    };
    let json = complete().map_err(|error| error.to_string())?;
    Event::from_json(&json.into()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_may_be_short_and_keeps_its_data() {
        let data = r#"{"sum":19.90,"id":123456789012345678901234567890}"#;
        let event = sample_event(&format!(r#"{{"type": "order.paid", "data": {data}}}"#)).unwrap();
        assert_eq!((event.kind.as_str(), event.source.as_str()), ("order.paid", "/test"));
        assert!(serde_json::to_string(&CloudEvent::from(&event)).unwrap().contains(data));
        assert_eq!(sample_event(r#"{"id": ""}"#).unwrap_err(), "the attribute `id` is empty");
    }
}
