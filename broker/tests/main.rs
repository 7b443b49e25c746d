//! A broker in this process, used through its sockets.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod cold_reads;
mod consumer;
mod every_request;
mod full_disk;
mod kafka_batches;
mod lite;
mod opened_batches;
mod pop;
mod roles;
mod settings;
mod stage;
mod users;
mod whole_batches;
