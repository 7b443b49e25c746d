//! Sends the messages of a JSON array or of JSON lines, such as an export.

use std::sync::Arc;

use admin::send::Draft;
use api::{Call, Error, Json, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use protocol::kafka::records::{Record, send_flags};
use protocol::properties::{self, name};
use registry::{KeyFormat, Serializers};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::http::StatusCode;

use crate::messages::state::State;
use crate::messages::types::messages::{ImportQuery, Imported, NewMessage};

/// Limit (Message browser): Size of one import.
///
/// A body of 4 MiB fits even if JSON needs six characters for each of its bytes.
pub(crate) const BYTES_MAX: usize = 32 << 20;
/// Limit (Message browser): Messages in one import.
const MESSAGES_MAX: usize = 100_000;
/// The fields of an export and of `ferromq sub -o json` that describe the stored copy of a message.
const IGNORED_FIELDS: &str = "topic offset offsetId position storedAt storedMs bornMs bornHost attempt reconsumeTimes size fields held decoded decodedKey";

pub(crate) async fn import(state: Arc<State>, call: Call<ImportQuery>) -> Result<Json<Imported>> {
    let _slot = state.transfers.take().await?;
    let text = call.request.body.clone();
    let keeps_ids = call.query.keep_ids == Some(true);
    let serializers = Box::pin(serializers(&state, &call)).await?;
    let drafts = spawn_blocking(move || drafts(&text, keeps_ids, &serializers)).await;
    let drafts = drafts.map_err(|error| Error::unavailable(error.to_string()))??;
    let count = drafts.len();
    let bytes = drafts.iter().map(|draft| draft.body.len()).sum();
    if let Some(mut check) = state.subjects.as_ref().and_then(|it| it.send_check(call.dry_run)) {
        for (index, draft) in drafts.iter().enumerate() {
            let stored =
                properties::encode(draft.properties.iter().map(|(name, it)| (&**name, &**it)));
            let flags = send_flags(&stored, &draft.body);
            if let Err(rejection) =
                check.message(call.param("topic"), flags, &stored, &draft.body).await
            {
                let message = format!("message {}: {rejection}", index + 1);
                return Err(Error { message, ..rejection.into() }.with("number", index + 1));
            }
            tokio::task::coop::consume_budget().await;
        }
    }
    let mut plan = state.context.admin()?.plan_message_import(call.param("topic"), drafts).await?;
    plan.is_checked = state.subjects.is_some();
    let ignored_properties = plan.ignored.iter().cloned().collect();
    let mut answer = Imported { count, bytes, ids: Vec::new(), unconfirmed: 0, ignored_properties };
    if call.dry_run {
        return Ok(Json(answer));
    }
    let imported = plan.apply().await;
    if let Some(error) = imported.error {
        let stored = imported.ids.len();
        let cause = Error::from(error);
        let message = format!(
            "the first {stored} of {count} messages were stored, and then the import failed: {cause}"
        );
        let error = Error::new(cause.status, message).code("importIncomplete");
        return Err(error
            .with("stored", stored)
            .with("count", count)
            .with("reason", cause.message));
    }
    (answer.ids, answer.unconfirmed) = (imported.ids, imported.unconfirmed);
    Ok(Json(answer))
}

async fn serializers(state: &State, call: &Call<ImportQuery>) -> Result<Serializers> {
    let ImportQuery { subject, message, key_subject, key_format, .. } = &call.query;
    let key_format = key_format.unwrap_or_default();
    if message.is_some() && subject.is_none() {
        return Err(Error::invalid_parameter("message", "the parameter `message` needs `subject`"));
    }
    if key_subject.is_some() && key_format != KeyFormat::Auto {
        let reason = "the parameters `keySubject` and `keyFormat` cannot be combined";
        return Err(Error::invalid_parameter("keyFormat", reason));
    }

    let mut encoders = [None, None];
    for (index, parameter, name) in [(0, "subject", subject), (1, "keySubject", key_subject)] {
        let Some(name) = name else { continue };
        let definitions = state.definitions().ok_or_else(|| {
            Error::unsupported(
                "this proxy has no schema registry, because its event bridge is switched off",
            )
        })?;
        encoders[index] =
            Some(registry_api::subject_encoder(definitions, &call.caller, parameter, name).await?);
    }
    let [value, key] = encoders;
    Ok(Serializers { value, message: message.clone(), key, key_format })
}

/// Collects the messages of an array or of JSON lines, and stops at the limit.
#[derive(Default)]
struct Collector(Vec<NewMessage>);

impl<'de> serde::de::Visitor<'de> for &mut Collector {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array of messages")
    }

    fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while self.0.len() <= MESSAGES_MAX
            && let Some(message) = items.next_element()?
        {
            self.0.push(message);
        }
        Ok(())
    }
}

impl Collector {
    fn read(&mut self, text: &[u8]) -> serde_json::Result<()> {
        let mut reader = serde_json::Deserializer::from_slice(text);
        if text.trim_ascii_start().starts_with(b"[") {
            serde::Deserializer::deserialize_seq(&mut reader, self)?;
            return reader.end();
        }
        for message in reader.into_iter().take(MESSAGES_MAX + 1) {
            self.0.push(message?);
        }
        Ok(())
    }
}

