//! Converts Kafka records to messages and back. `docs/internals/storage-format.md` describes the stored form.

mod binding;
mod headers;

use std::borrow::Cow;
use std::io::Write as _;
use std::ops::{Deref, Range, RangeInclusive};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

pub use self::headers::{Header, is_shared, merge as merge_headers};
use super::field::{put_field, take_field};
use super::{BINARY_KEY_PREFIX, EMPTY_BODY, HEADERS_PROPERTY, NULL_MARK, PROPERTY};
use crate::compression::{DecompressError, decompress};
use crate::properties::{self, NAME_END, VALUE_END, name};
use crate::record::{Record as Stored, sys_flag};

/// A longer key is stored in the body, and `KEYS` has its hash.
const KEY_BYTES_MAX: usize = 8 << 10;
pub const HASHED_KEY_PREFIX: &str = "sha256:";
/// This leaves room for the properties that brokers, retries and mirrors add.
const PROPERTIES_BYTES_MAX: usize = 28 << 10;
/// An append takes 0 as absent, and gRPC clients refuse times after the year 9999.
const BORN_MS: RangeInclusive<i64> = 1..=253_402_300_799_999;
/// The word of the mark for a body that is [`EMPTY_BODY`] in place of a null or empty value.
const NO_VALUE_WORD: &str = " z";

pub type Record = RecordOf<Bytes>;

/// A record whose key, value and headers are byte strings of the type `F`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordOf<F> {
    pub offset: i64,
    /// Negative if the record has no time.
    pub time_ms: i64,
    pub key: Option<F>,
    pub value: Option<F>,
    pub headers: Vec<Header<F>>,
}

impl<F: Deref<Target = [u8]>> RecordOf<F> {
    /// An upper bound of the encoded size.
    pub fn bytes(&self) -> usize {
        let length = |field: &Option<F>| field.as_deref().map_or(0, <[u8]>::len);
        let headers = self.headers.iter().map(|(name, value)| 10 + name.len() + length(value));
        36 + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

#[derive(Debug)]
pub struct Message {
    pub body: Bytes,
    /// The place of its properties in the buffer of the batch.
    pub properties: Range<usize>,
    pub sys_flag: i32,
    pub born_ms: i64,
}

/// Appends the properties to `out`. In an ordered topic, the key is also the message group.
pub fn to_message(record: Record, is_ordered: bool, out: &mut Vec<u8>) -> Message {
    let start = out.len();
    let mut converter = Converter::default();
    let Converted { other_body, sys_flag, born_ms } = converter.convert(&record, is_ordered, out);

    let body = other_body.map(Bytes::copy_from_slice).or(record.value).unwrap_or_default();
    Message { body, properties: start..out.len(), sys_flag, born_ms }
}

/// Converts records to messages. It keeps its buffers from one record to the next.
#[derive(Default)]
pub(super) struct Converter {
    /// The headers that are not properties, as JSON.
    others: Vec<u8>,
    /// A value with a long key or long headers behind it.
    body: Vec<u8>,
}

pub(super) struct Converted<'a> {
    /// The body of the message, unless that is the record's value.
    pub other_body: Option<&'a [u8]>,
    pub sys_flag: i32,
    pub born_ms: i64,
}

impl Converter {
    /// Appends the properties to `out`.
    pub(super) fn convert<F: Deref<Target = [u8]>>(
        &mut self,
        record: &RecordOf<F>,
        is_ordered: bool,
        out: &mut Vec<u8>,
    ) -> Converted<'_> {
        let end = out.len() + PROPERTIES_BYTES_MAX;
        if let Some(key) = record.key.as_deref() {
            put_key(out, key, is_ordered);
        }

        self.others.clear();
        headers::split(&record.headers, out, end, &mut self.others);
        if !self.others.is_empty() && out.len() + self.others.len() < end {
            properties::append(out, HEADERS_PROPERTY, &self.others);
            self.others.clear();
        }

        out.extend_from_slice(PROPERTY.as_bytes());
        out.extend([NAME_END, if record.value.is_none() { NULL_MARK } else { b'v' }]);
        let value = record.value.as_deref().filter(|it| !it.is_empty());
        let (mut other_body, sys_flag) = match value {
            Some(_) => (None, 0),
            None => (Some(EMPTY_BODY), sys_flag::COMPRESSED | sys_flag::COMPRESSION_ZLIB),
        };

