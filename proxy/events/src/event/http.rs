//! Events in HTTP messages: attributes as `ce-` headers with the data as the body, or JSON in the body.

use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use protocol::text;

use super::structured::is_core;
use super::{Event, EventError, legacy, wrong};

pub const STRUCTURED: &str = "application/cloudevents+json";
pub const BATCH: &str = "application/cloudevents-batch+json";
const PREFIX: &str = "ce-";

/// What a request held: one event, or a batch in which each stands for itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "it is taken apart where it is read")]
pub enum Received {
    One(Event),
    Batch(Vec<Result<Event, EventError>>),
}

/// Reads events in whichever of the three modes they came. Header names are compared without case.
pub fn read<'a>(
    headers: impl IntoIterator<Item = (&'a str, &'a [u8])> + Clone,
    body: Bytes,
) -> Result<Received, EventError> {
    let content_type = headers
        .clone()
        .into_iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("content-type"))
        .map(|(_, value)| String::from_utf8_lossy(value));
    let essence = content_type.as_deref().and_then(|value| value.split(';').next());
    let essence = essence.unwrap_or_default().trim().to_ascii_lowercase();
    match &*essence {
        STRUCTURED => Event::from_json(&text::decode_body(&body)?).map(Received::One),
        BATCH => Event::from_json_batch(&text::decode_body(&body)?).map(Received::Batch),
        other if other.starts_with("application/cloudevents") => {
            Err(EventError::ContentType(other.into()))
        }
        _ => Event::from_headers(headers, body).map(Received::One),
    }
}

impl Event {
    /// Reads binary mode.
    pub fn from_headers<'a>(
        headers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
        body: Bytes,
    ) -> Result<Self, EventError> {
        let mut event = Self::default();
        let mut version = None;
        for (name, value) in headers {
            let name = name.to_ascii_lowercase();
            let name = match name.strip_prefix(PREFIX) {
                // What the body is says the content type alone.
                Some("datacontenttype") => continue,
                Some(attribute) => attribute,
                None if name == "content-type" => "datacontenttype",
                None => continue,
            };
            let value = std::str::from_utf8(value).map_err(|_| wrong(name, "is not UTF-8"))?;
            let decoded =
                if name == "datacontenttype" { value.into() } else { decode(name, value)? };
            // SDKs that do not encode headers send the `%20` of a URI as it is, and no URI has a blank.
            let is_raw =
                matches!(name, "source" | "dataschema" | "schemaurl") && decoded.contains(' ');
            let value = if is_raw { value } else { &decoded };
            // HTTP defines a repeated header as a list of its values, which only an extension can hold.
            match event.attribute(name).filter(|known| !known.is_empty() && *known != value) {
                Some(known) if !is_core(name) => event.set(name, &format!("{known}, {value}"))?,
                Some(_) if !matches!(name, "specversion" | "datacontenttype") => {
                    return Err(wrong(name, "appears twice, with different values"));
                }
                _ => event.set(name, value)?,
            }
            if name == "specversion" {
                version = Some(decoded);
            }
        }
        let version = version.ok_or(EventError::NoMode)?;
        event.check()?;
        event.data = (!body.is_empty()).then(|| body.into());
        if version == legacy::VERSION {
            event.upgrade_binary()?;
        }
        Ok(event)
    }

    /// The headers of binary mode, the content type among them; the body is the data.
    pub fn to_headers(&self) -> Vec<(String, String)> {
        let mut headers = Vec::with_capacity(8);
        for (name, value) in self.attributes() {
            if name == "datacontenttype" {
                headers.push(("content-type".into(), value.into()));
            } else {
                headers.push(([PREFIX, name].concat(), encode(value)));
            }
        }
        // Without a content type a receiver could not tell JSON from anything else.
        if self.datacontenttype.is_none() && matches!(self.stored_form(), super::DataForm::Json(_))
        {
            headers.push(("content-type".into(), "application/json".into()));
        }
        headers
    }
}

/// Everything but printable ASCII is percent-encoded, and so are blank, quote and percent.
fn encode(value: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
    utf8_percent_encode(value, ESCAPED).to_string()
}

/// A value may also be quoted, as old senders do.
fn decode(name: &str, value: &str) -> Result<String, EventError> {
    let value = value.trim();
    let quoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let mut bytes = Vec::with_capacity(value.len());
    let mut rest = quoted.unwrap_or(value).as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        bytes.push(match (first, after) {
            (b'\\', [escaped, after @ ..]) if quoted.is_some() => {
                rest = after;
                *escaped
            }
            (b'%', [high, low, after @ ..]) => match const_hex::decode_to_array([*high, *low]) {
                Ok([byte]) => {
                    rest = after;
                    byte
                }
                Err(_) => b'%',
            },
            _ => *first,
        });
    }
    String::from_utf8(bytes).map_err(|_| wrong(name, "is not UTF-8 after percent-decoding"))
}