fn drafts(text: &[u8], keeps_ids: bool, serializers: &Serializers) -> Result<Vec<Draft>> {
    let mut messages = Collector::default();
    let read = messages.read(text);
    let numbered = |index: usize, reason: String| {
        Error::invalid(format!("message {}: {reason}", index + 1)).with("number", index + 1)
    };
    if messages.0.len() > MESSAGES_MAX {
        let message = format!(
            "the request has more than {MESSAGES_MAX} messages; send them in several requests"
        );
        return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    }
    read.map_err(|error| numbered(messages.0.len(), error.to_string()))?;
    if messages.0.is_empty() {
        return Err(Error::invalid(
            "the request has no message; send a JSON array or one JSON object on each line",
        ));
    }
    let convert = |(index, message)| {
        record(message, keeps_ids, serializers).map_err(|it| numbered(index, it))
    };
    messages.0.into_iter().enumerate().map(convert).collect()
}

/// Like [`draft`], but makes a Kafka record if the message or the request asks for one.
fn record(
    mut message: NewMessage,
    keeps_ids: bool,
    serializers: &Serializers,
) -> Result<Draft, String> {
    let parts = message.record.take();
    // An exported message already has the form of a tombstone.
    let is_tombstone = message.tombstone == Some(true) && message.id.is_none();
    let draft = draft(message, keeps_ids)?;
    if is_tombstone && !draft.body.is_empty() {
        return Err("a tombstone cannot have a body".to_owned());
    }
    if parts.is_none() && !is_tombstone && !draft.is_record() && serializers.is_empty() {
        return Ok(draft);
    }

    let edit = |record: &mut Record| {
        if is_tombstone {
            record.value = None;
        }
        serializers.apply(record)
    };
    admin::record::convert(draft, parts.unwrap_or_default(), &edit, clock::now_ms())
}

fn draft(message: NewMessage, keeps_ids: bool) -> Result<Draft, String> {
    let is_ignored = |name: &&String| IGNORED_FIELDS.split(' ').any(|it| it == *name);
    if let Some(name) = message.others.keys().find(|name| !is_ignored(name)) {
        return Err(format!(
            "unknown field `{name}`; a new message has body or bodyBase64, tag, keys, properties, record, tombstone, partition, orderBy and delayMs"
        ));
    }
    if message.keys.iter().flatten().any(|key| key.contains(' ')) {
        return Err("a key must not contain a space, because a space separates keys; `record.key` can have spaces".to_owned());
    }
    let NewMessage { tag, keys, order_by, delay_ms, id, broker, queue, partition, .. } = message;
    let body = match (message.body, message.body_base64) {
        _ if message.truncated == Some(true) => {
            return Err(
                "its body is truncated; export the message to get the whole body".to_owned()
            );
        }
        (Some(text), None) => text.into_bytes(),
        (None, Some(text)) => {
            BASE64_STANDARD.decode(text).map_err(|_| "`bodyBase64` is not valid Base64")?
        }
        (None, None) if message.tombstone == Some(true) => Vec::new(),
        _ => return Err("it must have exactly one of `body` and `bodyBase64`".to_owned()),
    };
    let order_by = order_by.filter(|it| !it.is_empty());
    let origin =
        queue.filter(|_| order_by.is_none()).map(|queue| (broker.unwrap_or_default(), queue));
    let mut properties = message.properties.unwrap_or_default();
    let given = [
        (name::TAGS, tag),
        (name::KEYS, keys.map(|it| it.join(" "))),
        (name::SHARDING_KEY, order_by),
    ];
    for (name, value) in given {
        match value {
            Some(value) if value.is_empty() => properties.remove(name),
            Some(value) => properties.insert(name.to_owned(), value),
            None => None,
        };
    }
    Ok(Draft {
        body,
        properties,
        id: id.filter(|_| keeps_ids),
        delay_ms,
        origin,
        partition,
        record_properties: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_and_lines_are_read_as_people_save_them() {
        for text in [
            "[{\"body\": \"a\"}, {\"bodyBase64\": \"/w==\"}]",
            "{\"body\": \"a\", \"tag\": null}\r\n\r\n{\"bodyBase64\": \"/w==\", \"storedAt\": \"x\"}\r\n",
        ] {
            let bodies = drafts(text.as_bytes(), false, &Serializers::default())
                .unwrap()
                .into_iter()
                .map(|it| it.body);
            assert_eq!(Vec::from_iter(bodies), [b"a", b"\xff"]);
        }
    }

    #[test]
    fn an_error_names_the_message() {
        let many = "{}".repeat(MESSAGES_MAX + 1);
        for (text, expected) in [
            ("", "no message"),
            (r#"[{"body": "a"}, {"body": {"a": 1}}]"#, "message 2: invalid type"),
            (r#"{"body": "a"} {"error": "the export failed"}"#, "message 2: unknown field `error`"),
            (r#"{"body": "a", "delay": "5s"}"#, "message 1: unknown field `delay`"),
            (r#"{"body": "a", "keys": ["a b"]}"#, "message 1: a key must not contain a space"),
            (r#"{"tag": "a"}"#, "message 1: it must have"),
            (r#"{"body": "a", "truncated": true}"#, "message 1: its body is truncated"),
            (r#"{"bodyBase64": "!"}"#, "Base64"),
            (r#"{"body": "a", "tombstone": true}"#, "a tombstone cannot have a body"),
            (r#"{"body": "a", "keys": ["a"], "record": {"key": "b"}}"#, "a record has one key"),
            (r#"{"body": "a", "record": {"key": 7}}"#, "must be text or"),
            (r#"{"body": "a", "record": {"partition": 1}}"#, "describe a stored record"),
            (
                r#"{"body": "", "record": {"headers": [{"name": {"base64": "!"}}]}}"#,
                "`record.headers[0]`",
            ),
            (&many, "more than 100000"),
        ] {
            let error = drafts(text.as_bytes(), false, &Serializers::default()).unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
    }
}
