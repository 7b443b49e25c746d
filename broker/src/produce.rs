//! The send path: turns a SEND request into a record of the log.

pub mod destination;
pub mod properties;
pub mod reply;
pub mod rounds;
pub mod send;
