//! The JSON bodies of requests and answers, and the `config/*.json` files, as plain structs.
//!
//! They carry Java's names. Their fields stand in the order stock writes them, which is the
//! alphabet's; a field that is absent takes Java's default. Java maps and sets come in hash order,
//! ours are sorted. Where Java takes the present for a default (`DataVersion.timestamp`,
//! `SubscriptionData.subVersion`), ours is 0.

mod admin;
mod assignment;
pub mod backup;
pub mod catalog;
mod client;
mod config_file;
mod connection;
mod controller;
mod dead_letter;
mod delivery;
mod figures;
mod group;
mod heartbeat;
mod held;
pub mod history;
pub mod known_groups;
mod lite;
mod lock;
mod mapping;
pub mod mirrors;
mod offset;
mod pop;
mod pop_state;
mod queue;
mod register;
mod route;
pub mod scaling;
mod stats;
mod timer;
mod topic;
mod transaction;
mod version;

pub use admin::*;
pub use assignment::*;
pub use client::*;
pub use config_file::*;
pub use connection::*;
pub use controller::*;
pub use dead_letter::*;
pub use delivery::*;
pub use figures::*;
pub use group::*;
pub use heartbeat::*;
pub use held::*;
pub use lite::*;
pub use lock::*;
pub use mapping::*;
pub use offset::*;
pub use pop::*;
pub use pop_state::*;
pub use queue::*;
pub use register::*;
pub use route::*;
pub use stats::*;
pub use timer::*;
pub use topic::*;
pub use transaction::*;
pub use version::*;

#[cfg(test)]
mod tests;
