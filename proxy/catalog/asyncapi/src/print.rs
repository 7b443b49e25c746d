//! Writes a document as YAML or JSON, with its keys in the customary order.

use json::node::{self, Node};
use json::yaml;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::tree::digits;

/// These keys come first, in this order. Others follow alphabetically.
const FIRST_KEYS: &str = "asyncapi openapi info defaultContentType servers channels operations paths webhooks \
    name title address action summary description type";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Syntax {
    #[default]
    Yaml,
    Json,
}

pub(crate) fn document(value: &Value, syntax: Syntax) -> String {
    match syntax {
        Syntax::Yaml => yaml::write(&to_node(value, syntax)),
        Syntax::Json => json::indented(&compact(value)) + "\n",
    }
}

/// JSON without white space. Many tools read it with a YAML parser.
pub(crate) fn compact(value: &Value) -> String {
    yaml::portable(&to_node(value, Syntax::Json).to_json())
}

fn to_node(value: &Value, syntax: Syntax) -> Node {
    let number = |digits: String| match syntax {
        Syntax::Yaml => node::Value::Number(yaml_number(digits)),
        Syntax::Json => node::Value::Number(digits),
    };
    Node::from(match (value, digits(value)) {
        (_, Some(digits)) => number(digits.to_owned()),
        (Value::Number(digits), _) => number(digits.to_string()),
        (Value::Null, _) => node::Value::Null,
        (Value::Bool(truth), _) => node::Value::Bool(*truth),
        (Value::String(text), _) => node::Value::Text(text.clone()),
        (Value::Array(items), _) => {
            node::Value::List(items.iter().map(|it| to_node(it, syntax)).collect())
        }
        (Value::Object(members), _) => {
            let entries = ordered(members).into_iter();
            node::Value::Map(entries.map(|(key, it)| (key.clone(), to_node(it, syntax))).collect())
        }
    })
}

fn ordered(members: &Map<String, Value>) -> Vec<(&String, &Value)> {
    let first = FIRST_KEYS.split(' ').filter_map(|key| members.get_key_value(key));
    let mut all = Vec::from_iter(first);
    let count = all.len();
    for member in members {
        if all[..count].iter().all(|it| it.0 != member.0) {
            all.push(member);
        }
    }
    all
}

/// YAML 1.1 reads a number with an exponent only if it has a point and the exponent has a sign.
fn yaml_number(digits: String) -> String {
    let Some((mantissa, exponent)) = digits.split_once(['e', 'E']) else { return digits };
    let point = if mantissa.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
    [mantissa, point, "e", sign, exponent].concat()
}
