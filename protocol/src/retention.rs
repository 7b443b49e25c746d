//! The retention of a topic, as its attributes give it.
//!
//! `retention.ms` and `retention.bytes` are limits in both directions: the topic keeps its messages up to the limit, and
//! no longer. A request that changes `reserve.time` sets `retention.ms` too. A `reserve.time` that stands alone was stored
//! without that rule, as by RocketMQ. It may have had no effect there, so it keeps messages but never expires them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::attributes::{
    self, Changes, MAX_MESSAGE_BYTES, MESSAGE_TYPE, MIN_INSYNC_REPLICAS, RESERVE_TIME,
    RETENTION_BYTES, RETENTION_MS, RETENTION_UNLIMITED,
};

type Attributes = BTreeMap<String, String>;

const HOUR_MS: i64 = 3_600_000;

/// How long a topic keeps its messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Time {
    /// The time of the broker.
    #[default]
    Default,
    /// The time of the broker or this many milliseconds, whichever is longer.
    AtLeast(i64),
    /// This many milliseconds.
    Limited(i64),
    Unlimited,
}

/// The limits that a topic sets for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Retention {
    pub time: Time,
    /// The limit for each queue. The newest messages of this size are kept.
    pub bytes: Option<u64>,
}

impl Retention {
    /// A compacted topic has no such limits, because it keeps the last value of each key.
    pub fn of(attributes: &Attributes) -> Self {
        if attributes::is_compacted(attributes) {
            return Self::default();
        }

        let time = match attributes::number(attributes, RETENTION_MS) {
            _ if has_unlimited_flag(attributes) => Time::Unlimited,
            Some(..0) => Time::Unlimited,
            Some(time_ms) => Time::Limited(time_ms),
            None => attributes::reserved_ms(attributes).map_or(Time::Default, Time::AtLeast),
        };
        let bytes = attributes::number(attributes, RETENTION_BYTES);
        Self { time, bytes: bytes.and_then(|bytes| u64::try_from(bytes).ok()) }
    }

    /// Whether the topic names its retention, and so never loses a message earlier.
    pub fn is_named(self) -> bool {
        self != Self::default()
    }

    /// Whether only a purge removes the topic's messages. The master purges them when they pass a limit.
    pub fn is_until_purged(self) -> bool {
        self.bytes.is_some() || matches!(self.time, Time::Limited(_) | Time::Unlimited)
    }

    /// The time that applies on a broker whose own time is `default_ms`, or `None` if it is unlimited.
    pub fn time_ms(self, default_ms: i64) -> Option<i64> {
        match self.time {
            Time::Default => Some(default_ms),
            Time::AtLeast(time_ms) => Some(time_ms.max(default_ms)),
            Time::Limited(time_ms) => Some(time_ms),
            Time::Unlimited => None,
        }
    }
}

/// Makes the spellings of the retention time agree, after a request has changed the attributes from `old` to `new`.
/// The spelling that the request changed wins.
pub fn align(old: &Attributes, new: &mut Attributes) {
    let [changed_ms, changed_hours, changed_flag] =
        [RETENTION_MS, RESERVE_TIME, RETENTION_UNLIMITED].map(|key| old.get(key) != new.get(key));
    let old_hours_ms = attributes::reserved_ms(old);
    let were_paired =
        old_hours_ms.is_some() && old_hours_ms == attributes::number(old, RETENTION_MS);

    if changed_ms {
        let is_set = new.contains_key(RETENTION_MS);
        if is_set && !changed_flag {
            new.remove(RETENTION_UNLIMITED);
        }
        let agrees = attributes::reserved_ms(new) == attributes::number(new, RETENTION_MS);
        if (is_set || were_paired) && !changed_hours && !agrees {
            new.remove(RESERVE_TIME);
        }
    } else if has_unlimited_flag(new) {
        if changed_flag {
            new.remove(RETENTION_MS);
        }
    } else if changed_hours && refusal(new).is_none() {
        match attributes::reserved_ms(new) {
            Some(time_ms) => drop(new.insert(RETENTION_MS.to_owned(), time_ms.to_string())),
            None if were_paired => drop(new.remove(RETENTION_MS)),
            None => {}
        }
    }
}

/// Refuses limits that a topic of this kind cannot have.
pub fn check(attributes: &Attributes) -> Result<(), String> {
    let is_limit = |key: &&str| attributes::number(attributes, key).is_some_and(|limit| limit >= 0);
    let limit = [RETENTION_MS, RETENTION_BYTES].into_iter().find(is_limit);
    match limit.zip(refusal(attributes)) {
        Some((key, reason)) => Err(format!("{key} is not possible for {reason}")),
        None => Ok(()),
    }
}

/// The changes of a request in the form that RocketMQ accepts.
#[derive(Debug)]
pub struct Fallback {
    pub changes: Changes,
    /// The limits that such a broker will not observe, as `name=value`.
    pub unobserved: Vec<String>,
}

