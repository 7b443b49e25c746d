//! The parts of ShareFetch that run for each record, or that are rules without I/O. The crate
//! `kafka` has the protocol.

pub mod conversion;
pub mod locks;
