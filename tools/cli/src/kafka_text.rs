//! Shows the binary keys and headers of Kafka records to people. Formats for programs keep the stored form.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use protocol::kafka::{BINARY_KEY_PREFIX, HEADERS_PROPERTY};
use serde_json::Value;

pub(crate) fn key(keys: &str) -> String {
    keys.strip_prefix(BINARY_KEY_PREFIX).and_then(escaped).unwrap_or_else(|| keys.to_owned())
}

/// Replaces the property with the encoded headers by a list of `name=value`. A header with a null value has only its name.
pub(crate) fn decode_headers(properties: &mut BTreeMap<String, String>) {
    let Some(text) = properties.get_mut(HEADERS_PROPERTY) else { return };
    let Ok(headers) = serde_json::from_str::<Vec<[Value; 3]>>(text) else { return };
    let field =
        |it: &Value| it.as_str().map(str::to_owned).or_else(|| escaped(it["base64"].as_str()?));
    let pairs = headers.iter().map(|it| Vec::from_iter(it[1..].iter().filter_map(field)).join("="));
    *text = Vec::from_iter(pairs).join(", ");
}

fn escaped(base64: &str) -> Option<String> {
    Some(BASE64_STANDARD.decode(base64).ok()?.escape_ascii().to_string())
}