        let long_key = record.key.as_deref().filter(|it| it.len() > KEY_BYTES_MAX);
        let long_headers = Some(&self.others[..]).filter(|it| !it.is_empty());
        if long_key.is_some() || long_headers.is_some() {
            let value = value.unwrap_or(EMPTY_BODY);
            self.body.clear();
            self.body.extend_from_slice(value);
            put_field(&mut self.body, long_key);
            put_field(&mut self.body, long_headers);
            write!(out, " s{} e{}", value.len(), self.body.len())
                .expect("a vector accepts all bytes");
            other_body = Some(&self.body[..]);
        }

        let born_ms = born_ms(record.time_ms);
        if born_ms == 0 {
            write!(out, " t{}", record.time_ms).expect("a vector accepts all bytes");
        }
        out.push(VALUE_END);
        Converted { other_body, sys_flag, born_ms }
    }
}

/// The born time of a message for the time of a record, or 0 if a message cannot have that time.
pub(super) fn born_ms(time_ms: i64) -> i64 {
    if BORN_MS.contains(&time_ms) { time_ms } else { 0 }
}

fn put_key(out: &mut Vec<u8>, key: &[u8], is_ordered: bool) {
    properties::append(out, name::KEYS, b"");
    out.pop();
    let start = out.len();
    put_key_text(out, key);
    out.push(VALUE_END);

    if is_ordered {
        let end = out.len();
        out.extend_from_slice(name::SHARDING_KEY.as_bytes());
        out.push(NAME_END);
        out.extend_from_within(start..end);
    }
}

/// Like [`to_message`], for a writer that keeps only the properties and the body of a message. The properties then also
/// state the time, unless it is `None`, and the result of [`send_flags`]. Returns the body.
pub fn to_sent_message(record: Record, time_ms: Option<i64>, out: &mut Vec<u8>) -> Bytes {
    let record = Record { time_ms: time_ms.unwrap_or(*BORN_MS.start()), ..record };
    let Message { body, sys_flag, born_ms, .. } = to_message(record, false, out);
    let born_ms = time_ms.filter(|_| born_ms != 0);

    // The mark is the last property. It has the time too, because only FerroMQ's brokers apply `BORN_TIMESTAMP`.
    out.pop();
    if let Some(born_ms) = born_ms {
        write!(out, " t{born_ms}").expect("a vector accepts all bytes");
    }
    if sys_flag != 0 {
        out.extend_from_slice(NO_VALUE_WORD.as_bytes());
    }
    out.push(VALUE_END);

    if let Some(born_ms) = born_ms {
        properties::append(out, name::BORN_TIMESTAMP, born_ms.to_string().as_bytes());
    }
    body
}

/// The system flag with which a result of [`to_sent_message`] must be stored. It is 0 for all other messages.
#[inline]
pub fn send_flags(properties: &[u8], body: &[u8]) -> i32 {
    let has_word = |mark: &[u8]| mark.ends_with(NO_VALUE_WORD.as_bytes());
    match body.starts_with(EMPTY_BODY)
        && properties::get(properties, PROPERTY).is_some_and(has_word)
    {
        true => sys_flag::COMPRESSED | sys_flag::COMPRESSION_ZLIB,
        false => 0,
    }
}

/// The parts of a stored body.
#[derive(Debug)]
pub struct Body<'a> {
    /// It is still compressed if the message is.
    pub value: &'a [u8],
    pub long_key: Option<&'a [u8]>,
    /// The JSON for [`merge_headers`], if the properties had no room for it.
    pub long_headers: Option<&'a [u8]>,
}

impl<'a> Body<'a> {
    pub fn of(properties: &[u8], body: &'a [u8]) -> Self {
        Self::with_mark(properties::get(properties, PROPERTY), body)
    }

    /// `mark` is the value of [`PROPERTY`].
    pub fn with_mark(mark: Option<&[u8]>, mut value: &'a [u8]) -> Self {
        let [long_key, long_headers] = take_trailer(mark, &mut value).unwrap_or_default();
        Self { value, long_key, long_headers }
    }
}

/// The time that a value of [`PROPERTY`] states.
pub fn marked_time_ms(mark: &[u8]) -> Option<i64> {
    number(Some(mark), 't')
}

/// The key for a value of `KEYS`, unless that is the hash of a long key.
pub fn key_bytes(text: &[u8]) -> Cow<'_, [u8]> {
    let encoded = text.strip_prefix(BINARY_KEY_PREFIX.as_bytes());
    encoded.and_then(|encoded| BASE64.decode(encoded).ok()).map_or(Cow::Borrowed(text), Cow::Owned)
}

/// The text that stands for a key which is too long.
pub fn hashed_key(key: &[u8]) -> String {
    format!("{HASHED_KEY_PREFIX}{}", const_hex::encode(Sha256::digest(key)))
}

