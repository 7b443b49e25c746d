//! A CloudEvent 1.0: its type, its source, and data that is passed on unchanged.

mod data;
pub mod http;
mod legacy;
pub mod message;
mod record;
mod structured;

use std::sync::Arc;

pub use data::Data;
pub use record::SourceRecord;
pub use structured::{DataForm, batch_to_json};

/// The version of all stored and delivered events. Events of version 0.3 are converted when they are read.
pub const SPEC_VERSION: &str = "1.0";
/// The extensions that carry a W3C trace context. The HTTP headers have the same names.
pub const TRACEPARENT: &str = "traceparent";
pub const TRACESTATE: &str = "tracestate";
/// Limit (Events): Value of one attribute.
///
/// RocketMQ's properties have no room for more.
pub const ATTRIBUTE_BYTES_MAX: usize = 8192;
/// The attribute with the resources of an event from Amazon's API, as a JSON array.
pub const RESOURCES: &str = "resources";
/// Limit (Events): JSON array in the attribute `resources`.
///
/// Amazon limits only the size of a whole event, to 1 MiB. JSON adds quotes and commas.
const RESOURCES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The attribute of a replayed event that holds the name of the replay.
pub const REPLAY: &str = "ebreplay";

/// An event. The attributes hold what the specification allows; [`Event::check`] says whether they do.
#[derive(Debug, Clone, Eq, Default)]
pub struct Event {
    pub id: String,
    pub source: String,
    /// The attribute `type`.
    pub kind: String,
    pub subject: Option<String>,
    /// RFC 3339, as it came.
    pub time: Option<String>,
    pub datacontenttype: Option<String>,
    pub dataschema: Option<String>,
    /// In the order in which they came. Their values are text, as in the headers of HTTP.
    pub extensions: Vec<(String, String)>,
    /// Properties of a plain message that can be no attributes, like `orderId`; other events have none.
    pub others: Vec<(String, String)>,
    /// As it came, byte for byte: `event.data = Some(bytes.into())`.
    pub data: Option<Data>,
    /// The rest of the record from which the event was read. An event that is derived from this one inherits it.
    pub record: Option<Arc<SourceRecord>>,
}

/// Events are equal whichever records have carried them.
impl PartialEq for Event {
    fn eq(&self, other: &Self) -> bool {
        self.attributes().eq(other.attributes())
            && self.others == other.others
            && self.data == other.data
    }
}

/// What is wrong with an event. Each names the attribute or the place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    #[error("the event has no `{0}`, which every CloudEvent must have")]
    Missing(&'static str),
    #[error(
        "the event has no `specversion`; send its attributes as `ce-` headers, or send the whole event with the \
         content type application/cloudevents+json"
    )]
    NoMode,
    #[error("the attribute `{name}` {what}")]
    Attribute { name: String, what: &'static str },
    #[error("cannot read the request body: {0}")]
    NotText(#[from] protocol::text::NotText),
    #[error("the event is {0}")]
    Json(#[from] json::JsonError),
    #[error("a CloudEvent in JSON must be an object, not {0}")]
    NotAnObject(&'static str),
    #[error("a batch of CloudEvents must be an array of objects, not {0}")]
    NotABatch(&'static str),
    #[error(
        "unsupported CloudEvents format `{0}`; send application/cloudevents+json, \
         application/cloudevents-batch+json, or the attributes as `ce-` headers"
    )]
    ContentType(String),
}

impl Event {
    pub fn new(id: impl Into<String>, source: impl Into<String>, kind: impl Into<String>) -> Self {
        Self { id: id.into(), source: source.into(), kind: kind.into(), ..Self::default() }
    }

    /// The value of an attribute by its name in the specification, or of an extension.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        match name {
            "id" => Some(&self.id),
            "source" => Some(&self.source),
            "type" => Some(&self.kind),
            "specversion" => Some(SPEC_VERSION),
            "subject" => self.subject.as_deref(),
            "time" => self.time.as_deref(),
            "datacontenttype" => self.datacontenttype.as_deref(),
            "dataschema" => self.dataschema.as_deref(),
            _ => self.extensions.iter().find(|(key, _)| key == name).map(|(_, value)| &**value),
        }
    }

    /// All attributes that the event has, the extensions last.
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        let core = [
            ("specversion", Some(SPEC_VERSION)),
            ("id", Some(&*self.id)),
            ("source", Some(&*self.source)),
            ("type", Some(&*self.kind)),
            ("subject", self.subject.as_deref()),
            ("time", self.time.as_deref()),
            ("datacontenttype", self.datacontenttype.as_deref()),
            ("dataschema", self.dataschema.as_deref()),
        ];
        let core = core.into_iter().filter_map(|(name, value)| Some((name, value?)));
        core.chain(self.extensions.iter().map(|(name, value)| (&**name, &**value)))
    }

    /// Sets an attribute by name: how every form of an event is read. Refuses what the specification refuses.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), EventError> {
        check(name, value)?;
        match name {
            "id" => self.id = value.into(),
            "source" => self.source = value.into(),
            "type" => self.kind = value.into(),
            "specversion" if value == SPEC_VERSION || value == legacy::VERSION => {}
            "specversion" => return Err(wrong(name, "must be 1.0 or 0.3")),
            "subject" => self.subject = Some(value.into()),
            "time" => self.time = Some(value.into()),
            "datacontenttype" => self.datacontenttype = Some(value.into()),
            "dataschema" => self.dataschema = Some(value.into()),
            _ => match self.extensions.iter_mut().find(|(key, _)| key == name) {
                Some((_, old)) => *old = value.into(),
                None => self.extensions.push((name.into(), value.into())),
            },
        }
        Ok(())
    }

    /// Takes out an attribute that an event need not have.
    pub fn unset(&mut self, name: &str) {
        match name {
            "subject" => self.subject = None,
            "time" => self.time = None,
            "datacontenttype" => self.datacontenttype = None,
            "dataschema" => self.dataschema = None,
            _ => self.extensions.retain(|(key, _)| key != name),
        }
    }

    /// Whether this is an event by the specification.
    pub fn check(&self) -> Result<(), EventError> {
        for (name, value) in [("id", &self.id), ("source", &self.source), ("type", &self.kind)] {
            if value.is_empty() {
                return Err(EventError::Missing(name));
            }
        }
        self.attributes().try_for_each(|(name, value)| check(name, value))
    }

    /// Whether the data is to be read as JSON: its content type says so, or nothing says what it is.
    pub fn says_json(&self) -> bool {
        self.datacontenttype.as_deref().is_none_or(is_json)
    }
}

