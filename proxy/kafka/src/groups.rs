//! Consumer groups. One broker coordinates their members, and the broker of each queue stores its committed offset.

mod client;
mod listings;
mod members;
mod offsets;
mod queues;

pub(crate) use listings::{delete, describe, list};
pub(crate) use members::{heartbeat, join, leave, sync};
pub(crate) use offsets::{commit_offsets, delete_offsets, fetch_offsets};
