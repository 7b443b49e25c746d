#![doc = include_str!("../README.md")]

pub mod admin;
mod backup;
pub mod dead_letters;
mod expiry;
pub mod figures;
pub mod history;
mod kafka_groups;
mod known_groups;
mod level;
pub mod migration;
pub mod monitoring;
pub mod process;
mod quotas;
mod readers;
pub mod records;
pub mod replica;
pub mod requests;
mod restore;
pub mod scaling;
mod sessions;
#[cfg(test)]
#[expect(dead_code, reason = "only the tests of broker-core use some helpers")]
#[path = "../core/src/testing.rs"]
mod testing;
mod visible;
mod work;

pub use broker_state::config;
