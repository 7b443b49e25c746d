//! Saves and deletes declarations, one at a time or from a manifest.

use std::collections::HashSet;
use std::sync::Arc;

use api::{Call, Caller, Deleted, Error, Json, Result, UPDATE};
use catalog::Channel;
use catalog::declaration::{
    ChannelDeclaration, Declaration, Declarations, Service, Team, TypeDeclaration, Unreadable,
};
use catalog::viewer::Viewer as _;
use definitions::{ATTEMPTS_MAX, dependents};
use events::schema::{Saving, Schema};
use json::Exact;
use registry::{Deletion, FormatChange, Operation, Update};
use registry_api::SubjectError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::access::Access;
use crate::state::Catalogs;
use crate::store::{self, SCHEMA, Store};
use crate::types::TypeQuery;
use crate::{format, migration, schemas};

/// Limit (Catalogue): Declarations of each kind.
const DECLARATIONS_MAX: usize = 20_000;

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct NameQuery {
    name: String,
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ChannelQuery {
    /// `topic:NAME` or `bus:NAME`.
    channel: Channel,
}

/// A value before and after a change.
type Change<T> = (Option<T>, T);

fn contended() -> Error {
    Error::conflict("too many concurrent changes to the same declaration; try again")
}

/// An unreadable record is never replaced, because it may have fields that a newer release has saved.
fn kept(kind: &'static str, key: &str, error: &serde_json::Error) -> Error {
    Error::conflict(store::report(kind, key, error).message)
}

/// Validates the declarations of one kind that a request saves.
fn check<D: Declaration>(store: &Store, given: &[D]) -> Result<()> {
    let kind = D::KIND;
    let mut keys = HashSet::new();
    let mut new = 0;
    for it in given {
        let key = it.key();
        it.check().map_err(|invalid| Error::invalid(format!("{kind} `{key}`: {invalid}")))?;
        new += usize::from(store.record(kind, &key).is_none());
        if let Some(key) = keys.replace(key) {
            return Err(Error::invalid(format!("{kind} `{key}` is listed twice")));
        }
    }
    if new > 0 && store.count(kind) + new > DECLARATIONS_MAX {
        let message = format!(
            "the catalogue can have at most {DECLARATIONS_MAX} declarations of the kind `{kind}`; delete some first"
        );
        return Err(Error::invalid(message));
    }
    Ok(())
}

/// Refuses the topic of a bus, because one channel would otherwise have two declarations with different permissions.
/// A declaration that precedes the bus can still be saved.
fn check_channels<D: Declaration>(
    store: &Store,
    given: &[D],
    channel_of: fn(&D) -> &Channel,
) -> Result<()> {
    let topics: HashSet<&str> = given
        .iter()
        .filter(|it| store.record(D::KIND, &it.key()).is_none())
        .map(channel_of)
        .filter(|it| matches!(it, Channel::Topic(_)))
        .map(Channel::name)
        .collect();
    match store.definitions.buses().iter().find(|it| topics.contains(it.topic())) {
        Some(bus) => Err(Error::invalid(format!(
            "`topic:{}` stores the events of a bus; write `bus:{}` instead",
            bus.topic(),
            bus.name
        ))),
        None => Ok(()),
    }
}

/// Stores a checked declaration and its format, unless they equal the stored ones.
async fn save<D: Declaration>(store: &Store, mut after: D, dry_run: bool) -> Result<Change<D>> {
    let kind = D::KIND;
    let key = after.key();
    let expected = after.revision().take();
    for _ in 0..ATTEMPTS_MAX {
        store.check_version(kind, &key)?;
        let record = store.record(kind, &key);
        let before = record.as_ref().map(|it| store::decode::<D>(&it.value));
        let before = before.transpose().map_err(|error| kept(kind, &key, &error))?;
        let before = before.map(|it| format::added_to(&store.definitions, it));
        let revision = record.as_ref().and_then(|it| it.value["revision"].as_i64()).unwrap_or(0);
        if expected == Some(0) && revision != 0 {
            let error = Error::conflict(format!("the {kind} `{key}` already exists"));
            return Err(error.code("alreadyExists").with("kind", kind).with("name", key));
        }
        if let Some(expected) = expected.filter(|it| *it != revision) {
            let message = format!(
                "{kind} `{key}`: this change is based on revision {expected}, but the stored revision is {revision}; read it again"
            );
            let outdated = api::version::outdated(kind, &key, record.is_some());
            let conflict = Error::conflict(message).code(outdated.code);
            return Err(Error { values: outdated.values, ..conflict });
        }

        let mut saved = after.clone();
        let planned = Box::pin(plan_format(store, &mut saved)).await;
        let changes = planned.map_err(|error| error.of(kind, &key))?;
        *saved.revision() = Some(revision);
        if before.as_ref() == Some(&saved) {
            return Ok((before, saved));
        }
        let mut stored = migration::stored_form(store, saved.clone(), &changes);
        *stored.revision() = None;
        *saved.revision() = Some(revision + 1);
        if dry_run {
            return Ok((before, saved));
        }

        // The record comes first, so that a request with an outdated revision changes no format.
        let value = Some(store::encode(&stored, revision + 1).into());
        if store.replace(kind, &key, value, record.map(|it| it.revision)).await? {
            format::apply(&store.subjects, changes).await?;
            return Ok((before, saved));
        }
    }
    Err(contended())
}

/// The changes of subjects that the format of a declaration needs. It gets the format as it will be stored.
async fn plan_format<D: Declaration>(store: &Store, given: &mut D) -> Result<Vec<FormatChange>> {
    let Some((channel, name, wanted)) = given.format() else { return Ok(Vec::new()) };
    let scope = format::scope(channel, name);
    let inherited = format::inherited_scope(&store.definitions, &scope);
    if wanted.is_none() {
        let scopes = [scope].into_iter().chain(inherited);
        return Ok(scopes.filter_map(|scope| migration::removal(store, scope)).collect());
    }
    if *wanted == store.definitions.format(&scope) {
        return Ok(Vec::new());
    }

    let change = migration::change(store, scope, wanted.clone()).await?;
    *wanted = store.subjects.change_format(change.clone(), &|| true, true).await?;
    Ok(vec![change])
}

/// Makes the schema of a declaration the newest version. With `dry_run`, a bus need not exist.
async fn save_schema(
    store: &Store,
    given: &TypeDeclaration,
    dry_run: bool,
) -> Result<Option<Change<Schema>>> {
    let TypeDeclaration { channel, name, schema, compatibility, .. } = given.clone();
    if schema.is_none() && compatibility.is_none() {
        return Ok(None);
    }
    let saving = Saving {
        bus: channel.name().to_owned(),
        kind: name,
        schema,
        compatibility,
        ..Saving::default()
    };
    let key = given.key();
    let is_same = |before: &Option<Schema>, after: &Schema| {
        before.as_ref().is_some_and(|it| {
            (&it.versions, it.compatibility) == (&after.versions, after.compatibility)
        })
    };
    if let Channel::Bus(_) = channel {
        let (before, mut after) =
            store.bridge.try_schema(&saving).map_err(|it| it.of("type", &key))?;
        if !dry_run && !is_same(&before, &after) {
            after = Box::pin(store.bridge.save_schema(&saving)).await?;
        }
        return Ok(Some((before, after)));
    }
    if let Some(error) = schema_error(store, &key) {
        return Err(kept(SCHEMA, &key, &error));
    }
    let operation = Operation::save_json(schemas::subject_name(&channel, &saving.kind), &saving);
    let views = |update: Result<Update, SubjectError>| -> Result<Change<Schema>> {
        let update = update.map_err(|it| Error::from(it).of("type", &key))?;
        let registry = store.definitions.registry();
        let before = update.before.as_ref().filter(|it| it.newest().is_some());
        Ok((
            before.map(|it| schemas::newest(&registry, it, None)),
            schemas::newest(&registry, &update.preview(), None),
        ))
    };
    let (before, after) = views(store.subjects.change(operation.clone(), None, true).await)?;
    if after.versions.is_empty() {
        return Err(Error::invalid(format!("type `{key}`: `compatibility` needs a `schema`")));
    }
    if dry_run || is_same(&before, &after) {
        return Ok(Some((before, after)));
    }
    views(store.subjects.change(operation, None, false).await).map(Some)
}

/// The reason why the stored subject of a tag cannot be read.
fn schema_error(store: &Store, key: &str) -> Option<serde_json::Error> {
    store.record(SCHEMA, key)?.value.read::<Schema>().err()
}

/// Saves a type and its schema. The result includes the schema only if `given` does.
async fn save_type(
    store: &Store,
    given: &TypeDeclaration,
    dry_run: bool,
) -> Result<Change<TypeDeclaration>> {
    let bare = TypeDeclaration { schema: None, compatibility: None, ..given.clone() };
    // A wrong revision must not leave a new version of the schema behind.
    save(store, bare.clone(), true).await?;
    let schemas = Box::pin(save_schema(store, given, dry_run)).await?;
    let (mut before, mut after) = save(store, bare, dry_run).await?;
    if let Some((old, new)) = schemas {
        before = before.map(|it| it.with_schema(old.as_ref()));
        after = after.with_schema(Some(&new));
    }
    Ok((before, after))
}

/// Only an existing bus can have schemas.
fn check_bus(store: &Store, given: &TypeDeclaration, new_buses: &[String]) -> Result<()> {
    match &given.channel {
        Channel::Bus(bus)
            if given.schema.is_some()
                && store.definitions.bus_topic(bus).is_none()
                && !new_buses.contains(bus) =>
        {
            Err(Error::not_found(format!(
                "type `{}`: there is no bus `{bus}`; create it before its schemas",
                given.key()
            )))
        }
        _ => Ok(()),
    }
}

/// Saves a team or a service.
pub(crate) async fn put<D: Declaration>(
    catalogs: Arc<Catalogs>,
    call: Call<(), D>,
) -> Result<Json<D>> {
    let store = catalogs.current_store().await?;
    check(store, std::slice::from_ref(&call.body))?;
    Ok(Json(Box::pin(save(store, call.body, call.dry_run)).await?.1))
}

pub(crate) async fn put_channel(
    catalogs: Arc<Catalogs>,
    call: Call<(), ChannelDeclaration>,
) -> Result<Json<ChannelDeclaration>> {
    Access(&call.caller).require(&call.body.channel, UPDATE)?;
    let store = catalogs.current_store().await?;
    check_channels(store, std::slice::from_ref(&call.body), |it| &it.channel)?;
    if let Some(scope) = format::removed_by(call.body.clone()) {
        format::require_removal(&store.definitions, &call.caller, &scope)?;
    }
    put(catalogs.clone(), call).await
}

pub(crate) async fn put_type(
    catalogs: Arc<Catalogs>,
    call: Call<(), TypeDeclaration>,
) -> Result<Json<TypeDeclaration>> {
    Access(&call.caller).require(&call.body.channel, UPDATE)?;
    let store = catalogs.current_store().await?;
    check_channels(store, std::slice::from_ref(&call.body), |it| &it.channel)?;
    if let Some(scope) = format::removed_by(call.body.clone()) {
        format::require_removal(&store.definitions, &call.caller, &scope)?;
    }
    check(store, std::slice::from_ref(&call.body))?;
    check_bus(store, &call.body, &[])?;
    Ok(Json(Box::pin(save_type(store, &call.body, call.dry_run)).await?.1))
}

/// `named` has only the fields that identify the declaration. A dry run returns it in place of an unreadable record.
pub(crate) async fn delete<D: Declaration>(
    catalogs: &Catalogs,
    mut named: D,
    has_schema: bool,
    dry_run: bool,
) -> Result<Deleted<D>> {
    let store = catalogs.current_store().await?;
    let key = named.key();
    store.check_version(D::KIND, &key)?;
    let record = store.record(D::KIND, &key);
    if record.is_none() && !has_schema {
        return Err(Error::no_such(&format!("declared {}", D::KIND), &key));
    }
    if dry_run {
        let stored = record.and_then(|it| store::decode(&it.value).ok());
        return Ok(Deleted::DryRun(format::added_to(&store.definitions, stored.unwrap_or(named))));
    }

    let removal = format::scope_of(&mut named).and_then(|scope| migration::removal(store, scope));
    Box::pin(store.delete(D::KIND, &key)).await?;
    format::apply(&store.subjects, Vec::from_iter(removal)).await?;
    Ok(Deleted::Done)
}

/// A declaration that has only one field.
pub(crate) fn bare<D: Declaration>(field: &str, value: &str) -> Result<D> {
    let text = json!({ field: value }).to_string();
    serde_json::from_str(&text).map_err(|error| Error::invalid_parameter(field, error.to_string()))
}

/// Deletes a team or a service.
pub(crate) async fn delete_named<D: Declaration>(
    catalogs: Arc<Catalogs>,
    call: Call<NameQuery>,
) -> Result<Deleted<D>> {
    delete(&catalogs, bare("name", &call.query.name)?, false, call.dry_run).await
}

pub(crate) async fn delete_channel(
    catalogs: Arc<Catalogs>,
    call: Call<ChannelQuery>,
) -> Result<Deleted<ChannelDeclaration>> {
    Access(&call.caller).require(&call.query.channel, UPDATE)?;
    delete(&catalogs, bare("channel", &call.query.channel.to_string())?, false, call.dry_run).await
}

pub(crate) async fn delete_type(
    catalogs: Arc<Catalogs>,
    call: Call<TypeQuery>,
) -> Result<Deleted<TypeDeclaration>> {
    let named = TypeDeclaration::new(call.query.channel, call.query.name);
    delete_named_type(&catalogs, named, &call.caller, call.dry_run).await
}

pub(crate) async fn delete_named_type(
    catalogs: &Catalogs,
    named: TypeDeclaration,
    caller: &Caller,
    dry_run: bool,
) -> Result<Deleted<TypeDeclaration>> {
    Access(caller).require(&named.channel, UPDATE)?;
    let store = catalogs.current_store().await?;
    store.check_version(TypeDeclaration::KIND, &named.key())?;
    let has_schema =
        matches!(named.channel, Channel::Topic(_)) && store::schema(store, &named).is_some();
    let is_unreadable = schema_error(store, &named.key()).is_some();
    if has_schema {
        let subject = schemas::subject_name(&named.channel, &named.name);
        dependents::require_none(&store.definitions, "subject", &subject, Some(caller))?;
        let deletion = Operation::delete(&subject, Deletion::Restart);
        store.subjects.change(deletion, None, dry_run).await?;
    } else if is_unreadable && !dry_run {
        Box::pin(store.delete(SCHEMA, &named.key())).await?;
    }
    delete(catalogs, named, has_schema || is_unreadable, dry_run).await
}

/// The declarations in the form of a manifest.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct StoredDeclarations {
    #[serde(flatten)]
    pub(crate) readable: Declarations,
    /// The records that the lists lack. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unreadable: Vec<Unreadable>,
}

