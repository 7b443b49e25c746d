//! The requests of Confluent's API that read the registry.

use std::collections::BTreeSet;

use events::schema::Fault;
use registry::{Definition, Registry, Subject, Version};
use serde_json::json;

use super::session::{INVALID, NO_SCHEMA, Result, Session, refuse, version_number};
use crate::permissions::require_subject;
use crate::subjects::compiling;

/// The subjects that the caller may read and that begin with `subjectPrefix`, with their names at this URL.
fn listed<'r>(
    session: Session<'_>,
    registry: &'r Registry,
) -> impl Iterator<Item = (&'r str, &'r Subject)> {
    let prefix = session.call.request.query("subjectPrefix").unwrap_or_default();
    let prefix = [":*:", ":.:"].iter().find_map(|it| prefix.strip_prefix(it)).unwrap_or(prefix);
    let named = registry.subjects().filter_map(move |it| Some((session.shown_name(&it.name)?, it)));
    named.filter(move |(name, it)| name.starts_with(prefix) && session.may_read(registry, it))
}

pub(super) fn subjects(session: Session<'_>) -> Result {
    let registry = session.registry();
    let only_deleted = session.flag("deletedOnly");
    let is_selected =
        |it: &Subject| !(session.versions(it).is_empty() || only_deleted && it.newest().is_some());
    Ok(session
        .page(listed(session, &registry).filter(|it| is_selected(it.1)).map(|it| it.0))?
        .collect())
}

pub(super) fn schemas(session: Session<'_>) -> Result {
    let registry = session.registry();
    let only_newest = session.flag("latestOnly");
    let all = listed(session, &registry).flat_map(|(_, subject)| {
        let versions = session.versions(subject);
        let skipped = if only_newest { versions.len().saturating_sub(1) } else { 0 };
        versions.into_iter().skip(skipped).map(move |it| (subject, it))
    });
    session.page(all)?.map(|(subject, it)| session.shown(&registry, &subject.name, it)).collect()
}

/// The versions with an id that the caller may read, those at this URL first. There is at least one.
fn with_id<'r>(
    session: Session<'_>,
    registry: &'r Registry,
    text: &str,
) -> Result<Vec<(&'r Subject, &'r Version)>> {
    let id = text.parse().unwrap_or(u32::MAX);
    let subjects = registry.subjects_with(id).filter(|it| session.may_read(registry, it));
    let mut found = Vec::from_iter(subjects.flat_map(|subject| {
        subject.versions.iter().filter(|it| it.id == id).map(move |it| (subject, it))
    }));
    found.sort_by_key(|(subject, _)| session.shown_name(&subject.name).is_none());
    match registry.subjects_with(id).next() {
        None => Err(refuse(NO_SCHEMA, format!("there is no schema with the id {text}"))),
        Some(_) if found.is_empty() => Err(refuse(
            40301,
            format!(
                "the schema {id} needs Pub, Sub or Get on the topic or bus of one of its subjects"
            ),
        )),
        Some(_) => Ok(found),
    }
}

pub(super) fn by_id(session: Session<'_>, id: &str) -> Result {
    let registry = session.registry();
    let (subject, version) = with_id(session, &registry, id)?[0];
    let mut shown = session.shown(&registry, &subject.name, version)?;
    if let Some(fields) = shown.as_object_mut() {
        fields.retain(|name, _| !["subject", "version", "id"].contains(&name.as_str()));
    }
    Ok(shown)
}

/// The subjects or the versions that have an id.
pub(super) fn users(session: Session<'_>, id: &str, with_versions: bool) -> Result {
    let registry = session.registry();
    let shown = |(subject, it): (&Subject, &Version)| {
        let name = session
            .shown_name(&subject.name)
            .filter(|_| it.version > 0 && (!it.deleted || session.flag("deleted")))?;
        Some(if with_versions {
            json!({"subject": name, "version": it.version})
        } else {
            json!(name)
        })
    };
    let mut all = Vec::from_iter(with_id(session, &registry, id)?.into_iter().filter_map(shown));
    all.dedup();
    Ok(session.page(all.into_iter())?.collect())
}

pub(super) fn versions(session: Session<'_>, name: &str) -> Result {
    let registry = session.registry();
    Ok(session.page(session.subject(&registry, name)?.into_iter())?.map(|it| it.version).collect())
}

