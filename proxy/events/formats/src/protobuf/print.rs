//! Writes a file descriptor as `.proto` text. Ids are derived from this text, so its layout must not change.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use prost_reflect::{ReflectMessage, Value};

use super::literal::quoted;
use super::options::spelled;

/// This bounds the size of the text for deeply nested messages.
const INDENT_MAX: usize = 8;

struct Printer {
    text: String,
    depth: usize,
    is_proto3: bool,
}

/// The messages of a file or of a message. A map or a group declares its message at the place of its field.
struct Scope<'f> {
    name: String,
    positions: HashMap<&'f str, usize>,
    unwritten: BTreeMap<usize, &'f DescriptorProto>,
}

pub(super) fn print(file: &FileDescriptorProto) -> String {
    let mut out = Printer { text: String::new(), depth: 0, is_proto3: file.syntax() == "proto3" };
    out.line(format!("syntax = \"proto{}\";", if out.is_proto3 { 3 } else { 2 }));
    let mut package = String::new();
    if !file.package().is_empty() {
        out.line(format!("package {};", file.package()));
        package = format!(".{}", file.package());
    }
    let public = BTreeSet::from_iter(&file.public_dependency);
    let weak = BTreeSet::from_iter(&file.weak_dependency);
    for (path, index) in BTreeMap::from_iter(file.dependency.iter().zip(0..)) {
        let kind = match (public.contains(&index), weak.contains(&index)) {
            (true, _) => "public ",
            (_, true) => "weak ",
            _ => "",
        };
        out.line(format!("import {kind}{};", quoted(path)));
    }
    out.options(options(&file.options));
    out.definitions(&file.extension, Scope::new(package, &file.message_type), &file.enum_type);
    for service in &file.service {
        out.line(format!("service {} {{", service.name()));
        out.options(options(&service.options));
        for method in &service.method {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let input = [stream(method.client_streaming()), method.input_type()].concat();
            let output = [stream(method.server_streaming()), method.output_type()].concat();
            out.line(format!("rpc {}({input}) returns ({output}) {{", method.name()));
            out.options(options(&method.options));
            out.close();
        }
        out.close();
    }
    out.text
}