pub(crate) async fn declarations(
    catalogs: Arc<Catalogs>,
    call: Call,
) -> Result<Json<StoredDeclarations>> {
    visible(&catalogs, &call.caller).await.map(Json)
}

/// The stored declarations that the caller may see, with the newest version of each schema.
pub(crate) async fn visible(
    catalogs: &Arc<Catalogs>,
    caller: &Caller,
) -> Result<StoredDeclarations> {
    let store = catalogs.current_store().await?;
    let access = Access(caller);
    let Declarations { mut teams, mut services, mut channels, types } = store::declarations(store);
    if access.has_limited_names() {
        let view = catalogs.view().await?;
        let directory = catalog::directory::Directory::new(&view.catalog, &access);
        teams.retain(|it| directory.has_team(&it.name));
        services.retain(|it| directory.has_service(&it.name));
    }
    channels.retain(|it| access.may_read(&it.channel));
    let types = types.into_iter().filter(|it| access.may_read(&it.channel)).map(|it| {
        let schema = store::schema(store, &it);
        it.with_schema(schema.as_ref())
    });
    let services = services.iter().map(|it| access.service(it)).collect();
    let readable = Declarations { teams, services, channels, types: types.collect() };
    Ok(StoredDeclarations { readable, unreadable: access.unreadable(&store::unreadable(store)) })
}

