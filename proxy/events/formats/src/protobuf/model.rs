//! The messages of a compiled schema, as tables that refer to each other by index.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::{DescriptorPool, Kind as Reflected, MessageDescriptor};

use super::compile::is_built_in;

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) messages: Vec<Message>,
    pub(super) by_name: HashMap<String, usize>,
    pub(super) enums: Vec<BTreeMap<i32, String>>,
}

#[derive(Debug)]
pub(super) struct Message {
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) oneofs: usize,
    pub(super) nested: Vec<usize>,
    pub(super) well_known: Option<WellKnown>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) label: Label,
    pub(super) oneof: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    /// An absent field has its default value.
    Implicit,
    /// An absent field is not set.
    Optional,
    List,
    Map,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    /// The enumeration `google.protobuf.NullValue`.
    Null,
    Enum(usize),
    Message(usize),
}

/// The messages that have a JSON form of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WellKnown {
    Any,
    Duration,
    FieldMask,
    Timestamp,
    Value,
    /// A wrapper, `Struct` or `ListValue`, which is written as its only field.
    OneField,
}

impl Model {
    pub(super) fn new(pool: &DescriptorPool) -> Self {
        let (mut model, mut enums) = (Self::default(), HashMap::new());
        let names = pool.all_messages().map(|it| it.full_name().to_owned());
        model.by_name = names.zip(0..).collect();
        for enumeration in pool.all_enums() {
            enums.insert(enumeration.full_name().to_owned(), model.enums.len());
            let mut names = BTreeMap::new();
            // Of several names for one number, the first is used.
            for value in &enumeration.enum_descriptor_proto().value {
                names.entry(value.number()).or_insert_with(|| value.name().to_owned());
            }
            model.enums.push(names);
        }
        model.messages = pool.all_messages().map(|it| model.message(&it, &enums)).collect();
        model
    }

    fn message(&self, message: &MessageDescriptor, enums: &HashMap<String, usize>) -> Message {
        let mut fields = Vec::new();
        for field in message.fields() {
            let label = match (field.is_map(), field.is_list(), field.supports_presence()) {
                (true, ..) => Label::Map,
                (_, true, _) => Label::List,
                (.., true) => Label::Optional,
                _ => Label::Implicit,
            };
            let (name, kind) = (field.name().to_owned(), self.kind(field.kind(), enums));
            let oneof = field.field_descriptor_proto().oneof_index.map(|it| it as usize);
            fields.push(Field { number: field.number(), name, kind, label, oneof });
        }
        fields.extend(message.extensions().map(|it| Field {
            number: it.number(),
            name: format!("[{}]", it.full_name()),
            kind: self.kind(it.kind(), enums),
            label: if it.is_list() { Label::List } else { Label::Optional },
            oneof: None,
        }));
        fields.sort_unstable_by_key(|it| it.number);
        let nested = message.child_messages().map(|it| self.by_name[it.full_name()]).collect();
        Message { fields, oneofs: message.oneofs().len(), nested, well_known: well_known(message) }
    }

    fn kind(&self, kind: Reflected, enums: &HashMap<String, usize>) -> Kind {
        match kind {
            Reflected::Double => Kind::Double,
            Reflected::Float => Kind::Float,
            Reflected::Int32 => Kind::Int32,
            Reflected::Int64 => Kind::Int64,
            Reflected::Uint32 => Kind::Uint32,
            Reflected::Uint64 => Kind::Uint64,
            Reflected::Sint32 => Kind::Sint32,
            Reflected::Sint64 => Kind::Sint64,
            Reflected::Fixed32 => Kind::Fixed32,
            Reflected::Fixed64 => Kind::Fixed64,
            Reflected::Sfixed32 => Kind::Sfixed32,
            Reflected::Sfixed64 => Kind::Sfixed64,
            Reflected::Bool => Kind::Bool,
            Reflected::String => Kind::String,
            Reflected::Bytes => Kind::Bytes,
            Reflected::Enum(it) if it.full_name() == "google.protobuf.NullValue" => Kind::Null,
            Reflected::Enum(it) => Kind::Enum(enums[it.full_name()]),
            Reflected::Message(it) => Kind::Message(self.by_name[it.full_name()]),
        }
    }
}

fn well_known(message: &MessageDescriptor) -> Option<WellKnown> {
    let found = match message.full_name().strip_prefix("google.protobuf.")? {
        "Any" => WellKnown::Any,
        "Duration" => WellKnown::Duration,
        "FieldMask" => WellKnown::FieldMask,
        "Timestamp" => WellKnown::Timestamp,
        "Value" => WellKnown::Value,
        "Struct" | "ListValue" => WellKnown::OneField,
        _ if message.parent_file().name() == "google/protobuf/wrappers.proto" => {
            WellKnown::OneField
        }
        _ => return None,
    };
    // A user's file can define a message with such a name and other fields.
    is_built_in(message.parent_file().name()).then_some(found)
}
