//! The codecs, compared with bytes that were recorded from RocketMQ.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod common;
mod golden;
mod grpc;
mod stored_batches;

// A module that the unit tests share finds the reader here.
use protocol::json;
