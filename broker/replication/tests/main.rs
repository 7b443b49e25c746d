//! Replication over sockets, and in a simulation.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod copying;
mod simulation;
