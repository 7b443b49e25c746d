//! Prints the model as Java classes for Jackson.

use super::shared::{event_arguments, event_comment, field_comment};
use crate::language::Language::Java;
use crate::model::{Body, Field, Model, Type, Variant};
use crate::names::{Name, Scope};
use crate::text::{comment, literal};

const IMPORTS: [&str; 10] = [
    "com.fasterxml.jackson.annotation.JsonCreator",
    "com.fasterxml.jackson.annotation.JsonInclude",
    "com.fasterxml.jackson.annotation.JsonProperty",
    "com.fasterxml.jackson.core.type.TypeReference",
    "com.fasterxml.jackson.databind.JsonNode",
    "java.math.BigDecimal",
    "java.math.BigInteger",
    "java.util.List",
    "java.util.Map",
    "java.util.Optional",
];
const CREATOR: &str = "@JsonCreator(mode = JsonCreator.Mode.DELEGATING)";

pub(super) fn print(model: &Model<'_>) -> String {
    let mut out = String::from("    private Events() {}\n");
    for event in &model.events {
        let data = type_name(model, &event.data);
        let constant = event.constant.screaming();
        out += &format!(
            "\n{}    public static final EventType<{data}> {constant} = new EventType<>(\n            \
             {},\n            new TypeReference<{data}>() {{}});\n",
            event_comment(Java, "    ", event),
            event_arguments(model, event).join(", "),
        );
    }
    for definition in &model.definitions {
        let name = definition.name.pascal();
        let (base, members) = match &definition.body {
            Body::Record { fields, .. } => ("Record", record(model, &name, fields)),
            Body::Enumeration(values) => ("Enumeration", enumeration(&name, values)),
            Body::Union(variants) => ("Union", union(model, &name, variants)),
        };
        out += &format!(
            "\n{}    public static final class {name} extends Json.{base} {{\n{members}    }}\n",
            comment(Java, "    ", definition.description),
        );
    }
    let is_used = |import: &&str| import.rsplit('.').next().is_some_and(|name| out.contains(name));
    let imports: String =
        IMPORTS.into_iter().filter(is_used).map(|import| format!("import {import};\n")).collect();
    let package = &model.request.package;
    format!("package {package};\n\n{imports}\npublic final class Events {{\n{out}}}\n")
}

fn type_name(model: &Model<'_>, value: &Type) -> String {
    match value {
        Type::Any(_) => "JsonNode".to_owned(),
        Type::Boolean => "Boolean".to_owned(),
        Type::Integer { .. } => "Long".to_owned(),
        Type::BigInteger => "BigInteger".to_owned(),
        Type::Number => "BigDecimal".to_owned(),
        Type::String => "String".to_owned(),
        Type::List(item) => format!("List<{}>", type_name(model, item)),
        Type::Map(item) => format!("Map<String, {}>", type_name(model, item)),
        Type::Nullable(inner) => type_name(model, inner),
        Type::Named(index) => model.name(*index),
    }
}

fn record(model: &Model<'_>, owner: &str, fields: &[Field<'_>]) -> String {
    let mut variables = String::new();
    let mut methods = String::new();
    for field in fields {
        let value = match field.value {
            Type::Boolean if field.is_required => "boolean".to_owned(),
            Type::Integer { .. } if field.is_required => "long".to_owned(),
            _ => type_name(model, &field.value),
        };
        let variable = Java.identifier(field.name.camel());
        let key = literal(Java, field.key);
        // `Object` has a final method `getClass`.
        let suffix = if variable == "class_" { "Class_".to_owned() } else { field.name.pascal() };
        let (include, keep_null) = match (&field.value, field.is_required) {
            (Type::Nullable(_), false) => ("", format!("            keepNull({key}, value);\n")),
            (Type::Nullable(_) | Type::Any(_), true) => {
                ("        @JsonInclude(JsonInclude.Include.ALWAYS)\n", String::new())
            }
            _ => ("", String::new()),
        };
        variables += &format!("        private {value} {variable};\n");
        methods += &format!(
            "
{}{include}        @JsonProperty({key})
        public {value} get{suffix}() {{
            return {variable};
        }}

        @JsonProperty({key})
        public {owner} set{suffix}({value} value) {{
            this.{variable} = value;
{keep_null}            return this;
        }}
",
            field_comment(Java, "        ", field),
        );
    }
    variables + &methods
}

fn enumeration(owner: &str, values: &[&str]) -> String {
    let mut out = String::new();
    let mut scope = Scope::default();
    for value in values {
        let name = scope.claim(&Name::of(value)).screaming();
        let text = literal(Java, value);
        out += &comment(Java, "        ", if value.is_ascii() { "" } else { value });
        out += &format!("        public static final {owner} {name} = new {owner}({text});\n");
    }
    out + &format!(
        "
        {CREATOR}
        public {owner}(String value) {{
            super(value);
        }}
"
    )
}

fn union(model: &Model<'_>, owner: &str, variants: &[Variant<'_>]) -> String {
    let mut out = format!(
        "        {CREATOR}
        public {owner}(JsonNode json) {{
            super(json);
        }}
"
    );
    for Variant { name, value, kind, conditions, .. } in variants {
        let name = name.pascal();
        let value = type_name(model, value);
        let condition = |(key, constant): &(&str, Option<&str>)| {
            let constant = constant.map_or_else(|| "null".to_owned(), |it| literal(Java, it));
            format!(", {}, {constant}", literal(Java, key))
        };
        let conditions: String = conditions.iter().map(condition).collect();
        out += &format!(
            "
        public static {owner} of{name}({value} value) {{
            return new {owner}(Json.tree(value));
        }}

        public Optional<{value}> as{name}() {{
            return variant(new TypeReference<{value}>() {{}}, \"{kind}\"{conditions});
        }}
"
        );
    }
    out
}
