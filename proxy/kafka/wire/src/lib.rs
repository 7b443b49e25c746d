//! The parts of Kafka's protocol that the server and the connector share. This crate does no I/O.

mod reader;
pub mod sasl;

pub use protocol::kafka::error::{Error, Result};
pub use protocol::varint::put as put_unsigned;
pub use reader::Reader;
