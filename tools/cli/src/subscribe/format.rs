//! The output formats of `ferromq sub`.

use std::io::{self, Write as _};

use admin::message::Message;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use protocol::properties::KEY_SEPARATOR;

use crate::printable::{csv_cell, one_line};
use crate::{kafka_text, output, time};

/// The columns of `-o csv`, which are fields of the JSON format.
pub(super) const CSV_HEADER: &str =
    "topic,queue,offset,id,storedAt,tag,keys,properties,body,bodyBase64";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Shape {
    #[default]
    Body,
    #[value(alias = "table")]
    Wide,
    Json,
    Yaml,
    Csv,
}

impl Shape {
    /// A message with its line break. `attempt` is the number of the delivery to a group.
    pub(super) fn line(
        self,
        message: &Message,
        broker: &str,
        attempt: Option<i32>,
    ) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        match self {
            Self::Body => line.clone_from(&message.body),
            Self::Wide => {
                let time = time::text(message.store_timestamp);
                let (queue, offset) = (message.queue_id, message.queue_offset);
                write!(line, "{time} queue={queue} offset={offset}")?;
                let attempt = attempt.map(|it| it.to_string());
                let (tag, key) = (message.tags(), message.keys().map(kafka_text::key));
                for (name, value) in
                    [("attempt", attempt.as_deref()), ("tag", tag), ("key", key.as_deref())]
                {
                    if let Some(value) = value {
                        write!(line, " {name}={}", one_line(value))?;
                    }
                }
                write!(line, " {}", one_line(&String::from_utf8_lossy(&message.body)))?;
            }
            Self::Json => write!(line, "{}", as_json(message, broker, attempt))?,
            // JSON is also valid YAML.
            Self::Yaml => write!(line, "- {}", as_json(message, broker, attempt))?,
            Self::Csv => {
                let fields = as_json(message, broker, attempt);
                let cell = |name: &str| csv_cell(&output::text(&fields[name]));
                line = CSV_HEADER.split(',').map(cell).collect::<Vec<_>>().join(",").into_bytes();
            }
        }
        line.push(b'\n');
        Ok(line)
    }
}

/// Converts a message to JSON. Scripts rely on the field names, so they must not change.
fn as_json(message: &Message, broker: &str, attempt: Option<i32>) -> serde_json::Value {
    let keys: Vec<&str> = message
        .keys()
        .map(|keys| keys.split(char::from(KEY_SEPARATOR)).collect())
        .unwrap_or_default();
    let mut value = serde_json::json!({
        "topic": message.topic,
        "broker": broker,
        "queue": message.queue_id,
        "offset": message.queue_offset,
        "id": message.id(),
        "storedAt": time::text(message.store_timestamp),
        "tag": message.tags(),
        "keys": keys,
        "properties": message.by_name(),
    });
    if let Some(attempt) = attempt {
        value["attempt"] = attempt.into();
    }
    match std::str::from_utf8(&message.body) {
        Ok(text) => value["body"] = text.into(),
        Err(_) => value["bodyBase64"] = BASE64_STANDARD.encode(&message.body).into(),
    }
    value
}
