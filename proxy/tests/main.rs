//! A proxy in this process, used through its sockets.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

#[macro_use]
mod common;

mod access;
mod append;
mod balancers;
mod brokers;
mod client_metrics;
mod custom_sink;
mod framing;
mod health;
mod lite;
mod namespaces;
mod receipts;
mod rpcs;
mod transactions;
