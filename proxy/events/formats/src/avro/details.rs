//! The parts of an Avro schema that its canonical form lacks.

use json::Exact;
use serde_json::Value;

const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// One line for each such part. Ids are derived from them, so their layout must not change.
pub(super) fn details(text: &str) -> Vec<String> {
    let Ok(schema) = Exact::parse(text.as_bytes()) else { return vec![text.to_owned()] };

    let mut lines = Vec::new();
    of_type(&schema.marked(), &mut 0, &mut lines);
    lines
}

/// `position` counts the types and the fields. The JSON parser limits the depth.
fn of_type(json: &Value, position: &mut usize, lines: &mut Vec<String>) {
    let inner = json.get("type").unwrap_or(json);
    let kind = inner.as_str().unwrap_or_default();
    // These keys describe other kinds of types, and the canonical form leaves them out for all.
    let foreign: Option<&[&str]> = match kind {
        "record" | "error" => Some(&["size", "symbols"]),
        "enum" => Some(&["size", "fields"]),
        "fixed" => Some(&["symbols", "fields"]),
        "array" => Some(&["values"]),
        "map" => Some(&["items"]),
        _ if PRIMITIVES.contains(&kind) => Some(&["items", "values"]),
        // A reference to a named type, or an object around another type, keeps no attribute.
        _ => None,
    };
    let is_lost = |key: &str| foreign.is_none_or(|keys| keys.contains(&key));
    of_attributes(json, &is_lost, *position, lines);

    if json.is_object() && !inner.is_string() {
        return of_type(inner, position, lines);
    }
    if kind == "error" {
        lines.push(format!("{position}: error"));
    }
    *position += 1;

    match kind {
        "array" => of_type(&json["items"], position, lines),
        "map" => of_type(&json["values"], position, lines),
        "record" | "error" => {
            for field in json["fields"].as_array().into_iter().flatten() {
                of_attributes(field, &|_| false, *position, lines);
                *position += 1;
                of_type(&field["type"], position, lines);
            }
        }
        _ => json.as_array().into_iter().flatten().for_each(|it| of_type(it, position, lines)),
    }
}

fn of_attributes(
    json: &Value,
    is_lost: &dyn Fn(&str) -> bool,
    position: usize,
    lines: &mut Vec<String>,
) {
    for (key, value) in json.as_object().into_iter().flatten() {
        let is_inexact = match (key.as_str(), value) {
            ("type", _) => continue,
            ("fields" | "items" | "values", _) if json["type"] == kind_with(key, json) => false,
            ("aliases", Value::Array(names)) => !names.iter().all(Value::is_string),
            _ => has_long_number(value),
        };
        if is_inexact || is_lost(key) {
            lines.push(format!("{position}: {} = {value}", json::quoted(key)));
        }
    }
}

/// The kind of type whose inner types are under this key.
fn kind_with(key: &str, json: &Value) -> &'static str {
    match key {
        "items" => "array",
        "values" => "map",
        _ if json["type"] == "error" => "error",
        _ => "record",
    }
}

/// The canonical form rounds a number that a 64-bit float cannot represent.
fn has_long_number(marked: &Value) -> bool {
    match marked {
        Value::Array(items) => items.iter().any(has_long_number),
        Value::Object(members) => {
            members.contains_key("$number") || members.values().any(has_long_number)
        }
        _ => false,
    }
}
