#![doc = include_str!("../README.md")]

pub mod admin;
pub mod broker_clocks;
pub mod broker_requests;
pub mod clients;
mod codec;
pub mod config;
mod connectors;
mod console;
mod console_links;
pub mod grpc;
pub mod half_messages;
mod http;
mod http2;
mod kafka_host;
mod known_groups;
pub mod listener;
pub mod lite;
pub mod local;
mod members;
pub mod message;
pub mod metrics;
pub mod popped;
pub mod process;
pub mod proxy;
mod reading;
pub mod receipts;
pub mod receives;
pub mod relay;
pub mod renewal;
mod reports;
mod services;

pub use http::Routes;
pub use rules::make_key as make_event_key;

/// The generated server of the gRPC service for operators.
pub mod service {
    #![allow(
        clippy::all,
        clippy::too_many_lines,
        unreachable_pub,
        missing_debug_implementations,
        clippy::allow_attributes_without_reason,
        rustdoc::all,
        reason = "the code is generated"
    )]

    include!(concat!(env!("OUT_DIR"), "/apache.rocketmq.v2.rs"));
}
