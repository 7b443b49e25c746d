//! The output of a task before queues are chosen, and the formats of outbox messages and dead letters.

use backend::Entry;
use bytes::Bytes;
use events::event::Event;
use events::event::message::PLAIN;
use flow::api::Failure;
use protocol::formatting::formatted;
use protocol::properties::{self, name};
use protocol::record::{PROPERTIES_BYTES_MAX, Record};
use serde::{Deserialize, Serialize};

use crate::{large, wire};

/// The property of a dead letter that describes the failure, as JSON.
const FAILURE: &str = "EB_FLOW_FAILURE";
/// The property of an outbox message that holds its [`Envelope`].
const ENVELOPE: &str = "FLOW";
/// The same for a part of a large event.
const PART_ENVELOPE: &str = "FLOW_PART";
/// The property that holds the parts of an event that its message cannot carry, as JSON.
const REST: &str = "EB_FLOW_REST";
/// Marks a Kafka record that was a CloudEvent in the flow, because the flow has read it from a bus.
const BOUND: &str = "EB_FLOW_BOUND";
/// The prefix that hides the original properties of an outbox message from the broker.
const INNER: u8 = b'.';
/// Limit (Running flows): Reason in a dead letter.
const REASON_BYTES_MAX: usize = 2000;
/// The room in the properties that a broker needs for its own additions.
const PROPERTIES_RESERVE: usize = 512;

/// The number of a source queue and the offset of a message in it.
pub(crate) type Origin = (u32, i64);

#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) to: Destination,
    pub(crate) entry: Entry,
    pub(crate) origin: Option<Origin>,
}

#[derive(Debug, Clone)]
pub(crate) enum Destination {
    /// A topic of this cluster. The topic of a bus is created if it is missing.
    Topic {
        name: String,
        queue: Choice,
        is_bus: bool,
    },
    /// The target at this index in the plan, which is outside this cluster.
    Outside {
        index: usize,
        id: String,
        spread: u32,
    },
    Shuffle {
        stage: usize,
        partition: u32,
    },
    DeadLetters,
}

/// The rule that selects a queue.
#[derive(Debug, Clone)]
pub(crate) enum Choice {
    /// The queue that every producer chooses for this message group.
    Key(String),
    /// One queue for all messages with this number, on the task's home broker if possible.
    Spread(u32),
}

/// The address of a message in an outbox.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Envelope {
    /// The topic, or the delivery id for a target outside this cluster.
    pub(crate) name: String,
    /// The queue, or the number of the task that produced the event.
    pub(crate) number: u32,
    pub(crate) origin: Option<Origin>,
}

/// The value of the property [`REST`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rest {
    extensions: Vec<(String, String)>,
    others: Vec<(String, String)>,
    has_empty_data: bool,
}

impl Draft {
    pub(crate) fn bytes(&self) -> usize {
        self.entry.body.len() + self.entry.properties.len()
    }
}

pub(crate) fn entry(properties: Vec<u8>, body: Bytes) -> Entry {
    Entry { body, properties, reconsume_times: 0 }
}

/// Encodes an event so that [`event_or_raw`] returns the same event. An ordinary message loses empty values, and the
/// `others` of an event that was not a plain message.
pub(crate) fn message_of(event: &Event) -> Entry {
    let mut entry = message_with_rest(event);
    if event.is_of_kafka() && event.kind != PLAIN {
        properties::append(&mut entry.properties, BOUND, b"1");
    }
    entry
}

fn message_with_rest(event: &Event) -> Entry {
    let has_empty_data = event.data.as_ref().is_some_and(|data| data.is_empty());
    let is_unusual = |value: &str| value.is_empty() || value.contains(char::is_control);
    let loses_others = !event.others.is_empty() && event.kind != PLAIN;
    if !has_empty_data && !loses_others && !event.extensions.iter().any(|it| is_unusual(&it.1)) {
        let (stored, body) = event.to_message();
        return entry(stored, body);
    }
    let mut usual = event.clone();
    let extensions = usual.extensions.clone();
    let others = usual.others.clone();
    // The headers of a record keep their places only if they are written.
    if event.record.is_none() {
        usual.others.clear();
    }
    usual.extensions.retain(|(_, value)| !is_unusual(value));
    let (mut stored, body) = usual.to_message();
    let rest = serde_json::to_vec(&Rest { extensions, others, has_empty_data });
    properties::append(&mut stored, REST, &rest.expect("it has only text keys"));
    entry(stored, body)
}

