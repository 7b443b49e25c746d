//! A `serde_json` value that also keeps the digits of its long numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Number, Value};

use crate::node::Node;
use crate::number::is_long;
use crate::{Json, scan, write_text};

/// JSON that is compared, printed and serialized to text with every digit. It dereferences to the rounded value, and
/// without a long number it behaves exactly like that value.
///
/// `json!` and `to_value` round it. It cannot be deserialized inside a flattened, untagged or internally tagged type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exact {
    pub rounded: Value,
    /// The compact text with sorted keys, if it has a long number.
    text: Option<String>,
}

impl Exact {
    pub fn parse(json: &[u8]) -> serde_json::Result<Self> {
        Self::new(serde_json::from_slice(json)?, &String::from_utf8_lossy(json))
    }

    /// Like `serde_json::to_value`.
    pub fn of(value: &impl Serialize) -> serde_json::Result<Self> {
        Self::new(serde_json::to_value(value)?, &serde_json::to_string(value)?)
    }

    fn new(rounded: Value, json: &str) -> serde_json::Result<Self> {
        let mut text = None;
        if scan::tokens(json).any(is_long) {
            let tree = crate::parse(json.as_bytes()).map_err(Error::custom)?;
            write(&tree, text.insert(String::new()));
        }
        // A repeated key may have replaced the only long number.
        Ok(Self { rounded, text: text.filter(|it| scan::tokens(it).any(is_long)) })
    }

    /// Like `serde_json::from_value`.
    pub fn read<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        match &self.text {
            Some(text) => serde_json::from_str(text).map_err(without_position),
            None => T::deserialize(&self.rounded),
        }
    }

    /// The compact text with sorted keys, or `None` if there is no long number.
    pub fn long_text(&self) -> Option<&str> {
        self.text.as_deref()
    }

    /// A value in which each long number has the form `{"$number": "DIGITS"}`.
    pub fn marked(&self) -> Value {
        let node = self.long_text().and_then(|text| Node::from_json(text).ok());
        node.map_or_else(|| self.rounded.clone(), |it| it.to_serde())
    }

    /// The reverse of [`Self::marked`]. It fails if a number or the nesting is too large for `serde_json`.
    pub fn from_marked(value: &Value) -> serde_json::Result<Self> {
        Self::parse(Node::deserialize(value)?.to_json().as_bytes())
    }
}

/// Schema ids are hashes of this text, so it must never change.
fn write(json: &Json<'_>, out: &mut String) {
    match &json.value {
        crate::Value::Number(digits) => match digits.parse::<Number>() {
            Ok(number) if !is_long(digits) => out.push_str(&number.to_string()),
            _ => out.push_str(digits),
        },
        crate::Value::Array(items) => {
            out.push('[');
            for item in items {
                scan::separate(out);
                write(item, out);
            }
            out.push(']');
        }
        crate::Value::Object(members) => {
            out.push('{');
            for (key, value) in BTreeMap::from_iter(members.iter().map(|it| (&it.key, &it.value))) {
                scan::separate(out);
                write_text(key, out);
                out.push(':');
                write(value, out);
            }
            out.push('}');
        }
        scalar => scalar.write(out),
    }
}

/// The position would refer to a text that the user has not seen.
fn without_position<E: Error>(error: serde_json::Error) -> E {
    let message = error.to_string();
    E::custom(message.rsplit_once(" at line ").map_or(&*message, |it| it.0))
}

impl From<Value> for Exact {
    fn from(rounded: Value) -> Self {
        Self { rounded, text: None }
    }
}

impl Deref for Exact {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.rounded
    }
}

impl fmt::Display for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => f.write_str(text),
            None => self.rounded.fmt(f),
        }
    }
}

impl Serialize for Exact {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(text) = &self.text else { return self.rounded.serialize(serializer) };
        let raw: &RawValue = serde_json::from_str(text).map_err(serde::ser::Error::custom)?;
        raw.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Exact {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        Self::parse(raw.get().as_bytes()).map_err(without_position)
    }
}

impl JsonSchema for Exact {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        Value::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Value::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_numbers_are_written_differently_than_by_serde_json() {
        for (given, long) in [
            (r#"{"b": 1.10, "a": [3e2, -0, 18446744073709551615, "123456789012345678901"]}"#, None),
            (r#"{"a": 123456789012345678901, "a": 1}"#, None),
            ("-12345678901234567890.123", Some("-12345678901234567890.123")),
            (
                r#"{"b": [1.10, {}, "[", 123456789012345678901], "a": 1, "a": null}"#,
                Some(r#"{"a":null,"b":[1.1,{},"[",123456789012345678901]}"#),
            ),
        ] {
            let exact: Exact = serde_json::from_str(given).unwrap();
            let rounded: Value = serde_json::from_str(given).unwrap();
            assert_eq!((exact.long_text(), &*exact), (long, &rounded), "{given}");
            let text = long.map_or_else(|| rounded.to_string(), str::to_owned);
            assert_eq!(exact.to_string(), text);
            assert_eq!(serde_json::to_string(&exact).unwrap(), text);
            assert_eq!(Exact::of(&[&exact]).unwrap().read::<[Exact; 1]>().unwrap()[0], exact);
            assert_eq!(Exact::from_marked(&exact.marked()).unwrap(), exact);
        }
    }
}
