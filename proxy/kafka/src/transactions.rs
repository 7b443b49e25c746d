//! Transactions. Their batches are staged on the brokers of their partitions, and copied into the queues at the commit.

mod client;
mod closing;
mod completion;
mod listings;
mod orphans;
mod receipts;
mod requests;
mod staging;
mod verification;

use std::sync::Arc;

use crate::server::Server;
pub(crate) use listings::{describe, describe_producers, list, unsettled};
pub(crate) use requests::{add_offsets, add_partitions, commit_offsets, end, init_producer};
pub(crate) use staging::stage;

/// Does the background work. It never returns.
pub(crate) async fn run(server: &Arc<Server>) {
    tokio::join!(
        Box::pin(completion::sweep(server.clone())),
        Box::pin(receipts::repeat(server)),
        Box::pin(orphans::sweep(server))
    );
}
