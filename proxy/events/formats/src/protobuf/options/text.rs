//! Converts between the text of an option and its value. Ids are derived from this text, so its layout must not change.

use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};

use crate::protobuf::literal::{quoted, quoted_bytes};

/// The standard options that the descriptors of `prost` lack.
const NEWER_OPTIONS: [&str; 10] = [
    "debug_redact",
    "declaration",
    "deprecated_legacy_json_field_conflicts",
    "edition_defaults",
    "feature_support",
    "features",
    "retention",
    "targets",
    "unverified_lazy",
    "verification",
];
/// The parser of the text format recurses for each nested message, and has no limit of its own.
const DEPTH_MAX: usize = 32;

/// Whether a compiled file lacks the option that begins with this name.
pub(super) fn is_dropped(name: &NamePart) -> bool {
    name.is_extension || NEWER_OPTIONS.contains(&name.name_part.as_str())
}

/// An option as `name = value`.
pub(in crate::protobuf) fn spelled(option: &UninterpretedOption) -> String {
    format!("{} = {}", spelled_name(option), spelled_value(option))
}

pub(super) fn spelled_name(option: &UninterpretedOption) -> String {
    let part = |NamePart { name_part, is_extension }: &NamePart| {
        if *is_extension { format!("({name_part})") } else { name_part.clone() }
    };
    Vec::from_iter(option.name.iter().map(part)).join(".")
}

fn spelled_value(option: &UninterpretedOption) -> String {
    (option.identifier_value.clone())
        .or_else(|| option.positive_int_value.map(|number| number.to_string()))
        .or_else(|| option.negative_int_value.map(|number| number.to_string()))
        .or_else(|| option.double_value.map(|number| format!("{number:?}")))
        .or_else(|| option.string_value.as_deref().map(quoted_bytes))
        .unwrap_or_else(|| format!("{{ {} }}", scan(option.aggregate_value()).text))
}

/// A message of the type `options` in which only this option is set. `scope` is the full name of its element.
pub(super) fn parse(
    option: &UninterpretedOption,
    options: MessageDescriptor,
    scope: &str,
) -> Option<DynamicMessage> {
    if option.name.len() + scan(option.aggregate_value()).depth > DEPTH_MAX {
        return None;
    }

    let mut names = Vec::new();
    for NamePart { name_part, is_extension } in &option.name {
        names.push(match is_extension {
            true => format!("[{}]", resolve(options.parent_pool(), scope, name_part)?),
            false => name_part.clone(),
        });
    }

    let ends = " }".repeat(names.len().saturating_sub(1));
    let text = format!("{}: {}{ends}", names.join(" { "), spelled_value(option));
    DynamicMessage::parse_text_format(options, &text).ok()
}

/// The full name of an extension. The innermost scope that has it counts.
fn resolve(pool: &DescriptorPool, scope: &str, name: &str) -> Option<String> {
    let scope = if name.starts_with('.') { "" } else { scope };
    let outer = scope.rmatch_indices('.').map(|(end, _)| &scope[..end]);
    let full = |scope| format!("{scope}.{name}").trim_start_matches('.').to_owned();

    let mut candidates = [scope].into_iter().chain(outer).chain([""]).map(full);
    candidates.find(|candidate| pool.get_extension_by_name(candidate).is_some())
}

struct Aggregate {
    /// The tokens without comments.
    text: String,
    depth: usize,
}

/// Reads the tokens of a message value, as the parser of `.proto` files has joined them.
fn scan(mut rest: &str) -> Aggregate {
    let mut tokens = Vec::new();
    let mut open = 0_usize;
    let mut depth = 0;

    while !rest.is_empty() {
        let through = |end: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
        let bytes = match rest.as_bytes() {
            [b'/', b'/', ..] => through("\n"),
            [b'/', b'*', ..] => through("*/"),
            [b'"', ..] => string_bytes(rest),
            _ => through(" "),
        };
        let (token, after) = rest.split_at(bytes);
        rest = after.trim_start();

        if token.starts_with("//") || token.starts_with("/*") {
            continue;
        }
        if !token.starts_with('"') {
            open += token.matches(['{', '<']).count();
            depth = depth.max(open);
            open = open.saturating_sub(token.matches(['}', '>']).count());
        }
        tokens.push(token.trim_end());
    }
    Aggregate { text: tokens.join(" "), depth }
}

/// The length of the string literal at the start of a text.
fn string_bytes(text: &str) -> usize {
    let mut is_escaped = true;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 1)
}

/// The custom and the newer options in a message of options, with one statement for each value.
pub(super) fn statements(options: &DynamicMessage) -> Result<Vec<UninterpretedOption>, String> {
    let mut statements = Vec::new();
    for Member { name, is_extension, text } in members(options)? {
        let name = vec![NamePart { name_part: name, is_extension }];
        if is_dropped(&name[0]) {
            // An identifier is written as it is.
            let identifier_value = Some(text);
            statements.push(UninterpretedOption { name, identifier_value, ..Default::default() });
        }
    }
    Ok(statements)
}

/// One value of a field.
struct Member {
    name: String,
    is_extension: bool,
    text: String,
}

/// The decoder limits the depth of the recursion.
fn members(message: &DynamicMessage) -> Result<Vec<Member>, String> {
    if let Some(field) = message.unknown_fields().next() {
        return Err(format!("no imported file defines its field {}", field.number()));
    }

    let fields = message.fields().map(|(field, value)| {
        let kind = field.kind();
        let group = kind.as_message().filter(|_| field.is_group());
        (group.map_or_else(|| field.name(), |it| it.name()).to_owned(), false, field.kind(), value)
    });
    let extensions =
        message.extensions().map(|(it, value)| (it.full_name().to_owned(), true, it.kind(), value));

    let mut members = Vec::new();
    for (name, is_extension, kind, value) in fields.chain(extensions) {
        for text in texts(&kind, value)? {
            members.push(Member { name: name.clone(), is_extension, text });
        }
    }
    Ok(members)
}

/// One text for a single value, and one for each item of a list or a map.
fn texts(kind: &Kind, value: &Value) -> Result<Vec<String>, String> {
    Ok(vec![match value {
        Value::Bool(flag) => flag.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => quoted_bytes(bytes),
        Value::EnumNumber(number) => {
            let symbol = kind.as_enum().and_then(|it| it.get_value(*number));
            symbol.map_or_else(|| number.to_string(), |it| it.name().to_owned())
        }
        Value::Message(message) => {
            let member = |Member { name, is_extension, text }| match is_extension {
                true => format!(" [{name}]: {text}"),
                false => format!(" {name}: {text}"),
            };
            format!("{{{} }}", Vec::from_iter(members(message)?.into_iter().map(member)).join(","))
        }
        Value::List(items) => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| texts(kind, item)).collect();
            return Ok(items?.concat());
        }
        Value::Map(entries) => {
            let of_values = kind.as_message().map(|entry| entry.map_entry_value_field().kind());
            let mut all = Vec::new();
            for (key, value) in entries {
                let key = texts(kind, &key.clone().into())?.concat();
                let value = texts(of_values.as_ref().unwrap_or(kind), value)?.concat();
                all.push(format!("{{ key: {key}, value: {value} }}"));
            }
            all.sort();
            return Ok(all);
        }
    }])
}