/// Whether a content type means JSON: `application/json`, `text/json`, `application/geo+json; charset=utf-8`.
pub fn is_json(content_type: &str) -> bool {
    if content_type == "application/json" {
        return true;
    }

    let essence = content_type.split(';').next().unwrap_or_default().trim();
    let subtype = essence.rsplit('/').next().unwrap_or_default();
    let suffix = subtype.rsplit('+').next().unwrap_or_default();
    suffix.eq_ignore_ascii_case("json")
}

fn wrong(name: &str, what: &'static str) -> EventError {
    EventError::Attribute { name: name.into(), what }
}

fn check(name: &str, value: &str) -> Result<(), EventError> {
    if name.is_empty() || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
        return Err(wrong(
            name,
            "has an invalid name; only lower-case letters and digits are allowed",
        ));
    }
    if name == "data" {
        return Err(wrong(
            name,
            "cannot be set, because the name `data` is reserved for the event's data",
        ));
    }
    if value.chars().any(char::is_control) {
        return Err(wrong(name, "contains a control character"));
    }
    if name == RESOURCES && value.starts_with('[') {
        if value.len() > RESOURCES_BYTES_MAX {
            return Err(wrong(name, "is longer than 2 MiB"));
        }
    } else if value.len() > ATTRIBUTE_BYTES_MAX {
        return Err(wrong(name, "is longer than 8192 bytes"));
    }
    let core = ["id", "source", "type", "subject", "datacontenttype", "dataschema"];
    if value.is_empty() && core.contains(&name) {
        return Err(wrong(name, "is empty"));
    }
    if matches!(name, "source" | "dataschema") && value.contains(char::is_whitespace) {
        return Err(wrong(name, "must be a URI and cannot contain whitespace"));
    }
    if name == "time" && !is_timestamp(value) {
        return Err(wrong(name, "must be a timestamp such as 2026-01-31T08:15:00Z"));
    }
    Ok(())
}

/// RFC 3339: `2026-01-31T08:15:00.5+01:00`.
pub(crate) fn is_timestamp(text: &str) -> bool {
    let bytes = text.as_bytes();
    let digits = |from: usize, to: usize| -> Option<u32> {
        let part = bytes.get(from..to)?;
        part.iter().try_fold(0, |number, byte| {
            byte.is_ascii_digit().then(|| number * 10 + u32::from(byte - b'0'))
        })
    };
    let is = |at: usize, wanted: &[u8]| bytes.get(at).is_some_and(|byte| wanted.contains(byte));
    let within = |number: Option<u32>, from: u32, to: u32| {
        number.is_some_and(|number| (from..=to).contains(&number))
    };
    let (Some(year), Some(month)) = (digits(0, 4), digits(5, 7)) else { return false };
    let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days = match month {
        2 => 28 + u32::from(leap),
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => return false,
    };
    let date = is(4, b"-") && is(7, b"-") && within(digits(8, 10), 1, days) && is(10, b"Tt ");
    let time = within(digits(11, 13), 0, 23)
        && is(13, b":")
        && within(digits(14, 16), 0, 59)
        && is(16, b":")
        && within(digits(17, 19), 0, 60);
    if !date || !time {
        return false;
    }
    let mut end = 19;
    if is(end, b".") {
        end += 1;
        while is(end, b"0123456789") {
            end += 1;
        }
        if end == 20 {
            return false;
        }
    }
    if is(end, b"Zz") {
        return bytes.len() == end + 1;
    }
    is(end, b"+-")
        && within(digits(end + 1, end + 3), 0, 23)
        && is(end + 3, b":")
        && within(digits(end + 4, end + 6), 0, 59)
        && bytes.len() == end + 6
}

#[cfg(test)]
mod tests;