/// Encodes a message for an outbox. The body stays as it is, so that the size limit of bodies stays the same.
pub(crate) fn wrap(tag: &str, envelope: &Envelope, inner: Entry) -> Entry {
    let Envelope { name, number, origin } = envelope;
    let (queue, offset) = origin.unwrap_or((u32::MAX, 0));
    let bytes = inner.body.len();
    let address =
        formatted(name.len() + 48, format_args!("{name} {number} {queue} {offset} {bytes}"));
    let mut outer = Vec::with_capacity(inner.properties.len() + 160);
    properties::append(&mut outer, name::TAGS, tag.as_bytes());
    let is_part = properties::contains(&inner.properties, large::PART);
    properties::append(
        &mut outer,
        if is_part { PART_ENVELOPE } else { ENVELOPE },
        address.as_bytes(),
    );
    for (name, value) in properties::pairs(&inner.properties) {
        for part in [&[INNER], name, &[properties::NAME_END], value, &[properties::VALUE_END]] {
            outer.extend_from_slice(part);
        }
    }
    // An empty body deletes a key of a compacted topic, but an outbox does not accept it.
    entry(outer, if inner.body.is_empty() { Bytes::from_static(&[0]) } else { inner.body })
}

/// Decodes a message of an outbox.
pub(crate) fn unwrap(outer: &[u8], body: &Bytes) -> Option<(Envelope, Entry)> {
    let address = properties::get_str(outer, ENVELOPE);
    let mut words = address.or_else(|| properties::get_str(outer, PART_ENVELOPE))?.split(' ');
    let name = words.next()?.to_owned();
    let number = words.next()?.parse().ok()?;
    let origin: Origin = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let body = if words.next()? == "0" { Bytes::new() } else { body.clone() };
    let mut inner = Vec::with_capacity(outer.len());
    for (name, value) in properties::pairs(outer) {
        let Some(name) = name.strip_prefix(&[INNER]) else { continue };
        for part in [name, &[properties::NAME_END], value, &[properties::VALUE_END]] {
            inner.extend_from_slice(part);
        }
    }
    let origin = Some(origin).filter(|(queue, _)| *queue != u32::MAX);
    Some((Envelope { name, number, origin }, entry(inner, body)))
}

/// Encodes a dead letter. Any consumer can read it as the event, with the failure in one property. A body above
/// `body_bytes_max` loses its end; [`letter_parts`] keeps it.
pub(crate) fn dead_letter(event: &Event, mut failure: Failure, body_bytes_max: usize) -> Entry {
    let end = (0..=REASON_BYTES_MAX).rfind(|end| failure.reason.is_char_boundary(*end));
    failure.reason.truncate(end.unwrap_or(0));
    let Entry { properties: mut stored, mut body, .. } = message_of(event);
    if stored.len() + describe(&failure).len() + 2 * PROPERTIES_RESERVE > PROPERTIES_BYTES_MAX {
        // The attributes do not fit into properties, so the whole event becomes the body.
        stored = properties::encode([("CE_contenttype", events::event::http::STRUCTURED)]);
        body = event.to_json().into();
    }
    if body.len() > body_bytes_max {
        let note = format!(
            "; this dead letter has only the first {body_bytes_max} of {} bytes",
            body.len()
        );
        failure.reason.push_str(&note);
        failure.truncated = true;
        body.truncate(body_bytes_max);
    }
    properties::append(&mut stored, FAILURE, &describe(&failure));
    entry(stored, body)
}

/// The messages that store a dead letter. A body that exceeds one message is divided evenly among several.
pub(crate) fn letter_parts(letter: Entry, body_bytes_max: usize) -> Vec<Entry> {
    let bytes = letter.body.len();
    if bytes <= body_bytes_max || body_bytes_max == 0 {
        return vec![letter];
    }

    let failure = failure_of(&letter.properties).unwrap_or_default();
    let part_bytes = bytes.div_ceil(bytes.div_ceil(body_bytes_max));
    let count = bytes.div_ceil(part_bytes);
    let mut parts = Vec::with_capacity(count);
    for (number, body) in (1_usize..).zip(wire::parts(&letter.body, part_bytes)) {
        // The number comes first, because a later redrive can cut the end of the reason.
        let reason = format!("part {number} of {count} of a large event: {}", failure.reason);
        let failure = Failure { reason, truncated: true, ..failure.clone() };
        let mut stored = letter.properties.clone();
        properties::set(&mut stored, FAILURE, &describe(&failure));
        parts.push(entry(stored, body));
    }
    parts
}

fn describe(failure: &Failure) -> Vec<u8> {
    serde_json::to_vec(failure).expect("it has only text keys")
}

/// Checks a message against the size limits of brokers, with room for an outbox's additions.
pub(crate) fn check_size(entry: &Entry, body_bytes_max: usize) -> Result<(), String> {
    let properties_max = PROPERTIES_BYTES_MAX - 4 * PROPERTIES_RESERVE;
    for (part, bytes, max) in [
        ("body has", entry.body.len(), body_bytes_max),
        ("properties have", entry.properties.len(), properties_max),
    ] {
        if bytes > max {
            return Err(format!("the message's {part} {bytes} bytes; the limit is {max} bytes"));
        }
    }
    Ok(())
}

