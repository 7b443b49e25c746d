//! The retention of topics: how people set it, what applies on a broker, and what a shorter limit deletes.

mod brokers;
mod change;
pub(crate) mod losses;

use protocol::retention::{Retention, Time};
use schemars::JsonSchema;
use serde::Serialize;

pub(crate) use brokers::default_ms;
pub(crate) use change::{Attributes, KEYS, TIME_KEYS, after, difference};
pub use change::{ByteSize, RetentionBytes, RetentionChange, RetentionTime, size_text};

/// The retention that applies to a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRetention {
    /// How long messages are kept. It is absent if the time is unlimited.
    pub time_ms: Option<i64>,
    /// The time is that of the broker, because the topic has none in effect.
    pub default_time: bool,
    /// The size of the newest messages that each queue keeps, if the topic limits it.
    pub bytes: Option<u64>,
    /// The topic names its retention, so a full disk refuses sends and does not delete its messages early.
    pub promised: bool,
    /// A shorter `reserve.time` that is only stored, as by RocketMQ. It applies once the retention is set to it.
    pub unapplied_ms: Option<i64>,
}

impl TopicRetention {
    /// The retention of a topic on a broker whose own time is `default_ms`.
    pub fn of(own: Retention, default_ms: i64) -> Self {
        let unapplied_ms = match own.time {
            Time::AtLeast(time_ms) if time_ms < default_ms => Some(time_ms),
            _ => None,
        };
        Self {
            time_ms: own.time_ms(default_ms),
            default_time: own.time == Time::Default || unapplied_ms.is_some(),
            bytes: own.bytes,
            promised: own.is_named(),
            unapplied_ms,
        }
    }

    /// The retention that two brokers both guarantee.
    pub(crate) fn shortest(self, other: Self) -> Self {
        let time_ms = |retention: &Self| retention.time_ms.unwrap_or(i64::MAX);
        let shorter = if time_ms(&other) < time_ms(&self) { other } else { self };
        Self {
            bytes: self.bytes.into_iter().chain(other.bytes).min(),
            promised: self.promised && other.promised,
            unapplied_ms: self.unapplied_ms.or(other.unapplied_ms),
            ..shorter
        }
    }
}

impl std::fmt::Display for TopicRetention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.time_ms.map_or(RetentionTime::Unlimited, RetentionTime::Limited))?;
        if let Some(bytes) = self.bytes {
            write!(f, ", up to {} per queue", size_text(bytes))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn on_broker(time: Time, bytes: Option<u64>) -> TopicRetention {
        TopicRetention::of(Retention { time, bytes }, 72 * HOUR_MS)
    }

    #[test]
    fn a_stored_time_that_is_not_agreed_is_not_reported_as_the_retention() {
        for (time, text, unapplied_ms) in [
            (Time::Default, "3d", None),
            (Time::AtLeast(HOUR_MS), "3d", Some(HOUR_MS)),
            (Time::AtLeast(96 * HOUR_MS), "4d", None),
            (Time::Limited(HOUR_MS), "1h", None),
            (Time::Unlimited, "unlimited", None),
        ] {
            let retention = on_broker(time, None);
            assert_eq!((&*retention.to_string(), retention.unapplied_ms), (text, unapplied_ms));
        }
    }

    #[test]
    fn the_shortest_limits_of_several_brokers_count() {
        let both =
            on_broker(Time::Unlimited, Some(1 << 20)).shortest(on_broker(Time::Default, None));

        assert_eq!(both.to_string(), "3d, up to 1MiB per queue");
        assert!(both.default_time && !both.promised);
    }
}
