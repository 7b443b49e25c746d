#![doc = include_str!("../README.md")]

pub mod consumer;
mod group;
mod messages;
mod notes;
#[cfg(test)]
mod tests;

pub use group::Group;
pub use messages::*;
pub use notes::Notes;
