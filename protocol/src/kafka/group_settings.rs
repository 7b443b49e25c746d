//! Kafka's settings of a group. Each is stored as the group's attribute of the same name.

use std::time::Duration;

/// Where a share group starts in a partition that it has not read; see [`Start`].
pub const SHARE_START: &str = "share.auto.offset.reset";
/// How long a record belongs to the share consumer that has fetched it.
pub const SHARE_LOCK_MS: &str = "share.record.lock.duration.ms";
pub const SHARE_ISOLATION: &str = "share.isolation.level";
/// Whether a share consumer may renew a lock.
pub const SHARE_RENEWAL: &str = "share.renew.acknowledge.enable";
pub const SHARE_SESSION_MS: &str = "share.session.timeout.ms";
pub const SHARE_HEARTBEAT_MS: &str = "share.heartbeat.interval.ms";
pub const CONSUMER_SESSION_MS: &str = "consumer.session.timeout.ms";
pub const CONSUMER_HEARTBEAT_MS: &str = "consumer.heartbeat.interval.ms";
/// Says that a Kafka client has set `share.delivery.count.limit`. The limit itself is the group's
/// number of retries plus one, so that it is stored once.
pub const SHARE_LIMIT_GIVEN: &str = "share.delivery.count.given";

/// A value of [`SHARE_START`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    Latest,
    Earliest,
    /// The first record of at most this age.
    ByDuration(Duration),
}

impl Start {
    /// The valid values, for error messages.
    pub const VALUES: &str = "latest, earliest, or by_duration: with a duration such as PT1H30M";

    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => iso_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses ISO 8601's `PnDTnHnMn.nS`, in which each part is optional.
fn iso_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let parts =
        text.strip_prefix('P').filter(|parts| !parts.is_empty() && !parts.ends_with('T'))?;
    let (date, mut time) = parts.split_once('T').unwrap_or((parts, ""));

    let days = if date.is_empty() { 0 } else { digits(date.strip_suffix('D')?)? };
    let mut ms = days.checked_mul(86_400_000)?;
    for (unit, factor) in [('H', 3_600_000), ('M', 60_000)] {
        if let Some((number, rest)) = time.split_once(unit) {
            ms = ms.checked_add(digits(number)?.checked_mul(factor)?)?;
            time = rest;
        }
    }

    if !time.is_empty() {
        let seconds = time.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
        let nanoseconds = digits(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
        ms = ms.checked_add(digits(whole)?.checked_mul(1000)?)?;
        ms = ms.checked_add(nanoseconds / 1_000_000)?;
    }
    Some(Duration::from_millis(ms.cast_unsigned()))
}

/// Parses a number without a sign.
fn digits(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_an_end_of_the_partition_or_a_duration() {
        assert_eq!(Start::parse("earliest"), Some(Start::Earliest));
        assert_eq!(Start::parse("none"), None);

        let parse = |duration: &str| Start::parse(&format!("by_duration:{duration}"));
        for (text, ms) in [("PT0S", 0), ("pt1h30m", 5_400_000), ("P1DT1.25S", 86_401_250)] {
            assert_eq!(parse(text), Some(Start::ByDuration(Duration::from_millis(ms))), "{text}");
        }
        for wrong in ["", "P", "PT", "P1DT", "P1M", "PT-1S", "PT1M1H", "1h", "P999999999999D"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
