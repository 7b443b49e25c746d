//! A declared binary format, and the decoder that is compiled from it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use events::rule::Invalid;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::avro::Avro;
use crate::input::Framing;
use crate::protobuf::Protobuf;

/// Limit (Formats): All texts of one format.
pub const SCHEMA_BYTES_MAX: usize = 256 << 10;
/// Limit (Formats): Imports of a format, or references of a registered schema.
///
/// The Protobuf compiler recurses once for each.
pub const FILES_MAX: usize = 64;
/// Limit (Formats): Earlier schemas of a format.
const EARLIER_MAX: usize = 16;

/// The Protobuf or Avro schema with which bodies are decoded for reading. It has either `protobuf` or `avro`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BinaryFormat")]
pub struct Format {
    /// The text of a `.proto` file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protobuf: Option<String>,
    /// The Protobuf message of bodies without Confluent's prefix. It is needed if the file has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The text of an Avro schema. A JSON object or array is accepted too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "json_text")]
    #[schemars(with = "Option<String>")]
    pub avro: Option<String>,
    /// The texts of earlier Avro schemas that stored messages were written with, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<String>,
    /// The texts of imported `.proto` files by their import paths, or of Avro schemas that define named types.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub imports: BTreeMap<String, String>,
    /// The default is `auto`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub framing: Option<Framing>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "BinaryFormatKind")]
pub enum FormatKind {
    Protobuf,
    Avro,
    Json,
}

/// A compiled format.
#[derive(Debug)]
pub struct Decoder(Compiled);

#[derive(Debug)]
enum Compiled {
    Protobuf(Protobuf),
    Avro(Avro),
}

impl Format {
    pub fn kind(&self) -> FormatKind {
        if self.protobuf.is_some() { FormatKind::Protobuf } else { FormatKind::Avro }
    }

    /// A number that changes with the format.
    pub fn digest(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish() as u32
    }

    pub fn compile(&self) -> Result<Decoder, Invalid> {
        self.check_limits()?;
        let Self { protobuf, message, avro, earlier, imports, framing } = self;
        let framing = framing.unwrap_or_default();
        Ok(Decoder(match (protobuf, avro) {
            (Some(_), None) if !earlier.is_empty() => {
                let reason = "is only for Avro; a Protobuf schema also reads earlier messages";
                return Err(Invalid::new("format.earlier", reason));
            }
            (None, Some(_)) if message.is_some() => {
                return Err(Invalid::new("format.message", "is only for Protobuf"));
            }
            (Some(text), None) => {
                Compiled::Protobuf(Protobuf::new(text, imports, message.as_deref(), framing)?)
            }
            (None, Some(text)) => Compiled::Avro(Avro::new(text, earlier, imports, framing)?),
            _ => return Err(Invalid::new("format", "must have either `protobuf` or `avro`")),
        }))
    }

    fn check_limits(&self) -> Result<(), Invalid> {
        let Self { protobuf, message, avro, earlier, imports, .. } = self;
        for (field, count, max) in [
            ("format.imports", imports.len(), FILES_MAX),
            ("format.earlier", earlier.len(), EARLIER_MAX),
        ] {
            if count > max {
                let reason = format!("has {count} entries, and the limit is {max}; remove some");
                return Err(Invalid::new(field, reason));
            }
        }
        let texts = [protobuf, message, avro].into_iter().flatten().chain(earlier);
        let bytes: usize =
            texts.chain(imports.keys()).chain(imports.values()).map(String::len).sum();
        if bytes > SCHEMA_BYTES_MAX {
            let reason = format!(
                "has {bytes} bytes, and the limit is {SCHEMA_BYTES_MAX}; remove comments and unused definitions"
            );
            return Err(Invalid::new("format", reason));
        }
        Ok(())
    }
}

impl Decoder {
    /// Like [`Self::decode`], for a body that has no prefix.
    pub fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        match &self.0 {
            Compiled::Protobuf(protobuf) => protobuf.decode_plain(body),
            Compiled::Avro(avro) => avro.decode_plain(body),
        }
    }

    /// The JSON text of a body, or the reason why it cannot be decoded.
    pub fn decode(&self, body: &[u8]) -> Result<String, String> {
        match &self.0 {
            Compiled::Protobuf(protobuf) => protobuf.decode(body),
            Compiled::Avro(avro) => avro.decode(body),
        }
    }
}

fn json_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::Null => None,
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    })
}
