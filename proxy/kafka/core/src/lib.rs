//! The path of a record through the server of Kafka's protocol: the connection, Produce and Fetch.
//!
//! The default profile optimizes this crate. All other work is in the crate `kafka`, which compiles
//! much faster.

pub mod batches;
pub mod clients;
pub mod connection;
pub mod context;
pub mod detours;
pub mod error;
pub mod fetch;
mod forecast;
mod gaps;
pub mod handlers;
mod input;
pub mod levels;
pub mod login;
mod metrics;
pub mod outages;
pub mod pattern;
mod pipeline;
pub mod produce;
pub mod producers;
pub mod profile;
pub mod reads;
pub mod roster;
pub mod server;
pub mod session;
pub mod share;
mod skips;
pub mod topics;

pub use metrics::METRICS;
