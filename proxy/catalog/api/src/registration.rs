//! Registers the declared Protobuf and Avro formats as subjects, and deletes these versions with their formats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::Result;
use catalog::Channel;
use events::schema::Enforce;
use formats::{Format, FormatKind};
use futures_util::future::BoxFuture;
use registry::{Definition, Deletion, Document, Operation, Reference, Registration, name};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::warn;

use crate::decoding::{DeclaredFormat, in_effect, record_of};
use crate::state::Catalogs;
use crate::store::{self, Store};

/// The kind of the records of [`Registered`], which have the keys of their declarations.
const KIND: &str = "registered";
/// The least time between two passes in the background.
const PAUSE: Duration = Duration::from_secs(3);

/// What a format has added to the registry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Registered {
    /// The hash of the texts; `None` for a removed format. They are registered once, so a deleted subject stays deleted.
    hash: Option<String>,
    format: Option<FormatKind>,
    /// The subject, the number and the id of each version, after those that it refers to.
    versions: Vec<(String, u32, u32)>,
}

/// Registers the stored formats that have no subject yet, and repeats failed registrations, until the proxy shuts down.
pub fn register_formats(catalogs: Arc<Catalogs>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(store) = &catalogs.store else { return };
        let mut records = store::records(&store.definitions).watch();
        let following = async {
            while !update(store).await || records.changed().await.is_ok() {
                tokio::time::sleep(PAUSE).await;
            }
        };
        catalogs.context.shutdown.run_until_cancelled(following).await;
    })
}

/// Brings the registry up to date with all formats. Returns false if the brokers have failed. A format decodes without
/// its subject, so no request fails because of it.
pub(crate) async fn update(store: &Store) -> bool {
    let _turn = store.registering.lock().await;
    let mut all = BTreeMap::from_iter(store.named(KIND).map(|(key, _)| (key, None)));
    all.extend(
        in_effect(&store.definitions)
            .into_iter()
            .map(|it| (record_of(&it.channel, it.name.as_deref()).1, Some(it))),
    );
    for (key, declared) in all {
        if let Err(error) = Box::pin(update_one(store, &key, declared)).await {
            warn!(declaration = key, %error, "cannot register a format of the catalogue as a subject");
            if error.status.is_server_error() {
                return false;
            }
        }
    }
    true
}

async fn update_one(store: &Store, key: &str, declared: Option<DeclaredFormat>) -> Result<()> {
    let read = || {
        store
            .record(KIND, key)
            .map(|it| (it.value.read::<Registered>().unwrap_or_default(), it.revision))
            .unzip()
    };
    let stored = read().0;
    let format = declared.as_ref().map(|it| &it.format);
    let hash =
        format.map(|it| events::schema::id(&json!([it.protobuf, it.avro, it.earlier, it.imports])));
    let is_first = stored.is_none();
    let before = stored.unwrap_or_default();
    if before.hash == hash
        || hash.is_none() && store::unreadable(store).iter().any(|it| it.name == key)
    {
        return Ok(());
    }
    let mut registrar =
        Registrar { store, is_first, own: before.versions.clone(), used: Vec::new() };
    let format = format.map(Format::kind);
    if before.format != format {
        registrar.delete_unused().await?;
    }
    let outcome = match &declared {
        Some(declared) => Box::pin(registrar.add_format(declared)).await,
        None => Ok(()),
    };
    // An invalid schema would be refused again.
    let is_final = outcome.as_ref().err().is_none_or(|it| it.status.as_u16() == 400);
    let mut after = Registered {
        hash: if is_final { hash } else { Some(String::new()) },
        format,
        versions: registrar.own,
    };
    for _ in 0..definitions::ATTEMPTS_MAX {
        // Another proxy may have registered some of the versions.
        let (stored, revision) = read();
        for other in stored.iter().flat_map(|it| &it.versions) {
            if !before.versions.contains(other) && !after.versions.contains(other) {
                after.versions.push(other.clone());
            }
        }
        if stored.as_ref() == Some(&after)
            || store.replace(KIND, key, Some(json!(after).into()), revision).await?
        {
            break;
        }
    }
    outcome
}

/// Changes the subjects of one format.
struct Registrar<'a> {
    store: &'a Store,
    /// A format that comes with an imported registry must not restore the deleted versions of that registry.
    is_first: bool,
    /// The versions that the format has added, and those that its current texts have.
    own: Vec<(String, u32, u32)>,
    used: Vec<(String, u32, u32)>,
}

