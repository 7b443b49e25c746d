//! The keys of cold data flow control.

use super::error::ConfigError;
use super::reader::Reader;

/// How fast groups may read old messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdLimits {
    pub enabled: bool,
    /// So much of the end of the log is not cold.
    pub hot_bytes: u64,
    pub thresholds: Thresholds,
}

/// Bytes in five seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Of a group that has none of its own.
    pub group: i64,
    /// Of all groups together.
    pub global: i64,
}

impl ColdLimits {
    /// Takes every number that a stock broker takes.
    pub(super) fn read(read: &Reader<'_>) -> Result<Self, ConfigError> {
        let number = |key| read.number(key, i64::MIN, i64::MAX);
        let hot_percent = number("accessMessageInMemoryHotRatio")?.max(0).unsigned_abs();
        Ok(Self {
            enabled: read.flag("coldDataFlowControlEnable")?,
            hot_bytes: (machine::memory_bytes() / 100).saturating_mul(hot_percent),
            thresholds: Thresholds {
                group: number("cgColdReadThreshold")?,
                global: number("globalColdReadThreshold")?,
            },
        })
    }
}
