//! Tests of windows, `dedupe` and `state` through the public interface.

#![allow(clippy::unwrap_used, reason = "a failed assumption should fail the test")]

mod agreement;
mod common;
mod plain;
mod records;
mod state;
mod windows;
