//! The requests of Confluent's API that register and delete schemas, and those about settings.

use definitions::request::body;
use registry::name::GLOBAL;
use registry::{Deletion, Mode, Operation, Registration, Subject, Update, Version};
use serde_json::{Map, Value, json};

use super::lookups::find_version;
use super::session::{Refusal, Result, Session, is_set, refuse, version_number};
use crate::permissions::{authorize, may_read_subject, require_subject};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Compatibility,
    Mode,
}

/// The settings that would change the behaviour of Confluent's registry or of its clients.
const UNSUPPORTED: [&str; 6] = [
    "alias",
    "compatibilityGroup",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

async fn change(session: Session<'_>, operation: Operation) -> Result<Update> {
    Ok(session.subjects.change(operation, Some(&session.call.caller), false).await?)
}

pub(super) async fn register(session: Session<'_>, name: &str) -> Result {
    let registration = session.submitted()?;
    let Registration { definition, id, version, .. } = registration.clone();
    let descriptor = definition.is_descriptor().then(|| definition.text.clone());
    let operation =
        Operation { registration: Some(registration), ..Operation::save(session.document(name)) };
    let version = match change(session, operation).await {
        // Serializers register at every start. That needs no permission to change a subject which has the schema, and
        // also works if the subject is read-only.
        Err(denied @ Refusal { code: 40301 | 42205, .. })
            if may_read_subject(&session.registry(), &session.call.caller, name) =>
        {
            let registry = session.registry();
            let live = registry.subject(name).into_iter().flat_map(Subject::live);
            let is_named = |it: &&Version| {
                id.is_none_or(|id| id == it.id) && version.is_none_or(|number| number == it.version)
            };
            let versions = Vec::from_iter(live.filter(is_named).cloned());
            find_version(session, versions, definition).await.ok().flatten().ok_or(denied)?
        }
        outcome => {
            outcome?.registered.ok_or_else(|| refuse(50001, "the schema was not registered"))?
        }
    };
    let mut shown = session.shown(&session.registry(), name, &version)?;
    // Python's client keeps the answer for its deserializers, which cannot read `.proto` text.
    if let Some(descriptor) = descriptor {
        shown["schema"] = descriptor.into();
    }
    Ok(shown)
}

pub(super) async fn delete(session: Session<'_>, name: &str, version: Option<&str>) -> Result {
    let is_permanent = session.flag("permanent");
    let stored = session.registry().subject(name).cloned().unwrap_or_default();
    let newest =
        stored.versions.iter().rfind(|it| is_permanent || !it.deleted).map_or(1, |it| it.version);
    let number = version.map(version_number).transpose()?.map(|it| it.unwrap_or(newest));
    let operation = |deletion| Operation {
        deletion: Some(deletion),
        ..Operation::save(session.document(name))
    };
    // The URL of a bus has always deleted a subject with one request.
    if is_permanent && session.bus().is_some() && number.is_none() && stored.newest().is_some() {
        let permanent = operation(Deletion::Permanent(None));
        authorize(&session.registry(), &session.call.caller, &permanent)?;
        change(session, operation(Deletion::Soft(None))).await?;
    }
    let update = change(
        session,
        operation(if is_permanent { Deletion::Permanent(number) } else { Deletion::Soft(number) }),
    )
    .await?;
    let deleted = update
        .before
        .iter()
        .flat_map(|it| &it.versions)
        .filter(|it| it.version > 0 && (is_permanent || !it.deleted));
    Ok(number.map_or_else(|| deleted.map(|it| it.version).collect(), Value::from))
}

fn upper(value: impl serde::Serialize) -> Value {
    json!(value).as_str().map(str::to_uppercase).into()
}

pub(super) fn setting(session: Session<'_>, setting: Setting, name: &str) -> Result {
    let registry = session.registry();
    require_subject(&registry, &session.call.caller, name)?;
    let subject = registry.subject(name);
    let inherits = name == GLOBAL
        || session.flag("defaultToGlobal")
        || (session.bus().is_some() && subject.is_some());
    match setting {
        Setting::Compatibility
            if inherits || subject.is_some_and(|it| it.compatibility.is_some()) =>
        {
            Ok(json!({"compatibilityLevel": upper(registry.compatibility(name))}))
        }
        Setting::Mode if inherits || subject.is_some_and(|it| it.mode.is_some()) => {
            Ok(json!({"mode": upper(registry.mode(name))}))
        }
        Setting::Compatibility => Err(refuse(
            40408,
            format!("the subject `{name}` has no compatibility level of its own"),
        )),
        Setting::Mode => Err(refuse(40409, format!("the subject `{name}` has no mode of its own"))),
    }
}

pub(super) async fn set(session: Session<'_>, setting: Setting, name: &str) -> Result {
    let mut given = body::<Map<String, Value>>(&session.call.request)?;
    let mut document = session.document(name);
    if let Some(field) = UNSUPPORTED.iter().find(|it| given.get(**it).is_some_and(is_set)) {
        return Err(refuse(42205, format!("the setting `{field}` is not supported; remove it")));
    }
    let lower =
        |field: &str| Value::from(given.get(field).and_then(Value::as_str).map(str::to_lowercase));
    if setting == Setting::Mode {
        let mode = serde_json::from_value(lower("mode"))
            .map_err(|_| refuse(42204, "`mode` must be READWRITE, READONLY or IMPORT"))?;
        let registry = session.registry();
        let is_in_use = |it: &Subject| {
            (name == GLOBAL || it.name == name)
                && it.newest().is_some()
                && session.may_read(&registry, it)
        };
        if mode == Mode::Import
            && registry.mode(name) != mode
            && !session.flag("force")
            && registry.subjects().any(is_in_use)
        {
            return Err(refuse(
                42205,
                "schemas exist, and the mode IMPORT stops producers from registering new ones; add `force=true`",
            ));
        }
        document.mode = Some(mode);
    } else if given.get("compatibility").is_some_and(is_set) || !given.contains_key("normalize") {
        let reason = "`compatibility` must be NONE, BACKWARD, FORWARD or FULL; the last three may end in _TRANSITIVE";
        document.compatibility = Some(
            serde_json::from_value(lower("compatibility")).map_err(|_| refuse(42203, reason))?,
        );
        given.insert("compatibility".to_owned(), upper(document.compatibility));
    }
    change(session, Operation::save(document)).await.map(|_| given.into())
}

/// Removes a setting, and returns its last value.
pub(super) async fn reset(session: Session<'_>, which: Setting, name: &str) -> Result {
    let before = setting(session, which, name)
        .map_err(|it| if it.code / 100 == 404 { Refusal { code: 40401, ..it } } else { it })?;
    let resets_mode = which == Setting::Mode;
    let operation = Operation {
        resets_mode,
        resets_compatibility: !resets_mode,
        ..Operation::save(session.document(name))
    };
    change(session, operation).await.map(|_| before)
}