impl Printer {
    fn line(&mut self, line: String) {
        self.text.extend([&"  ".repeat(self.depth.min(INDENT_MAX)), &line, "\n"]);
        self.depth += usize::from(line.ends_with('{'));
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}".to_owned());
    }

    fn options(&mut self, options: Vec<String>) {
        options.iter().for_each(|it| self.line(format!("option {it};")));
    }

    fn range(&mut self, keyword: &str, first: i32, last: i32, options: &[String]) {
        let end = if first == last { String::new() } else { format!(" to {last}") };
        self.line(format!("{keyword} {first}{end}{};", brackets(options)));
    }

    fn message(&mut self, head: &str, message: &DescriptorProto, parent: &str) {
        self.line(format!("{head} {{"));
        self.options(options(&message.options));
        let mut scope = Scope::new(format!("{parent}.{}", message.name()), &message.nested_type);
        let oneof = |it: &FieldDescriptorProto| it.oneof_index.filter(|_| !it.proto3_optional());
        let mut members = HashMap::<_, Vec<_>>::new();
        message.field.iter().for_each(|it| members.entry(oneof(it)).or_default().push(it));
        for field in &message.field {
            let Some(index) = oneof(field) else {
                self.messages_before(scope.declared_by(field), &mut scope);
                self.field(field, &mut scope);
                continue;
            };
            if let Some(fields) = members.remove(&Some(index)) {
                let declared = message.oneof_decl.get(index as usize).cloned().unwrap_or_default();
                let head = format!("oneof {} {{", declared.name());
                self.block(head, options(&declared.options), &fields, &mut scope);
            }
        }
        for range in &message.extension_range {
            let last = range.end().saturating_sub(1);
            self.range("extensions", range.start(), last, &options(&range.options));
        }
        for range in &message.reserved_range {
            self.range("reserved", range.start(), range.end().saturating_sub(1), &[]);
        }
        message.reserved_name.iter().for_each(|it| self.line(format!("reserved {};", quoted(it))));
        self.definitions(&message.extension, scope, &message.enum_type);
        self.close();
    }

    fn definitions(
        &mut self,
        extensions: &[FieldDescriptorProto],
        mut scope: Scope<'_>,
        enums: &[EnumDescriptorProto],
    ) {
        for field in extensions {
            self.block(format!("extend {} {{", field.extendee()), Vec::new(), &[field], &mut scope);
        }
        self.messages_before(Some(usize::MAX), &mut scope);
        for item in enums {
            self.line(format!("enum {} {{", item.name()));
            self.options(options(&item.options));
            for value in &item.value {
                let options = brackets(&options(&value.options));
                self.line(format!("{} = {}{options};", value.name(), value.number()));
            }
            for range in &item.reserved_range {
                self.range("reserved", range.start(), range.end(), &[]);
            }
            item.reserved_name.iter().for_each(|it| self.line(format!("reserved {};", quoted(it))));
            self.close();
        }
    }

    fn block(
        &mut self,
        head: String,
        options: Vec<String>,
        fields: &[&FieldDescriptorProto],
        scope: &mut Scope<'_>,
    ) {
        self.messages_before(fields.iter().find_map(|it| scope.declared_by(it)), scope);
        self.line(head);
        self.options(options);
        fields.iter().for_each(|it| self.field(it, scope));
        self.close();
    }

    /// It stops at the entry of a later map, unless all fields are written.
    fn messages_before(&mut self, position: Option<usize>, scope: &mut Scope<'_>) {
        while let Some(next) = scope.unwritten.first_entry()
            && Some(*next.key()) < position
            && (position == Some(usize::MAX) || !is_map_entry(next.get()))
        {
            let message = next.remove();
            self.message(&format!("message {}", message.name()), message, &scope.name);
        }
    }

    fn field(&mut self, field: &FieldDescriptorProto, scope: &mut Scope<'_>) {
        let name = field.name();
        let mut options = options(&field.options);
        options.extend(field.default_value.as_ref().map(|value| match field.r#type() {
            Type::String => format!("default = {}", quoted(value)),
            Type::Bytes => format!("default = \"{value}\""),
            _ => format!("default = {value}"),
        }));
        let json_name = field.json_name.as_ref().filter(|it| **it != lower_camel(name));
        options.extend(json_name.map(|it| format!("json_name = {}", quoted(it))));
        let tail = format!("= {}{}", field.number(), brackets(&options));
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if !field.proto3_optional() && (self.is_proto3 || field.oneof_index.is_some()) => "",
            Label::Optional => "optional ",
        };
        match scope.declared_by(field).and_then(|it| scope.unwritten.remove(&it)) {
            Some(entry) if is_map_entry(entry) => {
                let types = Vec::from_iter(entry.field.iter().map(type_name)).join(", ");
                self.line(format!("map<{types}> {name} {tail};"));
            }
            Some(group) => {
                self.message(&format!("{label}group {} {tail}", group.name()), group, &scope.name)
            }
            None => self.line(format!("{label}{} {name} {tail};", type_name(field))),
        }
    }
}

impl<'f> Scope<'f> {
    fn new(name: String, messages: &'f [DescriptorProto]) -> Self {
        let positions = messages.iter().map(|it| it.name()).zip(0..).collect();
        Self { name, positions, unwritten: messages.iter().enumerate().collect() }
    }

    fn declared_by(&self, field: &FieldDescriptorProto) -> Option<usize> {
        let (parent, name) =
            field.type_name().rsplit_once('.').unwrap_or_else(|| ("", field.type_name()));
        let position = *self.positions.get(name).filter(|_| self.name.ends_with(parent))?;
        let is_map =
            is_map_entry(self.unwritten.get(&position)?) && field.label() == Label::Repeated;
        (is_map || field.r#type() == Type::Group).then_some(position)
    }
}

pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|it| it.map_entry())
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => format!("{:?}", field.r#type()).to_lowercase(),
        name => name.to_owned(),
    }
}

/// The options that are set, as `name = value`.
fn options(options: &Option<impl ReflectMessage>) -> Vec<String> {
    let Some(options) = options.as_ref().map(|it| it.transcode_to_dynamic()) else {
        return Vec::new();
    };
    let lists = options.fields().filter_map(|(_, value)| value.as_list());
    let uninterpreted = lists.flatten().filter_map(|it| it.as_message()?.transcode_to().ok());

    let standard = options.fields().filter_map(|(field, value)| {
        let value = match value {
            Value::Bool(it) => it.to_string(),
            Value::String(it) => quoted(it),
            Value::EnumNumber(it) => field.kind().as_enum()?.get_value(*it)?.name().to_owned(),
            _ => return None,
        };
        Some(format!("{} = {value}", field.name()))
    });
    standard.chain(uninterpreted.map(|it| spelled(&it))).collect()
}

fn brackets(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn lower_camel(name: &str) -> String {
    let letters = name.chars().zip(" ".chars().chain(name.chars())).filter(|it| it.0 != '_');
    letters.map(|(it, before)| if before == '_' { it.to_ascii_uppercase() } else { it }).collect()
}
