//! The store on real files.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod allocation;
mod append_and_read;
mod batch_entries;
mod batch_search;
mod common;
mod crash;
mod damage;
mod golden;
mod keeping;
mod kept;
mod lagging;
mod light;
mod opened_batches;
mod replica;
mod tiering;
