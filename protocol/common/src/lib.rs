#![doc = include_str!("../README.md")]

pub mod compression;
pub mod grpc;
pub mod mac;
pub mod name;
pub mod properties;
pub mod text;
