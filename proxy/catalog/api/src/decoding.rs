//! Finds the declared Protobuf and Avro formats, and decodes sample messages with them.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration as _, TypeDeclaration};
use definitions::{Definitions, FormatSource, Snapshot};
use events::event::Event;
use formats::{Format, FormatKind};
use parking_lot::{Mutex, RwLock};
use registry::{Decoded, Formats, TopicFormats};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::store;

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

pub(crate) fn declared(definitions: &Arc<Definitions>) -> Vec<DeclaredFormat> {
    // Most declarations have no format, and need not be parsed.
    let records = |kind: &str| {
        let all = store::records(definitions).watch();
        let keys = format!("{kind}/")..format!("{kind}0");
        let all = Vec::from_iter(all.borrow().range(keys).map(|it| it.1.clone()));
        all.into_iter().filter(|it| {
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

/// The first bus of each topic that has one.
fn buses_by_topic(definitions: &Definitions) -> HashMap<String, String> {
    definitions.buses().into_iter().rev().map(|it| (it.topic().to_owned(), it.name)).collect()
}

/// The declared formats, except those of a topic whose bus has a declaration in their place.
pub(crate) fn in_effect(definitions: &Arc<Definitions>) -> Vec<DeclaredFormat> {
    let buses = buses_by_topic(definitions);
    let records = store::records(definitions);
    let mut all = declared(definitions);
    all.retain(|it| {
        let Channel::Topic(topic) = &it.channel else { return true };
        let of_bus =
            buses.get(topic).map(|bus| record_of(&Channel::Bus(bus.clone()), it.name.as_deref()));
        of_bus.is_none_or(|(kind, key)| records.get(&store::key(kind, &key)).is_none())
    });
    all
}

/// The registry with the declared formats. Declarations are read again only after a change of the catalogue or the buses.
#[derive(Debug, Default)]
pub struct DeclaredFormats {
    /// With the count of configuration changes at which they were read.
    formats: RwLock<(Option<u64>, Arc<Formats>)>,
    /// The catalogue's records and the number of buses, as last read. The lock lets one thread do the work after a change.
    records: Mutex<Option<(watch::Receiver<Snapshot>, usize)>>,
}

impl FormatSource for DeclaredFormats {
    fn formats(&self, definitions: &Arc<Definitions>) -> Arc<Formats> {
        let changes = Some(definitions.change_count());
        let known = self.formats.read().clone();
        if known.0 >= changes {
            return known.1;
        }
        let mut seen = self.records.lock();
        let known = self.formats.read().clone();
        if known.0 >= changes {
            return known.1;
        }
        let buses = buses_by_topic(definitions);
        let count = definitions.buses().len();
        let is_same = seen
            .replace((store::records(definitions).watch(), count))
            .is_some_and(|it| it.1 == count && it.0.has_changed().is_ok_and(|it| !it));
        let formats = Arc::new(
            known.1.renewed(definitions.registry(), &buses).filter(|_| is_same).unwrap_or_else(
                || {
                    let mut formats = Formats::new(definitions.registry(), buses);
                    for DeclaredFormat { channel, name, format } in in_effect(definitions) {
                        let topic = match channel {
                            Channel::Bus(bus) => definitions.bus_topic(&bus),
                            Channel::Topic(topic) => Some(topic),
                        };
                        if let Some(topic) = topic {
                            formats.insert(&topic, name.as_deref(), format, &known.1);
                        }
                    }
                    formats
                },
            ),
        );
        *self.formats.write() = (changes, formats.clone());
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
