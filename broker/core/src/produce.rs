//! The send path: turns a SEND request into a record of the log.

mod batch;
mod checks;
mod copy;
pub mod destination;
pub mod group;
pub mod properties;
pub mod read_key;
pub mod reply;
pub mod rounds;
pub mod send;
mod unique_keys;
