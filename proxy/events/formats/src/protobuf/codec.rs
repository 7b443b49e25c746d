//! A Protobuf schema of the registry, from `.proto` text or from a file descriptor.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use events::rule::Invalid;
use events::schema::Fault;
use prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use serde_json::Value;

use super::compile::{FILE_NAME, compile_main, parse_whole};
use super::model::Model;
use super::options::{self, Options};
use super::print::{is_map_entry, print};
use super::simplify::simplify;
use super::{compatible, decode, encode, indexes, json_schema};
use crate::codec::check_size;

#[derive(Debug)]
pub(crate) struct ProtobufCodec {
    text: String,
    /// The main file with full type names, without comments and custom options.
    file: FileDescriptorProto,
    /// `None` if the file is nested too deeply to read them.
    options: Option<Options>,
    model: Model,
}

impl ProtobufCodec {
    pub(crate) fn new(text: &str, imports: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let invalid = |why: String| Invalid::new("schema", why);
        let text = proto_text(text, imports)?;
        check_size(&text, imports)?;
        let compiled = compile_main(&text, imports, "references").map_err(invalid)?;
        let mut whole = parse_whole(FILE_NAME, &text).map_err(invalid)?;
        whole.source_code_info = None;
        let options = Options::of(&whole, compiled.parent_pool()).ok();

        let mut file = compiled.file_descriptor_proto().clone();
        file.source_code_info = None;
        restore(&mut file.message_type, whole.message_type);
        restore_enums(&mut file.enum_type, whole.enum_type);
        Ok(Self { text, file, options, model: Model::new(&compiled) })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Clients print imports, fields and maps in different orders. The order of messages counts, because of the indexes.
    pub(crate) fn canonical(&self) -> String {
        let mut file = self.file.clone();
        file.weak_dependency.clear();
        sort_fields(&mut file.message_type);
        print(&file) + &outline(&file.message_type)
    }

    pub(crate) fn details(&self) -> Vec<String> {
        let Some(options) = &self.options else { return vec![self.text.clone()] };

        let weak = self.file.weak_dependency.iter();
        let paths = weak.filter_map(|index| self.file.dependency.get(*index as usize));
        let imports = BTreeSet::from_iter(paths.map(|path| format!("import weak {path}")));
        imports.into_iter().chain(options.lines()).collect()
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(match &self.options {
            Some(options) => options.encode(&self.file),
            None => self.file.encode_to_vec(),
        })
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<String, String> {
        indexes::decode(&self.model, bytes, None)
    }

    pub(crate) fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        if self.model.top_level.len() > 1 {
            return Err(format!(
                "a body without Confluent's prefix can be any of {}; declare a format with `message` in the catalogue",
                self.model.names(&self.model.top_level)
            ));
        }
        decode::to_json(&self.model, self.message(None)?, body)
    }

    pub(crate) fn encode(
        &self,
        json: &str,
        message: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let message = self.message(message)?;
        indexes::encode(&self.model, message, out)?;
        encode::from_json(&self.model, message, json, out)
    }

    pub(crate) fn json_schema(&self, message: Option<&str>) -> Result<Value, Invalid> {
        let message = self.message(message).map_err(|why| Invalid::new("message", why))?;
        Ok(json_schema::describe(&self.model, message))
    }

    /// The reasons why this schema cannot read what `writer` writes.
    pub(crate) fn faults(&self, writer: &Self, reader_name: &str, writer_name: &str) -> Vec<Fault> {
        compatible::faults(&self.model, &writer.model, reader_name, writer_name)
    }

    fn message(&self, name: Option<&str>) -> Result<usize, String> {
        let first = *self.model.top_level.first().ok_or("the schema defines no message")?;
        let Some(name) = name else { return Ok(first) };
        self.model.named(name).ok_or_else(|| {
            let names = self.model.names(&self.model.top_level);
            format!("the schema has no message `{name:.200}`; it has: {names}")
        })
    }
}

/// Every statement of a `.proto` file has a character that Base64 lacks.
fn proto_text(given: &str, imports: &BTreeMap<String, String>) -> Result<String, Invalid> {
    let invalid = |why: String| Invalid::new("schema", why);
    let Ok(bytes) = BASE64_STANDARD.decode(given.trim()) else { return Ok(given.to_owned()) };

    // Only the compiled file tells the names and the types of its custom options.
    let plain = without_custom_options(&bytes).map_err(invalid)?;
    check_size(&plain, imports)?;
    let compiled = compile_main(&plain, imports, "references").map_err(invalid)?;
    Ok(print(&options::decode(&bytes, compiled.parent_pool()).map_err(invalid)?))
}

fn without_custom_options(descriptor: &[u8]) -> Result<String, String> {
    let file = FileDescriptorProto::decode(descriptor).ok().filter(|it| it.encoded_len() > 0);
    let file =
        file.ok_or("must be the text of a .proto file, or the Base64 of its file descriptor")?;
    // This checks the syntax and the lengths of names.
    simplify(&mut file.clone())?;
    let text = print(&file);
    if outline(&parse_whole(FILE_NAME, &text)?.message_type) != outline(&file.message_type) {
        return Err(
            "no .proto file has the messages of this descriptor in the same order; send the text"
                .to_owned(),
        );
    }
    Ok(text)
}

/// The names, the order and the nesting of messages.
fn outline(messages: &[DescriptorProto]) -> String {
    let declared = messages.iter().filter(|it| !is_map_entry(it));
    declared.map(|it| format!("{}({})", it.name(), outline(&it.nested_type))).collect()
}

fn sort_fields(messages: &mut [DescriptorProto]) {
    for message in messages {
        message.field.sort_by_key(|it| it.number);
        message.nested_type.sort_by_key(|it| !is_map_entry(it));
        sort_fields(&mut message.nested_type);
    }
}

/// Puts back the reserved numbers and the defaults that were kept from the compiler.
fn restore(messages: &mut [DescriptorProto], whole: Vec<DescriptorProto>) {
    for (message, whole) in messages.iter_mut().zip(whole) {
        message.reserved_range = whole.reserved_range;
        for (field, whole) in message.field.iter_mut().zip(whole.field) {
            field.default_value = whole.default_value;
        }
        restore(&mut message.nested_type, whole.nested_type);
        restore_enums(&mut message.enum_type, whole.enum_type);
    }
}

fn restore_enums(enums: &mut [EnumDescriptorProto], whole: Vec<EnumDescriptorProto>) {
    enums.iter_mut().zip(whole).for_each(|(it, whole)| it.reserved_range = whole.reserved_range);
}
