//! Apache Kafka as a source and as a target.

mod cluster;
mod connection;
mod error;
mod events;
mod fetcher;
pub mod fuzz;
mod offsets;
mod partition;
mod position;
mod producer;
mod registry;
mod responses;
mod serdes;
mod sink;
mod source;
mod start;
mod topics;

pub use sink::TARGET;
pub use source::SOURCE;
