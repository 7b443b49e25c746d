//! The server of Apache Kafka's protocol. A record is an ordinary message, and a partition is a queue.
//!
//! All durable state is stored in brokers, so any proxy answers any request.

mod administration;
mod apis;
mod configs;
mod connection;
mod context;
mod error;
mod fetch;
pub mod fuzz;
mod groups;
mod list_offsets;
mod metadata;
mod metrics;
mod nodes;
mod outages;
mod produce;
mod producers;
mod reads;
mod records;
mod sasl;
mod server;
mod session;
mod settings;
mod topic_changes;
mod topics;

pub use connection::{Peer, recognize, serve};
pub use metrics::METRICS;
pub use server::{Config, Host, Server};
