//! The routes that list, set and remove Protobuf and Avro formats.

use std::sync::Arc;

use api::{Call, Deleted, Error, Json, Result, UPDATE};
use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration, TypeDeclaration};
use catalog::viewer::Viewer as _;
use formats::Format;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::decoding::{DeclaredFormat, declared, record_of};
use crate::state::Catalogs;
use crate::store::Store;
use crate::{registration, save, store};

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DeclaredFormats {
    items: Vec<DeclaredFormat>,
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FormatQuery {
    /// `topic:NAME` or `bus:NAME`.
    channel: Channel,
    /// The event type or the tag; empty for messages without a tag. Omit it for the format of the whole channel.
    #[serde(rename = "type")]
    name: Option<String>,
}

pub(crate) async fn list(catalogs: Arc<Catalogs>, call: Call) -> Result<Json<DeclaredFormats>> {
    let mut items = declared(&catalogs.current_store().await?.definitions);
    items.retain(|it| Access(&call.caller).may_read(&it.channel));
    Ok(Json(DeclaredFormats { items }))
}

/// The declaration that a bus has from its topic, until it gets its own.
fn inherited<D: Declaration>(store: &Store, of: &FormatQuery) -> Option<D> {
    let Channel::Bus(bus) = &of.channel else { return None };
    store::declaration(
        store,
        &Channel::Topic(store.definitions.bus_topic(bus)?),
        of.name.as_deref(),
    )
}

/// The declaration that applies to a type or a channel, with the revision that a change must name.
fn stored<D: Declaration>(store: &Store, of: &FormatQuery) -> Option<D> {
    store::declaration(store, &of.channel, of.name.as_deref()).or_else(|| {
        let mut of_topic: D = inherited(store, of)?;
        *of_topic.revision() = Some(0);
        Some(of_topic)
    })
}

/// Deletes the stored declaration if `after` says no more than `empty`. Returns whether it did.
async fn delete_if_empty<D: Declaration>(
    store: &Store,
    of: &FormatQuery,
    mut after: D,
    empty: &D,
) -> Result<bool> {
    let revision = after.revision().replace(0);
    // Without the declaration of a bus, that of its topic would apply again.
    if after != *empty || inherited::<D>(store, of).is_some() {
        return Ok(false);
    }
    let key = after.key();
    store.check_version(D::KIND, &key)?;
    let is_unchanged = |it: &serde_json::Value| it["revision"].as_i64() == revision;
    let Some(record) = store.record(D::KIND, &key).filter(|it| is_unchanged(&it.value)) else {
        return Ok(false);
    };
    let is_deleted = Box::pin(store.replace(D::KIND, &key, None, Some(record.revision))).await?;
    registration::update(store).await;
    Ok(is_deleted)
}

/// Changes only the format of a declaration, which is created if necessary and deleted if it becomes empty. Returns the previous format.
async fn replace(
    catalogs: Arc<Catalogs>,
    call: Call<FormatQuery, Option<Format>>,
) -> Result<Option<Format>> {
    let Call { query: of, body: format, dry_run, is_change, caller, request } = call;
    Access(&caller).require(&of.channel, UPDATE)?;
    let store = catalogs.current_store().await?;
    let channel = of.channel.clone();
    let is_deletion = format.is_none();
    let swap = |place: &mut Option<Format>| match std::mem::replace(place, format) {
        None if is_deletion => {
            Err(Error::no_such("format", &record_of(&of.channel, of.name.as_deref()).1))
        }
        before => Ok(before),
    };
    let Some(name) = of.name.clone() else {
        let new = ChannelDeclaration {
            channel: channel.clone(),
            owner: None,
            description: String::new(),
            labels: Default::default(),
            format: None,
            revision: Some(0),
        };
        let mut body = stored(store, &of).unwrap_or_else(|| new.clone());
        let before = swap(&mut body.format)?;
        body.channel = channel;
        if !dry_run && delete_if_empty(store, &of, body.clone(), &new).await? {
            return Ok(before);
        }
        let call = Call { query: (), body, dry_run, is_change, caller, request };
        return Box::pin(save::put_channel(catalogs, call)).await.map(|_| before);
    };
    let new = TypeDeclaration { revision: Some(0), ..TypeDeclaration::new(channel.clone(), name) };
    let mut body = TypeDeclaration { channel, ..stored(store, &of).unwrap_or_else(|| new.clone()) };
    let before = swap(&mut body.format)?;
    // A JSON Schema is exported with its declaration.
    let has_schema = store::schema(store, &body).is_some();
    if !dry_run && !has_schema && delete_if_empty(store, &of, body.clone(), &new).await? {
        return Ok(before);
    }
    let call = Call { query: (), body, dry_run, is_change, caller, request };
    Box::pin(save::put_type(catalogs, call)).await.map(|_| before)
}

pub(crate) async fn put(
    catalogs: Arc<Catalogs>,
    Call { body: given, dry_run, is_change, caller, request, .. }: Call<(), DeclaredFormat>,
) -> Result<Json<DeclaredFormat>> {
    let query = FormatQuery { channel: given.channel.clone(), name: given.name.clone() };
    let call =
        Call { query, body: Some(given.format.clone()), dry_run, is_change, caller, request };
    Box::pin(replace(catalogs, call)).await.map(|_| Json(given))
}

pub(crate) async fn delete(
    catalogs: Arc<Catalogs>,
    Call { query, dry_run, is_change, caller, request, .. }: Call<FormatQuery>,
) -> Result<Deleted<Format>> {
    let call = Call { query, body: None, dry_run, is_change, caller, request };
    let before = Box::pin(replace(catalogs, call)).await?;
    Ok(before.filter(|_| dry_run).map_or(Deleted::Done, Deleted::DryRun))
}
