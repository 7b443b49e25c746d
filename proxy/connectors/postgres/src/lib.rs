//! Change data capture from PostgreSQL, and PostgreSQL as a target.

mod client;
mod definition;
mod endpoint;
mod login;
mod source;
mod sql;
mod tables;
mod target;
mod types;
mod values;

pub use source::{SOURCE, fuzz};
pub use target::TARGET;
