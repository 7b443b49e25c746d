//! Schemas for the data of events of one type, as users save them and as brokers store them.

mod check;
mod compatible;
mod document;
pub mod impact;
pub mod infer;
pub(crate) mod webhook;
mod work;

use json::Exact;
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use check::{Checker, FAULTS_MAX, Fault};
pub use compatible::faults as incompatibilities;
pub use document::{DEPTH_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, SCHEMA_BYTES_MAX};

use crate::rule::{DEFAULT_BUS, Invalid, check_bus_name};

/// Limit (JSON Schema): Name of an event type that has a schema.
pub const TYPE_BYTES_MAX: usize = 256;
/// Limit (JSON Schema): Schemas on one bus.
pub const SCHEMAS_MAX: usize = 2000;
/// The attribute by which an event says that its data does not fit.
pub const ERROR_ATTRIBUTE: &str = "ebschemaerror";

/// The schema of an event type on a bus, with all its versions. The newest one counts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    pub bus: String,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(default)]
    pub enforce: Enforce,
    #[serde(default)]
    pub compatibility: Compatibility,
    /// From the oldest to the newest.
    pub versions: Vec<Version>,
    #[serde(default)]
    pub created_ms: i64,
    #[serde(default)]
    pub modified_ms: i64,
}

/// One version of a schema. It is immutable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "SchemaVersion")]
pub struct Version {
    /// From 1.
    pub version: u32,
    /// The hash of the schema: the same one has the same id on every bus.
    pub id: String,
    pub schema: Exact,
    #[serde(default)]
    pub created_ms: i64,
}

/// The action for an event whose data violates the schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Enforce {
    /// Events are not validated.
    #[default]
    Off,
    /// It is stored with an attribute that says what is wrong.
    Tag,
    /// It is not stored.
    Reject,
}

/// The compatibility that a new version must have with the previous version or, if transitive, with all versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Compatibility {
    None,
    /// Readers of the new version understand events of the old one.
    #[default]
    Backward,
    BackwardTransitive,
    /// Readers of the old version understand events of the new one.
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Compatibility {
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Backward => "backward",
            Self::BackwardTransitive => "backward_transitive",
            Self::Forward => "forward",
            Self::ForwardTransitive => "forward_transitive",
            Self::Full => "full",
            Self::FullTransitive => "full_transitive",
        }
    }

    pub fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// A change to a schema. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "SchemaChange")]
pub struct Saving {
    #[serde(default = "default_bus")]
    pub bus: String,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enforce: Option<Enforce>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Exact>,
    /// The newest version that the author has seen; if there is a newer one, nothing is saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// These are only shown. They may come back, so that what was read can be changed and saved.
    #[serde(default, skip_serializing)]
    pub id: Option<String>,
    #[serde(default, skip_serializing)]
    pub versions: Option<Value>,
    #[serde(default, skip_serializing)]
    pub created_ms: Option<i64>,
    #[serde(default, skip_serializing)]
    pub modified_ms: Option<i64>,
}

fn default_bus() -> String {
    DEFAULT_BUS.to_owned()
}

/// Why a schema is not saved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotSaved {
    #[error(
        "this change is based on version {seen}, but the schema is now at version {newest}; review that version, \
         then save again"
    )]
    Newer { seen: u32, newest: u32 },
    #[error(
        "version {version} is not compatible with version {old} under the compatibility mode `{name}`: {}",
        list(.faults), name = .compatibility.name()
    )]
    Incompatible { compatibility: Compatibility, version: u32, old: u32, faults: Vec<Fault> },
}

/// Faults in one sentence.
pub fn list(faults: &[Fault]) -> String {
    faults.iter().map(Fault::to_string).collect::<Vec<_>>().join("; ")
}

fn invalid(field: &str, reason: impl Into<String>) -> Invalid {
    Invalid { field: field.to_owned(), reason: reason.into() }
}

impl Saving {
    /// Whether everything in it can be used by itself.
    pub fn check(&self) -> Result<(), Invalid> {
        check_bus_name("bus", &self.bus)?;
        if self.kind.is_empty() || self.kind.chars().any(char::is_control) {
            return Err(invalid("type", "must be an event type, such as `order.created`"));
        }
        if self.kind.len() > TYPE_BYTES_MAX {
            return Err(invalid("type", format!("must not be longer than {TYPE_BYTES_MAX} bytes")));
        }
        self.schema.as_ref().map_or(Ok(()), |schema| Checker::new(schema).map(|_| ()))
    }
}

impl Schema {
    /// The version that counts.
    pub fn newest(&self) -> Option<&Version> {
        self.versions.last()
    }

    /// A version by its number, or `latest`.
    pub fn version(&self, name: &str) -> Option<&Version> {
        match name {
            "latest" => self.newest(),
            _ => {
                let number = name.parse::<u32>().ok()?;
                self.versions.iter().find(|known| known.version == number)
            }
        }
    }
}

/// The hash of a schema. How it was written down, and in which order, makes no difference.
pub fn id(schema: &Value) -> String {
    let mut text = String::new();
    write_sorted(schema, &mut text);
    hash(&text)
}

/// Like [`id`], with every digit of long numbers.
pub fn exact_id(schema: &Exact) -> String {
    schema.long_text().map_or_else(|| id(schema), hash)
}

/// The warning about a schema whose numbers validation rounds.
pub fn precision_warning(kind: &str, schema: &Exact) -> Option<String> {
    schema.long_text().map(|_| {
        format!(
            "the schema of `{kind}` has a number that a 64-bit float cannot represent; it is saved exactly, but \
             validation compares only its first 15 to 17 digits"
        )
    })
}

fn hash(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    const_hex::encode(&hash.as_ref()[..16])
}

fn write_sorted(value: &Value, out: &mut String) {
    match value {
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                out.push(if at == 0 { '[' } else { ',' });
                write_sorted(item, out);
            }
            out.push_str(if items.is_empty() { "[]" } else { "]" });
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_unstable_by_key(|(key, _)| *key);
            for (at, (key, value)) in members.iter().enumerate() {
                out.push(if at == 0 { '{' } else { ',' });
                json::write_text(key, out);
                out.push(':');
                write_sorted(value, out);
            }
            out.push_str(if members.is_empty() { "{}" } else { "}" });
        }
        scalar => out.push_str(&scalar.to_string()),
    }
}

#[cfg(test)]
mod tests;
