//! Validates the data of an event against a schema, and reports where it fails.

use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use validator::{Mismatch, Step, Validator};

use super::{document, invalid, webhook, work};
use crate::event::{DataForm, Event};
use crate::rule::Invalid;

/// Faults told of one event.
pub const FAULTS_MAX: usize = 10;
/// Bytes of what is told of one fault.
const FAULT_BYTES_MAX: usize = 256;

/// A violation, with the path of its field, such as `data.items[0].total`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fault {
    pub path: String,
    pub error: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` {}", self.path, self.error)
    }
}

/// A schema that was read, ready for events.
#[derive(Debug, Clone)]
pub struct Checker {
    schema: Arc<Value>,
    validator: Validator,
}

impl Checker {
    /// Reads a schema within the limits of size and work.
    pub fn new(schema: &Value) -> Result<Self, Invalid> {
        document::check(schema)?;
        work::check(schema)?;
        let validator = Validator::new(schema)
            .map_err(|it| invalid(&format!("schema{}", it.pointer), shortened(it.error)))?;
        Ok(Self { schema: Arc::new(schema.clone()), validator })
    }

    /// What is wrong with the data of an event; nothing if it fits.
    pub fn check(&self, event: &Event) -> Vec<Fault> {
        match event.stored_form() {
            DataForm::Json(text) => {
                let has_unique_keys = event.data.as_ref().is_none_or(|it| it.has_unique_keys());
                self.check_text(text, has_unique_keys, event.source.starts_with("/webhooks/"))
            }
            DataForm::None => whole("is missing"),
            DataForm::Text(_) | DataForm::Bytes(_) => whole("is not JSON"),
        }
    }

    /// Like [`Self::check`], for the body of a message.
    pub fn check_bytes(&self, body: &[u8]) -> Vec<Fault> {
        match std::str::from_utf8(body).ok().and_then(|it| Some((it, json::check(it).ok()?))) {
            Some((text, keys)) => self.check_text(text, matches!(keys, json::Keys::Unique), false),
            None => whole("is not JSON"),
        }
    }

    fn check_text(&self, text: &str, has_unique_keys: bool, is_webhook: bool) -> Vec<Fault> {
        // Readers differ in which of the two values they take, so that neither can be vouched for.
        if !has_unique_keys {
            return whole("contains an object with a duplicate key");
        }
        match serde_json::from_str(text) {
            Ok(data) if is_webhook => self.check_request(&data),
            Ok(data) => self.check_data(&data),
            Err(error) => whole(&format!("cannot be parsed: {error}")),
        }
    }

    fn check_request(&self, data: &Value) -> Vec<Fault> {
        let Some(field) = webhook::described_field(&self.schema, data) else {
            return self.check_data(data);
        };
        let mut faults = self.check_data(&data[field]);
        for fault in &mut faults {
            fault.path.insert_str("data".len(), &format!(".{field}"));
        }
        faults
    }

    pub fn check_data(&self, data: &Value) -> Vec<Fault> {
        if self.validator.fits(data) {
            return Vec::new();
        }
        if !work::can_tell(&self.schema, data) {
            let error = "does not match the schema; the schema has too many branches to report the exact location".to_owned();
            return vec![Fault { path: "data".to_owned(), error }];
        }
        self.validator.mismatches(data, FAULTS_MAX).into_iter().map(fault).collect()
    }
}

fn whole(error: &str) -> Vec<Fault> {
    vec![Fault { path: "data".to_owned(), error: error.to_owned() }]
}

fn fault(mismatch: Mismatch) -> Fault {
    let mut path = "data".to_owned();
    for step in mismatch.path {
        match step {
            Step::Index(index) => path.push_str(&format!("[{index}]")),
            Step::Key(key) => push_key(&mut path, &key),
        }
    }
    Fault { path, error: shortened(mismatch.error) }
}

/// Adds a key as patterns and paths write it.
pub(super) fn push_key(path: &mut String, key: &str) {
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-');
    if !key.is_empty() && key.chars().all(plain) {
        path.push('.');
        path.push_str(key);
    } else {
        path.push('[');
        json::write_text(key, path);
        path.push(']');
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > FAULT_BYTES_MAX {
        text.truncate(json::boundary(&text, FAULT_BYTES_MAX));
        text.push('…');
    }
    text
}
