//! Monitoring: statistics for tools, metrics, traces and readiness.

pub mod metrics;
pub mod readiness;
