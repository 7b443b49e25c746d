//! Transactions. Their batches are staged on the brokers of their partitions, and copied into the
//! queues at the commit. A queue therefore has no markers and no aborted records.
//!
//! One broker, the coordinator, decides each transaction (`coordinator::transactions`). Proxies do
//! all other work:
//!
//! 1. `requests` passes a producer's partitions, offsets and decision to the coordinator.
//! 2. `staging` stores each batch as pieces in a compacted topic of the partition's broker group.
//!    The proxy keeps a receipt with their count, which `receipts` repeats to the coordinator.
//!    `protocol::kafka::staging` describes the pieces, and `migration` those of level 1.
//! 3. `completion` leases a decided transaction. Before a commit, `verification` compares each
//!    partition with the receipts.
//! 4. `closing` has each broker copy the batches into its queue, or discard them. `completion` then
//!    commits the offsets, and reports to the coordinator.
//!
//! # States
//!
//! | state of an id | it begins with | next state |
//! | --- | --- | --- |
//! | `Empty` | InitProducerId | `Ongoing` |
//! | `Ongoing` | AddPartitionsToTxn or AddOffsetsToTxn | `PrepareCommit`, `PrepareAbort` |
//! | `PrepareCommit` | EndTxn | `CompleteCommit`, `PrepareAbort` |
//! | `PrepareAbort` | EndTxn, or a forced abort | `CompleteAbort` |
//! | `CompleteCommit`, `CompleteAbort` | a proxy's report | `Ongoing`, `Empty` |
//!
//! A timeout, a new producer with the same id, an operator, or lost writes force an abort, which
//! also fences the producer's epoch. A commit becomes an abort only if a partition lacks batches
//! and no partition has begun to copy.
//!
//! In one partition, the producer's state (`kafka_core::producers::Staging`) is first open, then
//! closed with a cursor that counts the copied pieces, and at last without pieces.
//!
//! # Invariant
//!
//! A record enters its queue only after the commit is durable at the coordinator, and at most once.
//! Each append of records also advances the cursor, on the condition that the producer's state has
//! not changed since it was read. Offsets are committed only after all records are in their queues.
//!
//! The partitions are not copied at the same moment, so a reader can see a part of a commit before
//! the rest.
//!
//! # After a crash
//!
//! - **A proxy** loses only its leases and receipts. An ongoing transaction continues through any
//!   proxy. A decided one is leased again when its client repeats the request, or by the sweep of
//!   any proxy, and continues at the cursors.
//! - **The coordinator's broker** or its successor reads all ids from its log. An ongoing
//!   transaction gets its full timeout again, and a decided one can be leased at once. For two
//!   seconds, no transaction grows or ends at its producer's request, so that receipts can reveal
//!   lost changes.
//! - **A partition's broker** or its successor has the pieces and the cursor in its log. A decided
//!   transaction stays decided, and is tried again until the group responds.
//!
//! An unclean failover or a restore can lose confirmed writes. The transaction is then aborted if
//! that is still possible. Otherwise it is completed without its offsets. In both cases, the
//! coordinator records the loss for operators. `orphans` ends the staged batches whose transaction
//! is no longer open.

mod client;
mod closing;
mod completion;
mod listings;
mod migration;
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
