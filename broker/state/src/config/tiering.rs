//! Maps stock's tiered storage keys in `broker.conf` to the settings of the store and the object store.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use cloud::{Kind, Location, S3Options};
use store::tier::{Directory, Level, Owner, Remote, Settings, folder_name};
use tracing::warn;

use super::{Config, ConfigError};
use crate::metrics::tiered::{Counts, Measured};

pub(crate) const HOUR_MS: i64 = 3_600_000;

/// Why tiered storage cannot be used as it is configured.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Cloud(#[from] cloud::OpenError),
    #[error("tieredStoreFilePath={path} cannot be used: {error}")]
    Directory { path: String, error: std::io::Error },
}

/// The values of a configuration, where `null` is none.
struct Given<'a>(&'a Config);

impl<'a> Given<'a> {
    fn text(&self, key: &str) -> Option<&'a str> {
        let value = self.0.values.get(key)?.as_str();
        (!value.is_empty() && value != "null").then_some(value)
    }

    /// A key that is of no use without tiered storage.
    fn asking_key(&self) -> Option<&'static str> {
        let keys = [
            ("messageStorePlugIn", "tieredmessagestore"),
            ("tieredBackendServiceProvider", "posixfilesegment"),
            ("tieredBackendServiceProvider", "directory"),
            ("objectStoreEndpoint", ""),
            ("objectStoreAccessKey", ""),
        ];
        let asks = |(key, part): &(&str, &str)| {
            self.text(key).is_some_and(|value| value.to_ascii_lowercase().contains(part))
        };
        keys.into_iter().find(asks).map(|(key, _)| key)
    }

    fn read<T: std::str::FromStr>(
        &self,
        key: &str,
        default: T,
        expected: &'static str,
        is_right: impl Fn(&T) -> bool,
    ) -> Result<T, ConfigError> {
        let Some(text) = self.text(key) else { return Ok(default) };
        let value = text.to_ascii_lowercase().parse().ok().filter(is_right);
        value.ok_or_else(|| bad(key, text, expected))
    }

    fn number(&self, key: &str, default: i64) -> Result<i64, ConfigError> {
        self.read(key, default, "expected a whole number, 0 or more", |number| *number >= 0)
    }

    fn flag(&self, key: &str, default: bool) -> Result<bool, ConfigError> {
        self.read(key, default, "expected true or false", |_| true)
    }
}

fn bad(key: &str, value: &str, expected: &'static str) -> ConfigError {
    ConfigError::BadValue { key: key.to_owned(), value: value.to_owned(), expected }
}

/// The object store of a broker, if it has one.
pub fn remote(config: &Config) -> Result<Option<Arc<dyn Remote>>, TieringError> {
    let given = Given(config);
    let path = given.text("tieredStoreFilePath");
    let bucket = given.text("objectStoreBucket");
    let key = "tieredBackendServiceProvider";
    let provider = given.text(key).map(|name| name.rsplit('.').next().unwrap_or(name));
    let kind = match provider.map(str::to_ascii_lowercase).as_deref() {
        Some("directory" | "posixfilesegment") => None,
        Some("s3") => Some(Kind::S3),
        Some("oss") => Some(Kind::Oss),
        Some("cos") => Some(Kind::Cos),
        Some("azure") => Some(Kind::Azure),
        Some("gcs" | "google") => Some(Kind::Google),
        None | Some("memoryfilesegment") => bucket.map(|_| Kind::S3),
        Some(other) => {
            return Err(bad(key, other, "expected directory, s3, oss, cos, azure or gcs").into());
        }
    };
    let cluster = folder_name(&config.cluster);
    let name = folder_name(&config.name);
    if let Some(kind) = kind {
        let text = |key| given.text(key).unwrap_or_default().to_owned();
        let folder = Location {
            kind,
            endpoint: text("objectStoreEndpoint"),
            region: text("objectStoreRegion"),
            bucket: text("objectStoreBucket"),
            prefix: format!("{cluster}/{name}"),
            access_key: text("objectStoreAccessKey"),
            secret_key: text("objectStoreSecretKey"),
            storage_class: text("objectStoreStorageClass"),
            s3: S3Options {
                session_token: text("objectStoreSessionToken"),
                kms_key_id: text("objectStoreKmsKeyId"),
                addressing_style: text("objectStoreAddressingStyle"),
                forbid_overwrite_header: text("objectStoreForbidOverwriteHeader"),
                checksum: text("objectStoreChecksum"),
            },
        };
        return Ok(Some(cloud::open(&folder)?));
    }
    let Some(path) = path else {
        if let Some(key) = given.asking_key() {
            warn!(
                "{key} is set, but tiered storage has no location; set tieredStoreFilePath or objectStoreBucket"
            );
        }
        return Ok(None);
    };
    let folder = Path::new(path).join(cluster).join(name);
    let directory = Directory::make(folder)
        .map_err(|error| TieringError::Directory { path: path.to_owned(), error })?;
    Ok(Some(Arc::new(directory)))
}

