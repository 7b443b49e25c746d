//! The values of a share group's settings, and their cache.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::attributes::number;
use protocol::body::SubscriptionGroupConfig;
use protocol::kafka::group_settings::{SHARE_LOCK_MS, SHARE_RENEWAL, SHARE_START, Start};
use remoting::cache::{Cache, Rules};

/// Kafka's defaults of `share.record.lock.duration.ms` and `share.delivery.count.limit`.
pub(crate) const LOCK_MS: i64 = 30_000;
pub(crate) const DELIVERIES: i32 = 5;

const CACHE_RULES: Rules =
    Rules { refresh: Duration::from_secs(2), expire: Duration::from_secs(4), entries_max: 20_000 };

#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// How long a record belongs to the member that has fetched it.
    pub(crate) lock_ms: i64,
    /// A record becomes a dead letter when this many deliveries have failed.
    pub(crate) deliveries_max: i32,
    pub(crate) start: Start,
    /// Whether members may acknowledge with Renew.
    pub(crate) allows_renewal: bool,
}

impl Settings {
    /// `None` stands for a group that does not exist.
    pub(crate) fn new(config: Option<&SubscriptionGroupConfig>) -> Self {
        let none = BTreeMap::new();
        let attributes = config.map_or(&none, |config| &config.attributes);
        let retries = config.map_or(DELIVERIES - 1, |config| config.retry_max_times);

        let start = attributes.get(SHARE_START).and_then(|text| Start::parse(text));
        let renewal = attributes.get(SHARE_RENEWAL);
        Self {
            lock_ms: number(attributes, SHARE_LOCK_MS).unwrap_or(LOCK_MS),
            deliveries_max: retries.saturating_add(1).max(1),
            start: start.unwrap_or_default(),
            allows_renewal: renewal.is_none_or(|flag| flag.eq_ignore_ascii_case("true")),
        }
    }
}

/// The settings of groups, by their stored names.
#[derive(Debug)]
pub(crate) struct SettingsCache(pub(crate) Arc<Cache<Settings>>);

impl Default for SettingsCache {
    fn default() -> Self {
        Self(Cache::new(CACHE_RULES))
    }
}
