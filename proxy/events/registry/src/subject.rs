//! A subject with its versions.

use std::collections::BTreeMap;
use std::sync::Arc;

use events::schema::{Compatibility, Enforce};
use formats::Framing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::name::{self, Owner, Place, Scope};
use crate::schema::Schema;

/// The changes that a subject accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "SubjectMode")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// New versions name their ids, and their compatibility is not checked.
    Import,
}

/// How the bodies without a known id are decoded. In a request, omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(rename = "SubjectDecoding", deny_unknown_fields)]
pub struct Decoding {
    /// The Protobuf message of the bodies. It is needed if the file has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The default is `auto`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framing: Option<Framing>,
    /// The id of the current schema and, for Avro, those of the earlier ones, newest first. The default is the newest
    /// version, with all earlier Avro versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub schema_ids: Vec<u32>,
    /// The ids of the format's imports that no schema refers to, by path. A Protobuf `Any` can hold their messages.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub import_ids: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Subject {
    #[serde(skip)]
    pub name: String,
    /// The result of [`name::topic_in`] for the name.
    #[serde(skip)]
    pub named_topic: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    pub enforce: Enforce,
    /// Without a level or a mode of its own, the subject has that of the registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decoding: Option<Decoding>,
    /// A subject such as `orders-value` has the permissions of its topic, and is no event type of the default bus.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub of_topic: bool,
    /// In the order of their numbers, with the deleted ones.
    #[serde(rename = "registered", skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<Version>,
    pub created_ms: i64,
    pub modified_ms: i64,
    /// The site of the last change, if a mirror has copied that change to this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    /// From 1. A deleted entry with the number 0 only keeps its id readable.
    pub version: u32,
    pub id: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    pub created_ms: i64,
    /// Whether a format has added it, so that it is deleted with that format.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) of_format: bool,
    /// The schema, while it has no record of its own.
    #[serde(skip)]
    pub(crate) inline: Option<Arc<Schema>>,
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        (self.version, self.id, self.deleted) == (other.version, other.id, other.deleted)
    }
}

impl Subject {
    pub fn named(name: String) -> Self {
        Self { named_topic: name::topic_in(&name), name, ..Self::default() }
    }

    /// The versions that are not deleted, oldest first.
    pub fn live(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.versions.iter().filter(|it| !it.deleted)
    }

    pub fn newest(&self) -> Option<&Version> {
        self.live().next_back()
    }

    /// The version may be deleted.
    pub fn version(&self, number: u32) -> Option<&Version> {
        self.versions.iter().find(|it| it.version == number && number > 0)
    }

    pub fn owner(&self) -> Owner<'_> {
        let topic = self.named_topic.as_deref().filter(|_| self.of_topic);
        topic.map_or_else(|| Place::of(&self.name).owner(), Owner::Topic)
    }

    pub fn is_enforced(&self) -> bool {
        self.enforce != Enforce::Off
    }

    /// The messages whose bodies the subject describes.
    pub(crate) fn scope(&self) -> Option<Scope> {
        Scope::of(&self.name, self.of_topic)
    }

    /// The bus and the event type, if the subject is the schema of one.
    pub fn event_type(&self) -> Option<(&str, &str)> {
        match Place::of(&self.name) {
            Place::Type { bus, kind } if !self.of_topic && self.newest().is_some() => {
                Some((bus, kind))
            }
            _ => None,
        }
    }

    /// The fields `bus` and `type` of the record.
    pub(crate) fn channel_and_type(&self) -> (String, String) {
        match Place::of(&self.name) {
            Place::Type { bus, kind } | Place::Tag { topic: bus, tag: kind } => {
                (bus.to_owned(), kind.to_owned())
            }
            Place::Format(_) | Place::Global => (String::new(), self.name.clone()),
        }
    }
}
