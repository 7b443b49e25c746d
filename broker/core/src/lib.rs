#![doc = include_str!("../README.md")]

// `testing.rs` uses the same paths here as in the crate `broker`.
#[cfg(test)]
extern crate self as broker_core;

pub mod access;
pub mod answer;
pub mod broker;
pub mod capacity;
pub mod commit;
pub mod compaction;
pub mod consume;
pub mod dedup;
pub mod delay;
pub mod deleted_unread;
pub mod deletions;
pub mod delivery_log;
pub mod discovery;
pub mod forward;
pub mod group_protocol;
pub mod group_usage;
pub mod held;
pub mod lite;
mod log_scan;
pub mod moved;
pub mod per_thread;
pub mod placement;
pub mod pop;
pub mod produce;
pub mod producers;
pub mod readers;
pub mod request;
pub mod session;
#[cfg(test)]
mod testing;
pub mod threads;
pub mod traces;
pub mod transaction;
