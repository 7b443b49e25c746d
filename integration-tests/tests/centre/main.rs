//! The event centre, with real processes.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]
#![allow(clippy::print_stdout, reason = "benchmarks print their figures")]

mod archives;
mod bindings;
mod catalog;
mod sql;
