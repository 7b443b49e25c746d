//! The messages of a compiled schema, as tables that refer to each other by index.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::{
    Cardinality, DescriptorPool, FileDescriptor, Kind as Reflected, MessageDescriptor,
};

use super::compile::is_built_in;

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) messages: Vec<Message>,
    pub(super) by_name: HashMap<String, usize>,
    pub(super) enums: Vec<Enum>,
    /// The package of the main file.
    pub(super) package: String,
    /// The top-level messages of the main file, in the order that Confluent's indexes refer to.
    pub(super) top_level: Vec<usize>,
    /// Whether [`Self::standard`] has made the model.
    is_standard: bool,
}

#[derive(Debug)]
pub(super) struct Enum {
    pub(super) full_name: String,
    pub(super) names: BTreeMap<i32, String>,
    pub(super) numbers: HashMap<String, i32>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) full_name: String,
    /// The full name without the package.
    pub(super) name: String,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    /// The indexes of the fields, by their names and their JSON names.
    pub(super) by_name: HashMap<String, usize>,
    /// The indexes of the fields that proto2 marks as `required`, in ascending order.
    pub(super) required: Vec<usize>,
    pub(super) oneofs: Vec<String>,
    /// The nested messages other than the entries of maps. Each follows its position among all nested messages.
    pub(super) nested: Vec<(usize, usize)>,
    pub(super) map_entries: usize,
    pub(super) well_known: Option<WellKnown>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) label: Label,
    pub(super) oneof: Option<usize>,
    pub(super) is_packed: bool,
    pub(super) is_group: bool,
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
    pub(super) fn new(file: &FileDescriptor) -> Self {
        Self::build(file, false)
    }

    /// A model for Protobuf's JSON mapping. A JSON name wins over an equal name of another field,
    /// and a well-known type may come from any file.
    pub(super) fn standard(file: &FileDescriptor) -> Self {
        Self::build(file, true)
    }

    fn build(file: &FileDescriptor, is_standard: bool) -> Self {
        let pool = file.parent_pool();
        let mut model = Self { is_standard, ..Self::default() };
        let mut enums = HashMap::new();
        let names = pool.all_messages().map(|it| it.full_name().to_owned());
        model.by_name = names.zip(0..).collect();
        for enumeration in pool.all_enums() {
            enums.insert(enumeration.full_name().to_owned(), model.enums.len());
            let mut names = BTreeMap::new();
            let mut numbers = HashMap::new();
            // Of several names for one number, the first is used.
            for value in &enumeration.enum_descriptor_proto().value {
                names.entry(value.number()).or_insert_with(|| value.name().to_owned());
                numbers.insert(value.name().to_owned(), value.number());
            }
            model.enums.push(Enum {
                full_name: enumeration.full_name().to_owned(),
                names,
                numbers,
            });
        }
        model.messages = pool.all_messages().map(|it| model.message(&it, &enums)).collect();
        model.package = file.package_name().to_owned();
        model.top_level = file.messages().map(|it| model.by_name[it.full_name()]).collect();
        model
    }

    /// Finds a message. Its name may lack the package of the main file.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        let name = name.trim_start_matches('.');
        let found = self.by_name.get(name);
        found.or_else(|| self.by_name.get(&format!("{}.{name}", self.package))).copied()
    }

    /// The names of messages, for an error.
    pub(super) fn names(&self, messages: &[usize]) -> String {
        let names = Vec::from_iter(messages.iter().map(|it| &*self.messages[*it].full_name));
        format!("{:.1000}", names.join(", "))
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
            let name = field.name().to_owned();
            let kind = self.kind(field.kind(), enums);
            let proto = field.field_descriptor_proto();
            let oneof =
                proto.oneof_index.filter(|_| !proto.proto3_optional()).map(|it| it as usize);
            let number = field.number();
            let is_packed = field.is_packed();
            let is_group = field.is_group();
            fields.push(Field { number, name, kind, label, oneof, is_packed, is_group });
        }
        fields.extend(message.extensions().map(|it| Field {
            number: it.number(),
            name: format!("[{}]", it.full_name()),
            kind: self.kind(it.kind(), enums),
            label: if it.is_list() { Label::List } else { Label::Optional },
            oneof: None,
            is_packed: it.is_packed(),
            is_group: it.is_group(),
        }));
        fields.sort_unstable_by_key(|it| it.number);
        let index = |number| fields.partition_point(|it| it.number < number);
        let json_names = message.fields().map(|it| (it.json_name().to_owned(), index(it.number())));
        let names = fields.iter().map(|field| field.name.clone()).zip(0..);
        let by_name = if self.is_standard {
            names.chain(json_names).collect()
        } else {
            json_names.chain(names).collect()
        };

        // A user's file can define a message with the name of a well-known type and other fields.
        let well_known = well_known(message).filter(|_| {
            if self.is_standard {
                has_built_in_fields(message)
            } else {
                is_built_in(message.parent_file().name())
            }
        });

        let required = message.fields().filter(|it| it.cardinality() == Cardinality::Required);
        let nested = message.child_messages().enumerate().filter(|it| !it.1.is_map_entry());
        let name = &message.full_name()[message.package_name().len()..];
        Message {
            full_name: message.full_name().to_owned(),
            name: name.trim_start_matches('.').to_owned(),
            by_name,
            required: required.map(|it| index(it.number())).collect(),
            oneofs: message.oneofs().map(|it| it.name().to_owned()).collect(),
            nested: nested.map(|(at, it)| (at, self.by_name[it.full_name()])).collect(),
            map_entries: message.child_messages().filter(|it| it.is_map_entry()).count(),
            well_known,
            fields,
        }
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

impl Message {
    pub(super) fn numbered(&self, number: u32) -> Option<&Field> {
        self.fields.binary_search_by_key(&number, |it| it.number).ok().map(|it| &self.fields[it])
    }

    pub(super) fn requires(&self, number: u32) -> bool {
        self.required.binary_search_by_key(&number, |it| self.fields[*it].number).is_ok()
    }
}

impl Kind {
    /// The smallest and the largest value of an integer or an enumeration.
    pub(super) fn range(self) -> Option<(i64, u64)> {
        Some(match self {
            Self::Int32 | Self::Sint32 | Self::Sfixed32 | Self::Enum(_) => {
                (i32::MIN.into(), i32::MAX as u64)
            }
            Self::Int64 | Self::Sint64 | Self::Sfixed64 => (i64::MIN, i64::MAX as u64),
            Self::Uint32 | Self::Fixed32 => (0, u32::MAX.into()),
            Self::Uint64 | Self::Fixed64 => (0, u64::MAX),
            _ => return None,
        })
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
        "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
        | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => WellKnown::OneField,
        _ => return None,
    };
    Some(found)
}

/// Whether a message has the same fields as the well-known type of its name.
fn has_built_in_fields(message: &MessageDescriptor) -> bool {
    let outline = |message: &MessageDescriptor| -> Vec<_> {
        let fields = message.fields();
        fields
            .map(|field| (field.number(), field.cardinality(), format!("{:?}", field.kind())))
            .collect()
    };

    let built_in = DescriptorPool::global().get_message_by_name(message.full_name());
    built_in.is_some_and(|built_in| outline(&built_in) == outline(message))
}
