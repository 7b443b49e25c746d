//! Shows the keys, values and headers of messages, decoded with the registry.

use std::borrow::Cow;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use admin::cluster::Cluster;
use admin::message::Message;
use admin::record::{Contents, Parts, escaped, is_text};
use admin::topics::KafkaTopic;
use formats::split_prefix;
use protocol::record::Record;
use registry::{KeyFormat, Reading, Registry};
use serde_json::{Map, Value, json};

use crate::schemas::Schemas;
use crate::target::Target;

/// Messages are shown without their partitions if a broker takes longer to answer.
const PARTITIONS_WAIT_MAX: Duration = Duration::from_secs(2);
/// The names of [`Shown::fields`].
pub(crate) const FIELDS: [&str; 4] = ["tombstone", "record", "decoded", "decodedKey"];

/// The flags of the commands that show messages.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "decoding")]
#[command(next_help_heading = "Decoding")]
pub struct Flags {
    /// Decode keys and bodies with the schema registry [default: true, except for plain bodies in a pipe or a file]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub decode: Option<bool>,
    /// Show the keys of Kafka records as the numbers that Java's serializers have written: int32 or int64
    #[arg(long, value_name = "FORMAT", value_parser = key_format)]
    pub key_format: Option<KeyFormat>,
}

pub(crate) fn key_format(text: &str) -> Result<KeyFormat, String> {
    serde_json::from_value(text.into())
        .map_err(|_| "the formats are auto, int32 and int64".to_owned())
}

/// The forms in which a key without a schema can be stored.
pub(crate) fn plain_key_forms(key: &str) -> Vec<String> {
    Registry::default().key_forms("", key)
}

#[derive(Debug)]
pub(crate) struct Viewer {
    /// `None` if nothing is decoded.
    schemas: Option<Mutex<Schemas>>,
    key_format: KeyFormat,
    kafka: Option<KafkaTopic>,
}

/// The contents of one message.
#[derive(Debug)]
pub(crate) struct Shown {
    /// The body without a long key or long headers.
    pub(crate) value: Vec<u8>,
    pub(crate) is_tombstone: bool,
    pub(crate) decoded: Option<Reading>,
    /// Set for a Kafka record.
    pub(crate) record: Option<Parts>,
    decoded_key: Option<Reading>,
    /// The key of a record for people, or else the keys of the message.
    pub(crate) key: Option<String>,
    /// The headers of a record for people. One with a null value has only its name.
    pub(crate) headers: Vec<String>,
}

impl Viewer {
    /// `decodes` applies unless the flags say otherwise. `topic` is a stored name.
    pub(crate) async fn new(
        cluster: &Cluster,
        target: &Target,
        topic: &str,
        flags: &Flags,
        decodes: bool,
    ) -> Self {
        let schemas = || Mutex::new(Schemas::new(target, topic));
        // The formats that are not decoded by default show no partitions.
        let reading =
            tokio::time::timeout(PARTITIONS_WAIT_MAX, Box::pin(KafkaTopic::read(cluster, topic)));
        let kafka = if decodes { reading.await.ok().flatten() } else { None };
        Self {
            schemas: flags.decode.unwrap_or(decodes).then(schemas),
            key_format: flags.key_format.unwrap_or_default(),
            kafka,
        }
    }

    pub(crate) fn is_of_kafka(&self) -> bool {
        self.kafka.is_some()
    }

    pub(crate) fn decodes(&self) -> bool {
        self.schemas.is_some()
    }

    /// The forms in which a key can be stored, and the reason if those with a schema are unknown.
    pub(crate) fn key_forms(&self, key: &str) -> (Vec<String>, Option<String>) {
        let Some(mut schemas) = self.schemas() else {
            return (plain_key_forms(key), None);
        };
        let failure = schemas.need_topic().err();
        (schemas.formats().key_forms(key), failure)
    }

