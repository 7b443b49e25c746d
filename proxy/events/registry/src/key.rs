//! Turns the key of a record into text or JSON.

use formats::{FormatKind, split_prefix};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::unknown_id;
use crate::registry::Registry;

/// How the producer has serialized a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyFormat {
    /// Text, or a value with Confluent's prefix. A key of four or eight bytes is never taken for a number.
    #[default]
    Auto,
    /// Four bytes, as Java's `IntegerSerializer` writes them.
    Int32,
    /// Eight bytes, as Java's `LongSerializer` writes them.
    Int64,
}

/// The content of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    Text(String),
    /// The JSON text of a number, or of a value that has a schema.
    Json {
        json: String,
        format: Option<FormatKind>,
    },
    /// The key is not text, and names no schema.
    Binary,
}

impl Key {
    /// The key as one text. A JSON string loses its quotes, so it equals the text key with the same content.
    pub fn into_text(self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text),
            Self::Json { json, .. } => Some(serde_json::from_str(&json).unwrap_or(json)),
            Self::Binary => None,
        }
    }
}

impl Registry {
    /// Decodes the key that `protocol::kafka::records::to_record` returns. `topic` is a stored name. The error says
    /// why the key does not fit its format or its schema.
    pub fn decode_key(&self, topic: &str, key: &[u8], format: KeyFormat) -> Result<Key, String> {
        let wrong_size = |name: &str, bytes: usize| {
            format!("the key has {} bytes, but an `{name}` has {bytes}", key.len())
        };
        let number = match format {
            KeyFormat::Auto => return self.recognize_key(topic, key),
            KeyFormat::Int32 => {
                i32::from_be_bytes(key.try_into().map_err(|_| wrong_size("int32", 4))?).into()
            }
            KeyFormat::Int64 => {
                i64::from_be_bytes(key.try_into().map_err(|_| wrong_size("int64", 8))?)
            }
        };
        Ok(Key::Json { json: number.to_string(), format: None })
    }

    fn recognize_key(&self, topic: &str, key: &[u8]) -> Result<Key, String> {
        let Some((id, rest)) = split_prefix(key) else {
            let is_binary = |letter: char| letter.is_control() && !letter.is_ascii_whitespace();
            let text = str::from_utf8(key).ok().filter(|text| !text.contains(is_binary));
            return Ok(text.map_or(Key::Binary, |text| Key::Text(text.to_owned())));
        };

        // Most numbers of eight bytes begin like the prefix, so only a subject of the topic's keys makes them one.
        let has_subject = self.keys_of(topic).next().is_some();
        let schema = self.schema(id).filter(|_| has_subject || key.len() != size_of::<i64>());
        let Some(schema) = schema else {
            return if has_subject { Err(unknown_id(id)) } else { Ok(Key::Binary) };
        };

        let json = self.codec(schema).map_err(|error| error.to_string())?.decode(rest)?;
        Ok(Key::Json { json, format: Some(schema.definition.format) })
    }
}
