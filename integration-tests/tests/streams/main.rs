//! Tests of events, flows, mirrors, archives, SQL and the catalogue, with real processes.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test may panic and print, in its helpers too"
)]

mod archives;
mod bindings;
mod catalog;
mod delivery;
mod earlier_release;
mod events;
mod flows;
mod message_commands;
mod mirrors;
mod ordering;
mod schemas_in_transit;
mod serializers;
mod sql;
mod static_topics;
mod waiting_work;