    pub(crate) fn show(&self, message: &Message, broker: &str) -> Shown {
        let properties = message.encoded_properties();
        let stored = message.whole_record(&properties);
        let contents = Contents::of(&stored);
        let partition =
            self.kafka.as_ref().and_then(|topic| topic.partition(broker, message.queue_id));

        let decoded_key = contents.key().and_then(|key| self.read_key(&properties, key));
        let key = match (&decoded_key, &contents.record) {
            (Some(Reading { json: Some(json), .. }), _) => Some(json.clone()),
            (_, Some(_)) => contents.key().map(escaped),
            (_, None) => message.keys().map(str::to_owned),
        };
        let headers = contents.record.iter().flat_map(|record| &record.headers);
        let headers = headers.map(|(name, value)| match value {
            Some(value) => format!("{}={}", escaped(name), escaped(value)),
            None => escaped(name),
        });
        Shown {
            value: contents.value.to_vec(),
            is_tombstone: contents.is_tombstone,
            decoded: self.read_value(&properties, contents.value),
            record: contents.parts(partition, usize::MAX),
            decoded_key,
            key,
            headers: headers.collect(),
        }
    }

    /// The decoded body of a record that a scan reads, or else its stored value.
    pub(crate) fn readable_body<'r>(&self, record: &Record<'r>) -> Cow<'r, [u8]> {
        let value = admin::record::value(record);
        let json = self.read_value(record.properties, value).and_then(|reading| reading.json);
        json.map_or(Cow::Borrowed(value), |json| Cow::Owned(json.into_bytes()))
    }

    fn schemas(&self) -> Option<MutexGuard<'_, Schemas>> {
        Some(self.schemas.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn read_value(&self, properties: &[u8], value: &[u8]) -> Option<Reading> {
        let mut schemas = self.schemas().filter(|_| !is_text(value))?;
        let failure = fetch(&mut schemas, value);
        with_reason(schemas.formats().read_value(properties, value), failure)
    }

    fn read_key(&self, properties: &[u8], key: &[u8]) -> Option<Reading> {
        if self.key_format != KeyFormat::Auto {
            return Reading::of_key(Registry::default().decode_key("", key, self.key_format));
        }
        let mut schemas = self.schemas().filter(|_| split_prefix(key).is_some())?;
        let failure = fetch(&mut schemas, key);
        let reading =
            Reading::of_key(schemas.formats().decode_key(properties, key, KeyFormat::Auto));
        with_reason(reading, failure)
    }
}

/// Reads the schemas that binary data may need. Returns the reason if the data names a schema that cannot be read.
fn fetch(schemas: &mut Schemas, bytes: &[u8]) -> Option<String> {
    match split_prefix(bytes).filter(|(id, _)| *id != 0) {
        // Most numbers of eight bytes begin like the prefix.
        Some((id, _)) => schemas.need_id(id).err().filter(|_| bytes.len() != size_of::<i64>()),
        None => {
            // Data without the prefix may have no schema at all.
            let _ = schemas.need_topic();
            None
        }
    }
}

fn with_reason(reading: Option<Reading>, failure: Option<String>) -> Option<Reading> {
    match (reading, failure) {
        (Some(reading), _) if reading.json.is_some() => Some(reading),
        (_, Some(reason)) => Some(Reading::new(None, Err(reason))),
        (reading, None) => reading,
    }
}

impl Shown {
    pub(crate) fn json(&self) -> Option<&str> {
        self.decoded.as_ref()?.json.as_deref()
    }

    /// The value for people.
    pub(crate) fn text(&self) -> String {
        match self.json() {
            Some(json) => json.to_owned(),
            None if self.is_tombstone => "(tombstone)".to_owned(),
            None if self.value.is_empty() => "(empty)".to_owned(),
            None if self.record.is_some() || self.decoded.is_some() => escaped(&self.value),
            None => String::from_utf8_lossy(&self.value).into_owned(),
        }
    }

    /// The reasons why the key or the value is shown as it is stored.
    pub(crate) fn problems(&self) -> Vec<String> {
        let problem = |part: &str, reading: &Option<Reading>| {
            Some(format!("cannot decode the {part}: {}", reading.as_ref()?.error.as_ref()?))
        };
        problem("key", &self.decoded_key)
            .into_iter()
            .chain(problem("body", &self.decoded))
            .collect()
    }

    /// The value for people, followed by the problems.
    pub(crate) fn annotated(&self) -> String {
        let notes = self.problems().into_iter().map(|problem| format!(" ({problem})"));
        self.text() + &notes.collect::<String>()
    }

    /// The fields that JSON has in addition to the stored form. The HTTP API has the same.
    pub(crate) fn fields(&self) -> Map<String, Value> {
        let values = [
            json!(self.is_tombstone.then_some(true)),
            json!(self.record),
            json!(self.decoded),
            json!(self.decoded_key),
        ];
        let present = FIELDS.into_iter().zip(values).filter(|(_, value)| !value.is_null());
        present.map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
