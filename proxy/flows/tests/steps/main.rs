//! Flows without a server: definitions, steps, targets, and the examples of the manual.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod agreement;
mod definitions;
mod deletions;
mod enrichment;
mod examples;
mod expressions;
mod functions;
mod join_sides;
mod joins;
mod keys;
mod mistakes;
mod stateful;
mod stateless;
mod support;
mod targets;
mod windows;
