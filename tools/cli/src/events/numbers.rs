//! Keeps the digits of numbers in a `serde_json::Value`, which holds a long number as `{"$number": "DIGITS"}`.

use json::node::Node;
use serde::Deserialize as _;
use serde_json::Value;

/// Print or send the result only with [`to_json`].
pub(crate) fn parse(json: &str) -> serde_json::Result<Value> {
    // serde_json describes a syntax error, and accepts a repeated key.
    Node::from_json(json).map(|node| node.to_serde()).or_else(|_| serde_json::from_str(json))
}

pub(crate) fn to_json(value: &Value) -> String {
    Node::deserialize(value).map_or_else(|_| value.to_string(), |node| node.to_json())
}
