#![doc = include_str!("../README.md")]

pub mod address;
pub mod cesql;
pub mod delivery;
pub mod encoding;
pub mod event;
pub mod expression;
pub mod filter;
mod hash;
pub mod matcher;
pub mod path;
pub mod pattern;
pub mod review;
pub mod rule;
pub mod schedule;
pub mod schema;
pub mod secrets;
pub mod sql;
pub mod standby;
pub mod transform;
pub mod unknown;
mod view;
pub mod webhook;

pub use sql_functions::{failure, regexes, time_format};
