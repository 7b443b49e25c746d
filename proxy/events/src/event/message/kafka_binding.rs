//! Reads CloudEvents in the protocol binding for Kafka: as headers `ce_…` with the data as the value, or as JSON in
//! the value. Only the readers of a bus do this. For the readers of a topic, such a record is a plain message.

use std::sync::Arc;

use bytes::Bytes;
use protocol::kafka::records::Header;

use super::{HOPS, KAFKA_CONTENT_TYPE, KAFKA_PREFIX, PARTITION_KEY, key_attribute};
use crate::event::record::Key;
use crate::event::{Event, TRACEPARENT, TRACESTATE, http, legacy};

impl Event {
    /// The CloudEvent in the plain message of a Kafka record. A record that has no valid event stays a plain message,
    /// so that rules still see it.
    #[must_use]
    pub fn in_kafka_binding(self) -> Self {
        let has_sign = |(name, value): &(String, String)| {
            name.starts_with(KAFKA_PREFIX) || name == KAFKA_CONTENT_TYPE && is_document(value)
        };
        if !self.is_plain() || !self.is_of_kafka() || !self.others.iter().any(has_sign) {
            return self;
        }
        self.bound_event().unwrap_or(self)
    }

    fn bound_event(&self) -> Option<Self> {
        let record = self.to_record();
        let headers = Vec::from_iter(record.headers.iter().filter_map(as_text));
        let content_type = headers.iter().rfind(|(name, _)| *name == KAFKA_CONTENT_TYPE);
        let document = record
            .value
            .clone()
            .filter(|_| content_type.is_some_and(|(_, value)| is_document(value)));

        let mut event = match &document {
            Some(json) => Self::from_json(json).ok()?,
            None => binary_event(&headers, record.value)?,
        };

        // The other headers are no attributes, but a message that is written from the event has them again.
        let mut source = self.record.as_deref()?.clone();
        for (name, _) in source.headers().filter(|(_, hidden)| hidden.is_none()) {
            let name = str::from_utf8(name).ok()?;
            let is_attribute = document.is_none() && attribute_of(name).is_some();
            let value = self.shown(name).filter(|_| !is_attribute);
            event.others.extend(value.map(|value| (name.to_owned(), value.into_owned())));
        }

        let key = record.key.as_deref().map(key_attribute);
        let inherited = [TRACEPARENT, TRACESTATE, HOPS].map(|name| (name, self.attribute(name)));
        for (name, value) in inherited.into_iter().chain([(PARTITION_KEY, key.as_deref())]) {
            if let Some(value) = value.filter(|_| event.attribute(name).is_none()) {
                event.set(name, value).ok()?;
            }
        }

        let is_deletion = document.is_none() && event.data.is_none();
        source.key = Key::Hidden(record.key.clone());
        source.document = document;
        event.record = Some(Arc::new(source));
        if is_deletion {
            event.show_key();
        }
        Some(event)
    }

    /// Whether [`Self::in_kafka_binding`] has taken an attribute from a part of the record that is written anyway.
    pub(super) fn is_taken_from_record(&self, name: &str, value: &str) -> bool {
        match name {
            PARTITION_KEY => self.key().is_some_and(|key| key_attribute(&key) == value),
            TRACEPARENT | TRACESTATE => {
                self.others.iter().any(|(other, known)| other == name && known == value)
            }
            _ => false,
        }
    }
}

/// Of several headers with one name, the last one counts, as in Kafka's clients.
fn binary_event(headers: &[(&str, &str)], value: Option<Bytes>) -> Option<Event> {
    let mut event = Event { data: value.map(Into::into), ..Event::default() };
    for (header, text) in headers {
        if let Some(attribute) = attribute_of(header) {
            event.set(attribute, text).ok()?;
        }
    }
    event.check().ok()?;

    let (_, version) =
        headers.iter().rfind(|(name, _)| attribute_of(name) == Some("specversion"))?;
    if *version == legacy::VERSION {
        event.upgrade_binary().ok()?;
    }
    Some(event)
}

