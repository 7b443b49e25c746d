#![doc = include_str!("../README.md")]

mod access;
pub mod acknowledged;
mod changes;
pub mod config;
mod directory;
mod duplicates;
pub mod election;
pub mod groups;
mod journal;
pub mod liveness;
pub mod metrics;
mod migration;
mod raft;
pub mod recovery;
mod requests;
mod server;
mod waits;

pub use server::{Running, start};
