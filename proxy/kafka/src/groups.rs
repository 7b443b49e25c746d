//! Consumer groups. One broker coordinates their members, and the broker of each queue stores its
//! committed offset.

pub(crate) mod client;
pub(crate) mod commits;
pub(crate) mod descriptions;
pub(crate) mod heartbeats;
pub(crate) mod listings;
pub(crate) mod members;
pub(crate) mod offsets;
pub(crate) mod queues;
mod subscriptions;
mod withholding;

pub(crate) use listings::{delete, list};
pub(crate) use members::{heartbeat, join, leave, sync};
pub(crate) use offsets::{commit_offsets, delete_offsets, fetch_offsets};
