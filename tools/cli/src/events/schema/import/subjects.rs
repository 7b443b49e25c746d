//! Reads the subjects of an outside registry, with the requests that all such registries serve.

use std::collections::{BTreeSet, HashMap};

use anyhow::{Context as _, Result, bail, ensure};
use events::schema::Compatibility;
use formats::FormatKind;
use protocol::wildcard;
use registry::name::{GLOBAL, canonical};
use registry::{Definition, Document, Reference, VersionDocument};
use serde::Deserialize;
use serde_json::Value;

use super::source::Source;
use crate::events::server::encoded;
use crate::progress::Progress;
use crate::resources::concurrent::concurrently;
use crate::terminal::notice;

const REMEDY: &str = "leave the subject out with --exclude-subjects";

/// A version as Confluent's API shows it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    id: u32,
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    #[serde(default)]
    metadata: Value,
    #[serde(default)]
    rule_set: Value,
}

/// The subjects with all their versions, and the one that holds the default compatibility level.
pub(super) fn read(source: &Source, excluded: &[String]) -> Result<Vec<Document>> {
    let step = Progress::start("reading the subjects of the source");
    let listed: Option<BTreeSet<String>> = source.list("subjects", true)?;
    let listed = listed.context(
        "the source has no list of subjects at this URL; give the `schema.registry.url` of its \
         clients",
    )?;
    let is_excluded = |name: &str| excluded.iter().any(|pattern| wildcard::matches(pattern, name));
    let names = Vec::from_iter(listed.into_iter().filter(|name| !is_excluded(name)));
    if let Some(name) = names.iter().find(|name| name.starts_with(":.")) {
        bail!(
            "the subject `{name}` is in a context, which has ids of its own; FerroMQ has no \
             contexts, so leave them out with --exclude-subjects ':.*'"
        );
    }

    step.set(0, Some(names.len() as u64));
    let mut subjects = concurrently(&names, &|name| {
        step.add(1);
        subject(source, name).with_context(|| format!("cannot read the subject `{name}`"))
    })?;
    resolve_references(&mut subjects)?;

    if !is_excluded(GLOBAL) {
        subjects.push(Document { compatibility: level(source, None)?, ..Document::named(GLOBAL) });
    }
    Ok(subjects)
}

fn subject(source: &Source, name: &str) -> Result<Document> {
    const REMOVED: &str = "it was deleted permanently during the import; run the command again";
    let path = format!("subjects/{}/versions", encoded(name));

    // In the other order, a version that is registered between the two requests would seem deleted.
    let all: BTreeSet<u32> = source.list(&path, true)?.context(REMOVED)?;
    let live: BTreeSet<u32> = source.list(&path, false)?.unwrap_or_default();

    let mut versions = Vec::new();
    for number in all {
        let shown = source.get(&format!("{path}/{number}?deleted=true"))?;
        let version: Version = shown.context(REMOVED)?;
        versions.push(VersionDocument {
            version: number,
            id: version.id,
            deleted: !live.contains(&number),
            created_ms: 0,
            definition: definition(version)?,
        });
    }

    let compatibility = level(source, Some(name))?;
    Ok(Document { compatibility, versions, ..Document::named(canonical(name)) })
}

fn definition(version: Version) -> Result<Definition> {
    // Clients would skip the rules, such as the encryption of a field, if they were dropped.
    ensure!(!is_set(&version.rule_set), "FerroMQ does not support its `ruleSet`; {REMEDY}");

    let format = match version.schema_type.as_deref() {
        None | Some("AVRO") => FormatKind::Avro,
        Some("JSON") => FormatKind::Json,
        Some("PROTOBUF") => FormatKind::Protobuf,
        Some(other) => bail!("its type must be AVRO, JSON or PROTOBUF, not {other:.40}; {REMEDY}"),
    };
    Ok(Definition {
        format,
        text: version.schema,
        references: version.references.unwrap_or_default(),
        metadata: Some(version.metadata).filter(is_set),
    })
}

/// The compatibility level of a subject, if it has its own, or else of the whole registry.
fn level(source: &Source, subject: Option<&str>) -> Result<Option<Compatibility>> {
    let path =
        subject.map_or_else(|| "config".to_owned(), |name| format!("config/{}", encoded(name)));
    let settings: serde_json::Map<String, Value> = source.get(&path)?.unwrap_or_default();

    let mut level = None;
    for (key, value) in settings.iter().filter(|(_, value)| is_set(value)) {
        match key.as_str() {
            "compatibilityLevel" => {
                let name = Value::from(value.as_str().map(str::to_lowercase));
                let known = serde_json::from_value(name).ok();
                level = Some(known.with_context(|| format!("{value} is no compatibility level"))?);
            }
            // FerroMQ always normalizes schemas.
            "normalize" => {}
            _ => notice(&format!(
                "warning: the setting `{key}` of {} is not supported, and is not imported",
                subject.unwrap_or("the source")
            )),
        }
    }
    Ok(level)
}

/// Gives each reference the id of the version that it names.
fn resolve_references(subjects: &mut [Document]) -> Result<()> {
    let mut ids = HashMap::new();
    for subject in subjects.iter() {
        for version in &subject.versions {
            ids.insert((subject.name.clone(), i64::from(version.version)), version.id);
        }
    }

    for Document { name, versions, .. } in subjects {
        let definitions = versions.iter_mut().map(|version| &mut version.definition);
        for reference in definitions.flat_map(|definition| &mut definition.references) {
            reference.subject = canonical(&reference.subject);
            let Some(id) = ids.get(&(reference.subject.clone(), reference.version)) else {
                bail!(
                    "the subject `{name}` refers to version {} of `{}`, which was not read from \
                     the source; exclude both subjects or neither, and run the command again",
                    reference.version,
                    reference.subject
                );
            };
            reference.id = *id;
        }
    }
    Ok(())
}

/// Registries send null, false or an empty collection for a feature that is not used.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
        Value::Bool(true) | Value::Number(_) => true,
    }
}
