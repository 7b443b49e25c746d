//! The HTTP API of real processes. The client checks every answer against the OpenAPI document.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod client;
mod diagnoses;
mod document;
mod figures;
mod history;
mod messages;
mod servers;
mod table;
