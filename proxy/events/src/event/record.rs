//! The parts of a record that its event does not show. With them, a message that is written from the event has the key,
//! the headers and the timestamp of the record again, except where a step has changed the event.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use protocol::properties::{self, NAME_END, VALUE_END};
use serde_json::Value;

/// The first character of a value in [`SourceRecord::headers`].
const SHOWN: char = '=';
const HIDDEN: char = ':';

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceRecord {
    /// The timestamp of a Kafka record, or the born time of a message.
    pub time_ms: Option<i64>,
    /// Whether the message was in the form of a Kafka record.
    pub is_kafka: bool,
    pub(super) key: Key,
    /// Whether Kafka's consumers get the message group as the key.
    pub(super) is_keyed_by_group: bool,
    pub(super) no_data: NoData,
    /// The headers that were properties, in their order and their stored form. A header that the event shows has no
    /// value here, so that nothing remains of a value that a step has masked or removed.
    pub(super) headers: String,
    /// The other headers, as their JSON. It is decoded only when a message is written.
    pub(super) other_headers: Option<Bytes>,
    /// The value of a Kafka record that was a whole event in JSON.
    pub(super) document: Option<Bytes>,
}

/// The key of an event. The attribute `keys` takes precedence once a step has set it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Key {
    /// The id and the subject of a CloudEvent.
    #[default]
    Generated,
    /// The attribute `keys`. Without it, the event has no key.
    Attribute,
    /// The attribute `partitionkey`.
    Group,
    /// The attribute `keys`, which can be a substitute for these bytes. Without it, the event has no key.
    Shown(Bytes),
    /// A key, or the lack of one, for which the event needs no attribute.
    Hidden(Option<Bytes>),
}

/// The value that is written for an event without data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum NoData {
    /// One zero byte, unless the event is a deletion.
    #[default]
    Placeholder,
    Null,
    Empty,
}

impl SourceRecord {
    /// For a new event that has this key.
    pub fn with_key(key: Option<Bytes>) -> Self {
        Self { key: Key::Hidden(key), ..Self::default() }
    }

    /// For a new event whose key is its `partitionkey`.
    pub fn with_group_as_key() -> Self {
        Self { key: Key::Group, ..Self::default() }
    }

    /// The approximate size in a message.
    pub fn bytes(&self) -> usize {
        let parts = [self.key.bytes(), self.other_headers.as_ref(), self.document.as_ref()];
        self.headers.len() + parts.into_iter().flatten().map(Bytes::len).sum::<usize>()
    }

    /// Adds a header. `hidden` is its value if the event does not show it.
    pub(super) fn push_header(&mut self, name: &str, hidden: Option<&str>) {
        self.headers.push_str(name);
        self.headers.push(NAME_END.into());
        self.headers.push(if hidden.is_some() { HIDDEN } else { SHOWN });
        self.headers.push_str(hidden.unwrap_or_default());
        self.headers.push(VALUE_END.into());
    }

    /// The arguments of all calls of [`Self::push_header`].
    pub(super) fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let pairs = properties::pairs(self.headers.as_bytes());
        pairs.map(|(name, value)| (name, value.strip_prefix(&[HIDDEN as u8])))
    }

    /// A copy without the hidden values of a header, or `None` if there are none.
    pub(super) fn without_header(&self, name: &str) -> Option<Self> {
        let is_hidden =
            |(known, hidden): (&[u8], Option<&[u8]>)| known == name.as_bytes() && hidden.is_some();
        let other_headers =
            self.other_headers.as_ref().and_then(|json| without_entries(json, name));
        if other_headers.is_none() && !self.headers().any(is_hidden) {
            return None;
        }

        let other_headers = other_headers.or_else(|| self.other_headers.clone());
        let mut rest = Self { headers: String::new(), other_headers, ..self.clone() };
        for (known, hidden) in self.headers() {
            // The header keeps its place for the value that a step gives it.
            let hidden = hidden.filter(|_| known != name.as_bytes()).map(String::from_utf8_lossy);
            rest.push_header(&String::from_utf8_lossy(known), hidden.as_deref());
        }
        Some(rest)
    }

    /// The form in the state and the outbox of a flow: `FLAGS TIME KEY OTHER_HEADERS DOCUMENT HEADERS`.
    pub fn to_text(&self) -> String {
        let mut text = String::with_capacity(32 + self.bytes());
        text.push(if self.is_kafka { 'k' } else { '-' });
        text.push(if self.is_keyed_by_group { 'g' } else { '-' });
        text.push(match self.no_data {
            NoData::Placeholder => '-',
            NoData::Null => 'n',
            NoData::Empty => 'e',
        });
        text.push(match self.key {
            Key::Generated => '-',
            Key::Attribute => 'a',
            Key::Group => 'g',
            Key::Shown(_) => 'l',
            Key::Hidden(_) => 'h',
        });

        text.push(' ');
        text.extend(self.time_ms.map(|time_ms| time_ms.to_string()));
        for part in [self.key.bytes(), self.other_headers.as_ref(), self.document.as_ref()] {
            text.push(' ');
            match part {
                Some(bytes) => BASE64.encode_string(bytes, &mut text),
                None => text.push('-'),
            }
        }

        text.push(' ');
        text + &self.headers
    }

    /// Reads the result of [`Self::to_text`].
    pub fn from_text(text: &str) -> Option<Self> {
        let mut words = text.splitn(6, ' ');
        let [origin, group, no_data, key_kind] = *words.next()?.as_bytes().first_chunk::<4>()?;
        let time_ms = words.next()?.parse().ok();
        let mut part = || match words.next()? {
            "-" => Some(None),
            encoded => BASE64.decode(encoded).ok().map(|bytes| Some(Bytes::from(bytes))),
        };

        let key = match (key_kind, part()?) {
            (b'a', _) => Key::Attribute,
            (b'g', _) => Key::Group,
            (b'l', key) => Key::Shown(key?),
            (b'h', key) => Key::Hidden(key),
            _ => Key::Generated,
        };
        let no_data = match no_data {
            b'n' => NoData::Null,
            b'e' => NoData::Empty,
            _ => NoData::Placeholder,
        };
        let other_headers = part()?;
        let document = part()?;

        Some(Self {
            time_ms,
            is_kafka: origin == b'k',
            key,
            is_keyed_by_group: group == b'g',
            no_data,
            headers: words.next()?.to_owned(),
            other_headers,
            document,
        })
    }
}

impl Key {
    fn bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Shown(key) | Self::Hidden(Some(key)) => Some(key),
            _ => None,
        }
    }
}

/// Removes the headers with a name from a JSON array of `[index, name, value]`. Returns `None` if it has none.
fn without_entries(json: &[u8], name: &str) -> Option<Bytes> {
    let mut entries: Vec<(usize, Value, Value)> = serde_json::from_slice(json).ok()?;
    let mut removed = 0;
    entries.retain_mut(|(index, known, _)| {
        let is_named = known.as_str() == Some(name);
        removed += usize::from(is_named);
        *index = index.saturating_sub(removed);
        !is_named
    });

    let rest = (removed > 0).then_some(entries)?;
    serde_json::to_vec(&rest).ok().map(Bytes::from)
}
