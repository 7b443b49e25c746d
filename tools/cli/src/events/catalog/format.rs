//! Prints, saves and deletes the Protobuf and Avro formats of types and channels.

use anyhow::Result;
use serde_json::{Value, json};

use crate::events::change;
use crate::events::print::{list, say_lines, text};
use crate::events::server::{JSON, Server, encoded, has_status};
use crate::terminal::notice;

const PATH: &str = "/v1/catalog/formats";

/// A channel or one of its types, whose declaration can have a format.
#[derive(Debug, Clone)]
pub(in crate::events) struct Place {
    /// A topic or bus, as `topic:NAME` or `bus:NAME`.
    pub(in crate::events) channel: String,
    /// The event type or the tag; `""` stands for messages without a tag, and `None` for the whole channel.
    pub(in crate::events) r#type: Option<String>,
}

impl Place {
    fn channel(&self) -> String {
        super::requests::channel(&self.channel)
    }

    fn name(&self) -> String {
        let name = self.r#type.as_ref().map(|it| format!("/{it}")).unwrap_or_default();
        format!("`{}{name}`", self.channel())
    }

    /// A schema may precede its channel, but the name may also be misspelled.
    pub(in crate::events) fn note_missing_channel(&self, server: &Server, noun: &str) {
        let channel = self.channel();
        let (kind, name) = channel.split_once(':').unwrap_or_default();
        let path =
            format!("/v1/{}/{}", if kind == "bus" { "buses" } else { "topics" }, encoded(name));
        if server.get(&path).is_err_and(|error| has_status(&error, &[404])) {
            notice(&format!(
                "note: `{channel}` does not exist; the {noun} applies once it is created"
            ));
        }
    }

    pub(in crate::events) fn stored(&self, server: &Server) -> Result<Option<Value>> {
        let all = server.get(PATH)?;
        let key = (json!(self.channel()), json!(self.r#type));
        let found = list(&all["items"]).find(|it| it["channel"] == key.0 && it["type"] == key.1);
        Ok(found.map(|it| it["format"].clone()))
    }
}

pub(in crate::events) fn print(server: &Server, format: &Value) -> Result<()> {
    let schema = text(&format[kind(format)]).replace("\r\n", "\n");
    server.out.tell(format, || say_lines(schema.trim_end()))
}

pub(in crate::events) fn save(server: &Server, place: &Place, format: &Value) -> Result<()> {
    let body =
        json!({"channel": place.channel(), "type": place.r#type, "format": format}).to_string();
    let kept = avro_schemas(format);
    let before = avro_schemas(&place.stored(server)?.unwrap_or_default());
    if before.iter().any(|it| !kept.contains(it)) {
        server.validate("PUT", PATH, JSON, &body)?;
        server.confirm(&format!(
            "remove an Avro schema of {} (messages that were written with it need its file in --earlier)",
            place.name()
        ))?;
    }
    place.note_missing_channel(server, "format");
    let action = format!("set the format of {}", place.name());
    let saved = change::send(server, "PUT", PATH, &body, &action)?;
    server.out.tell(&saved, || say_lines(&action))
}

pub(in crate::events) fn delete(server: &Server, place: &Place) -> Result<()> {
    let only = super::requests::parameter("type", place.r#type.as_deref());
    let path = format!("{PATH}?channel={}{only}", encoded(&place.channel()));
    let name = place.name();
    server.validate("DELETE", &path, JSON, "")?;
    server.confirm(&format!(
        "discard the format of {name}, and stop decoding its messages with it"
    ))?;
    change::send(server, "DELETE", &path, "", &format!("delete the format of {name}"))?;
    server.out.deleted(&format!("deleted the format of {name}"))
}

/// `protobuf` or `avro`.
pub(in crate::events) fn kind(format: &Value) -> &'static str {
    ["protobuf", "avro"].into_iter().find(|it| format[it].is_string()).unwrap_or_default()
}

/// The current and the earlier Avro schemas of a format, parsed so that their layout does not count.
fn avro_schemas(format: &Value) -> Vec<Value> {
    let texts = list(&format["earlier"]).chain([&format["avro"]]);
    texts.filter_map(|it| serde_json::from_str(it.as_str()?).ok()).collect()
}