/// The value of `KEYS` for a key. Different keys get different values.
pub fn key_text(key: &[u8]) -> Cow<'_, str> {
    if is_own_text(key) {
        return String::from_utf8_lossy(key);
    }
    let mut text = Vec::new();
    put_key_text(&mut text, key);
    String::from_utf8(text).expect("the encodings are ASCII").into()
}

fn put_key_text(out: &mut Vec<u8>, key: &[u8]) {
    if is_own_text(key) {
        out.extend_from_slice(key);
    } else if key.len() > KEY_BYTES_MAX {
        out.extend_from_slice(hashed_key(key).as_bytes());
    } else {
        out.extend_from_slice(BINARY_KEY_PREFIX.as_bytes());
        headers::put_base64(out, key);
    }
}

/// Whether a key is its own value of `KEYS`.
fn is_own_text(key: &[u8]) -> bool {
    key.len() <= KEY_BYTES_MAX
        && headers::is_printable(key)
        && !key.starts_with(BINARY_KEY_PREFIX.as_bytes())
        && !key.starts_with(HASHED_KEY_PREFIX.as_bytes())
}

/// Any producer can set the marks of a message, so wrong ones are ignored.
pub fn to_record<'a>(
    stored: &Stored<'a>,
    is_compacted: bool,
) -> Result<RecordOf<Cow<'a, [u8]>>, DecompressError> {
    let [mut mark, mut keys, mut group, mut id, mut others] = [None; 5];
    let slice = Cow::<[u8]>::Borrowed;
    let mut headers = Vec::new();
    for (key, value) in properties::pairs(stored.properties) {
        match key {
            _ if key == PROPERTY.as_bytes() => mark = Some(value),
            _ if key == HEADERS_PROPERTY.as_bytes() => others = Some(value),
            _ if key == name::KEYS.as_bytes() => keys = Some(value),
            _ if key == name::SHARDING_KEY.as_bytes() => group = Some(value),
            _ if key == name::UNIQ_KEY.as_bytes() => id = Some(value),
            _ if headers::is_shared(std::str::from_utf8(key).unwrap_or_default()) => {
                headers.push((slice(key), Some(slice(value))))
            }
            _ => {}
        }
    }
    let key = if mark.is_some() || is_compacted { keys } else { group.or(keys) };
    if mark.is_none() {
        for (name, value) in [(name::KEYS, keys.filter(|_| keys != key)), (name::UNIQ_KEY, id)] {
            headers.extend(value.map(|it| (slice(name.as_bytes()), Some(slice(it)))));
        }
    }
    let Body { value: body, long_key, long_headers } = Body::with_mark(mark, stored.body);
    let merged = long_headers.or(others).and_then(|it| headers::merge(&headers, it));
    let body = match body {
        // The mark identifies such a body also if the message has lost its flags.
        EMPTY_BODY if send_flags(stored.properties, body) != 0 => Cow::default(),
        _ if stored.sys_flag & sys_flag::COMPRESSED == 0 || body.is_empty() => slice(body),
        EMPTY_BODY => Cow::default(),
        _ => Cow::Owned(decompress(body)?),
    };
    let is_null =
        stored.body.is_empty() || body.is_empty() && mark.is_some_and(|it| it[0] == NULL_MARK);
    let mut record = RecordOf {
        offset: stored.queue_offset,
        time_ms: number(mark, 't').unwrap_or(stored.born_timestamp),
        key: long_key.map(slice).or_else(|| key.map(key_bytes)),
        value: (!is_null).then_some(body),
        headers: merged.unwrap_or(headers),
    };
    // A record of a Kafka client is read exactly as it was written.
    if mark.is_none() {
        binding::apply(&mut record);
    }
    Ok(record)
}

/// The time that the producer has given to a message.
pub fn time_ms(stored: &Stored<'_>) -> i64 {
    number(properties::get(stored.properties, PROPERTY), 't').unwrap_or(stored.born_timestamp)
}

/// Removes the long key and headers from the end of a body, unless the body was replaced after the conversion.
fn take_trailer<'a>(mark: Option<&[u8]>, body: &mut &'a [u8]) -> Option<[Option<&'a [u8]>; 2]> {
    let start = number(mark, 's')? as usize;
    let end = number(mark, 'e')? as usize;
    let (value, mut trailer) = (start < end && end == body.len()).then(|| body.split_at(start))?;

    let fields = [take_field(&mut trailer)?, take_field(&mut trailer)?];
    *body = value;
    Some(fields)
}

fn number(mark: Option<&[u8]>, letter: char) -> Option<i64> {
    let words = std::str::from_utf8(mark?.get(2..)?).ok()?;
    words.split(' ').find_map(|it| it.strip_prefix(letter))?.parse().ok()
}
