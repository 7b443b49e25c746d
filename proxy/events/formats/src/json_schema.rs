//! A JSON Schema of the registry.

mod bundle;

use std::collections::BTreeMap;

use events::rule::Invalid;
use events::schema::{Checker, list};
use json::Exact;

#[derive(Debug)]
pub(crate) struct JsonCodec {
    text: String,
    bundled: Exact,
    checker: Checker,
}

impl JsonCodec {
    pub(crate) fn new(text: &str, imports: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let invalid = |why| Invalid::new("schema", format!("is not valid JSON: {why}"));
        let mut bundled =
            Exact::parse(protocol::text::unmarked(text).as_bytes()).map_err(invalid)?;
        let text = bundled.to_string();
        if !imports.is_empty() && bundled.is_object() {
            bundled = bundle::bundle(&bundled, imports).map_err(invalid)?;
        }
        Ok(Self { text, checker: Checker::new(&bundled)?, bundled })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn canonical(&self) -> String {
        self.text.clone()
    }

    /// The schema with all that it refers to.
    pub(crate) fn bundled(&self) -> &Exact {
        &self.bundled
    }

    pub(crate) fn checker(&self) -> &Checker {
        &self.checker
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<String, String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "the body is not UTF-8")?;
        json::check(text).map(|_| text.to_owned()).map_err(|why| format!("the body is {why}"))
    }

    pub(crate) fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        self.decode(body)
    }

    pub(crate) fn encode(&self, json: &str, body: &mut Vec<u8>) -> Result<(), String> {
        let faults = self.checker.check_bytes(json.as_bytes());
        if !faults.is_empty() {
            return Err(list(&faults));
        }
        body.extend(json.as_bytes());
        Ok(())
    }
}
