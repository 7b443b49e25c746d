//! Runs flows against real brokers in this process.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod cluster;
mod deletions;
mod failures;
mod fakes;
mod outside_sources;
mod outside_targets;
mod proxy;
mod records;
mod sources;
mod stateful;
mod takeover;
mod watermark;
