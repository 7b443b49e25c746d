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

/// The features that store state on broker groups. Mirrors move first, because flows and rules may still need their
/// copies. Archives follow flows, which can publish to a bus until they have left.
pub const OWNERS: ::admin::scaling::owner::Owners =
    &[&mirror_api::Retirement, &flow_api::Retirement, &rules::Retirement, &kafka::Retirement];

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
