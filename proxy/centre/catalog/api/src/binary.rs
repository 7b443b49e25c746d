//! Protobuf and Avro formats: their routes, their index for other routes, and the decoding of samples.

use std::collections::HashMap;
use std::sync::Arc;

use api::{Call, Deleted, Error, Json, Result, UPDATE};
use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration, TypeDeclaration};
use catalog::viewer::Viewer as _;
use eventbridge::event::Event;
use formats::{Decoded, Format, FormatKind, Formats, TopicFormats};
use parking_lot::Mutex;
use runtime::Bridge;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::state::Catalogs;
use crate::{save, store};

/// The format of a type, or of all types of a channel that have none of their own.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredFormat {
    channel: Channel,
    /// The event type or the tag. Without it, the format applies to the whole channel.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    format: Format,
}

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

fn declared(bridge: &Bridge) -> Vec<DeclaredFormat> {
    // Most declarations have no format, and need not be parsed.
    let records = |kind| {
        bridge.catalog_records(kind).into_iter().filter(|it| {
            it["definition"].as_str().is_some_and(|text| text.contains(r#""format":{"#))
        })
    };
    let channels = records(ChannelDeclaration::KIND).filter_map(|record| {
        let ChannelDeclaration { channel, format, .. } = store::decode(&record)?;
        Some(DeclaredFormat { channel, name: None, format: format? })
    });
    let types = records(TypeDeclaration::KIND).filter_map(|record| {
        let TypeDeclaration { channel, name, format, .. } = store::decode(&record)?;
        Some(DeclaredFormat { channel, name: Some(name), format: format? })
    });
    channels.chain(types).collect()
}

/// The kind and the key of the declaration of a type or a channel.
fn record_of(channel: &Channel, name: Option<&str>) -> (&'static str, String) {
    match name {
        Some(name) => {
            (TypeDeclaration::KIND, TypeDeclaration::new(channel.clone(), name.to_owned()).key())
        }
        None => (ChannelDeclaration::KIND, channel.to_string()),
    }
}

/// The formats by topic, with the count of configuration changes at which they were read.
#[derive(Debug, Default)]
pub(crate) struct Index(Mutex<(Option<u64>, Arc<Formats>)>);

impl Index {
    pub(crate) fn current(&self, bridge: &Bridge) -> Arc<Formats> {
        let (changes, known) = (Some(bridge.configuration_changes()), self.0.lock().clone());
        if known.0 == changes {
            return known.1;
        }
        let (mut formats, buses) = (Formats::default(), bridge.all_buses());
        let bus_of: HashMap<_, _> = buses.iter().rev().map(|it| (it.topic(), &it.name)).collect();
        for DeclaredFormat { channel, name, format } in declared(bridge) {
            // The declarations of a topic apply to its bus until the bus has its own.
            let is_replaced = |bus: &&String| {
                let (kind, key) = record_of(&Channel::Bus((*bus).clone()), name.as_deref());
                bridge.catalog_record(kind, &key).is_some()
            };
            let topic = match channel {
                Channel::Bus(bus) => bridge.bus_topic(&bus),
                Channel::Topic(topic) if bus_of.get(topic.as_str()).is_some_and(is_replaced) => {
                    None
                }
                Channel::Topic(topic) => Some(topic),
            };
            if let Some(topic) = topic {
                formats.insert(&topic, name.as_deref(), format, &known.1);
            }
        }
        let formats = Arc::new(formats);
        *self.0.lock() = (changes, formats.clone());
        formats
    }
}

/// How the data of a sample message was decoded.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SampleDecoding {
    format: FormatKind,
    /// The size of the data before decoding.
    stored_bytes: usize,
    /// The reason why the data is damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Replaces binary data by its JSON.
pub(crate) fn decode(formats: &TopicFormats, event: &mut Event) -> Option<SampleDecoding> {
    let Decoded { format, json } = formats.decode_event(event)?;
    let stored_bytes = event.data.as_ref().map_or(0, |it| it.len());
    let replaced = json.map(|json| {
        event.data = Some(json.into());
        event.datacontenttype = Some("application/json".to_owned());
    });
    Some(SampleDecoding { format, stored_bytes, error: replaced.err() })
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
        store::decode::<D>(&bridge.catalog_record(kind, &key)?.value)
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
