//! The figures of topics and groups: lists for whole clusters, details, and the cause of a lag.

pub(crate) mod cache;
mod cause;
mod details;
mod fill;
mod find;
mod group;
pub(crate) mod kafka;
mod merge;
mod refresh;
mod rows;
mod stock;
pub(crate) mod table;
mod topic;
pub(crate) mod volume;

pub use details::*;
pub use find::{Effort, MessageMatches};
pub use group::InFlight;
pub use merge::is_system_topic;
pub use rows::*;
pub use topic::LiteTopics;
pub use volume::BUCKETS;
