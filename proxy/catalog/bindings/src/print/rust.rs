//! Prints the model as Rust structs and enums for `serde`.

use super::shared::{event_arguments, event_comment, field_comment};
use crate::language::Language::Rust;
use crate::model::{Body, Field, Model, Type, Variant};
use crate::names::{Name, Scope};
use crate::text::{comment, literal};

const DERIVE: &str = "#[derive(Debug, Clone, PartialEq, serde::Serialize";

pub(super) fn print(model: &Model<'_>) -> String {
    let mut out = String::from("use super::client::EventType;\n");
    for event in &model.events {
        out += &format!(
            "\n{}pub const {}: EventType<{}> =\n    EventType::new({});\n",
            event_comment(Rust, "", event),
            event.constant.screaming(),
            type_name(model, &event.data, false),
            event_arguments(model, event).join(", "),
        );
    }
    for definition in &model.definitions {
        let name = definition.name.pascal();
        out += &format!("\n{}", comment(Rust, "", definition.description));
        out += &match &definition.body {
            Body::Record { fields, .. } => record(model, &name, fields),
            Body::Enumeration(values) => enumeration(&name, values),
            Body::Union(variants) => union(model, &name, variants),
        };
    }
    out
}

fn type_name(model: &Model<'_>, value: &Type, is_boxed: bool) -> String {
    match value {
        Type::Any(_) => "serde_json::Value".to_owned(),
        Type::Boolean => "bool".to_owned(),
        Type::Integer { .. } => "i64".to_owned(),
        Type::BigInteger | Type::Number => "serde_json::Number".to_owned(),
        Type::String => "String".to_owned(),
        Type::List(item) => format!("Vec<{}>", type_name(model, item, false)),
        Type::Map(item) => {
            format!("std::collections::BTreeMap<String, {}>", type_name(model, item, false))
        }
        Type::Nullable(inner) => format!("Option<{}>", type_name(model, inner, is_boxed)),
        Type::Named(index) if is_boxed => format!("Box<{}>", model.name(*index)),
        Type::Named(index) => model.name(*index),
    }
}

fn record(model: &Model<'_>, name: &str, fields: &[Field<'_>]) -> String {
    let mut members = String::new();
    for field in fields {
        let identifier = Rust.identifier(field.name.snake());
        let mut value = type_name(model, &field.value, field.is_recursive);
        let mut options = Vec::new();
        if identifier != field.key {
            options.push(format!("rename = {}", literal(Rust, field.key)));
        }
        if !field.is_required {
            value = format!("Option<{value}>");
            options.push("default, skip_serializing_if = \"Option::is_none\"".to_owned());
            if field.value.allows_null() {
                options.push("deserialize_with = \"super::json::present\"".to_owned());
            }
        }
        members += &field_comment(Rust, "    ", field);
        if !options.is_empty() {
            members += &format!("    #[serde({})]\n", options.join(", "));
        }
        members += &format!("    pub {identifier}: {value},\n");
    }
    format!(
        "{DERIVE}, serde::Deserialize)]
pub struct {name} {{
{members}    /// The fields that the schema does not list.
    #[serde(flatten)]
    pub additional_properties: serde_json::Map<String, serde_json::Value>,
}}
"
    )
}

fn enumeration(name: &str, values: &[&str]) -> String {
    let mut scope = Scope::new("unrecognized");
    let member = |value: &&str| {
        let variant = Rust.identifier(scope.claim(&Name::of(value)).pascal());
        format!("    #[serde(rename = {})]\n    {variant},\n", literal(Rust, value))
    };
    let members: String = values.iter().map(member).collect();
    format!(
        "{DERIVE}, serde::Deserialize, Eq, Hash)]
pub enum {name} {{
{members}    /// A value that the schema does not list.
    #[serde(untagged)]
    Unrecognized(String),
}}
"
    )
}

fn union(model: &Model<'_>, name: &str, variants: &[Variant<'_>]) -> String {
    let mut members = String::new();
    let mut attempts = String::new();
    for Variant { name, value, kind, conditions, is_recursive } in variants {
        let variant = Rust.identifier(name.pascal());
        let condition = |(key, constant): &(&str, Option<&str>)| match constant {
            Some(constant) => {
                format!("({}, Some({}))", literal(Rust, key), literal(Rust, constant))
            }
            None => format!("({}, None)", literal(Rust, key)),
        };
        let conditions = conditions.iter().map(condition).collect::<Vec<_>>().join(", ");
        members += &format!("    {variant}({}),\n", type_name(model, value, *is_recursive));
        attempts += &format!(
            "        if let Some(value) = super::json::variant(&json, \"{kind}\", &[{conditions}]) {{
            return Ok(Self::{variant}(value));
        }}
"
        );
    }
    format!(
        "{DERIVE})]
#[serde(untagged)]
pub enum {name} {{
{members}    /// A value that fits no other variant.
    Unrecognized(serde_json::Value),
}}

impl<'de> serde::Deserialize<'de> for {name} {{
    fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {{
        let json = <serde_json::Value as serde::Deserialize>::deserialize(input)?;
{attempts}        Ok(Self::Unrecognized(json))
    }}
}}
"
    )
}
