//! Removes the parts of a Protobuf file that the compiler processes by recursion without a limit.

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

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
    simplify_options!(file);
    for service in &mut file.service {
        simplify_options!(service);
        for method in &mut service.method {
            simplify_options!(method);
        }
    }
    simplify_fields(&mut file.extension);
    let scope_bytes = check_name(0, file.package())?;
    simplify_types(&mut file.message_type, &mut file.enum_type, scope_bytes)
}

/// The parser and the decoder of descriptors limit the depth of nested messages.
fn simplify_types(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    scope_bytes: usize,
) -> Result<(), String> {
    for enumeration in enums {
        check_name(scope_bytes, enumeration.name())?;
        simplify_options!(enumeration);
        for value in &mut enumeration.value {
            simplify_options!(value);
        }
    }
    for message in messages {
        let name_bytes = check_name(scope_bytes, message.name())?;
        simplify_options!(message);
        simplify_fields(&mut message.field);
        simplify_fields(&mut message.extension);
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        message.extension_range.iter_mut().for_each(|range| range.options = None);
        simplify_types(&mut message.nested_type, &mut message.enum_type, name_bytes)?;
    }
    Ok(())
}

fn simplify_fields(fields: &mut [FieldDescriptorProto]) {
    for field in fields {
        simplify_options!(field);
    }
}

/// Keeps options such as `packed = true`, which have a plain name and a plain value.
fn keep_built_in(options: &mut Vec<UninterpretedOption>) {
    options.retain(|option| {
        matches!(&option.name[..], [name] if !name.is_extension) && option.aggregate_value.is_none()
    });
}

/// Returns the length of the full name with a final dot.
fn check_name(scope_bytes: usize, name: &str) -> Result<usize, String> {
    if scope_bytes + name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "the full name of `{name:.40}` is longer than the limit of {NAME_BYTES_MAX} bytes"
        ));
    }
    Ok(scope_bytes + name.len() + 1)
}