/// What the store is told, if closed log files are to be moved.
pub fn settings(
    config: &Config,
    owner: Arc<dyn Owner>,
    counts: Arc<Counts>,
) -> Result<Option<Settings>, TieringError> {
    let Some(remote) = remote(config)? else { return Ok(None) };
    let remote = Arc::new(Measured { remote, counts });
    let given = Given(config);
    let level = match given.text("tieredStorageLevel").unwrap_or("NOT_IN_DISK") {
        "DISABLE" => Level::Disable,
        "NOT_IN_DISK" => Level::NotInDisk,
        "NOT_IN_MEM" => Level::NotInMemory,
        "FORCE" => Level::Force,
        other => {
            let expected = "expected DISABLE, NOT_IN_DISK, NOT_IN_MEM or FORCE";
            return Err(bad("tieredStorageLevel", other, expected).into());
        }
    };
    let share = given.read("readAheadCacheSizeThresholdRate", 1.0, "expected 0 to 1", |share| {
        (0.0..=1.0).contains(share)
    })?;
    let defaults = Settings::new(remote, owner);
    let hours =
        |key, default| Ok::<_, ConfigError>(given.number(key, default)?.saturating_mul(HOUR_MS));
    let reserved_ms = hours("tieredStoreFileReservedTime", 72)?;
    if reserved_ms <= (config.reserved_hours as i64).saturating_mul(HOUR_MS) {
        warn!(
            "tieredStoreFileReservedTime is not longer than fileReservedTime, so messages do not stay in the \
             object store any longer than on the local disk"
        );
    }
    let read_ahead = given.flag("readAheadCacheEnable", true)?;
    let ahead_bytes = given.number("readAheadMessageSizeThreshold", 16 << 20)?.cast_unsigned();
    let speed = given.number("tieredStoreMaxBytesPerSecond", 0)?.cast_unsigned();
    Ok(Some(Settings {
        level,
        reserved_ms,
        delete: given.flag("tieredStoreDeleteFileEnable", true)?,
        delete_interval_ms: given.number("tieredStoreDeleteFileInterval", HOUR_MS)?,
        roll_after_ms: hours("commitLogRollingInterval", 24)?,
        roll_bytes_min: given.number("commitLogRollingMinimumSize", 16 << 20)?.cast_unsigned(),
        reads_ahead: read_ahead,
        read_ahead_bytes_max: if read_ahead { ahead_bytes.max(64 << 10) } else { 256 << 10 },
        cache_bytes: ((defaults.cache_bytes as f64 * share) as u64).max(16 << 20),
        cache_expiry_ms: given.number("readAheadCacheExpireDuration", 15_000)?,
        upload_bytes_per_second: (speed > 0).then_some(speed),
        read_back: given.flag("tieredStoreReadBack", true)?,
        drop_when_full: given.flag("tieredStoreDropWhenFull", false)?,
        ..defaults
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_needs_an_object_store_is_named() {
        for (key, value, asks) in [
            ("messageStorePlugIn", "org.apache.rocketmq.tieredstore.TieredMessageStore", true),
            ("tieredBackendServiceProvider", "a.PosixFileSegment", true),
            ("tieredBackendServiceProvider", "a.MemoryFileSegment", false),
            ("objectStoreEndpoint", "http://127.0.0.1:1", true),
            ("objectStoreEndpoint", "", false),
        ] {
            let config = Config::new([(key.to_owned(), value.to_owned())]).unwrap();
            assert_eq!(Given(&config).asking_key(), asks.then_some(key), "{key}={value}");
        }
    }
}
