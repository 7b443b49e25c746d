//! Parses and formats human-readable times.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::failure::Failure;

/// An absolute time, or a duration before now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    At(i64),
    Ago(i64),
}

impl Moment {
    /// Parses milliseconds since 1970, a date and time with or without a time zone, `now`, or an age such as `1h30m`.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == "now" {
            return Ok(Self::Ago(0));
        }
        if let Some(ms) = text.parse().ok().filter(|ms| *ms > 100_000_000_000_i64) {
            return Ok(Self::At(ms));
        }
        if let Ok(ago) = duration_ms(text) {
            return Ok(Self::Ago(ago));
        }
        if let Ok(time) = text.parse::<Timestamp>() {
            return Ok(Self::At(time.as_millisecond()));
        }
        let local = text.parse::<DateTime>().ok();
        let local = local.and_then(|time| TimeZone::system().to_timestamp(time).ok());
        let local = local.map(|time| Self::At(time.as_millisecond()));
        local.ok_or_else(|| {
            format!("`{text}` is not a valid time; use a form such as 2026-07-30T12:00:00, or 10m for ten minutes ago")
        })
    }

    pub fn at(self, now_ms: i64) -> i64 {
        match self {
            Self::At(ms) => ms,
            Self::Ago(ms) => now_ms.saturating_sub(ms),
        }
    }
}

/// The values of `--since` and `--until` in milliseconds since 1970.
pub(crate) fn period(
    since: Option<Moment>,
    until: Option<Moment>,
) -> Result<[Option<i64>; 2], Failure> {
    let now_ms = remoting::clock::now_ms();
    let [from_ms, to_ms] = [since, until].map(|moment| Some(moment?.at(now_ms)));
    if to_ms.is_some() && from_ms > to_ms {
        return Err(Failure::Wrong("--since must be earlier than --until".to_owned()));
    }
    Ok([from_ms, to_ms])
}

/// Parses a duration such as `500ms`, `10s`, `1h30m` or `7d` into milliseconds.
pub fn duration_ms(text: &str) -> Result<i64, String> {
    protocol::duration::parse_ms(text).ok_or_else(|| {
        format!("`{text}` is not a valid duration; use a form such as 500ms, 10s, 5m, 1h30m or 7d")
    })
}

/// Parses a duration such as `500ms`, `10s`, `1h30m` or `7d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    duration_ms(text).map(|ms| Duration::from_millis(ms.unsigned_abs()))
}

/// Parses a duration into seconds. A number without a unit means seconds, and may have a fraction.
pub fn seconds(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|it| Duration::try_from_secs_f64(*it).is_ok());
    number.map_or_else(|| duration(text).map(|it| it.as_secs_f64()), Ok)
}

/// Parses a duration into milliseconds. A number without a unit means milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| duration_ms(text).map(i64::unsigned_abs))
}

/// Formats a duration in the form that [`duration`] parses, such as `1h30m`.
pub fn duration_text(duration: Duration) -> String {
    protocol::duration::text(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

/// Formats a timestamp as local time with a `strftime` pattern. An out-of-range timestamp is printed as a number.
pub fn format(ms: i64, form: &str) -> String {
    let time = Timestamp::from_millisecond(ms).map(|time| TimeZone::system().to_datetime(time));
    time.map_or_else(|_| ms.to_string(), |time| time.strftime(form).to_string())
}

/// Formats a timestamp as local time with milliseconds and the UTC offset.
pub fn text(ms: i64) -> String {
    let minutes = remoting::clock::utc_offset_ms(ms) / 60_000;
    let sign = if minutes < 0 { '-' } else { '+' };
    let hours = minutes.abs() / 60;
    let minutes = minutes.abs() % 60;
    format!("{}{sign}{hours:02}:{minutes:02}", format(ms, "%Y-%m-%dT%H:%M:%S%.3f"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        assert_eq!(Moment::parse("10m"), Ok(Moment::Ago(600_000)));
        assert_eq!(Moment::parse("1753869600000"), Ok(Moment::At(1_753_869_600_000)));
        assert_eq!(Moment::parse("2025-07-30T10:00:00Z"), Ok(Moment::At(1_753_869_600_000)));
        assert!(matches!(Moment::parse("2025-07-30T10:00:00"), Ok(Moment::At(_))));
        assert!(matches!(Moment::parse("2025-07-30 10:00:00"), Ok(Moment::At(_))));
        for wrong in ["", "10", "ten", "5x", "99999999999999999999d"] {
            assert!(Moment::parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(Moment::Ago(5).at(15), 10);
        assert_eq!(Moment::parse("1h30m"), Ok(Moment::Ago(5_400_000)));
        assert_eq!(Moment::parse("now"), Ok(Moment::Ago(0)));
    }
}
