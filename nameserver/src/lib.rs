#![doc = include_str!("../README.md")]

mod access;
pub mod config;
mod dispatch;
mod handle;
mod kv;
pub mod metrics;
mod notify;
pub mod routes;
mod server;

pub use server::{Running, start};
