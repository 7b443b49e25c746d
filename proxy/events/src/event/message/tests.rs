//! Records on their way through events, as a Kafka consumer reads them.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use protocol::kafka::records::{self, Body, Header, Record};
use protocol::properties;
use protocol::record::{Record as Stored, sys_flag};

use super::{Changes, HOPS};
use crate::event::{Event, SourceRecord};

const BORN_MS: i64 = 1_767_225_600_000;

/// A message in a topic.
struct Message {
    properties: Vec<u8>,
    body: Bytes,
    sys_flag: i32,
    born_ms: i64,
}

impl Message {
    fn of_kafka(record: &Record) -> Self {
        let mut stored = properties::encode([("UNIQ_KEY", "7F01")]);
        let records::Message { body, sys_flag, born_ms, .. } =
            records::to_message(record.clone(), false, &mut stored);
        Self { properties: stored, body, sys_flag, born_ms }
    }

    fn of_rocketmq(pairs: &[(&str, &str)], body: &'static str) -> Self {
        let stored = properties::encode(pairs.iter().copied().chain([("UNIQ_KEY", "7F01")]));
        Self { properties: stored, body: body.into(), sys_flag: 0, born_ms: BORN_MS }
    }

    fn of_event(event: &Event, changes: &Changes<'_>) -> Self {
        let (mut stored, body) = event.to_changed_message(changes);
        properties::append(&mut stored, "UNIQ_KEY", b"7F02");
        let born_ms = properties::get_number(&stored, "BORN_TIMESTAMP").unwrap_or(1);
        Self { sys_flag: records::send_flags(&stored, &body), properties: stored, body, born_ms }
    }

    fn stored(&self) -> Stored<'_> {
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        Stored {
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: self.sys_flag,
            born_timestamp: self.born_ms,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &self.body,
            topic: "t",
            properties: &self.properties,
        }
    }

    fn event(&self) -> Event {
        let value = match self.sys_flag & sys_flag::COMPRESSED {
            0 => self.body.slice_ref(Body::of(&self.properties, &self.body).value),
            _ => Bytes::new(),
        };
        Event::from_record("t", &self.stored(), value).unwrap()
    }

    fn record(&self) -> Record {
        let record = records::to_record(&self.stored(), false).unwrap();
        let owned = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
        let headers = record.headers.iter();
        Record {
            offset: 0,
            time_ms: record.time_ms,
            key: record.key.as_deref().map(owned),
            value: record.value.as_deref().map(owned),
            headers: headers
                .map(|(name, value)| (owned(name), value.as_deref().map(owned)))
                .collect(),
        }
    }
}

fn copy(event: &Event) -> Message {
    Message::of_event(event, &Changes::default())
}

fn headers(pairs: &[(&'static str, &'static str)]) -> Vec<Header> {
    pairs.iter().map(|(name, value)| (Bytes::from(*name), Some(Bytes::from(*value)))).collect()
}

fn usual() -> Record {
    let mut all = headers(&[("tenant", "a"), ("twice", "1"), ("Card-No", "1234"), ("twice", "2")]);
    all.push(("last".into(), None));
    Record {
        offset: 0,
        time_ms: BORN_MS,
        key: Some("k".into()),
        value: Some("{}".into()),
        headers: all,
    }
}

fn awkward_records() -> Vec<Record> {
    let bytes = |text: &[u8]| Some(Bytes::copy_from_slice(text));
    let keys = [
        None,
        bytes(b""),
        bytes(b" a b "),
        bytes(b"base64:AA=="),
        bytes(&[0; 7000]),
        bytes(&[b'k'; 9000]),
    ];
    let values =
        [None, bytes(b""), bytes(b"\0"), bytes(b"\xff\x01"), bytes(protocol::kafka::EMPTY_BODY)];

    let names = [
        "id",
        "Z",
        "type",
        "source",
        "time",
        "data",
        "keys",
        "tags",
        "TAGS",
        "CE_x",
        "CE_id",
        "subject",
        "partitionkey",
        "DELAY",
        "KAFKA",
        "TRACE_CONTEXT",
        "content-type",
    ];
    let event = [
        ("CE_source", "/s"),
        ("a", "1"),
        ("CE_id", "1"),
        ("CE_specversion", "1.0"),
        ("CE_type", "t"),
    ];
    let header_lists = [
        Vec::new(),
        headers(&names.map(|name| (name, "x"))),
        headers(&event),
        vec![("b".into(), bytes(b"\xff\x02")), ("a".into(), bytes(b"1")), ("".into(), bytes(b""))],
        vec![("big".into(), bytes(&[b'h'; 40_000])), ("small".into(), bytes(b"1"))],
        usual().headers,
    ];

    let mut all = Vec::new();
    for key in &keys {
        for value in &values {
            all.extend(header_lists.iter().map(|headers| Record {
                key: key.clone(),
                value: value.clone(),
                headers: headers.clone(),
                ..usual()
            }));
        }
    }
    all.extend([-1, 0, 1, i64::MAX].map(|time_ms| Record { time_ms, ..usual() }));
    all
}

