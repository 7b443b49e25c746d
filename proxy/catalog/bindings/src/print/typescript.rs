//! Prints the model as TypeScript interfaces and type aliases.

use super::shared::{event_arguments, event_comment, field_comment, note};
use crate::language::Language::TypeScript;
use crate::model::{Body, Field, Model, Type};
use crate::text::{comment, literal};

pub(super) fn print(model: &Model<'_>) -> String {
    let mut out = String::from("import { EventType } from \"./client.js\";\n");
    for event in &model.events {
        out += &format!(
            "\n{}export const {} = new EventType<{}>(\n  {},\n);\n",
            event_comment(TypeScript, "", event),
            event.constant.screaming(),
            type_name(model, &event.data),
            event_arguments(model, event).join(", "),
        );
    }
    let discriminators = model.discriminators();
    for (index, definition) in model.definitions.iter().enumerate() {
        let name = definition.name.pascal();
        let mut description = definition.description.to_owned();
        let code = match &definition.body {
            Body::Record { fields, is_extensible } => {
                let members: String = fields.iter().map(|field| member(model, field)).collect();
                let others = if *is_extensible { "  [key: string]: unknown;\n" } else { "" };
                format!("interface {name} {{\n{members}{others}}}")
            }
            Body::Enumeration(values) => {
                let values: Vec<_> = values.iter().map(|it| literal(TypeScript, it)).collect();
                // The compiler narrows a union only by a closed type. With a plain `string`, editors would not
                // suggest the known values.
                let others = if discriminators.contains(&index) { "" } else { " | (string & {})" };
                format!("type {name} = {}{others};", values.join(" | "))
            }
            Body::Union(variants) => {
                let mut notes = variants.iter().map(|it| note(TypeScript, &it.value));
                description.extend(["\n", notes.find(|it| !it.is_empty()).unwrap_or_default()]);
                let types: Vec<_> = variants.iter().map(|it| type_name(model, &it.value)).collect();
                format!("type {name} = {};", types.join(" | "))
            }
        };
        out += &format!("\n{}export {code}\n", comment(TypeScript, "", &description));
    }
    out
}

fn type_name(model: &Model<'_>, value: &Type) -> String {
    match value {
        Type::Any(_) => "unknown".to_owned(),
        Type::Boolean => "boolean".to_owned(),
        Type::Integer { .. } | Type::BigInteger | Type::Number => "number".to_owned(),
        Type::String => "string".to_owned(),
        Type::List(item) if matches!(**item, Type::Nullable(_)) => {
            format!("({})[]", type_name(model, item))
        }
        Type::List(item) => format!("{}[]", type_name(model, item)),
        Type::Map(item) => format!("{{ [key: string]: {} }}", type_name(model, item)),
        Type::Nullable(inner) => format!("{} | null", type_name(model, inner)),
        Type::Named(index) => model.name(*index),
    }
}

fn member(model: &Model<'_>, field: &Field<'_>) -> String {
    let is_plain = field.key.starts_with(|first: char| first.is_ascii_alphabetic())
        && field.key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let key = if is_plain { field.key.to_owned() } else { literal(TypeScript, field.key) };
    let mark = if field.is_required { "" } else { "?" };
    let comment = field_comment(TypeScript, "  ", field);
    format!("{comment}  {key}{mark}: {};\n", type_name(model, &field.value))
}
