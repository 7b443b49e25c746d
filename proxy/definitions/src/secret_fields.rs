//! Where each kind of record has its secrets.
//!
//! A connection has all of them in `auth`, and a webhook source in `verify`. That field is sealed as a whole, and stored
//! in `sealed`. In other records, each secret is replaced by its sealed text.

use auth::KeyId;
use events::rule::Connection;
use events::secrets::{self, HasSecrets as _, Place};
use events::webhook::Source;
use json::Exact;
use json::node::Node;
use serde_json::{Value, json};

use crate::migration;

const SEALED: &str = "sealed";
/// The fields of a connection that are stored inside `auth`, so that they are sealed.
const INSIDE_AUTH: [&str; 2] = ["invocation", "tls"];

/// The reason why a record cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// `key` names the key in brackets, if the record does.
    #[error(
        "the secrets are encrypted with a key that this proxy does not have{key}: give every proxy the same \
         `eventKeyFile` and cluster credentials, or save the {noun} again with its secrets"
    )]
    Sealed { noun: &'static str, key: String },
    /// The parser's message is left out, because it can quote a secret.
    #[error("the record is malformed, or a later release has saved it")]
    MalformedSecret,
    #[error("{0}")]
    Malformed(String),
}

impl From<serde_json::Error> for RecordError {
    fn from(error: serde_json::Error) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// A secret as a record has it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Stored {
    Plain(String),
    Sealed(String),
}

/// Gets the purpose of a secret, which binds it to its record and its server, and returns its new form, if any.
type Change<'a> = dyn FnMut(&str, &Stored) -> Option<Stored> + 'a;

pub(crate) fn is_sealed_whole(key: &str) -> bool {
    matches!(kind(key), "connection" | "webhook")
}

pub(crate) fn may_have_secrets(key: &str) -> bool {
    is_sealed_whole(key) || matches!(kind(key), "rule" | "destination" | "flow" | "source")
}

/// The secrets of a record, each with its purpose.
pub(crate) fn all(key: &str, value: Exact) -> Vec<(String, Stored)> {
    let mut all = Vec::new();
    change(key, value, &mut |purpose, stored| {
        all.push((purpose.to_owned(), stored.clone()));
        None
    });
    all
}

/// Returns the record with each secret in the form that `change` gives it.
pub(crate) fn change(key: &str, value: Exact, change: &mut Change<'_>) -> Exact {
    if !may_have_secrets(key) || !value.is_object() {
        return value;
    }
    if is_sealed_whole(key) {
        return change_whole(key, &value, change).map_or(value, Exact::from);
    }

    let mut has_changed = false;
    let mut of_text = |Place { server, field, .. }: &Place, text: &str| {
        let stored = match KeyId::of_sealed(text) {
            Some(_) => Stored::Sealed(text.to_owned()),
            None => Stored::Plain(text.to_owned()),
        };
        let (Stored::Plain(new) | Stored::Sealed(new)) =
            change(&format!("{key}\n{server}\n{field}"), &stored)?;
        has_changed = true;
        Some(new)
    };
    let changed = match kind(key) {
        "flow" => change_flow(&value, &mut of_text),
        "source" => change_source(&value, &mut of_text),
        _ => change_json(&value.to_string(), &mut of_text)
            .and_then(|text| Exact::parse(text.as_bytes()).ok()),
    };
    changed.filter(|_| has_changed).unwrap_or(value)
}

fn change_whole(key: &str, value: &Value, change: &mut Change<'_>) -> Option<Value> {
    let is_connection = kind(key) == "connection";
    let field = if is_connection { "auth" } else { "verify" };
    let stored = match value[SEALED].as_str() {
        Some(sealed) => Stored::Sealed(sealed.to_owned()),
        None if has_plain_secret(is_connection, value) => Stored::Plain(value[field].to_string()),
        None => return None,
    };

    let mut changed = value.clone();
    match change(key, &stored)? {
        Stored::Plain(text) => {
            changed[field] = serde_json::from_str(&text).ok()?;
            remove(&mut changed, SEALED);
        }
        Stored::Sealed(sealed) => {
            remove(&mut changed, field);
            changed[SEALED] = sealed.into();
            // A proxy without the key can still list the source.
            if !is_connection {
                changed[field] = json!(masked_source(value.clone()).ok()?.verify);
            }
        }
    }
    Some(changed)
}

