//! Converts keys and values from and to JSON, with the schemas of an outside registry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ::events::event::Event;
use bytes::Bytes;
use connector::{Context, Settings, SinkError};
use formats::{FormatKind, split_prefix};
use serde_json::Value;

use crate::events;
use crate::registry::{Registry, Schema, version_path};

/// A target asks for the version of its subject again after this time.
const SUBJECT_AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Deserializer {
    pub(crate) registry: Registry,
    decodes_keys: bool,
}

impl Deserializer {
    pub(crate) fn new(context: &Arc<Context>, settings: &Settings) -> Option<Self> {
        Some(Self {
            registry: Registry::new(context, settings)?,
            decodes_keys: settings.flag("decodeKeys"),
        })
    }

    /// Replaces the data by its JSON, so that no id of the outside registry enters this cluster. After an error, the
    /// event is unchanged.
    pub(crate) async fn decode(&self, event: &mut Event) -> Result<(), SinkError> {
        let value = self.json("value", event.data.as_deref()).await?;
        if self.decodes_keys
            && let Some(json) = self.json("key", events::key(event).as_deref()).await?
        {
            let key: String = serde_json::from_str(&json).unwrap_or(json);
            events::set_key(event, key.as_bytes()).map_err(SinkError::refused)?;
        }
        if let Some(json) = value {
            event.data = Some(json.into());
        }
        Ok(())
    }

    async fn json(&self, part: &str, bytes: Option<&[u8]>) -> Result<Option<String>, SinkError> {
        let Some((id, rest)) = bytes.and_then(split_prefix) else { return Ok(None) };
        let schema = self.registry.schema(&format!("schemas/ids/{id}"), None).await?;
        let json = schema.codec.as_ref().map_err(SinkError::refused)?.decode(rest);
        json.map(Some).map_err(|it| {
            SinkError::refused(format!("the {part} cannot be decoded with the schema {id}: {it}"))
        })
    }
}

/// Encodes either keys or values.
#[derive(Debug)]
pub(crate) struct Serializer {
    registry: Registry,
    pub(crate) subject: String,
    path: String,
    message: Option<String>,
}

impl Serializer {
    /// `part` is `key` or `value`, with which the names of the parameters begin.
    pub(crate) fn new(context: &Arc<Context>, settings: &Settings, part: &str) -> Option<Self> {
        let subject = settings.text(&format!("{part}Subject"))?.to_owned();
        Some(Self {
            registry: Registry::new(context, settings)?,
            path: version_path(&subject, settings.integer(&format!("{part}Version"))),
            message: settings.text(&format!("{part}Message")).map(str::to_owned),
            subject,
        })
    }

    /// Encodes JSON or a string without quotes. It is refused only by a schema that was fetched after `started`.
    pub(crate) async fn encode(&self, text: &[u8], started: Instant) -> Result<Bytes, SinkError> {
        let unfit = |reason: &str| {
            SinkError::refused(format!(
                "the record does not fit the subject `{}`: {reason}",
                self.subject
            ))
        };
        let text = std::str::from_utf8(text).map_err(|_| unfit("it is not JSON"))?;
        let encode = |schema: &Schema| {
            let codec = schema.codec.as_ref().map_err(String::clone)?;
            let id = schema.id.ok_or_else(String::new)?;
            let encode = |json: &str| codec.encode(id, json, self.message.as_deref());
            encode(text)
                .or_else(|reason| encode(&Value::from(text).to_string()).map_err(|_| reason))
        };
        let known = self.registry.schema(&self.path, started.checked_sub(SUBJECT_AGE_MAX)).await?;
        match encode(&known) {
            Ok(body) => Ok(body.into()),
            Err(_) => {
                encode(&*self.usable(started).await?).map(Bytes::from).map_err(|it| unfit(&it))
            }
        }
    }

    /// The current schema, or a retryable error if it can encode no record.
    pub(crate) async fn usable(&self, since: Instant) -> Result<Arc<Schema>, SinkError> {
        let schema = self.registry.schema(&self.path, Some(since)).await?;
        let codec = schema.codec.as_ref().map_err(SinkError::retryable)?;
        if codec.kind() == FormatKind::Protobuf {
            codec.json_schema(self.message.as_deref()).map_err(SinkError::retryable)?;
        }
        schema
            .id
            .map(|_| schema)
            .ok_or_else(|| SinkError::retryable("the schema registry's answer has no `id`"))
    }
}
