//! Reads the settings of Kafka topics that earlier releases have stored in a topic's record.
//!
//! They cannot be converted to attributes, because a limit that begins to apply deletes messages.

use protocol::attributes::{MIN_INSYNC_REPLICAS, RETENTION_BYTES};
use protocol::body::TopicConfig;
use protocol::retention::{Retention, Time};

use crate::topics::kafka_settings::{
    HOUR_MS, RETENTION, Settings, given, is_unlimited, retention_ms,
};

/// The limits that an earlier release stored without enforcing them. Each takes effect when a user sets it again.
pub(crate) fn unapplied(recorded: &Settings, config: &TopicConfig) -> Settings {
    let given = given(recorded, config);
    let is_limit = |key: &str, value: i64| match key {
        RETENTION => !config.is_compacted() && !is_unlimited(recorded),
        RETENTION_BYTES => !config.is_compacted() && value >= 0,
        MIN_INSYNC_REPLICAS => value > 1,
        _ => false,
    };

    let mut limits = recorded.clone();
    limits.retain(|key, value| {
        !given.contains_key(key) && value.parse().is_ok_and(|value| is_limit(key, value))
    });
    limits
}

/// The recorded `retention.ms`, if an earlier release has rounded it up to the hours of the topic's `reserve.time`.
pub fn rounded_time_ms(recorded: &Settings, attributes: &Settings) -> Option<i64> {
    let Time::AtLeast(time_ms) = Retention::of(attributes).time else { return None };
    retention_ms(recorded).filter(|ms| (time_ms - HOUR_MS + 1..=time_ms).contains(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Settings {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_limit_that_was_only_stored_does_not_count_as_given() {
        let limits = "retention.ms=5 retention.bytes=6 min.insync.replicas=2";
        let others = "retention.ms=7 retention.bytes=8 min.insync.replicas=1";
        for (recorded, attributes, applied, left) in [
            (limits, "", "", limits),
            (limits, others, others, ""),
            (
                "retention.ms=-1 retention.bytes=-1 min.insync.replicas=1",
                "",
                "retention.bytes=-1",
                "",
            ),
            ("retention.ms=-1", "retention.unlimited=true", "retention.ms=-1", ""),
            ("retention.ms=604799999", "reserve.time=168", "retention.ms=604799999", ""),
            ("retention.ms=5", "reserve.time=168", "", "retention.ms=5"),
            ("cleanup.policy=compact", "", "", ""),
            ("cleanup.policy=delete", "cleanup.policy=COMPACTION", "cleanup.policy=compact", ""),
            ("max.message.bytes=9 segment.ms=1", "", "max.message.bytes=9 segment.ms=1", ""),
            (
                limits,
                "cleanup.policy=COMPACTION",
                "cleanup.policy=compact",
                "min.insync.replicas=2",
            ),
        ] {
            let recorded = pairs(recorded);
            let config = TopicConfig { attributes: pairs(attributes), ..TopicConfig::default() };
            assert_eq!(given(&recorded, &config), pairs(applied), "{recorded:?} {attributes}");
            assert_eq!(unapplied(&recorded, &config), pairs(left), "{recorded:?} {attributes}");
        }
    }
}