fn has_plain_secret(is_connection: bool, value: &Value) -> bool {
    if is_connection {
        // A type of a later release counts as secret.
        return !connection(value.clone()).is_ok_and(|it| it.secrets().is_empty());
    }
    source(value.clone()).is_ok_and(|it| it.shown() != it)
}

fn change_json(text: &str, change: &mut secrets::Change<'_>) -> Option<String> {
    let mut node = Node::from_json(text).ok()?;
    node.change_secrets(change);
    Some(node.to_json())
}

/// The record of a flow has its definition as text.
fn change_flow(value: &Exact, change: &mut secrets::Change<'_>) -> Option<Exact> {
    let definition = change_json(value["definition"].as_str()?, change)?;
    let mut record = value.marked();
    record["definition"] = definition.into();
    Exact::from_marked(&record).ok()
}

/// A source of the class `HttpEvent` has a token, which is also in its URLs.
fn change_source(value: &Value, change: &mut secrets::Change<'_>) -> Option<Exact> {
    value["className"].as_str()?;
    let mut record = value.clone();
    for (name, setting) in record.get_mut("config")?.as_object_mut()? {
        match (name.as_str(), setting) {
            ("Token", Value::String(token)) => {
                let place = Place { field: name.clone(), ..Place::default() };
                if let Some(new) = change(&place, token) {
                    *token = new;
                }
            }
            ("PublicWebHookUrl" | "VpcWebHookUrl", Value::Array(urls)) => {
                for url in urls {
                    if let Value::String(url) = url {
                        secrets::change_url(url, name, None, change);
                    }
                }
            }
            _ => {}
        }
    }
    Some(record.into())
}

/// The record of a connection, before it is sealed.
pub(crate) fn connection_record(connection: &Connection) -> Value {
    let mut value = json!(connection);
    for field in INSIDE_AUTH {
        if let Some(moved) = remove(&mut value, field) {
            value["auth"][field] = moved;
        }
    }
    value
}

/// Parses the opened record of a connection.
pub fn connection(mut value: Value) -> Result<Connection, RecordError> {
    require_opened(&value, "connection")?;
    let fields = value.as_object_mut().ok_or(RecordError::MalformedSecret)?;
    for field in INSIDE_AUTH {
        if let Some(moved) = fields.get_mut("auth").and_then(|auth| remove(auth, field)) {
            fields.insert(field.to_owned(), moved);
        }
    }
    serde_json::from_value(value).map_err(|_| RecordError::MalformedSecret)
}

/// Parses the opened record of a webhook source.
pub fn source(value: Value) -> Result<Source, RecordError> {
    require_opened(&value, "source")?;
    Ok(migration::webhook_source(value)?)
}

/// Parses the record of a webhook source with its secrets masked, which needs no key.
pub fn masked_source(mut value: Value) -> Result<Source, RecordError> {
    remove(&mut value, SEALED);
    Ok(migration::webhook_source(value)?.shown())
}

fn require_opened(value: &Value, noun: &'static str) -> Result<(), RecordError> {
    let Some(sealed) = value[SEALED].as_str() else { return Ok(()) };
    let key = KeyId::of_sealed(sealed).map(|id| format!(" ({id})")).unwrap_or_default();
    Err(RecordError::Sealed { noun, key })
}

fn kind(key: &str) -> &str {
    key.split('/').next().unwrap_or_default()
}

fn remove(object: &mut Value, name: &str) -> Option<Value> {
    object.as_object_mut()?.remove(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_and_tls_settings_are_stored_with_the_credentials() {
        let given = json!({"name": "crm", "auth": {"type": "none"}, "tls": {"privateKey": "key-text"},
            "invocation": {"query": [{"name": "k", "value": "open-sesame", "secret": true}]}});
        let given: Connection = serde_json::from_value(given).unwrap();
        let record = connection_record(&given);
        assert_eq!(connection(record.clone()).unwrap(), given);

        let mut seal = |_: &str, _: &Stored| Some(Stored::Sealed("AAAA".to_owned()));
        let sealed = change("connection/crm", record.into(), &mut seal).rounded;
        let text = sealed.to_string();
        assert!(!text.contains("key-text") && !text.contains("open-sesame"), "{text}");
        assert!(connection(sealed).unwrap_err().to_string().contains("eventKeyFile"));
    }
}
