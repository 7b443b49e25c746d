//! Reads the dates and times in events, over the whole range that databases have.

use std::borrow::Cow;
use std::ops::Range;

use connector::Settings;
use events::rule::Invalid;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

pub(crate) const TIME_FORMS: &str = "a time such as 2026-01-31T08:15:00Z, or a number since 1970 \
                                     in `timeUnit`, which is milliseconds by default";
const EPOCH: Date = Date::constant(1970, 1, 1);
const DAY_MICROSECONDS: i64 = 86_400_000_000;
/// The years -9999 to 9999. A number outside them probably has the wrong unit.
const NUMBER_MICROSECONDS: Range<i64> = -377_705_116_800_000_000..253_402_300_800_000_000;
/// The calendar repeats after 400 years, which have this many days.
const CYCLE_DAYS: i64 = 146_097;

#[derive(Debug)]
pub(crate) struct TimeReader {
    pub(crate) zone: TimeZone,
    /// The number of digits that a time in the parameter `timeUnit` lacks to be microseconds, if it
    /// is set.
    scale: Option<u8>,
}

/// A date or a time whose year `jiff` can read. Its timestamps end before 9999-12-31.
struct Shifted<'a> {
    text: Cow<'a, str>,
    /// The distance from `text` to the original.
    days: i64,
}

impl TimeReader {
    pub(crate) fn new(settings: &Settings) -> Result<Self, Invalid> {
        let zone = time_zone(settings.required("timeZone")?);
        let scale = settings.text("timeUnit").map(|unit| match unit {
            "seconds" => 6,
            "milliseconds" => 3,
            _ => 0,
        });
        Ok(Self { zone: zone.map_err(|why| Invalid::new("config.timeZone", why))?, scale })
    }

    /// Reads one of [`TIME_FORMS`] as microseconds since 1970. A date or a time without an offset
    /// is in the target's zone.
    pub(crate) fn parse(&self, text: &str) -> Option<i64> {
        self.parse_scaled(text, self.scale.unwrap_or(3))
    }

    /// Reads the local time of a folder. Ten digits are seconds, because as milliseconds they would
    /// be early in 1970.
    pub(crate) fn parse_for_folder(&self, text: &str) -> Option<DateTime> {
        let is_seconds = text.parse().is_ok_and(|number: f64| (1e9..1e10).contains(&number));
        let scale = self.scale.unwrap_or(if is_seconds { 6 } else { 3 });
        let since_epoch = SignedDuration::from_micros(self.parse_scaled(text, scale)?);

        let nearest = since_epoch.clamp(Timestamp::MIN.as_duration(), Timestamp::MAX.as_duration());
        let offset = self.zone.to_offset(Timestamp::from_duration(nearest).ok()?);
        let local = since_epoch + SignedDuration::from_secs(offset.seconds().into());
        Some(DateTime::from(EPOCH).saturating_add(local))
    }

    fn parse_scaled(&self, text: &str, scale: u8) -> Option<i64> {
        if let Some(sign) = sign_of_infinity(text) {
            return Some(i64::from(sign) * i64::MAX);
        }
        if let Ok(microseconds) = parquet_writer::parse_decimal(text, 18, scale) {
            let microseconds = i64::try_from(microseconds).ok()?;
            return NUMBER_MICROSECONDS.contains(&microseconds).then_some(microseconds);
        }

        let Shifted { text, days } = Shifted::new(text);
        let in_zone = || self.zone.to_timestamp(text.parse().ok()?).ok();
        let time = text.parse::<Timestamp>().ok().or_else(in_zone)?;
        days.checked_mul(DAY_MICROSECONDS)?.checked_add(time.as_microsecond())
    }
}

impl<'a> Shifted<'a> {
    /// Also reads PostgreSQL's years with five or more digits, and those before Christ.
    fn new(text: &'a str) -> Self {
        let unchanged = Self { text: text.into(), days: 0 };
        let before_christ = text.strip_suffix(" BC");
        let Some((digits, rest)) = before_christ.unwrap_or(text).split_once('-') else {
            return unchanged;
        };
        let Some(year) = digits.parse::<u32>().ok().filter(|_| (4..=7).contains(&digits.len()))
        else {
            return unchanged;
        };

        // The year stays at its end of the calendar, where a zone has the same offsets.
        let (year, first_of_cycle) = match (i64::from(year), before_christ) {
            (year, Some(_)) => (1 - year, 400),
            (year @ 9999.., None) => (year, 9200),
            _ => return unchanged,
        };
        let shifted = first_of_cycle + year.rem_euclid(400);
        let days = (year - shifted) / 400 * CYCLE_DAYS;
        Self { text: format!("{shifted:04}-{rest}").into(), days }
    }
}

/// The days since 1970 of a date without a time, or of a number of such days.
pub(crate) fn days(text: &str) -> Option<i32> {
    if let Some(sign) = sign_of_infinity(text) {
        return Some(i32::from(sign) * i32::MAX);
    }
    if let Ok(days) = text.parse::<i32>() {
        return EPOCH.checked_add(jiff::Span::new().try_days(days).ok()?).ok().map(|_| days);
    }

    let Shifted { text, days } = Shifted::new(text);
    if text.contains([':', 'T', 't', ' ']) {
        return None;
    }
    let date: Date = text.parse().ok()?;
    (days + i64::from((date - EPOCH).get_days())).try_into().ok()
}

/// Parquet has no infinities. DuckDB reads the largest number and its negation as such.
fn sign_of_infinity(text: &str) -> Option<i8> {
    match text {
        "infinity" => Some(1),
        "-infinity" => Some(-1),
        _ => None,
    }
}

pub(crate) fn time_zone(name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name)
        .map_err(|_| "must be the name of a time zone, such as `Asia/Shanghai`".to_owned())
}