#[test]
fn a_kafka_record_is_the_same_after_two_copies_and_each_stored_form() {
    for (index, record) in awkward_records().into_iter().enumerate() {
        let mut event = Message::of_kafka(&record).event();
        assert_eq!(event.data.as_deref(), record.value.as_deref(), "record {index}");
        assert_eq!(
            event.is_deletion(),
            record.key.is_some() && record.value.is_none(),
            "record {index}"
        );
        assert_eq!(event.check(), Ok(()), "record {index}");

        event.set(HOPS, "1").unwrap();
        let text = event.record.as_ref().unwrap().to_text();
        event.record = SourceRecord::from_text(&text).map(Arc::new);
        let (stored, body) = event.to_message();
        let event = Event::from_message("dead-letters", &stored, body).unwrap();

        let first = copy(&event);
        let again = first.event();
        assert_eq!(
            (&again.id, &again.source, again.attribute(HOPS)),
            (&event.id, &event.source, Some("1"))
        );
        for copied in [first.record(), copy(&again).record(), again.to_record()] {
            assert!(copied == record, "record {index} became {copied:.40?}");
        }
    }
}

#[test]
fn each_change_replaces_only_its_own_part() {
    let changed = |change: fn(&mut Event), given: &[(&'static str, &'static str)]| {
        let mut event = Message::of_kafka(&usual()).event();
        change(&mut event);
        Message::of_event(&event, &Changes { group: None, headers: given.to_vec() }).record()
    };
    let with_headers = |pairs: &[(&'static str, &'static str)]| {
        let mut all = headers(pairs);
        all.push(("last".into(), None));
        Record { headers: all, ..usual() }
    };

    let key = Some("New York".into());
    assert_eq!(changed(|event| event.set_key("New York"), &[]), Record { key, ..usual() });
    assert_eq!(changed(|event| event.set_key(""), &[]), Record { key: None, ..usual() });
    assert_eq!(changed(|event| event.unset("keys"), &[]), Record { key: None, ..usual() });
    let value = Some(Bytes::new());
    assert_eq!(changed(|event| event.set_value(Bytes::new()), &[]), Record { value, ..usual() });
    assert_eq!(
        changed(|event| event.set("time", "1970-01-01T00:00:02Z").unwrap(), &[]),
        Record { time_ms: 2000, ..usual() }
    );
    assert_eq!(
        changed(|_| {}, &[("twice", "3")]),
        with_headers(&[("tenant", "a"), ("twice", "3"), ("Card-No", "1234")])
    );
    assert_eq!(
        changed(|event| event.unset("tenant"), &[]),
        with_headers(&[("twice", "1"), ("Card-No", "1234"), ("twice", "2")])
    );
    assert_eq!(
        changed(|event| event.others[0].1 = "***4".into(), &[]),
        with_headers(&[("tenant", "a"), ("twice", "1"), ("Card-No", "***4"), ("twice", "2")])
    );
}

#[test]
fn a_message_of_rocketmq_keeps_its_key_properties_and_born_time() {
    let users = [("id", "e-1"), ("keys", "x"), ("TAGS", "paid"), ("CE_x", "1"), ("type", "t")];
    let group = ("__SHARDINGKEY", "g");
    for system in [&[][..], &[("KEYS", "a b")], &[("KEYS", "a"), group]] {
        let original = Message::of_rocketmq(&[&users[..], system].concat(), "\0");
        let copied = copy(&copy(&original.event()).event());

        let before = original.record();
        let after = copied.record();
        assert_eq!((after.key, after.value, after.time_ms), (before.key, before.value, BORN_MS));
        assert_eq!(after.headers[..users.len()], headers(&users));
        let keys =
            |message: &Message| properties::get(&message.properties, "KEYS").map(<[u8]>::to_vec);
        assert_eq!(keys(&copied), keys(&original));
    }
}

