//! An owned tree of a JSON or YAML document. It keeps the order of keys, every digit of numbers, and the line of each value.

use std::collections::HashSet;
use std::fmt;

use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::print::write_text;
use crate::{Json, number};

/// With serde, a number that `serde_json` would alter is written as `{"$number": "DIGITS"}`.
const NUMBER_KEY: &str = "$number";

/// A value of a YAML or JSON document. Comparisons ignore the line.
#[derive(Debug, Clone)]
pub struct Node {
    pub value: Value,
    /// The line in the file, counted from 1. It is 0 if the value was not read from a file.
    pub line: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Null,
    Bool(bool),
    /// A number in JSON's syntax.
    Number(String),
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// A mistake in a document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", if *line == 0 { String::new() } else { format!("line {line}: ") })]
pub struct ReadError {
    /// Counted from 1, and 0 if the line is unknown.
    pub line: u32,
    pub reason: String,
}

impl ReadError {
    pub(crate) fn new(line: u32, reason: impl ToString) -> Self {
        Self { line, reason: reason.to_string() }
    }
}

impl Value {
    /// The word for this kind of value in messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "empty",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::Text(_) => "a string",
            Self::List(_) => "a list",
            Self::Map(_) => "a mapping",
        }
    }

    /// Creates a mapping, or the number that it encodes. The error is the second entry of a duplicate key.
    pub(crate) fn from_entries(entries: Vec<(String, Node)>) -> Result<Self, ReadError> {
        if let [(key, node)] = &entries[..]
            && key == NUMBER_KEY
            && let Some(digits) = node.as_str().filter(|text| number::is_json(text))
        {
            return Ok(Self::Number(digits.to_owned()));
        }
        let mut keys = HashSet::new();
        if let Some((key, node)) = entries.iter().find(|(key, _)| !keys.insert(key)) {
            let reason = format!("the key `{}` appears twice", key.escape_debug());
            return Err(ReadError::new(node.line, reason));
        }
        Ok(Self::Map(entries))
    }
}

impl Node {
    pub fn from_json(text: &str) -> Result<Self, ReadError> {
        let json = crate::parse(text.as_bytes()).map_err(|why| ReadError::new(0, why))?;
        Self::from_parsed(&json, &|_| 0)
    }

    /// `line_at` returns the line of a position in the document.
    pub fn from_parsed(json: &Json<'_>, line_at: &dyn Fn(usize) -> u32) -> Result<Self, ReadError> {
        let value = match &json.value {
            crate::Value::Null => Value::Null,
            crate::Value::Bool(truth) => Value::Bool(*truth),
            crate::Value::Number(number) => Value::Number((*number).to_owned()),
            crate::Value::Text(text) => Value::Text(text.to_string()),
            crate::Value::Array(items) => {
                let items = items.iter().map(|item| Self::from_parsed(item, line_at));
                Value::List(items.collect::<Result<_, _>>()?)
            }
            crate::Value::Object(members) => {
                let mut entries = Vec::with_capacity(members.len());
                for member in members {
                    let node = Self::from_parsed(&member.value, line_at)?;
                    entries.push((member.key.to_string(), node));
                }
                Value::from_entries(entries)?
            }
        };
        Ok(Self { value, line: line_at(json.at) })
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(entries) = &self.value else { return None };
        entries.iter().find(|(known, _)| known == key).map(|(_, node)| node)
    }

    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Writes compact JSON, with every number as it was written.
    pub fn to_json(&self) -> String {
        let mut out = String::new();
        self.write(false, &mut out);
        out
    }

    /// Converts the tree without loss, except for the order of keys.
    pub fn to_serde(&self) -> serde_json::Value {
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Like [`Self::to_json`], with sorted keys. Stored hashes depend on this text, so it must never change.
    pub fn to_sorted_json(&self) -> String {
        let mut out = String::new();
        self.write(true, &mut out);
        out
    }

    fn write(&self, sort_keys: bool, out: &mut String) {
        match &self.value {
            Value::Null => out.push_str("null"),
            Value::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
            Value::Number(number) => out.push_str(number),
            Value::Text(text) => write_text(text, out),
            Value::List(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    item.write(sort_keys, out);
                }
                out.push(']');
            }
            Value::Map(entries) => {
                let mut entries: Vec<_> = entries.iter().collect();
                if sort_keys {
                    entries.sort_by_key(|(key, _)| key);
                }
                out.push('{');
                for (index, (key, node)) in entries.into_iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    write_text(key, out);
                    out.push(':');
                    node.write(sort_keys, out);
                }
                out.push('}');
            }
        }
    }
}

impl From<Value> for Node {
    fn from(value: Value) -> Self {
        Self { value, line: 0 }
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for Node {}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.value {
            Value::Null => serializer.serialize_unit(),
            Value::Bool(truth) => serializer.serialize_bool(*truth),
            Value::Number(digits) => match digits.parse::<serde_json::Number>() {
                Ok(number) if number.to_string() == *digits => number.serialize(serializer),
                _ => serializer.collect_map([(NUMBER_KEY, digits)]),
            },
            Value::Text(text) => serializer.serialize_str(text),
            Value::List(items) => serializer.collect_seq(items),
            Value::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, node)| (key, node)))
            }
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor).map(Self::from)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<Value, E> {
        Ok(Value::Bool(truth))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number.to_string()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number.to_string()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Value, E> {
        let number = serde_json::Number::from_f64(number);
        let number = number.ok_or_else(|| E::custom("a number must be finite"))?;
        Ok(Value::Number(number.to_string()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = access.next_entry()? {
            entries.push(entry);
        }
        Value::from_entries(entries).map_err(de::Error::custom)
    }
}