/// The effect of a manifest on one declaration.
pub(crate) struct Saved {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    /// The JSON of the stored and of the new declaration, without the revision.
    pub(crate) texts: Change<String>,
}

fn described<D: Declaration>((mut before, mut after): Change<D>) -> Saved {
    before.iter_mut().chain([&mut after]).for_each(|it| *it.revision() = None);
    let text = |it: &D| serde_json::to_string(it).unwrap_or_default();
    // Equal declarations may differ in the white space of their examples.
    let before = before.map(|it| text(if it == after { &after } else { &it }));
    Saved { kind: D::KIND, name: after.key(), texts: (before, text(&after)) }
}

/// A declaration for the description of a change.
pub(crate) fn shown(text: &str) -> Value {
    Exact::parse(text.as_bytes()).map(|it| it.marked()).unwrap_or_default()
}

/// The other lists of a manifest on which its declarations depend.
#[derive(Deserialize)]
struct OtherLists {
    #[serde(default)]
    buses: Vec<Named>,
    #[serde(default)]
    schemas: Vec<Saving>,
}

#[derive(Deserialize)]
struct Named {
    name: String,
    topic: Option<String>,
}

/// The first declaration of a bus replaces that of its topic, so the change is described against the latter.
fn or_inherited<D: Declaration>(
    store: &Store,
    buses: &[Named],
    (channel, name): (&Channel, Option<&str>),
    (before, after): Change<D>,
) -> Change<D> {
    let inherited = || {
        let Channel::Bus(bus) = channel else { return None };
        let listed = || {
            let Named { name, topic } = buses.iter().find(|it| it.name == *bus)?;
            Some(topic.as_ref().unwrap_or(name).clone())
        };
        store::declaration(
            store,
            &Channel::Topic(store.definitions.bus_topic(bus).or_else(listed)?),
            name,
        )
    };
    (before.or_else(inherited), after)
}

