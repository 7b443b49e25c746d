//! Finds the `HttpEvent` sources of Apache's API by the tokens in their URLs.

use std::collections::HashMap;

use serde_json::Value;

/// An index of the source records. Its `Debug` output is empty, because tokens are credentials.
#[derive(Default)]
pub(crate) struct SourceTokens {
    record_by_token: HashMap<String, String>,
    token_by_record: HashMap<String, String>,
}

impl std::fmt::Debug for SourceTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SourceTokens(…)")
    }
}

impl SourceTokens {
    /// Applies a changed source record (`None` if it was deleted).
    pub(super) fn change(&mut self, key: &str, source: Option<&Value>) {
        if let Some(token) = self.token_by_record.remove(key) {
            self.record_by_token.remove(&token);
        }
        // The `config` of a source without a class is arbitrary data.
        let source = source.filter(|source| source["className"].is_string());
        if let Some(token) = source.and_then(|source| source["config"]["Token"].as_str()) {
            self.record_by_token.insert(token.to_owned(), key.to_owned());
            self.token_by_record.insert(key.to_owned(), token.to_owned());
        }
    }

    /// The key of the record that has this token.
    pub(crate) fn record(&self, token: &str) -> Option<String> {
        self.record_by_token.get(token).cloned()
    }
}
