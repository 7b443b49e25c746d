//! SQL queries over the rows of a window, on SQLite.
//!
//! A [`Query`] is a checked `SELECT` over the table `events`, which threads can share. A [`Database`] runs it
//! on the rows of one window at a time, within [`Limits`]. The database is in memory and never opens a file.

pub mod arithmetic;
mod budget;
pub mod comparisons;
mod database;
pub mod engine;
mod error;
mod exact;
mod functions;
pub mod grouping;
mod groups;
mod operand;
mod operators;
mod query;
pub mod ranking;
mod ranks;
mod rows;
pub mod scalar;
mod search;
mod selects;
mod shared;
pub mod spill;
mod sum;
pub mod tokens;
pub mod value;

pub use budget::Limits;
pub use database::Database;
pub use error::{Error, ErrorKind};
pub use query::{COLUMNS_MAX, Query, SELECT_BYTES_MAX};
