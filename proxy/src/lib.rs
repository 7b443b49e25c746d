#![doc = include_str!("../README.md")]

mod admin;
pub mod broker_listener;
mod client_metrics;
mod cluster_servers;
pub mod config;
mod connectors;
mod console;
mod console_links;
mod health;
mod http;
mod kafka_host;
mod known_groups;
mod listener;
pub mod local;
pub mod metrics;
pub mod process;
mod proxy;
mod quotas;
mod reports;
mod schemas;
mod services;

pub use definitions::make_key as make_event_key;
pub use http::Routes;

/// The generated servers of the gRPC services for operators and for health checks.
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
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}
