//! A row, and the values of its columns.

use std::sync::Arc;

use bytes::Bytes;
use events::event::Event;
use protocol::properties::{self, KEY_SEPARATOR, name};

use crate::message::Message;
use crate::tables::Field;
use crate::value::{Value, object};

#[derive(Debug, Clone)]
pub struct Row {
    pub broker: Arc<str>,
    pub queue: i32,
    pub offset: i64,
    /// Distinguishes the rows that are stored in the same message.
    pub part: usize,
    pub stored_ms: i64,
    pub content: Content,
}

#[derive(Debug, Clone)]
pub enum Content {
    Message(Message),
    Event(Box<Event>),
    /// A delivery attempt, or a dead letter with its event.
    Delivery(Box<Delivery>, Option<Box<Event>>),
    /// The message cannot be decoded, or the scan needs no content. Only its place and its store time are known.
    Unreadable,
}

#[derive(Debug, Clone, Default)]
pub struct Delivery {
    pub event_id: String,
    pub event_source: Option<String>,
    pub rule: String,
    pub target: String,
    pub delivery: String,
    pub attempt: u32,
    pub outcome: &'static str,
    pub status: Option<u16>,
    pub error: Option<String>,
    pub reason: Option<String>,
    pub at_ms: Option<i64>,
    pub took_ms: Option<i64>,
    pub replay: Option<String>,
}

impl Row {
    /// The body of the message, or the data of the event.
    pub fn body(&self) -> Option<&Bytes> {
        match &self.content {
            Content::Message(message) => Some(&message.body),
            _ => self.event()?.data.as_ref().map(|data| data.bytes()),
        }
    }

    pub fn event(&self) -> Option<&Event> {
        match &self.content {
            Content::Event(event) | Content::Delivery(_, Some(event)) => Some(event),
            _ => None,
        }
    }

    pub(crate) fn message(&self) -> Option<&Message> {
        if let Content::Message(message) = &self.content { Some(message) } else { None }
    }

    /// The distinct words in the property `KEYS` of a message.
    pub(crate) fn keys(&self) -> Vec<String> {
        let Content::Message(message) = &self.content else { return Vec::new() };
        let keys = properties::get(&message.properties, name::KEYS).unwrap_or_default();
        let keys = keys.split(|byte| *byte == KEY_SEPARATOR).filter(|key| !key.is_empty());
        let mut keys: Vec<_> = keys.map(|key| String::from_utf8_lossy(key).into_owned()).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// The value of a column other than those that need the cursor, such as [`Field::Body`] and [`Field::Key`].
    pub(crate) fn value(&self, field: Field) -> Value<'_> {
        let utf8 = || self.body().map(|body| std::str::from_utf8(body).map_err(|_| &body[..]));
        let value = match (field, &self.content) {
            (Field::Broker, _) => Some(text(&self.broker)),
            (Field::Queue, _) => Some(Value::Integer(self.queue.into())),
            (Field::Offset, _) => Some(Value::Integer(self.offset)),
            (Field::StoredMs, _) => Some(Value::Integer(self.stored_ms)),
            (Field::Text, Content::Message(message))
                if message.is_tombstone() && message.is_record() =>
            {
                None
            }
            (Field::Text, _) => utf8().and_then(Result::ok).map(text),
            (Field::Bytes, _) => {
                utf8().and_then(Result::err).map(|bytes| Value::Blob(bytes.into()))
            }
            (Field::Size, _) => self.body().map(|body| Value::Integer(body.len() as i64)),
            (Field::Attribute(name), _) => self.event().and_then(|it| it.attribute(name)).map(text),
            (Field::Attributes, _) => self.event().map(attributes),
            (Field::Id, Content::Event(event)) => Some(text(&event.id)),
            (_, Content::Message(message)) => message.value(field),
            (_, Content::Delivery(delivery, _)) => delivery.value(field),
            (_, Content::Event(_) | Content::Unreadable) => None,
        };
        value.unwrap_or(Value::Null)
    }
}

impl Delivery {
    fn value(&self, field: Field) -> Option<Value<'_>> {
        match field {
            Field::Id => Some(text(&self.event_id)),
            Field::EventSource => self.event_source.as_deref().map(text),
            Field::Rule => Some(text(&self.rule)),
            Field::Target => Some(text(&self.target)),
            Field::Delivery => Some(text(&self.delivery)),
            Field::Attempt => Some(Value::Integer(self.attempt.into())),
            Field::Outcome => Some(text(self.outcome)),
            Field::Status => self.status.map(|status| Value::Integer(status.into())),
            Field::Error => self.error.as_deref().map(text),
            Field::Reason => self.reason.as_deref().map(text),
            Field::AtMs => self.at_ms.map(Value::Integer),
            Field::TookMs => self.took_ms.map(Value::Integer),
            Field::Replay => self.replay.as_deref().map(text),
            _ => None,
        }
    }
}

fn text(text: &str) -> Value<'_> {
    Value::Text(text.into())
}

fn attributes(event: &Event) -> Value<'static> {
    object(event.attributes().chain(event.others.iter().map(|(name, value)| (&**name, &**value))))
}
