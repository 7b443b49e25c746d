//! Describes the decoded JSON of an Avro schema as a JSON Schema.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::logical::Logical;
use super::schema::{Kind, Node, Properties, Schema};

struct Description<'a> {
    nodes: &'a [Node],
    references: HashMap<usize, String>,
    definitions: Map<String, Value>,
}

/// Types are visited in the order of the canonical form, whose depth the parser has limited.
pub(super) fn json_schema(schema: &Schema) -> Value {
    let references = HashMap::from([(schema.root, "#".to_owned())]);
    let mut description = Description { nodes: &schema.nodes, references, definitions: Map::new() };
    let mut root = description.define(&schema.nodes[schema.root]);
    if !description.definitions.is_empty() {
        root["$defs"] = description.definitions.into();
    }
    root
}

impl Description<'_> {
    fn refer(&mut self, index: usize) -> Value {
        let node = &self.nodes[index];
        if !matches!(node.kind, Kind::Record(_) | Kind::Enum(_) | Kind::Fixed(_)) {
            return self.define(node);
        }
        if !self.references.contains_key(&index) {
            let mut key = node.short_name().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            if self.definitions.contains_key(&key) {
                key = format!("{key}-{}", self.definitions.len());
            }
            self.references.insert(index, format!("#/$defs/{key}"));
            self.definitions.insert(key.clone(), Value::Null);
            self.definitions[&key] = self.define(node);
        }
        json!({"$ref": self.references[&index]})
    }

    fn define(&mut self, node: &Node) -> Value {
        let mut schema = match (&node.kind, node.logical) {
            (_, Some(logical)) => of_logical(logical),
            (Kind::String, _)
                if node.properties.0.get("logicalType").is_some_and(|it| it == "uuid") =>
            {
                of_logical(Logical::Uuid)
            }
            (Kind::Null | Kind::Boolean | Kind::String, _) => json!({"type": node.name}),
            (Kind::Int, _) => json!({"type": "integer", "format": "int32"}),
            (Kind::Long, _) => json!({"type": "integer", "format": "int64"}),
            (Kind::Float | Kind::Double, _) => json!({"type": "number", "format": node.name}),
            (Kind::Bytes | Kind::Fixed(_), _) => {
                json!({"type": "string", "contentEncoding": "base64"})
            }
            (Kind::Enum(symbols), _) => json!({"type": "string", "enum": symbols}),
            (Kind::Array(items), _) => json!({"type": "array", "items": self.refer(*items)}),
            (Kind::Map(it), _) => {
                json!({"type": "object", "additionalProperties": self.refer(*it)})
            }
            (Kind::Union(branches), _) if branches.is_empty() => json!({"not": {}}),
            (Kind::Union(all), _) => {
                json!({"anyOf": Value::from_iter(all.iter().map(|it| self.refer(*it)))})
            }
            (Kind::Record(fields), _) => object(
                fields
                    .iter()
                    .map(|it| (&*it.name, with_doc(self.refer(it.kind), &it.properties)))
                    .collect(),
            ),
        };
        if matches!(node.kind, Kind::Record(_) | Kind::Enum(_)) {
            schema["title"] = node.short_name().into();
        }
        with_doc(schema, &node.properties)
    }
}

fn of_logical(logical: Logical) -> Value {
    let time =
        |format: &str, digits: u32| json!({"type": "string", "format": format, "x-scale": digits});
    match logical {
        Logical::Date => json!({"type": "string", "format": "date"}),
        Logical::Time(digits) => time("time-local", digits),
        Logical::Timestamp(digits) => time("date-time", digits),
        Logical::LocalTimestamp(digits) => time("date-time-local", digits),
        Logical::Decimal { precision, scale } => {
            json!({"type": "number", "format": "decimal", "x-precision": precision, "x-scale": scale})
        }
        Logical::BigDecimal => json!({"type": "number", "format": "decimal"}),
        Logical::Uuid => json!({"type": "string", "format": "uuid"}),
        Logical::Duration => object(
            ["months", "days", "milliseconds"].map(|it| (it, json!({"type": "integer"}))).into(),
        ),
    }
}

/// A decoded record has all its fields. `required` keeps their order.
fn object(fields: Vec<(&str, Value)>) -> Value {
    let required = Value::from_iter(fields.iter().map(|it| it.0));
    let properties = Value::from_iter(fields);
    json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false})
}

fn with_doc(mut schema: Value, properties: &Properties) -> Value {
    if let Some(doc) = properties.0.get("doc").filter(|it| it.is_string()) {
        schema["description"] = doc.clone();
    }
    if let Some(mark) = properties.0.get("x-sensitive") {
        schema["x-sensitive"] = mark.clone();
    }
    schema
}
