//! Turns text and JSON into the keys and values that Java's and Confluent's deserializers read.

use std::sync::Arc;

use formats::Codec;
use protocol::kafka::records::{Record, key_text};
use serde::de::IgnoredAny;

use crate::error::Error;
use crate::key::KeyFormat;
use crate::registry::Registry;
use crate::subject::{Subject, Version};

/// A search tries at most this many versions of a topic's keys.
const KEY_VERSIONS_MAX: usize = 16;

/// One version of a subject.
#[derive(Debug, Clone)]
pub struct Encoder {
    subject: String,
    id: u32,
    codec: Arc<Codec>,
}

/// How the keys and the values of new records are encoded. The default changes nothing.
#[derive(Debug, Clone, Default)]
pub struct Serializers {
    pub value: Option<Encoder>,
    /// A Protobuf message of the value other than the first.
    pub message: Option<String>,
    pub key: Option<Encoder>,
    pub key_format: KeyFormat,
}

impl Encoder {
    pub fn id(&self) -> u32 {
        self.id
    }

    fn encode(&self, part: &str, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let encoded = self.codec.encode(self.id, json, message);
        encoded.map_err(|reason| {
            format!("the {part} does not fit the subject `{}`: {reason}", self.subject)
        })
    }

    /// The key is JSON, or else the content of a JSON string.
    fn encode_key(&self, text: &str) -> Result<Vec<u8>, String> {
        let as_string = || self.encode("key", &serde_json::Value::from(text).to_string(), None);
        if serde_json::from_str::<IgnoredAny>(text).is_err() {
            return as_string();
        }
        self.encode("key", text, None).or_else(|error| as_string().map_err(|_| error))
    }
}

impl KeyFormat {
    fn encode(self, text: &str) -> Result<Vec<u8>, String> {
        let invalid = |min: i64, max: i64| {
            format!("the key `{text:.64}` must be an integer from {min} to {max}")
        };
        match self {
            Self::Auto => Ok(text.into()),
            Self::Int32 => match text.parse::<i32>() {
                Ok(number) => Ok(number.to_be_bytes().into()),
                Err(_) => Err(invalid(i32::MIN.into(), i32::MAX.into())),
            },
            Self::Int64 => match text.parse::<i64>() {
                Ok(number) => Ok(number.to_be_bytes().into()),
                Err(_) => Err(invalid(i64::MIN, i64::MAX)),
            },
        }
    }
}

impl Serializers {
    pub fn is_empty(&self) -> bool {
        self.value.is_none() && self.key.is_none() && self.key_format == KeyFormat::Auto
    }

    /// Encodes the key and the value of a record. Null stays null.
    pub fn apply(&self, record: &mut Record) -> Result<(), String> {
        if let (Some(encoder), Some(value)) = (&self.value, &record.value) {
            let json =
                protocol::text::decode(value).map_err(|_| "a body for a subject must be JSON")?;
            record.value = Some(encoder.encode("body", &json, self.message.as_deref())?.into());
        }

        if self.key.is_none() && self.key_format == KeyFormat::Auto {
            return Ok(());
        }
        let Some(key) = &record.key else { return Ok(()) };
        let text =
            str::from_utf8(key).map_err(|_| "a key for a subject or a format must be text")?;
        let encoded = match &self.key {
            Some(encoder) => encoder.encode_key(text)?,
            None => self.key_format.encode(text)?,
        };
        record.key = Some(encoded.into());
        Ok(())
    }
}

impl Registry {
    /// The newest version of a subject.
    pub fn encoder(&self, name: &str) -> Result<Encoder, Error> {
        let newest = self.subject(name).and_then(|subject| Some((subject, subject.newest()?)));
        let (subject, version) = newest.ok_or_else(|| Error::NoSubject(name.to_owned()))?;
        self.encoder_of(subject, version)
    }

    fn encoder_of(&self, subject: &Subject, version: &Version) -> Result<Encoder, Error> {
        let codec = self.codec_of(version)?.clone();
        Ok(Encoder { subject: subject.name.clone(), id: version.id, codec })
    }

    /// The values of `KEYS` that a key in a search can stand for: the text itself, the integer that it is, and its
    /// encodings with the subject `TOPIC-key`.
    pub fn key_forms(&self, topic: &str, text: &str) -> Vec<String> {
        let formats = [KeyFormat::Auto, KeyFormat::Int32, KeyFormat::Int64];
        let mut keys = Vec::from_iter(formats.iter().filter_map(|format| format.encode(text).ok()));
        for subject in self.keys_of(topic) {
            let versions = subject.versions.iter().rev().take(KEY_VERSIONS_MAX);
            let encoders = versions.filter_map(|version| self.encoder_of(subject, version).ok());
            keys.extend(encoders.filter_map(|encoder| encoder.encode_key(text).ok()));
        }

        // The text can also be a stored form, such as `base64:AAAABw==`.
        let mut forms = Vec::from_iter((!text.is_empty()).then(|| text.to_owned()));
        for key in &keys {
            let form = key_text(key).into_owned();
            if !forms.contains(&form) {
                forms.push(form);
            }
        }
        forms
    }
}
