//! The commit log: its files, appends, flushing, and the operations that replication needs.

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
