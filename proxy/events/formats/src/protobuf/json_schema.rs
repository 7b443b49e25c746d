//! Describes the decoded JSON of a message as a JSON Schema.

use serde_json::{Map, Value, json};

use super::model::{Field, Kind, Label, Message, Model, WellKnown};

struct Describer<'s> {
    model: &'s Model,
    root: usize,
    definitions: Map<String, Value>,
    /// The messages whose definitions are still null.
    open: Vec<&'s Message>,
}

pub(super) fn describe(model: &Model, message: usize) -> Value {
    let mut describer =
        Describer { model, root: message, definitions: Map::new(), open: Vec::new() };
    let mut root = describer.message(&model.messages[message]);
    while let Some(message) = describer.open.pop() {
        describer.definitions[&message.full_name] = describer.message(message);
    }
    if !describer.definitions.is_empty() {
        root["$defs"] = describer.definitions.into();
    }
    root
}

impl Describer<'_> {
    fn message(&mut self, message: &Message) -> Value {
        let fields = &message.fields;
        match message.well_known {
            Some(WellKnown::Any) => json!({"type": "object"}),
            Some(WellKnown::Value) => json!({}),
            Some(WellKnown::OneField) => self.field(&fields[0]),
            Some(WellKnown::Timestamp) => {
                json!({"type": "string", "format": "date-time", "x-scale": 9})
            }
            Some(WellKnown::Duration | WellKnown::FieldMask) => json!({"type": "string"}),
            None => {
                let required = fields
                    .iter()
                    .filter(|it| it.label != Label::Optional || message.requires(it.number));
                json!({
                    "title": message.name.rsplit('.').next(),
                    "type": "object",
                    "properties": Map::from_iter(fields.iter().map(|it| (it.name.clone(), self.field(it)))),
                    "required": Vec::from_iter(required.map(|it| &it.name)),
                    "additionalProperties": false,
                })
            }
        }
    }

    fn field(&mut self, field: &Field) -> Value {
        match (field.label, field.kind) {
            (Label::Map, Kind::Message(pair)) => {
                let value =
                    self.model.messages[pair].fields.last().map_or(Kind::Null, |it| it.kind);
                json!({"type": "object", "additionalProperties": self.single(value)})
            }
            (Label::List, kind) => json!({"type": "array", "items": self.single(kind)}),
            (_, kind) => self.single(kind),
        }
    }

    fn single(&mut self, kind: Kind) -> Value {
        let reference = |name: &str| json!({"$ref": format!("#/$defs/{name}")});
        match kind {
            Kind::Message(index) => {
                let message = &self.model.messages[index];
                if message.well_known.is_some() {
                    return self.message(message);
                }
                if index == self.root {
                    return json!({"$ref": "#"});
                }
                self.definitions.entry(&message.full_name).or_insert_with(|| {
                    self.open.push(message);
                    Value::Null
                });
                reference(&message.full_name)
            }
            Kind::Enum(index) => {
                let it = &self.model.enums[index];
                self.definitions.entry(&it.full_name).or_insert_with(|| {
                    let title = it.full_name.rsplit('.').next();
                    let names = it.names.values();
                    json!({"title": title, "type": "string", "enum": Vec::from_iter(names)})
                });
                reference(&it.full_name)
            }
            Kind::Double => json!({"type": "number", "format": "double"}),
            Kind::Float => json!({"type": "number", "format": "float"}),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
                json!({"type": "integer", "format": "int32"})
            }
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({"type": "integer", "format": "int64"})
            }
            Kind::Uint32 | Kind::Fixed32 => {
                json!({"type": "integer", "format": "uint32", "minimum": 0, "maximum": u32::MAX})
            }
            Kind::Uint64 | Kind::Fixed64 => {
                json!({"type": "integer", "format": "uint64", "minimum": 0})
            }
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => json!({"type": "string", "contentEncoding": "base64"}),
            Kind::Null => json!({"type": "null"}),
        }
    }
}
