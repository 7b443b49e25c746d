//! Removes or refuses the parts of a Protobuf file on which the compiler panics or works without a limit.

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

/// Limit (Formats): Full name of a Protobuf type.
const NAME_BYTES_MAX: usize = 512;

/// Applies [`keep_built_in`] to the options of a descriptor. Each kind of descriptor has its own type of options.
macro_rules! simplify_options {
    ($descriptor:expr) => {
        if let Some(options) = &mut $descriptor.options {
            keep_built_in(&mut options.uninterpreted_option);
        }
    };
}

/// Removes the custom options, which do not affect the encoding, and checks the lengths of names.
pub(super) fn simplify(file: &mut FileDescriptorProto) -> Result<(), String> {
    check_name("", file.name())?;
    check_syntax(file.name(), file.syntax.as_deref())?;
    let scope = check_name("", file.package())?;
    simplify_options!(file);
    for service in &mut file.service {
        check_name(&scope, service.name())?;
        simplify_options!(service);
        for method in &mut service.method {
            simplify_options!(method);
        }
    }
    simplify_fields(&mut file.extension);
    simplify_types(&mut file.message_type, &mut file.enum_type, &scope)
}

pub(super) fn check_syntax(name: &str, syntax: Option<&str>) -> Result<(), String> {
    let found = match syntax {
        None | Some("proto2" | "proto3") => return Ok(()),
        Some("editions") => "uses Protobuf editions, which are not supported".to_owned(),
        Some(other) => format!("has the syntax `{other:.40}`"),
    };
    Err(format!("the file `{name:.200}` {found}; use proto2 or proto3"))
}

/// The parser and the decoder of descriptors limit the depth of nested messages.
fn simplify_types(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    scope: &str,
) -> Result<(), String> {
    for enumeration in enums {
        check_name(scope, enumeration.name())?;
        enumeration.reserved_range.clear();
        simplify_options!(enumeration);
        for value in &mut enumeration.value {
            simplify_options!(value);
        }
    }
    for message in messages {
        let name = check_name(scope, message.name())?;
        if name.starts_with("google.protobuf.") && name.ends_with("Options") {
            return Err(format!(
                "the message `{name}` is built in; import google/protobuf/descriptor.proto instead"
            ));
        }
        // The compiler would collect an error for each pair of a field and a range.
        message.reserved_range.clear();
        simplify_options!(message);
        simplify_fields(&mut message.field);
        simplify_fields(&mut message.extension);
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        message.extension_range.iter_mut().for_each(|range| range.options = None);
        simplify_types(&mut message.nested_type, &mut message.enum_type, &name)?;
    }
    Ok(())
}

fn simplify_fields(fields: &mut [FieldDescriptorProto]) {
    for field in fields {
        simplify_options!(field);
        // The compiler panics on some escape sequences, and the default of an absent field is never written.
        if field.r#type() == Type::Bytes {
            field.default_value = None;
        }
    }
}

/// Keeps options such as `packed = true`, which have a plain name and a plain value.
fn keep_built_in(options: &mut Vec<UninterpretedOption>) {
    options.retain(|option| {
        matches!(&option.name[..], [name] if !name.is_extension) && option.aggregate_value.is_none()
    });
}

/// Returns the full name.
fn check_name(scope: &str, name: &str) -> Result<String, String> {
    let full = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
    if full.len() > NAME_BYTES_MAX {
        return Err(format!(
            "the full name of `{name:.40}` is longer than the limit of {NAME_BYTES_MAX} bytes"
        ));
    }
    Ok(full)
}