impl Registrar<'_> {
    async fn add_format(
        &mut self,
        DeclaredFormat { channel, name: tag, format }: &DeclaredFormat,
    ) -> Result<()> {
        let kind = format.kind();
        let mut subject = name::of_format(&channel.to_string(), tag.as_deref());
        let mut open = Vec::from_iter(&format.imports);
        let mut references = Vec::new();
        // An import is invalid until the imports that it uses are registered.
        while !open.is_empty() {
            let count = open.len();
            for (path, text) in std::mem::take(&mut open) {
                let name = avro_name(text).unwrap_or_else(|| path.clone());
                let subject = format!("{subject}:import:{path}");
                match self.add(&subject, definition(kind, text, &references), false).await {
                    Ok(Some(version)) => {
                        references.push(Reference { name, subject, version: version.into(), id: 0 })
                    }
                    Err(error) if error.status.as_u16() != 400 => return Err(error),
                    _ => open.push((path, text)),
                }
            }
            if open.len() == count {
                break;
            }
        }
        let texts = format.earlier.iter().rev().chain(&format.avro).chain(&format.protobuf);
        if let (Channel::Topic(topic), None) = (channel, tag) {
            let usual = name::of_topic(topic);
            let all = Vec::from_iter(texts.clone().map(|it| definition(kind, it, &references)));
            if self.may_join(&usual, kind, all).await {
                subject = usual;
            }
        }
        for (at, text) in texts.enumerate() {
            self.add(&subject, definition(kind, text, &references), at == format.earlier.len())
                .await?;
        }
        // A removed Avro schema would still take part in the decoding of bodies without an id.
        if kind == FormatKind::Avro { self.delete_unused().await } else { Ok(()) }
    }

    /// Formats have no compatibility level, so they must pass that of a subject on which producers rely.
    async fn may_join(&self, name: &str, kind: FormatKind, definitions: Vec<Definition>) -> bool {
        let registry = self.store.definitions.registry();
        let Some(subject) = registry.subject(name) else { return true };
        let is_shared = subject.enforce != Enforce::Off
            || subject.live().any(|it| !self.own.contains(&(name.to_owned(), it.version, it.id)));
        for definition in if is_shared { definitions } else { Vec::new() } {
            let registration =
                Some(Registration { definition, id: None, version: None, is_checked: true });
            let operation = Operation { registration, ..Operation::save(Document::named(name)) };
            if self.store.subjects.change(operation, None, true).await.is_err() {
                return false;
            }
        }
        registry.format_of(subject).is_none_or(|it| it == kind)
    }

    /// Returns the number of the version that has the schema, unless it stays deleted.
    async fn add(
        &mut self,
        subject: &str,
        definition: Definition,
        is_current: bool,
    ) -> Result<Option<u32>> {
        let register = |version, dry_run| {
            let registration = Some(Registration {
                definition: definition.clone(),
                id: None,
                version,
                is_checked: false,
            });
            self.store.subjects.change(
                Operation { registration, ..Operation::save(Document::named(subject)) },
                None,
                dry_run,
            )
        };
        let key = |it: &registry::Version| (subject.to_owned(), it.version, it.id);
        let planned = register(None, true).await?;
        let id = planned.registered.as_ref().map(|it| it.id);
        let versions = &planned.after.versions;
        if self.is_first
            && planned.is_change()
            && versions.iter().any(|it| it.deleted && Some(it.id) == id)
        {
            return Ok(None);
        }
        // The current text must follow the other texts of the format.
        let is_behind = is_current
            && planned
                .after
                .newest()
                .is_some_and(|it| Some(it.id) != id && self.own.contains(&key(it)));
        let update =
            register(versions.last().filter(|_| is_behind).map(|it| it.version + 1), false).await?;
        let Some(version) = &update.registered else { return Ok(None) };
        if (update.is_change() || subject.starts_with("format:"))
            && !self.own.contains(&key(version))
        {
            self.own.push(key(version));
        }
        self.used.push(key(version));
        Ok(Some(version.version))
    }

    /// The versions of an enforced or read-only subject stay, and so do those that another schema refers to.
    async fn delete_unused(&mut self) -> Result<()> {
        for entry @ (name, number, id) in self.own.iter().rev() {
            let is_free = |it: &registry::Subject| {
                it.enforce == Enforce::Off && it.version(*number).is_some_and(|it| it.id == *id)
            };
            if self.used.contains(entry)
                || !self.store.definitions.registry().subject(name).is_some_and(is_free)
            {
                continue;
            }
            let deletion = Operation::delete(name, Deletion::Soft(Some(*number)));
            if let Err(error) =
                self.store.subjects.change(deletion, None, false).await.map_err(api::Error::from)
                && error.status.is_server_error()
            {
                return Err(error);
            }
        }
        self.own.retain(|it| self.used.contains(it));
        Ok(())
    }
}

/// A Protobuf file refers to its direct imports, and an Avro schema to all imports before it.
fn definition(kind: FormatKind, text: &str, imports: &[Reference]) -> Definition {
    let paths = (kind == FormatKind::Protobuf)
        .then(|| formats::proto_imports("schema", text).unwrap_or_default());
    let used =
        imports.iter().filter(|it| paths.as_ref().is_none_or(|paths| paths.contains(&it.name)));
    Definition { references: used.cloned().collect(), ..Definition::new(kind, text.to_owned()) }
}

/// The full name of an Avro type, by which clients look up a reference.
fn avro_name(text: &str) -> Option<String> {
    let schema: Value = serde_json::from_str(text).ok()?;
    let name = schema["name"].as_str()?;
    let space = schema["namespace"].as_str().filter(|it| !it.is_empty() && !name.contains('.'));
    Some(space.map_or_else(|| name.to_owned(), |space| format!("{space}.{name}")))
}
