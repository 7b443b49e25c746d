//! The commit log: its files, appends, flushing, and the operations that replication needs.
//!
//! # Writing
//!
//! 1. `Store::push` encodes a record into a connection's batch, without a lock. Queue offset, log
//!    position and store time stay blank.
//! 2. `Store::append` takes the log's lock, fills in these fields, writes the batch with one
//!    `pwrite`, and updates the queues and the key buffer. For a group commit, `Store::join` first
//!    combines several batches into one.
//! 3. `Store::durable` resolves when the flusher thread has synced past a position. On a fast disk,
//!    `Store::append_alone` syncs on the calling thread.
//!
//! # Invariants
//!
//! - A batch is contiguous and in one file. If the write fails, none of it is stored. A power loss
//!   may keep the first part of a batch that was not yet durable. A kill during the write may do
//!   the same, unless `Batch::make_atomic` was called.
//! - The messages that `Batch::make_group` combines are whole or absent in every case, and become
//!   visible together.
//! - Nothing is flushed under the log's lock. A new log file becomes durable with its first flush.
//!   After a failed sync, the store writes nothing more.
//! - A Kafka batch is one record with one queue entry, whatever its number of messages.
//!   `Store::push` accepts it from cluster level 2 on, with a body of up to 8 MiB if that fits into
//!   a log file.
//! - `append` fails while the disk of the log or of the derived files is full, or after checkpoints
//!   have failed for a long time. `append_own`, for the broker's internal state, continues in the
//!   preallocated part of the log file, and in further space if `free_bytes_min` remain.

pub(crate) mod append;
pub(crate) mod batch;
mod confirm;
pub(crate) mod confirmed;
pub(crate) mod durable;
pub(crate) mod end;
pub(crate) mod epochs;
pub(crate) mod file_size;
pub(crate) mod flush;
mod flush_yield;
pub(crate) mod group;
mod group_commit;
pub(crate) mod receiver;
pub(crate) mod repairs;
pub(crate) mod replication;
pub(crate) mod segment;
pub(crate) mod truncation;
pub(crate) mod wakers;
