//! Kafka's settings of a topic, as its record and its attributes give them.

use std::collections::BTreeMap;

use protocol::attributes::{COMPACTION_LAG_MS, COMPACTION_RETENTION_MS, RETENTION_UNLIMITED};
use protocol::body::TopicConfig;

pub type Settings = BTreeMap<String, String>;

pub const POLICY: &str = "cleanup.policy";
pub const RETENTION: &str = "retention.ms";
pub const LAG: &str = "min.compaction.lag.ms";
pub const HOUR_MS: i64 = 3_600_000;
/// A retention of ten years counts as unlimited.
const UNLIMITED_MS: i64 = 10 * 365 * 24 * HOUR_MS;

/// The settings that were given for a topic. Its attributes have precedence, because other tools can change them.
pub fn given(recorded: &Settings, config: &TopicConfig) -> Settings {
    let mut settings = recorded.clone();
    let attributes = &config.attributes;

    if attributes.contains_key(COMPACTION_RETENTION_MS)
        && !(has_policy(&settings, "compact") && has_policy(&settings, "delete"))
    {
        settings.insert(POLICY.to_owned(), "compact,delete".to_owned());
    } else if config.is_compacted() {
        settings.entry(POLICY.to_owned()).or_insert_with(|| "compact".to_owned());
    } else if attributes.contains_key(RETENTION_UNLIMITED) && !is_unlimited(&settings) {
        settings.insert(RETENTION.to_owned(), "-1".to_owned());
    } else if !attributes.contains_key(RETENTION_UNLIMITED) && is_unlimited(&settings) {
        settings.remove(RETENTION);
    }

    for (key, attribute) in [(LAG, COMPACTION_LAG_MS), (RETENTION, COMPACTION_RETENTION_MS)] {
        settings.extend(attributes.get(attribute).map(|value| (key.to_owned(), value.clone())));
    }
    settings
}

pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

pub fn has_policy(settings: &Settings, policy: &str) -> bool {
    items(settings.get(POLICY).map_or("delete", String::as_str)).any(|item| item == policy)
}

pub fn retention_ms(settings: &Settings) -> Option<i64> {
    settings.get(RETENTION)?.parse().ok()
}

pub fn is_unlimited(settings: &Settings) -> bool {
    retention_ms(settings).is_some_and(|ms| !(0..UNLIMITED_MS).contains(&ms))
}
