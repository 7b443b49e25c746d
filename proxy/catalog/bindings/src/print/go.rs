//! Prints the model as Go structs for `encoding/json`.

use super::shared::{event_arguments, event_comment, field_comment};
use crate::language::Language::Go;
use crate::model::{Body, Field, Model, Type, Variant};
use crate::text::{comment, literal};

pub(super) fn print(model: &Model<'_>) -> String {
    let mut out = format!("package {}\n", model.request.package);
    for event in &model.events {
        let [bus, topic, kind, tag, schema] = event_arguments(model, event);
        out += &format!(
            "\n{}var {} = EventType[{}]{{\n\tBus:    {bus},\n\tTopic:  {topic},\n\tType:   {kind},\n\t\
             Tag:    {tag},\n\tSchema: {schema},\n}}\n",
            event_comment(Go, "", event),
            event.constant.pascal(),
            type_name(model, &event.data, ""),
        );
    }
    // The values of enumerations share the scope of the package.
    let mut scope = model.scope.clone();
    for definition in &model.definitions {
        let name = definition.name.pascal();
        out += &format!("\n{}type {name} ", comment(Go, "", definition.description));
        match &definition.body {
            Body::Record { fields, .. } => out += &record(model, &name, fields),
            Body::Union(variants) => out += &union(model, &name, variants),
            Body::Enumeration(values) => {
                out += "string\n\n";
                for value in values {
                    let constant = scope.claim(&definition.name.and(value)).pascal();
                    out += &format!("const {constant} {name} = {}\n", literal(Go, value));
                }
            }
        }
    }
    out
}

/// `package` precedes the names that the generated package defines.
pub(super) fn type_name(model: &Model<'_>, value: &Type, package: &str) -> String {
    match value {
        Type::Any(_) => format!("{package}JSON"),
        Type::Boolean => "bool".to_owned(),
        Type::Integer { .. } => "int64".to_owned(),
        Type::BigInteger | Type::Number => format!("{package}Number"),
        Type::String => "string".to_owned(),
        Type::List(item) => format!("[]{}", type_name(model, item, package)),
        Type::Map(item) => format!("map[string]{}", type_name(model, item, package)),
        Type::Nullable(inner) => nilable(model, inner, package),
        Type::Named(index) => format!("{package}{}", model.name(*index)),
    }
}

fn nilable(model: &Model<'_>, value: &Type, package: &str) -> String {
    let has_nil = value.allows_null() || matches!(value, Type::List(_) | Type::Map(_));
    format!("{}{}", if has_nil { "" } else { "*" }, type_name(model, value, package))
}

fn record(model: &Model<'_>, owner: &str, fields: &[Field<'_>]) -> String {
    let mut members = String::new();
    let mut table = String::new();
    for field in fields {
        let name = field.name.pascal();
        let value = if field.is_required && !field.is_recursive {
            type_name(model, &field.value, "")
        } else {
            nilable(model, &field.value, "")
        };
        let presence = match field.is_required {
            true if field.value.allows_null() => "requiredOrNull",
            true => "required",
            false => "optional",
        };
        members += &format!("{}\t{name} {value}\n\n", field_comment(Go, "\t", field));
        table += &format!("\n\t\t{{{}, &v.{name}, {presence}}},", literal(Go, field.key));
    }
    if !table.is_empty() {
        table += "\n\t";
    }
    format!(
        "struct {{
{members}\t// The fields that the schema does not list, and the optional fields that are null.
\tAdditionalProperties map[string]JSON
}}

func (v *{owner}) fields() []field {{
\treturn []field{{{table}}}
}}

func (v {owner}) MarshalJSON() ([]byte, error) {{
\treturn marshalRecord(v.fields(), v.AdditionalProperties)
}}

func (v *{owner}) UnmarshalJSON(data []byte) error {{
\t*v = {owner}{{}}
\treturn unmarshalRecord(data, v.fields(), &v.AdditionalProperties)
}}
"
    )
}

fn union(model: &Model<'_>, owner: &str, variants: &[Variant<'_>]) -> String {
    let mut out = format!(
        "struct {{
\tJSON JSON
}}

func (v {owner}) MarshalJSON() ([]byte, error) {{
\treturn v.JSON.MarshalJSON()
}}

func (v *{owner}) UnmarshalJSON(data []byte) error {{
\tv.JSON = append(JSON(nil), data...)
\treturn nil
}}
"
    );
    for Variant { name, value, kind, conditions, .. } in variants {
        let name = name.pascal();
        let value = type_name(model, value, "");
        let condition = |(key, constant): &(&str, Option<&str>)| {
            let constant = constant.map_or_else(|| "nil".to_owned(), |it| literal(Go, it));
            format!("{{{}, {constant}}}", literal(Go, key))
        };
        let conditions = conditions.iter().map(condition).collect::<Vec<_>>().join(", ");
        out += &format!(
            "
func (v {owner}) As{name}() ({value}, bool) {{
\treturn variant[{value}](v.JSON, \"{kind}\", []condition{{{conditions}}})
}}

func (v *{owner}) Set{name}(value {value}) error {{
\treturn setVariant(&v.JSON, value)
}}
"
        );
    }
    out
}