pub(super) fn version(session: Session<'_>, name: &str, number: &str) -> Result {
    let registry = session.registry();
    let version = session.version(&registry, name, number)?;
    let request = &session.call.request;
    let mut shown = session.shown(&registry, name, version)?;
    // The deserializer for JavaScript reads only descriptors, but omits `format` when it asks for an indirect import.
    if request.header("confluent-client-version").is_some_and(|it| it.starts_with("javascript/"))
        && shown["schemaType"] == "PROTOBUF"
        && session.flag("deleted")
        && request.query("format").is_none()
        && !registry.referrers(name, version).is_empty()
    {
        shown["schema"] = registry.codec_of(version)?.serialized().into();
    }
    Ok(shown)
}

pub(super) fn referrers(session: Session<'_>, name: &str, number: &str) -> Result {
    let registry = session.registry();
    let all = registry.referrers(name, session.version(&registry, name, number)?).into_iter();
    let ids = BTreeSet::from_iter(
        all.filter(|it| !it.1.deleted || session.flag("deleted")).map(|it| it.1.id),
    );
    Ok(session.page(ids.into_iter())?.collect())
}

/// The newest version whose metadata has the properties in the parameters `key` and `value`.
pub(super) fn by_metadata(session: Session<'_>, name: &str) -> Result {
    let registry = session.registry();
    let query = &session.call.request.query;
    let all = |name: &'static str| query.iter().filter(move |it| it.0 == name).map(|it| &it.1);
    if all("key").count() != all("value").count() {
        return Err(refuse(INVALID, "each parameter `key` needs one parameter `value`"));
    }
    let wanted = BTreeSet::from_iter(all("key").zip(all("value")));
    for version in session.subject(&registry, name)?.into_iter().rev() {
        if let Some(metadata) = &registry.schema_of(version)?.definition.metadata
            && wanted.iter().all(|(key, value)| metadata["properties"][key] == **value)
        {
            return session.shown(&registry, name, version);
        }
    }
    Err(refuse(NO_SCHEMA, format!("the subject `{name}` has no version with this metadata")))
}

/// The version of a subject that has the schema in the body.
pub(super) async fn by_schema(session: Session<'_>, name: &str) -> Result {
    let registry = session.registry();
    let versions = Vec::from_iter(session.subject(&registry, name)?.into_iter().cloned());
    let definition = session.submitted()?.definition;

    let found = find_version(session, versions, definition).await?;
    let missing =
        || refuse(NO_SCHEMA, format!("the subject `{name}` has no version with this schema"));
    session.shown(&registry, name, &found.ok_or_else(missing)?)
}

pub(super) async fn find_version(
    session: Session<'_>,
    versions: Vec<Version>,
    definition: Definition,
) -> Result<Option<Version>> {
    let registry = session.registry();
    let with_deleted = session.flag("deleted");
    let find = move || {
        Ok(registry.find_version(&Vec::from_iter(&versions), definition, with_deleted)?.cloned())
    };
    Ok(compiling(find).await?)
}

/// Compares the schema in the body with one version, or with those that a registration would.
pub(super) async fn compatibility(
    session: Session<'_>,
    name: String,
    number: Option<&str>,
) -> Result {
    let registry = session.registry();
    require_subject(&registry, &session.call.caller, &name)?;
    let has_version = registry.subject(&name).and_then(Subject::newest).is_some();
    let old = match number {
        Some(text) if has_version || version_number(text)?.is_some() => {
            Some(session.version(&registry, &name, text)?.clone())
        }
        _ => None,
    };
    let definition = session.submitted()?.definition;
    let faults = compiling(move || {
        let new = registry.compile_for(&name, definition)?;
        let level = registry.compatibility(&name);
        match (old, registry.subject(&name)) {
            (Some(old), _) => registry::compare(&registry, level, &old, &new),
            (None, Some(subject)) => Ok(registry::check_next(&registry, subject, level, &new)?
                .map(|it| it.faults)
                .unwrap_or_default()),
            (None, None) => Ok(Vec::new()),
        }
    });
    let messages = Vec::from_iter(faults.await?.iter().map(Fault::to_string));
    Ok(json!({"is_compatible": messages.is_empty(), "messages": messages}))
}
