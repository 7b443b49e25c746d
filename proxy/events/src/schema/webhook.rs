//! Applies a sender's schema to the body of a webhook request, which is only one field of the event's data.

use std::collections::HashSet;

use serde_json::Value;

use super::document::Document;
use super::work::reference;

/// The fields of the data that records a request.
pub(crate) const REQUEST_FIELDS: [&str; 7] =
    ["Body", "BodyBase64", "Form", "Headers", "HttpMethod", "Path", "QueryString"];

/// The field of a recorded request that the schema describes. Returns `None` if it describes the whole data.
pub(super) fn described_field(schema: &Value, data: &Value) -> Option<&'static str> {
    let is_known = |name: &str| REQUEST_FIELDS.contains(&name);
    let fields = data.as_object().filter(|it| it.keys().all(|name| is_known(name)))?;
    let body = fields.get("Body")?;
    fields.get("HttpMethod")?;
    let names = field_names(schema);
    let is_whole =
        if names.is_empty() { body.is_string() } else { names.into_iter().all(is_known) };
    (!is_whole).then(|| if fields.contains_key("Form") { "Form" } else { "Body" })
}

/// The fields that a schema names at the top level of the data.
pub(super) fn field_names(schema: &Value) -> Vec<&str> {
    let document = Document::new(schema);
    let mut seen = HashSet::new();
    let mut pending = vec![schema];
    let mut names = Vec::new();
    while let Some(schema) = pending.pop() {
        let is_new = seen.insert(std::ptr::from_ref(schema));
        let Some(members) = schema.as_object().filter(|_| is_new) else { continue };
        let list = |key: &str| schema[key].as_array().into_iter().flatten();
        names.extend(schema["properties"].as_object().into_iter().flatten().map(|it| &**it.0));
        names.extend(list("required").filter_map(Value::as_str));
        pending.extend(reference(members).and_then(|it| document.find(members, it)));
        pending.extend(["allOf", "anyOf", "oneOf"].into_iter().flat_map(list));
        pending.extend(["if", "then", "else", "not"].into_iter().filter_map(|it| members.get(it)));
    }
    names
}
