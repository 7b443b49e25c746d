//! Finds the declared Protobuf and Avro formats, and decodes sample messages with them.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration as _, TypeDeclaration};
use events::event::Event;
use formats::{Format, FormatKind};
use parking_lot::Mutex;
use registry::{Decoded, Formats, TopicFormats};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::store::{self, Store};

/// The format of a type, or of all types of a channel that have none of their own.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredFormat {
    pub(crate) channel: Channel,
    /// The event type or the tag. Without it, the format applies to the whole channel.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    pub(crate) format: Format,
}

pub(crate) fn declared(store: &Store) -> Vec<DeclaredFormat> {
    // Most declarations have no format, and need not be parsed.
    let records = |kind| {
        store.records(kind).filter(|it| {
            it["definition"].as_str().is_some_and(|text| text.contains(r#""format":{"#))
        })
    };
    let channels = records(ChannelDeclaration::KIND).filter_map(|record| {
        let ChannelDeclaration { channel, format, .. } = store::decode(&record).ok()?;
        Some(DeclaredFormat { channel, name: None, format: format? })
    });
    let types = records(TypeDeclaration::KIND).filter_map(|record| {
        let TypeDeclaration { channel, name, format, .. } = store::decode(&record).ok()?;
        Some(DeclaredFormat { channel, name: Some(name), format: format? })
    });
    channels.chain(types).collect()
}

/// The kind and the key of the declaration of a type or a channel.
pub(crate) fn record_of(channel: &Channel, name: Option<&str>) -> (&'static str, String) {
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
    pub(crate) fn current(&self, store: &Store) -> Arc<Formats> {
        let (changes, known) = (Some(store.bridge.configuration_changes()), self.0.lock().clone());
        if known.0 == changes {
            return known.1;
        }
        let buses = store.bridge.all_buses();
        let bus_of: HashMap<_, _> = buses.iter().rev().map(|it| (it.topic(), &it.name)).collect();
        let owned = bus_of.iter().map(|(topic, bus)| ((*topic).to_owned(), (*bus).clone()));
        let mut formats = Formats::new(store.bridge.registry(), owned.collect());
        for DeclaredFormat { channel, name, format } in declared(store) {
            // The declarations of a topic apply to its bus until the bus has its own.
            let is_replaced = |bus: &&String| {
                let (kind, key) = record_of(&Channel::Bus((*bus).clone()), name.as_deref());
                store.record(kind, &key).is_some()
            };
            let topic = match channel {
                Channel::Bus(bus) => store.bridge.bus_topic(&bus),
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
