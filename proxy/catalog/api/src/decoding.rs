//! Decodes sample messages.

use events::event::Event;
use formats::FormatKind;
use registry::{Decoded, TopicFormats};
use schemars::JsonSchema;
use serde::Serialize;

/// How the data of a sample message was decoded.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SampleDecoding {
    format: FormatKind,
    /// The size of the data before decoding.
    stored_bytes: usize,
    /// The reason why the data is damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Replaces binary data by its JSON.
pub(crate) fn decode(formats: &TopicFormats, event: &mut Event) -> Option<SampleDecoding> {
    let Decoded { format, json } = formats.decode_event(event)?;
    let stored_bytes = event.data.as_ref().map_or(0, |it| it.len());
    let replaced = json.map(|json| {
        event.data = Some(json.into());
        event.datacontenttype = Some("application/json".to_owned());
    });
    Some(SampleDecoding { format, stored_bytes, error: replaced.err() })
}
