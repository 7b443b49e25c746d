//! Patterns, expressions and schemas, compared with their specifications and with each other.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod agreement;
mod cesql;
mod docs;
mod event_ruler;
mod schema_patterns;
mod schemas;
