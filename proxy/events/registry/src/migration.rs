//! The record of a subject, and the schemas that earlier releases have stored.
//!
//! Earlier releases kept the live JSON Schemas of a subject inside its record. Such a version is read
//! with its schema. The next change of the subject gives the schema a record of its own, with the same
//! id and hash. Release 0.5.0 reads both forms, and requires `bus`, `type` and `versions` in each record.

use std::sync::Arc;

use formats::FormatKind;
use json::Exact;
use serde::{Deserialize, Serialize};

use crate::name;
use crate::schema::{Definition, Lookup, Schema};
use crate::subject::{Subject, Version};

#[derive(Serialize, Deserialize)]
struct Record {
    bus: String,
    #[serde(rename = "type")]
    kind: String,
    /// The versions whose schemas are inside the record.
    versions: Vec<events::schema::Version>,
    #[serde(flatten)]
    rest: Subject,
}

pub(crate) fn from_record(name: String, record: &Exact) -> serde_json::Result<Subject> {
    let Record { versions, mut rest, .. } = record.read()?;
    for events::schema::Version { version, id: hash, schema, created_ms } in versions {
        let schema = Schema::new(hash, Definition::new(FormatKind::Json, schema.to_string()));
        let id = schema.id;
        let inline = Some(Arc::new(schema));
        rest.versions.push(Version {
            version,
            id,
            deleted: false,
            created_ms,
            of_format: false,
            inline,
        });
    }

    rest.versions.sort_by_key(|it| it.version);
    Ok(Subject { named_topic: name::topic_in(&name), name, ..rest })
}

impl Subject {
    /// The record to store, or `None` if the subject has neither versions nor settings.
    pub fn record(&self) -> Option<impl Serialize + use<>> {
        let inline = |&Version { version, created_ms, ref inline, .. }: &Version| {
            let Schema { hash, definition, .. } = inline.as_deref()?;
            let schema = definition.plain_json()?;
            Some(events::schema::Version { version, id: hash.clone(), schema, created_ms })
        };
        let (bus, kind) = self.channel_and_type();
        let versions = self.versions.iter().filter_map(inline).collect();
        let mut rest = self.clone();
        rest.versions.retain(|it| it.inline.is_none());

        let is_empty =
            self.versions.is_empty() && self.compatibility.is_none() && self.mode.is_none();
        (!is_empty).then_some(Record { bus, kind, versions, rest })
    }
}

/// Whether a schema may have the id of the different schema `known`. Earlier releases could give two JSON Schemas one
/// id, which decodes the bodies of both alike. The second one keeps it only inside the record of its subject.
pub(crate) fn may_share_id(known: &Schema, schema: &Schema) -> bool {
    schema.id == known.id && [known, schema].iter().all(|it| it.definition.plain_json().is_some())
}

/// Whether an earlier release has stored a schema for the one that a client sends, although they are not the same.
pub(crate) fn was_stored_for(
    stored: &Schema,
    sent: &Schema,
    is_descriptor: bool,
    lookup: Lookup<'_>,
) -> bool {
    // It rounded a JSON Schema before it computed the hash.
    if sent.definition.plain_json().is_some_and(|json| events::schema::id(&json) == stored.hash) {
        return true;
    }

    // It kept no custom options of a descriptor, and served the clients that send a schema without its details.
    let is_plain = |schema: &Schema| schema.details(lookup).is_some_and(|it| it.is_empty());
    stored.details.is_none()
        && stored.hash == sent.hash
        && (is_plain(sent) || is_descriptor && is_plain(stored))
}
