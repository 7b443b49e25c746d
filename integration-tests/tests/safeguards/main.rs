//! Ordinary commands and requests do not lose, hide or garble data without saying so.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod compacted;
mod order_keys;
mod output;
mod plans;
mod queues;
mod recall;
mod records;
mod retention;
mod rules;
mod server;
mod transactions;
