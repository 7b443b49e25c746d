//! Transactions. Their batches are staged on the brokers of their partitions, and copied into the queues at the commit.

mod client;
mod closing;
mod completion;
mod listings;
mod requests;
mod staging;

pub(crate) use completion::sweep;
pub(crate) use listings::{describe, describe_producers, list, unsettled};
pub(crate) use requests::{add_offsets, add_partitions, commit_offsets, end, init_producer};
pub(crate) use staging::{StagedBatch, stage};
