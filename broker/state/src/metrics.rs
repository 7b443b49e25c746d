//! The names of the metrics, and the counters that topics and tiered storage hold for them.

pub mod fetched;
pub mod names;
pub mod tiered;
pub mod traffic;
