#![doc = include_str!("../README.md")]

pub mod copy;
mod definition;
pub mod retention;
mod search;
#[cfg(test)]
mod tests;

pub use definition::{Archive, CompiledArchive, DAYS_MAX, Storage};
pub use search::Search;

pub const HOUR_MS: i64 = 3_600_000;
