//! The range of event times, and their text form.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use protocol::formatting::formatted;

use crate::error::Error;

/// The years 1 to 8999, which leaves room for the end of any window.
pub(crate) const MIN_MS: i64 = -62_135_596_800_000;
pub(crate) const MAX_MS: i64 = 221_845_391_999_999;

pub(crate) fn check(time_ms: i64) -> Result<(), Error> {
    if (MIN_MS..=MAX_MS).contains(&time_ms) {
        return Ok(());
    }
    Err(Error::Invalid(format!("the time {} is outside the years 1 to 8999", format(time_ms))))
}

/// Formats a time as RFC 3339 in UTC.
pub(crate) fn format(time_ms: i64) -> String {
    format_in(time_ms, None)
}

/// Formats a time as RFC 3339, with the offset that the zone has at that time.
pub(crate) fn format_in(time_ms: i64, zone: Option<&TimeZone>) -> String {
    match (Timestamp::from_millisecond(time_ms), zone) {
        (Ok(time), Some(zone)) => {
            formatted(32, format_args!("{}", time.display_with_offset(zone.to_offset(time))))
        }
        (Ok(time), None) => formatted(24, format_args!("{time}")),
        (Err(_), _) => format!("{time_ms} ms"),
    }
}