/// The attribute for which a header stands in binary mode.
fn attribute_of(header: &str) -> Option<&str> {
    let is_valid =
        |name: &&str| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    match header {
        KAFKA_CONTENT_TYPE => Some("datacontenttype"),
        _ => header.strip_prefix(KAFKA_PREFIX).filter(is_valid),
    }
}

fn as_text((name, value): &Header) -> Option<(&str, &str)> {
    let value = value.as_deref().filter(|value| !value.is_empty())?;
    Some((str::from_utf8(name).ok()?, str::from_utf8(value).ok()?))
}

fn is_document(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case(http::STRUCTURED)
}

#[cfg(test)]
mod tests {
    use protocol::kafka::records::{self, Record};
    use protocol::properties;

    use super::*;

    const REQUIRED: [(&str, &str); 4] =
        [("ce_specversion", "1.0"), ("ce_id", "7"), ("ce_source", "/shop"), ("ce_type", "paid")];
    const DOCUMENT: &str =
        r#"{"specversion": "1.0",  "id": "7", "source": "/shop", "type": "paid", "data": 5}"#;

    fn record(headers: &[(&'static str, &'static str)], value: Option<&'static str>) -> Record {
        let headers = headers.iter().map(|(name, value)| ((*name).into(), Some((*value).into())));
        let key = Some("New York".into());
        Record {
            offset: 0,
            time_ms: 1234,
            key,
            value: value.map(Bytes::from),
            headers: headers.collect(),
        }
    }

    fn with_required(more: &[(&'static str, &'static str)], value: Option<&'static str>) -> Record {
        record(&[&REQUIRED[..], more].concat(), value)
    }

    fn on_bus(record: &Record) -> Event {
        let mut stored = properties::encode([("UNIQ_KEY", "A1")]);
        let body = records::to_sent_message(record.clone(), Some(record.time_ms), &mut stored);
        Event::from_message("bus", &stored, body).unwrap().in_kafka_binding()
    }

    #[test]
    fn both_modes_are_events_and_become_the_same_record_again() {
        let others =
            [("region", "eu"), ("subject", "s"), ("TAGS", "t"), ("traceparent", "00-1-2-01")];
        for (sent, data) in [
            (with_required(&[("content-type", "text/plain")], Some("5")), Some("5")),
            (with_required(&others, Some("5")), Some("5")),
            (with_required(&[("twice", "1"), ("twice", "2")], None), None),
            (
                record(
                    &[("content-type", "Application/CloudEvents+json; charset=UTF-8")],
                    Some(DOCUMENT),
                ),
                Some("5"),
            ),
            (with_required(&[("content-type", http::STRUCTURED)], Some(DOCUMENT)), Some("5")),
        ] {
            let event = on_bus(&sent);
            assert_eq!([&event.id, &event.source, &event.kind], ["7", "/shop", "paid"], "{sent:?}");
            assert_eq!(event.attribute(PARTITION_KEY), Some("New York"));
            assert_eq!((event.attribute("region"), event.attribute("subject")), (None, None));
            assert_eq!(event.data.as_deref(), data.map(str::as_bytes));
            assert_eq!(event.to_record(), sent);
        }
    }

    #[test]
    fn the_partition_key_of_the_event_outranks_the_key_of_the_record() {
        let sent = with_required(&[("ce_partitionkey", "own")], Some("5"));
        let event = on_bus(&sent);
        assert_eq!(event.attribute(PARTITION_KEY), Some("own"));
        assert_eq!(event.to_record(), sent);
    }

    #[test]
    fn a_record_without_a_valid_event_stays_a_plain_message() {
        for sent in [
            record(&REQUIRED[1..], Some("5")),
            record(&REQUIRED[..3], Some("5")),
            with_required(&[("ce_time", "yesterday")], Some("5")),
            record(&[("content-type", http::STRUCTURED)], Some("[]")),
            record(&[("content-type", "application/cloudevents+avro")], Some("x")),
        ] {
            assert!(on_bus(&sent).is_plain(), "{sent:?}");
        }
    }
}
