//! Recovers the exact bytes of a JSON body from a webhook event, so that a target can verify the sender's signature.

use json::Value;

use crate::event::{DataForm, Event};

/// The keys of the path `$.data.Body`.
pub(super) const BODY_PATH: [&str; 2] = ["data", "Body"];
const START: &str = r#"{"Body":"#;

/// The JSON body with all its whitespace and escapes. Returns `None` for a text body and for any other kind of event.
pub(super) fn json_body(event: &Event) -> Option<&str> {
    let DataForm::Json(text) = event.data_form() else { return None };
    if !text.starts_with(START) {
        return None;
    }
    let Value::Object(members) = json::parse(text.as_bytes()).ok()?.value else { return None };
    let (body, others) = members.split_first()?;
    let has = |key: &str| others.iter().any(|member| member.key == key);
    if !has("HttpMethod") || has("Body") || matches!(body.value.value, Value::Text(_)) {
        return None;
    }
    let comma = body.value.end + text[body.value.end..].find(',')?;
    Some(&text[START.len()..comma])
}