/// Saves the declarations of a manifest. The route for manifests always makes a dry run first.
pub(crate) async fn apply(store: &Store, manifest: &[u8], dry_run: bool) -> Result<Vec<Saved>> {
    let invalid = |error: serde_json::Error| {
        Error::invalid(format!("a declaration of the catalogue is invalid: {error}"))
    };
    let Declarations { teams, services, channels, types } =
        serde_json::from_slice(manifest).map_err(invalid)?;
    let OtherLists { buses, schemas } = serde_json::from_slice(manifest).map_err(invalid)?;
    if dry_run {
        let buses: Vec<String> = buses.iter().map(|it| it.name.clone()).collect();
        check::<Team>(store, &teams)?;
        check::<Service>(store, &services)?;
        check(store, &channels)?;
        check(store, &types)?;
        check_channels(store, &channels, |it| &it.channel)?;
        check_channels(store, &types, |it| &it.channel)?;
        types.iter().try_for_each(|it| check_bus(store, it, &buses))?;
        let declared =
            types.iter().filter(|it| it.schema.is_some() && matches!(it.channel, Channel::Bus(_)));
        let declared = declared.map(|it| (it.channel.name(), it.name.as_str()));
        let listed = schemas.iter().map(|it| (it.bus.as_str(), it.kind.as_str()));
        store.bridge.check_schema_room(&Vec::from_iter(declared.chain(listed)))?;
    }
    let mut saved = Vec::new();
    for it in teams {
        saved.push(described(Box::pin(save(store, it, dry_run)).await?));
    }
    for it in services {
        saved.push(described(Box::pin(save(store, it, dry_run)).await?));
    }
    for it in &channels {
        let shown =
            format::undeclared(&store.definitions, ChannelDeclaration::new(it.channel.clone()));
        let change = Box::pin(save(store, it.clone(), dry_run)).await?;
        let (before, after) = or_inherited(store, &buses, (&it.channel, None), change);
        saved.push(described((before.or(shown), after)));
    }
    for it in &types {
        let empty = TypeDeclaration::new(it.channel.clone(), it.name.clone());
        let shown = format::undeclared(&store.definitions, empty);
        let change = Box::pin(save_type(store, it, dry_run)).await?;
        let (before, after) = or_inherited(store, &buses, (&it.channel, Some(&it.name)), change);
        saved.push(described((before.or(shown), after)));
    }
    Ok(saved)
}