impl Fallback {
    /// Returns `None` unless `remark` shows that a broker does not know one of the limits in `changes`.
    pub fn after(remark: &str, changes: &Changes) -> Option<Self> {
        // Each limit with the value that RocketMQ has without it.
        const LIMITS: [(&str, Option<i64>); 4] = [
            (RETENTION_MS, None),
            (RETENTION_BYTES, Some(-1)),
            (MIN_INSYNC_REPLICAS, Some(1)),
            (MAX_MESSAGE_BYTES, Some(i32::MAX as i64)),
        ];

        if !LIMITS.iter().any(|(name, _)| remark.contains(&format!("unsupported key: {name}"))) {
            return None;
        }

        let given = |name: &str| attributes::number(changes, &format!("+{name}"));
        let is_paired = given(RESERVE_TIME).is_some_and(|hours| {
            hours >= 0 && given(RETENTION_MS) == Some(hours.saturating_mul(HOUR_MS))
        });
        let mut fallback = Self { changes: changes.clone(), unobserved: Vec::new() };
        for (name, neutral) in LIMITS {
            let Some(value) = given(name) else { continue };
            fallback.changes.remove(&format!("+{name}"));
            let is_observed = if name == RETENTION_MS { is_paired } else { Some(value) == neutral };
            if !is_observed {
                fallback.unobserved.push(format!("{name}={value}"));
            }
        }

        if let Some(time_ms) = given(RETENTION_MS).and_then(|time_ms| u64::try_from(time_ms).ok()) {
            let hours = time_ms.div_ceil(HOUR_MS as u64);
            fallback.changes.remove(&format!("-{RESERVE_TIME}"));
            fallback.changes.insert(format!("+{RESERVE_TIME}"), hours.to_string());
        }
        (fallback.changes != *changes).then_some(fallback)
    }
}

/// The kind of topic and the remedy, if the messages of such a topic cannot be purged.
fn refusal(attributes: &Attributes) -> Option<&'static str> {
    if attributes::is_compacted(attributes) {
        return Some(
            "a compacted topic; to let its values expire, set compaction.retention.ms or compaction.retention.bytes",
        );
    }

    let is_lite = attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "LITE");
    is_lite.then_some("a topic of the type LITE; to keep its messages longer, set reserve.time")
}

fn has_unlimited_flag(attributes: &Attributes) -> bool {
    attributes.get(RETENTION_UNLIMITED).is_some_and(|flag| flag.eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(text: &str) -> Attributes {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_reserve_time_that_stands_alone_never_shortens_the_time_of_the_broker() {
        for (text, expected) in [
            ("", Some(72 * HOUR_MS)),
            ("reserve.time=-1", Some(72 * HOUR_MS)),
            ("reserve.time=1", Some(72 * HOUR_MS)),
            ("reserve.time=100", Some(100 * HOUR_MS)),
            ("reserve.time=1 retention.ms=3600000", Some(HOUR_MS)),
            ("retention.ms=-1", None),
            ("retention.unlimited=true reserve.time=1", None),
            ("retention.bytes=1000", Some(72 * HOUR_MS)),
        ] {
            assert_eq!(Retention::of(&attributes(text)).time_ms(72 * HOUR_MS), expected, "{text}");
        }
    }

    #[test]
    fn the_spelling_that_a_request_changes_wins() {
        let paired = "reserve.time=1 retention.ms=3600000";
        for (old, changes, expected) in [
            ("", "+reserve.time=1", paired),
            ("reserve.time=1", "+reserve.time=1", "reserve.time=1"),
            ("reserve.time=1", "+retention.ms=3600000", paired),
            ("retention.ms=5", "+reserve.time=1", paired),
            (paired, "+retention.ms=5", "retention.ms=5"),
            (paired, "-retention.ms", ""),
            (paired, "-reserve.time", ""),
            (paired, "+reserve.time=-1", "reserve.time=-1"),
            ("retention.ms=5", "+reserve.time=-1", "reserve.time=-1 retention.ms=5"),
            ("retention.ms=5", "+retention.unlimited=true", "retention.unlimited=true"),
            ("retention.unlimited=true", "+retention.ms=5", "retention.ms=5"),
            (
                "retention.unlimited=true",
                "+reserve.time=1",
                "retention.unlimited=true reserve.time=1",
            ),
            ("message.type=LITE", "+reserve.time=1", "message.type=LITE reserve.time=1"),
        ] {
            let old = attributes(old);
            let parsed = attributes::parse(changes).unwrap();
            let mut new = attributes::alter(&attributes::TOPIC, Some(&old), &parsed).unwrap();
            align(&old, &mut new);
            assert_eq!(new, attributes(expected), "{old:?} {changes}");
        }
    }

    #[test]
    fn a_stock_broker_gets_the_spellings_that_it_knows() {
        for (changes, expected, unobserved) in [
            ("+retention.ms=-1 +retention.bytes=-1", "", "retention.ms=-1"),
            ("+retention.ms=3600000 +reserve.time=1", "+reserve.time=1", ""),
            ("+retention.ms=3600001 +a=1", "+reserve.time=2 +a=1", "retention.ms=3600001"),
            ("+retention.bytes=5 +min.insync.replicas=1", "", "retention.bytes=5"),
            ("+min.insync.replicas=2", "", "min.insync.replicas=2"),
        ] {
            let changes = attributes(changes);
            let fallback = Fallback::after("unsupported key: retention.ms", &changes).unwrap();
            assert_eq!(fallback.changes, attributes(expected));
            assert_eq!(fallback.unobserved.join(" "), unobserved);

            let other = "unsupported key: a; the supported keys are retention.ms";
            assert!(Fallback::after(other, &changes).is_none());
        }
    }

    #[test]
    fn a_topic_that_cannot_be_purged_has_no_limits() {
        for (text, expected) in [
            ("cleanup.policy=COMPACTION retention.ms=5", Some("compaction.retention.bytes")),
            ("message.type=LITE retention.bytes=5", Some("reserve.time")),
            ("message.type=LITE retention.ms=-1", None),
            ("message.type=FIFO retention.ms=5 retention.bytes=5", None),
        ] {
            let reason = check(&attributes(text)).err();
            let remedy = reason.as_deref().and_then(|reason| reason.rsplit(' ').next());
            assert_eq!(remedy, expected, "{text}");
        }
    }
}
