//! The settings for the store.

use std::path::PathBuf;
use std::time::Duration;

use remoting::clock;
use store::{Flush, Retention};

use super::Config;
use super::durability::FlushMode;

/// A record of the broker's own may have this many bytes, however small messages have to be.
const OWN_RECORD_BYTES_MAX: usize = 4 << 20;
const READER_IDLE_TIMEOUT_MS: i64 = 14 * 24 * 3_600_000;
/// With this much free space, the default of `diskSpaceWarningLevelRatio` refuses no send.
const FREE_BYTES_ENOUGH: u64 = 4 << 30;

impl Config {
    /// How the store of this broker is opened.
    pub fn store_settings(&self) -> store::Config {
        let clock = store::Clock::new(clock::now_ms, || {
            static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
            START.get_or_init(clock::instant).elapsed().as_nanos() as u64
        })
        .with_utc_offset(clock::utc_offset_ms);
        let mut settings = store::Config::new(&self.store_root, clock);
        if let Some(commit_log) = &self.commit_log {
            settings.commit_log = PathBuf::from(commit_log);
        }
        settings.segment_bytes = self.segment_bytes;
        settings.chooses_segment_bytes = !self.is_written("mappedFileSizeCommitLog");
        settings.flush = if self.flush == FlushMode::Sync {
            Flush::Sync
        } else {
            let Flush::Async { bytes, .. } = Flush::ASYNC else {
                unreachable!("it is asynchronous")
            };
            Flush::Async { interval: self.flush_interval, bytes }
        };
        // What a client may send is checked before; what a broker has to remember is not less for that.
        let message_bytes_max = self.message_bytes_max.max(OWN_RECORD_BYTES_MAX);
        settings.message_bytes_max = message_bytes_max + 64 * 1024;
        settings.group_bytes_max = settings.group_bytes_max.max(settings.message_bytes_max * 2);
        settings.delay_levels_ms.clone_from(&self.delay_levels_ms);
        settings.light_queues = self.light_queues;
        settings.check_bodies = self.check_crc_on_recover;
        settings.retention = self.retention();
        settings
    }

    /// The idle time after which a reader is abandoned, or `None` if unread messages expire like all others. That is the
    /// default if the operator has set `retention_ms`, the time for which a topic without a setting can be read.
    pub fn reader_idle_timeout(&self, retention_ms: i64) -> Option<Duration> {
        let is_local_time = retention_ms <= (self.reserved_hours * 3_600_000).cast_signed();
        let key = if is_local_time { "fileReservedTime" } else { "tieredStoreFileReservedTime" };

        let default_ms = if self.is_written(key) { 0 } else { READER_IDLE_TIMEOUT_MS };
        let timeout_ms = self.reader_idle_timeout_ms.unwrap_or(default_ms);
        (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.cast_unsigned()))
    }

    /// How long messages are kept.
    pub fn retention(&self) -> Retention {
        let [clean_ratio, force, full_ratio] =
            self.disk_ratios.map(|percent| f64::from(percent) / 100.0);
        let hours = self.delete_when.split(';').filter_map(|hour| hour.trim().parse().ok());
        Retention {
            reserved_ms: (self.reserved_hours * 3_600_000).cast_signed(),
            hours: hours.filter(|hour| *hour < 24).collect(),
            clean_ratio,
            force_ratio: self.force_cleaning.then_some(force),
            full_ratio,
            free_bytes_enough: if self.is_written("diskSpaceWarningLevelRatio") {
                u64::MAX
            } else {
                FREE_BYTES_ENOUGH
            },
            ..Retention::default()
        }
    }
}
