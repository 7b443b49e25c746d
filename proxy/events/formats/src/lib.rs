#![doc = include_str!("../README.md")]

mod avro;
mod codec;
pub mod connect;
mod format;
mod input;
mod json_schema;
mod output;
mod protobuf;

pub use avro::one_reading;
pub use codec::Codec;
pub use format::{Decoder, FILES_MAX, Format, FormatKind, SCHEMA_BYTES_MAX};
pub use input::{Framing, split_prefix};
pub use protobuf::compile::{compile_proto, proto_imports, read_descriptor_set};
pub use protobuf::encode::MessageEncoder;
