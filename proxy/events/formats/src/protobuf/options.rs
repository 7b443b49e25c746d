//! The options that a compiled file lacks: custom options, and the standard ones that `prost` does not know.
//!
//! Text spells an option by its name, and a descriptor encodes it by its number. Both are read with the option's
//! definition, so that all spellings of a value are one schema.

mod text;

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto, UninterpretedOption};
use prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor, ReflectMessage as _, Value,
};

pub(super) use text::spelled;

const UNINTERPRETED: &str = "uninterpreted_option";

/// The options of a file, by the path of the element that has them.
#[derive(Debug, Default)]
pub(super) struct Options(BTreeMap<String, OfElement>);

#[derive(Debug, Default)]
struct OfElement {
    /// Each option as `name = value`.
    lines: Vec<String>,
    /// The options whose definitions are known, as a descriptor has them.
    encoded: Vec<u8>,
}

/// A file, or one of its messages, fields, enums and so on.
struct Element<'a> {
    descriptor: &'a mut DynamicMessage,
    /// The full name, from which the names of options are resolved.
    name: &'a str,
}

impl Options {
    /// Reads the options of a parsed file. `pool` has the compiled file.
    pub(super) fn of(parsed: &FileDescriptorProto, pool: &DescriptorPool) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        visit_file(&parsed.encode_to_vec(), &mut |element| {
            let mut own = element.interpret(pool)?;
            own.lines.extend(element.dropped_default());
            if !own.lines.is_empty() {
                all.insert(element.path(), own);
            }
            Ok(())
        })?;
        Ok(Self(all))
    }

    /// One line for each option. Ids are derived from them, so their layout must not change.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .flat_map(|(path, own)| own.lines.iter().map(move |it| format!("{path}: {it}")))
    }

    /// Encodes a compiled file together with these options.
    pub(super) fn encode(&self, file: &FileDescriptorProto) -> Vec<u8> {
        let plain = file.encode_to_vec();
        if self.0.is_empty() {
            return plain;
        }

        let whole = visit_file(&plain, &mut |element| {
            let Some(own) = self.0.get(&element.path()) else { return Ok(()) };
            let Some(options) = element.options_mut() else { return Ok(()) };
            options.merge(&own.encoded[..]).map_err(|why| why.to_string())
        });
        whole.map_or(plain, |file| file.encode_to_vec())
    }
}

/// Decodes a descriptor, and gives its encoded options the form that the printer writes. `pool` has the compiled file.
pub(super) fn decode(bytes: &[u8], pool: &DescriptorPool) -> Result<FileDescriptorProto, String> {
    let file = visit_file(bytes, &mut |element| {
        let Some(given) = element.options() else { return Ok(()) };
        let known = DynamicMessage::decode(defined_in(pool, &given), &given.encode_to_vec()[..]);
        let found = known.map_err(|why| why.to_string()).and_then(|it| text::statements(&it));
        let found = found.map_err(|why| {
            format!("an option of `{:.200}` cannot be read: {why}; send the text", element.name)
        })?;

        let options = element.options_mut().and_then(|it| it.get_field_by_name_mut(UNINTERPRETED));
        if let Some(Value::List(list)) = options {
            list.extend(found.iter().map(|it| Value::Message(it.transcode_to_dynamic())));
        }
        Ok(())
    })?;
    file.transcode_to().map_err(|why| why.to_string())
}

impl Element<'_> {
    /// A field and an enum value can have the same name as a message.
    fn path(&self) -> String {
        format!("{} {}", self.descriptor.descriptor().name(), self.name)
    }

    fn options(&self) -> Option<DynamicMessage> {
        let is_set = self.descriptor.has_field_by_name("options");
        self.descriptor.get_field_by_name("options").filter(|_| is_set)?.as_message().cloned()
    }

    fn options_mut(&mut self) -> Option<&mut DynamicMessage> {
        self.descriptor.get_field_by_name_mut("options")?.as_message_mut()
    }

    /// The compiler does not get the default of an extension of the type `bytes`.
    fn dropped_default(&self) -> Option<String> {
        self.descriptor.has_field_by_name("extendee").then_some(())?;
        let field: FieldDescriptorProto = self.descriptor.transcode_to().ok()?;
        let is_bytes = field.r#type() == Type::Bytes;
        field.default_value.filter(|_| is_bytes).map(|value| format!("default = \"{value}\""))
    }

    fn interpret(&self, pool: &DescriptorPool) -> Result<OfElement, String> {
        let Some(given) = self.options() else { return Ok(OfElement::default()) };
        let list = given.get_field_by_name(UNINTERPRETED);
        let list =
            list.iter().filter_map(|it| it.as_list()).flatten().filter_map(Value::as_message);

        let mut known = DynamicMessage::new(defined_in(pool, &given));
        let mut unknown = Vec::new();
        for option in list {
            let option: UninterpretedOption =
                option.transcode_to().map_err(|why| why.to_string())?;
            if !option.name.first().is_some_and(text::is_dropped) {
                continue;
            }
            match text::parse(&option, known.descriptor(), self.name) {
                // As in the encoding, a second value for a message adds to the first.
                Some(one) => {
                    known.merge(&one.encode_to_vec()[..]).map_err(|why| why.to_string())?
                }
                // The compiler does not require a definition, so such an option counts as it is spelled.
                None => unknown.push(option),
            }
        }

        unknown.sort_by_cached_key(text::spelled_name);
        let lines = text::statements(&known)?.iter().chain(&unknown).map(spelled).collect();
        Ok(OfElement { lines, encoded: known.encode_to_vec() })
    }
}

/// The type of options with the extensions that a pool has for it.
fn defined_in(pool: &DescriptorPool, options: &DynamicMessage) -> MessageDescriptor {
    let built_in = options.descriptor();
    pool.get_message_by_name(built_in.full_name()).unwrap_or(built_in)
}

type Visitor<'v> = dyn FnMut(&mut Element<'_>) -> Result<(), String> + 'v;

/// Decodes a file with its unknown fields, and visits its elements. The decoder limits their depth.
fn visit_file(bytes: &[u8], visitor: &mut Visitor<'_>) -> Result<DynamicMessage, String> {
    let kind = FileDescriptorProto::default().descriptor();
    let mut file = DynamicMessage::decode(kind, bytes).map_err(|why| why.to_string())?;

    let package = file.get_field_by_name("package").and_then(|it| it.as_str().map(str::to_owned));
    visit(&mut file, &package.unwrap_or_default(), visitor)?;
    Ok(file)
}

fn visit(
    descriptor: &mut DynamicMessage,
    name: &str,
    visitor: &mut Visitor<'_>,
) -> Result<(), String> {
    visitor(&mut Element { descriptor, name })?;

    let lists = descriptor.fields_mut().filter_map(|(_, value)| value.as_list_mut());
    for child in lists.flatten().filter_map(Value::as_message_mut) {
        // A range of extensions has no name.
        let own = child.get_field_by_name("name").or_else(|| child.get_field_by_name("start"));
        let own = match own.as_deref() {
            Some(Value::String(own)) => own.clone(),
            Some(Value::I32(start)) => start.to_string(),
            _ => continue,
        };
        visit(child, format!("{name}.{own}").trim_start_matches('.'), visitor)?;
    }
    Ok(())
}
