//! The messages of the gRPC protocol (`apache.rocketmq.v2`), compiled from `proto/`.

#![allow(
    clippy::all,
    unreachable_pub,
    missing_debug_implementations,
    clippy::allow_attributes_without_reason,
    rustdoc::all,
    reason = "the code is generated"
)]

include!(concat!(env!("OUT_DIR"), "/apache.rocketmq.v2.rs"));

/// FerroMQ's header that names a `ReceiveMessage` call. A `Heartbeat` with the same value makes that call respond at
/// once. A proxy that supports this repeats the header in its response to the heartbeat.
pub const RECEIVE_ID_HEADER: &str = "x-ferromq-receive-id";

/// The descriptors of all three files, as reflection serves them.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
