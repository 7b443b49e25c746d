//! The send path: turns a SEND request into a record of the log.

mod batch;
pub mod batches;
mod checks;
mod copy;
mod counters;
pub mod destination;
pub mod group;
mod message;
pub mod properties;
pub mod read_key;
pub mod reply;
mod response;
pub mod rounds;
pub mod send;
pub mod staging;
mod unique_keys;
