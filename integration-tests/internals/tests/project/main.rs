//! The repository itself: its structure, its manual, its deployment files and its CI.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod architecture;
mod builds;
mod commands;
mod deploy;
mod diagnoses;
mod documents;
mod inventory;
mod limits;
mod manual;
mod modules;
mod notices;
mod routes;
mod shares;
