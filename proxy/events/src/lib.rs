#![doc = include_str!("../README.md")]

pub mod address;
pub mod cesql;
pub mod delivery;
pub mod encoding;
pub mod event;
pub mod expression;
pub mod failure;
pub mod filter;
mod hash;
pub mod matcher;
pub mod path;
pub mod pattern;
pub mod regexes;
pub mod review;
pub mod rule;
pub mod schedule;
pub mod schema;
pub mod sql;
pub mod standby;
pub mod time_format;
pub mod transform;
pub mod unknown;
mod view;
pub mod webhook;