pub(crate) fn failure_of(properties: &[u8]) -> Option<Failure> {
    serde_json::from_slice(properties::get(properties, FAILURE)?).ok()
}

/// Returns the event in a message. A message that is not a valid event becomes the data of a new event.
pub(crate) fn event_or_raw(topic: &str, entry: &Entry) -> Event {
    let decoded = Event::from_message(topic, &entry.properties, entry.body.clone());
    let Ok(mut event) = decoded else {
        return raw_event(topic, &entry.properties, entry.body.clone());
    };
    if properties::contains(&entry.properties, BOUND) {
        event = event.in_kafka_binding();
    }
    let rest = properties::get(&entry.properties, REST);
    if let Some(rest) = rest.and_then(|json| serde_json::from_slice::<Rest>(json).ok()) {
        (event.extensions, event.others) = (rest.extensions, rest.others);
        if rest.has_empty_data {
            event.data = Some(Bytes::new().into());
        }
    }
    event
}

/// Wraps a message that is not a valid event, so that it can be stored as a dead letter.
pub(crate) fn raw_event(topic: &str, stored: &[u8], body: Bytes) -> Event {
    let id = properties::get_str(stored, name::UNIQ_KEY).unwrap_or("unknown");
    let mut event = Event::new(id, format!("/topics/{topic}"), PLAIN);
    event.data = (!body.is_empty()).then(|| body.into());
    for (key, value) in properties::pairs(stored) {
        let key = String::from_utf8_lossy(key);
        let value = String::from_utf8_lossy(value);
        if !properties::is_reserved(&key) {
            // The prefix keeps invalid attributes from making the dead letter unreadable too.
            event.others.push((format!("ORIGINAL_{key}"), value.into_owned()));
        }
    }
    event
}

/// Returns the properties and the body of a record that borrows from `bytes`.
pub(crate) fn entry_of(record: &Record<'_>, bytes: &Bytes) -> Entry {
    entry(record.properties.to_vec(), bytes.slice_ref(record.body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_passes_an_outbox_unchanged() {
        let stored = properties::encode([("TAGS", "paid"), ("FLOW", "x y"), (".a", "北京")]);
        for (body, origin) in [(&b""[..], None), (b"\0", Some((7, 9))), (b"\xff\x01", None)] {
            let envelope = Envelope { name: "orders".into(), number: 3, origin };
            let outer = wrap("lane", &envelope, entry(stored.clone(), Bytes::from_static(body)));
            assert_eq!(properties::get_str(&outer.properties, "TAGS"), Some("lane"));
            let (address, inner) = unwrap(&outer.properties, &outer.body).unwrap();
            assert_eq!((address, &inner.properties, &inner.body[..]), (envelope, &stored, body));
        }
    }

    #[test]
    fn the_parts_of_a_large_dead_letter_have_all_its_data() {
        let data = Bytes::from_static(b"0123456789");
        let event = Event { data: Some(data.clone().into()), ..Event::new("1", "/shop", "order") };
        for (body_bytes_max, count) in [(10, 1), (9, 2), (4, 3), (1, 10)] {
            let letter = dead_letter(&event, Failure::of("source", "why"), usize::MAX);
            let parts = letter_parts(letter, body_bytes_max);
            assert_eq!(parts.len(), count);

            let mut joined: Vec<u8> = Vec::new();
            for (index, part) in parts.iter().enumerate() {
                let failure = failure_of(&part.properties).unwrap();
                let number = format!("part {} of {count} ", index + 1);
                assert_eq!(failure.truncated, count > 1);
                assert_eq!(failure.reason.starts_with(&number), count > 1);
                assert!(part.body.len() <= body_bytes_max);
                joined.extend_from_slice(&part.body);
            }
            assert_eq!(joined, data.to_vec());
        }
    }

    #[test]
    fn a_dead_letter_keeps_attributes_that_do_not_fit_into_properties() {
        let mut event = Event::new("1", "/shop", "order");
        event.extensions = (0..5).map(|number| (format!("x{number}"), "y".repeat(8000))).collect();
        let stored = dead_letter(
            &event,
            Failure { reason: "é".repeat(5000), ..Failure::default() },
            1 << 20,
        );
        assert!(stored.properties.len() < PROPERTIES_BYTES_MAX);
        assert_eq!(event_or_raw("t", &stored), event);
        assert_eq!(failure_of(&stored.properties).unwrap().reason.len(), REASON_BYTES_MAX);
    }
}
