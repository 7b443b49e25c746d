//! Apache Kafka as a source and as a target.

mod batch;
mod cluster;
mod codec;
mod connection;
mod error;
mod events;
mod fetcher;
pub mod fuzz;
mod offsets;
mod partition;
mod partitioner;
mod position;
mod producer;
mod registry;
mod responses;
mod sasl;
mod serdes;
mod sink;
mod source;
mod start;
mod topics;
mod wire;

pub use sink::TARGET;
pub use source::SOURCE;
