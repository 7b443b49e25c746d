#![doc = include_str!("../README.md")]

pub mod broadcast;
pub mod broker_clocks;
pub mod broker_requests;
pub mod clients;
pub mod codec;
pub mod config;
pub mod connection;
pub mod gateway;
pub mod grpc;
pub mod half_messages;
pub mod http2;
pub mod lite;
pub mod members;
pub mod message;
pub mod popped;
pub mod reading;
pub mod receipts;
pub mod receives;
pub mod relay;
pub mod renewal;
pub mod request_times;
pub mod schemas;

pub use config::Config;
pub use gateway::Gateway;
