//! Documents as JSON values. A number that a `Value` would alter is kept as `{"$number": "DIGITS"}`.

use std::collections::HashSet;

use json::node::{self, Node};
use json::yaml;
use serde_json::{Map, Value};

use crate::error::{Budget, Error, Result};

/// The estimated memory of an object without its members, and that of any other value without its text.
pub(crate) const OBJECT_BYTES: usize = 600;
pub(crate) const VALUE_BYTES: usize = 48;

/// Parses YAML or JSON. Invalid JSON is not parsed as YAML, which could give it another meaning.
pub(crate) fn parse(name: &str, text: &str, budget: &Budget) -> Result<Value> {
    let nodes = match text.trim_start().starts_with('{') {
        true => Node::from_json(text).map(|it| vec![it]),
        false => yaml::read(text),
    };
    let mut nodes = nodes.map_err(|error| Error::new(&name, error.to_string()))?;
    nodes.retain(|it| it.value != node::Value::Null);
    let [node] = &nodes[..] else {
        let reason = format!("the file must contain one document, but has {}", nodes.len());
        return Err(Error::new(&name, reason));
    };
    budget.spend(node_bytes(node), &name)?;
    Ok(node.to_serde())
}

/// Parses JSON with exact numbers. It fails for a duplicate key.
pub(crate) fn exact(json: &str) -> Option<Value> {
    Node::from_json(json).ok().map(|it| it.to_serde())
}

fn node_bytes(node: &Node) -> usize {
    match &node.value {
        node::Value::Map(members) => {
            let members = members.iter().map(|(key, it)| key.len() + node_bytes(it));
            OBJECT_BYTES + members.sum::<usize>()
        }
        node::Value::List(items) => VALUE_BYTES + items.iter().map(node_bytes).sum::<usize>(),
        node::Value::Text(text) | node::Value::Number(text) => VALUE_BYTES + text.len(),
        _ => VALUE_BYTES,
    }
}

/// The estimated memory of a value.
pub(crate) fn bytes(value: &Value) -> usize {
    match value {
        Value::Object(members) => {
            OBJECT_BYTES + members.iter().map(|(key, it)| key.len() + bytes(it)).sum::<usize>()
        }
        Value::Array(items) => VALUE_BYTES + items.iter().map(bytes).sum::<usize>(),
        other => VALUE_BYTES + other.as_str().map_or(0, str::len),
    }
}

/// The digits of a number that is kept as text.
pub(crate) fn digits(value: &Value) -> Option<&str> {
    let members = value.as_object().filter(|it| it.len() == 1)?;
    members.get("$number")?.as_str().filter(|text| json::number::is_json(text))
}

/// A copy with ordinary numbers, as validation needs them.
pub(crate) fn rounded(value: &Value) -> Value {
    if let Some(Ok(number)) = digits(value).map(serde_json::from_str) {
        return number;
    }
    match value {
        Value::Object(members) => {
            Value::Object(members.iter().map(|(key, it)| (key.clone(), rounded(it))).collect())
        }
        Value::Array(items) => items.iter().map(rounded).collect(),
        other => other.clone(),
    }
}

/// Tools resolve a `$ref` even in an example, and the AsyncAPI parser fails on the other two keys.
pub(crate) const MISLEADING_KEYS: [&str; 3] = ["$ref", "__proto__", "hasOwnProperty"];

/// Whether data contains one of these keys.
pub(crate) fn misleads_tools(value: &Value) -> bool {
    match value {
        Value::Object(members) => {
            MISLEADING_KEYS.iter().any(|it| members.contains_key(*it))
                || members.values().any(misleads_tools)
        }
        Value::Array(items) => items.iter().any(misleads_tools),
        _ => false,
    }
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Removes the members of an object that are null or empty.
pub(crate) fn without_empty(mut object: Value) -> Value {
    if let Some(members) = object.as_object_mut() {
        members.retain(|_, it| {
            !(it.is_null()
                || it.as_str() == Some("")
                || it.as_array().is_some_and(Vec::is_empty)
                || it.as_object().is_some_and(Map::is_empty))
        });
    }
    object
}

/// The items of two lists, each once.
pub(crate) fn union(first: &Value, second: &Value) -> Value {
    let mut seen = HashSet::new();
    let all = items(first).iter().chain(items(second));
    all.filter(|it| seen.insert(it.to_string())).cloned().collect()
}
