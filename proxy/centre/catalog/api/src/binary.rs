//! The routes that list, set and remove Protobuf and Avro formats.

use std::sync::Arc;

use api::{Call, Deleted, Error, Json, Result, UPDATE};
use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration, TypeDeclaration};
use catalog::viewer::Viewer as _;
use formats::Format;
use runtime::Bridge;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::decoding::{DeclaredFormat, declared, record_of};
use crate::state::Catalogs;
use crate::{save, store};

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
    let mut items = declared(catalogs.current_bridge().await?);
    items.retain(|it| Access(&call.caller).may_read(&it.channel));
    Ok(Json(DeclaredFormats { items }))
}

/// The declaration that applies to a type or a channel, with the revision that a change must name.
fn stored<D: Declaration>(bridge: &Bridge, of: &FormatQuery) -> Option<D> {
    let read = |channel: &Channel| {
        let (kind, key) = record_of(channel, of.name.as_deref());
        store::decode::<D>(&bridge.catalog_record(kind, &key)?.value).ok()
    };
    read(&of.channel).or_else(|| {
        let Channel::Bus(bus) = &of.channel else { return None };
        let mut of_topic = read(&Channel::Topic(bridge.bus_topic(bus)?))?;
        *of_topic.revision() = Some(0);
        Some(of_topic)
    })
}

/// Changes only the format of a declaration, which is created if necessary. Returns the previous format.
async fn replace(
    catalogs: Arc<Catalogs>,
    call: Call<FormatQuery, Option<Format>>,
) -> Result<Option<Format>> {
    let Call { query: of, body: format, dry_run, caller, request } = call;
    Access(&caller).require(&of.channel, UPDATE)?;
    let (bridge, channel) = (catalogs.current_bridge().await?, of.channel.clone());
    let is_deletion = format.is_none();
    let swap = |place: &mut Option<Format>| match std::mem::replace(place, format) {
        None if is_deletion => {
            Err(Error::no_such("format", &record_of(&of.channel, of.name.as_deref()).1))
        }
        before => Ok(before),
    };
    let Some(name) = of.name.clone() else {
        let mut body = stored(bridge, &of).unwrap_or_else(|| ChannelDeclaration {
            channel: channel.clone(),
            owner: None,
            description: String::new(),
            labels: Default::default(),
            format: None,
            revision: Some(0),
        });
        let before = swap(&mut body.format)?;
        body.channel = channel;
        let call = Call { query: (), body, dry_run, caller, request };
        return Box::pin(save::put_channel(catalogs, call)).await.map(|_| before);
    };
    let new = TypeDeclaration { revision: Some(0), ..TypeDeclaration::new(channel.clone(), name) };
    let mut body = TypeDeclaration { channel, ..stored(bridge, &of).unwrap_or(new) };
    let before = swap(&mut body.format)?;
    let call = Call { query: (), body, dry_run, caller, request };
    Box::pin(save::put_type(catalogs, call)).await.map(|_| before)
}

pub(crate) async fn put(
    catalogs: Arc<Catalogs>,
    Call { body: given, dry_run, caller, request, .. }: Call<(), DeclaredFormat>,
) -> Result<Json<DeclaredFormat>> {
    let query = FormatQuery { channel: given.channel.clone(), name: given.name.clone() };
    let call = Call { query, body: Some(given.format.clone()), dry_run, caller, request };
    Box::pin(replace(catalogs, call)).await.map(|_| Json(given))
}

pub(crate) async fn delete(
    catalogs: Arc<Catalogs>,
    Call { query, dry_run, caller, request, .. }: Call<FormatQuery>,
) -> Result<Deleted<Format>> {
    let call = Call { query, body: None, dry_run, caller, request };
    let before = Box::pin(replace(catalogs, call)).await?;
    Ok(before.filter(|_| dry_run).map_or(Deleted::Done, Deleted::DryRun))
}
