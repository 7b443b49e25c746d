//! Prints the model as `TypedDict`s and type aliases for Python 3.15.

use super::shared::{event_arguments, event_comment, field_comment};
use crate::language::Language::Python;
use crate::model::{Body, Field, Model, Type};
use crate::text::{comment, literal};

const IMPORTS: [&str; 4] = ["Any", "Literal", "NotRequired", "TypedDict"];
/// In a class, a field with one of these names would hide the type.
const BUILT_IN: [&str; 6] = ["bool", "dict", "float", "int", "list", "str"];

pub(super) fn print(model: &Model<'_>) -> String {
    let mut out = String::new();
    let discriminators = model.discriminators();
    for (index, definition) in model.definitions.iter().enumerate() {
        let name = definition.name.pascal();
        out += &format!("\n\n{}", comment(Python, "", definition.description));
        out += &match &definition.body {
            Body::Record { fields, .. } => record(model, &name, fields),
            Body::Enumeration(values) => {
                let values: Vec<_> = values.iter().map(|value| literal(Python, value)).collect();
                let known = format!("Literal[{}]", values.join(", "));
                // Type checkers narrow a union only by a closed type.
                match discriminators.contains(&index) {
                    true => format!("type {name} = {known}\n"),
                    false => format!("type {name} = {known} | str\n"),
                }
            }
            Body::Union(variants) => {
                let types: Vec<_> = variants.iter().map(|it| type_name(model, &it.value)).collect();
                format!("type {name} = {}\n", types.join(" | "))
            }
        };
    }
    for event in &model.events {
        out += &format!(
            "\n\n{}{}: EventType[{}] = EventType(\n    {}\n)\n",
            event_comment(Python, "", event),
            event.constant.screaming(),
            type_name(model, &event.data),
            event_arguments(model, event).join(", "),
        );
    }
    let used: Vec<_> = IMPORTS.into_iter().filter(|name| out.contains(name)).collect();
    let typing = match used.is_empty() {
        true => String::new(),
        false => format!("from typing import {}\n\n", used.join(", ")),
    };
    format!("{typing}from .client import EventType\n{out}")
}

fn type_name(model: &Model<'_>, value: &Type) -> String {
    match value {
        Type::Any(_) => "Any".to_owned(),
        Type::Boolean => "bool".to_owned(),
        Type::Integer { .. } | Type::BigInteger => "int".to_owned(),
        Type::Number => "float".to_owned(),
        Type::String => "str".to_owned(),
        Type::List(item) => format!("list[{}]", type_name(model, item)),
        Type::Map(item) => format!("dict[str, {}]", type_name(model, item)),
        Type::Nullable(inner) => format!("{} | None", type_name(model, inner)),
        Type::Named(index) => model.name(*index),
    }
}

fn names_a_definition(value: &Type) -> bool {
    match value {
        Type::List(inner) | Type::Map(inner) | Type::Nullable(inner) => names_a_definition(inner),
        other => matches!(other, Type::Named(_)),
    }
}

fn record(model: &Model<'_>, name: &str, fields: &[Field<'_>]) -> String {
    let is_attribute = |key: &str| {
        key.starts_with(|first: char| first.is_ascii_lowercase())
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && !Python.is_keyword(key)
            && !BUILT_IN.contains(&key)
    };
    let is_class = !fields.is_empty() && fields.iter().all(|field| is_attribute(field.key));
    let member = |field: &Field<'_>| {
        let value = type_name(model, &field.value);
        // Python evaluates the arguments of a call at once. In quotes, a name can precede its definition.
        let is_quoted = !is_class && names_a_definition(&field.value);
        let value = if is_quoted { format!("\"{value}\"") } else { value };
        let value = if field.is_required { value } else { format!("NotRequired[{value}]") };
        let comment = field_comment(Python, "    ", field);
        match is_class {
            true => format!("{comment}    {}: {value}\n", field.key),
            false => format!("{comment}    {}: {value},\n", literal(Python, field.key)),
        }
    };
    let members: String = fields.iter().map(member).collect();
    match is_class {
        true => format!("class {name}(TypedDict):\n{members}"),
        false => format!("{name} = TypedDict(\"{name}\", {{\n{members}}})\n"),
    }
}