#[test]
fn a_new_key_takes_precedence_over_the_message_group() {
    let mut event = Message::of_rocketmq(&[("KEYS", "a"), ("__SHARDINGKEY", "g")], "{}").event();
    event.set_key("b");

    let copied = copy(&event);
    assert_eq!(copied.record().key, Some("b".into()));
    let again = copied.event();
    assert_eq!((again.attribute("keys"), again.attribute("partitionkey")), (Some("b"), Some("g")));
}

#[test]
fn a_new_event_with_a_key_and_no_data_is_a_null_value() {
    let mut event = Event::new("1", "/shop", "postgres.tombstone");
    event.set("keys", r#"{"id": 7}"#).unwrap();
    event.set("partitionkey", "shop.orders:7").unwrap();

    for data in [None, Some(""), Some("\0"), Some("{}")] {
        let event = Event { data: data.map(Into::into), ..event.clone() };
        let message = copy(&event);
        let record = message.record();
        assert_eq!(
            (record.key, record.value),
            (Some(r#"{"id": 7}"#.into()), data.map(Bytes::from))
        );
        assert_eq!(message.event().data, event.data);
        assert_eq!(message.event().is_deletion(), data.is_none());
    }
}

#[test]
fn a_record_whose_value_is_a_whole_event_keeps_that_text() {
    let value = Some(
        r#"{ "specversion": "1.0", "type": "t", "id": "1", "source": "/s", "data": 7 }"#.into(),
    );
    let headers = headers(&[("CE_contenttype", "application/cloudevents+json")]);
    let record = Record { value, headers, ..usual() };

    let mut event = Message::of_kafka(&record).event();
    assert_eq!(copy(&event).record(), record);
    event.data = Some("8".into());
    assert_eq!(copy(&event).event(), event);
}

const CLOUD_EVENT: [(&str, &str); 3] = [("CE_id", "1"), ("CE_source", "/s"), ("CE_type", "t")];

#[test]
fn the_removed_key_of_a_cloud_event_does_not_return() {
    for keys in [&[("KEYS", "ada")][..], &[("KEYS", "ada"), ("CE_keys", "old")]] {
        let mut event = Message::of_rocketmq(&[&CLOUD_EVENT[..], keys].concat(), "{}").event();
        event.show_key();
        assert_eq!(copy(&event).record().key, Some("ada".into()));

        event.unset("keys");
        assert_eq!(copy(&event).record().key, None);
    }
}

#[test]
fn a_forgotten_header_does_not_return() {
    let pairs = [&CLOUD_EVENT[..], &[("card", "1234"), ("pin", "7"), ("tenant", "a")]].concat();
    let mut event = Message::of_rocketmq(&pairs, "{}").event();
    event.forget_header("pin");
    event.forget_header("card");
    event.set("card", "***4").unwrap();

    let stored = copy(&event).properties;
    let values = ["card", "pin", "tenant"].map(|name| properties::get_str(&stored, name));
    assert_eq!(values, [Some("***4"), None, Some("a")]);

    let mut event = Message::of_kafka(&usual()).event();
    event.forget_header("twice");
    let mut rest = usual().headers;
    rest.retain(|(name, _)| name != "twice");
    assert_eq!(copy(&event).record().headers, rest);
}

#[test]
fn an_attribute_with_outer_blanks_is_read_from_a_kafka_record_and_can_be_removed() {
    let required =
        [("CE_specversion", "1.0"), ("CE_id", "7"), ("CE_source", "/s"), ("CE_type", "t")];
    let padded = [&required[..], &[("CE_card", " 1234 ")]].concat();
    let record = Record { headers: headers(&padded), ..usual() };

    let mut event = Message::of_kafka(&record).event();
    assert_eq!(event.attribute("card"), Some(" 1234 "));
    assert_eq!(copy(&event).record(), record);

    event.forget_header("card");
    event.unset("card");
    assert_eq!(copy(&event).record().headers, headers(&required));
}

#[test]
fn the_tag_of_a_type_with_a_blank_never_changes() {
    assert_eq!(Event::new("1", "s", "order paid").tag(), "d4a2bbffdd48a6d7");
}
