#![doc = include_str!("../README.md")]

pub mod append;

pub use append::Appender;
pub use ferromq_client::{Error, Message};
