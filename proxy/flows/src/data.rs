//! Replaces the data of an event, and keeps its content type correct.

use events::event::Event;
use events::event::message::PARTITION_KEY;

use crate::path::Found;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

pub(crate) fn set_json(event: &mut Event, json: String) {
    if !event.says_json() {
        event.datacontenttype = Some(JSON.to_owned());
    }
    event.data = Some(json.into());
}

/// A string becomes plain text without quotes, and any other value becomes JSON.
pub(crate) fn set(event: &mut Event, value: Found<'_>) {
    match value {
        Found::Json(json) if !json.starts_with('"') => set_json(event, json.into_owned()),
        _ => {
            event.datacontenttype = Some(TEXT.to_owned());
            event.data = Some(value.text().into_owned().into());
        }
    }
}

/// A copy of the event's attributes with new data. The schema of the old data does not describe the new data.
pub(crate) fn replaced(event: &Event, value: Found<'_>) -> Event {
    let mut result = Event {
        id: event.id.clone(),
        source: event.source.clone(),
        kind: event.kind.clone(),
        subject: event.subject.clone(),
        time: event.time.clone(),
        datacontenttype: event.datacontenttype.clone(),
        dataschema: None,
        extensions: event.extensions.clone(),
        others: event.others.clone(),
        data: None,
        record: event.record.clone(),
    };
    set(&mut result, value);
    result
}

/// The id of one of several events that a step creates from one input. `index` counts from 0.
pub(crate) fn derived_id(id: &str, index: usize) -> String {
    format!("{id}-{}", index + 1)
}

/// Whether an event stands for the deletion of its key in a compacted topic.
pub(crate) fn is_deletion(event: &Event) -> bool {
    event.is_deletion()
}

/// The key of the message or the Kafka record that has carried an event.
pub(crate) fn message_key(event: &Event) -> Option<&str> {
    let of_kafka = || event.attribute("kafkaoffset").and_then(|_| event.attribute(PARTITION_KEY));
    event.attribute("keys").or_else(of_kafka)
}
