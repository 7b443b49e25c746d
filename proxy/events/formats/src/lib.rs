#![doc = include_str!("../README.md")]

mod avro;
mod format;
mod index;
mod input;
mod output;
mod protobuf;

pub use format::{Decoder, FILES_MAX, Format, FormatKind, SCHEMA_BYTES_MAX};
pub use index::{Decoded, Formats, TopicFormats};
pub use input::Framing;
pub use protobuf::compile::{compile_proto, proto_imports, read_descriptor_set};
