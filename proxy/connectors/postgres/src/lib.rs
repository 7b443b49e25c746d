//! Change data capture from PostgreSQL, and PostgreSQL as a target.

mod client;
mod endpoint;
mod login;
mod source;
mod sql;
mod target;
mod types;

pub use source::{SOURCE, fuzz};
pub use target::TARGET;
