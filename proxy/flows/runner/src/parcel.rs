//! An event on its way to an outside target, and the encodings that carry it through a broker unchanged.

use backend::Entry;
use connector::Delivery;
use events::event::{DataForm, Event, TRACEPARENT};
use flow_state::{Stamp, payload};
use json::scan;
use protocol::properties;

use crate::draft::{self, Envelope};

/// The property of an outbox message whose body is the whole event in binary form.
const PACKED: &str = "EB_FLOW_PACKED";

#[derive(Debug)]
pub(crate) struct Parcel {
    pub(crate) event: Event,
    /// Has the delivery id, and the number of the task that produced the event.
    pub(crate) envelope: Envelope,
    /// The offset of the outbox message, and the latest store time up to it. Stock brokers have no outbox.
    pub(crate) stored: Option<(i64, i64)>,
}

impl Parcel {
    pub(crate) fn new(envelope: Envelope, entry: &Entry, stored: Option<(i64, i64)>) -> Self {
        let is_packed = properties::contains(&entry.properties, PACKED);
        let packed = is_packed.then(|| payload::decode_event(&entry.body).ok()).flatten();
        let event = packed.unwrap_or_else(|| draft::event_or_raw("outbox", entry));
        Self { event, envelope, stored }
    }

    pub(crate) fn is_truncation(&self) -> bool {
        matches!(self.event.kind.as_str(), "postgres.truncate" | "mysql.truncate")
    }

    /// The source's table, if this is a change of a database.
    pub(crate) fn table(&self) -> &str {
        self.event.subject.as_deref().unwrap_or_default()
    }

    /// `DATABASE.SCHEMA.TABLE`, as far as the envelope of Debezium or Canal has these names. Unlike
    /// the subject, it is also known for the changes that other tools write.
    pub(crate) fn changed_table(&self) -> Option<String> {
        let DataForm::Json(data) = self.event.data_form() else { return None };
        let data = data.trim_ascii();
        let envelope = object(data, "payload").unwrap_or(data);
        let source = object(envelope, "source").unwrap_or(envelope);

        let text = |key: &str| scan::string(member(source, key)?);
        let table = text("table")?;
        let names = [text("db").or_else(|| text("database")), text("schema"), Some(table)];
        Some(Vec::from_iter(names.into_iter().flatten()).join("."))
    }

    /// The offset of the outbox message.
    pub(crate) fn offset(&self) -> i64 {
        self.stored.map_or(0, |(offset, _)| offset)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.event.data.as_ref().map_or(0, |data| data.memory())
    }

    /// The number of this event in its stream. A failover can truncate the outbox together with its reader's checkpoint,
    /// so a queue offset alone could be used for two events. The new message has a later store time, however.
    pub(crate) fn number(&self) -> Option<i64> {
        self.stored.map(|(offset, stored_ms)| Delivery::version_of(stored_ms, offset))
    }

    pub(crate) fn delivery<'p>(&'p self, attempt: u32, stream: Option<&'p str>) -> Delivery<'p> {
        let event = &self.event;
        let version = self.number();
        let place = stream.zip(version).map(|(stream, offset)| connector::Place { stream, offset });
        let traceparent = event.attribute(TRACEPARENT);
        Delivery {
            attempt,
            traceparent,
            place,
            version,
            ..Delivery::new(event, &self.envelope.name)
        }
    }
}

fn member<'j>(json: &'j str, key: &str) -> Option<&'j str> {
    scan::members(json).find(|member| member.has_key(key)).map(|member| member.value)
}

fn object<'j>(json: &'j str, key: &str) -> Option<&'j str> {
    member(json, key).filter(|value| value.starts_with('{'))
}

/// Encodes an event for the outbox. The binary form is faster, but can exceed the limit of a body.
pub(crate) fn encode(event: &Event, body_bytes_max: usize) -> Entry {
    let packed = payload::encode_event_within(event, &Stamp::UNKNOWN, body_bytes_max);
    match Some(packed).filter(|body| body.len() <= body_bytes_max) {
        Some(body) => draft::entry(properties::encode([(PACKED, "1")]), body.into()),
        None => draft::message_of(event),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_envelope_names_its_table() {
        for (data, expected) in [
            (r#"{"source":{"db":"shop","schema":"public","table":"t"}}"#, Some("shop.public.t")),
            (r#" {"schema":{},"payload":{"source":{"db":"shop","table":"t"}}}"#, Some("shop.t")),
            (r#"{"type":"INSERT","database":"shop","schema":null,"table":"t"}"#, Some("shop.t")),
            (r#"{"source":{"db":"shop","table":null}}"#, None),
            ("null", None),
            ("[1]", None),
        ] {
            let event = Event { data: Some(data.into()), ..Event::new("1", "/s", "t") };
            let parcel = Parcel { event, envelope: Envelope::default(), stored: None };
            assert_eq!(parcel.changed_table().as_deref(), expected, "{data}");
        }
    }

    #[test]
    fn a_header_cannot_pose_as_the_source_record() {
        let mut event = Event::new("1", "/amqp/orders", "amqp.message");
        event.others = vec![("__RECORD".into(), "----  - - - DELAY\u{1}:3\u{2}".into())];

        let decoded = payload::decode_event(&encode(&event, 999).body).unwrap();
        assert_eq!((decoded.others, decoded.record), (event.others, None));
    }

    #[test]
    fn an_event_passes_an_outbox_unchanged_in_both_encodings() {
        let mut event = Event::new("1", "/kafka/orders", "kafka.record");
        event.extensions.push(("partitionkey".into(), "7".into()));
        let mut unusual = event.clone();
        unusual.extensions.push(("empty".into(), String::new()));
        unusual.others =
            vec![("TAGS".into(), "a\u{1}b\u{2}".into()), ("x-y".into(), "北京".into())];
        for event in [event, unusual] {
            for data in [None, Some(&b""[..]), Some(b"\0"), Some(b"\xff\x01")] {
                let event = Event { data: data.map(Into::into), ..event.clone() };
                for body_bytes_max in [0, 999] {
                    let outer =
                        draft::wrap("t", &Envelope::default(), encode(&event, body_bytes_max));
                    let (envelope, inner) = draft::unwrap(&outer.properties, &outer.body).unwrap();
                    assert_eq!(Parcel::new(envelope, &inner, None).event, event);
                }
            }
        }
    }
}
