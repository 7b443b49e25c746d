//! Reads the event time, as the field `time` of a flow defines it.

use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use json::number::{self, LongDecimal};

use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::path::{Path, View};

/// The powers of ten that convert each unit to milliseconds.
const UNITS: [(&str, i64); 4] = [("s", 3), ("ms", 0), ("us", -3), ("ns", -6)];

/// The location and the notation of the event time.
#[derive(Debug, Clone)]
pub(crate) struct EventTime {
    pub(crate) path: Path,
    unit_shift: i64,
    format: Option<String>,
    zone: Option<TimeZone>,
}

impl EventTime {
    /// Returns `None` if the flow uses the store time.
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Option<Self>> {
        field.only(&["path", "unit", "format", "timeZone", "lateness", "idle"])?;
        let Some(path) = field.optional("path", Path::compile)? else {
            let stray = ["unit", "format", "timeZone"].iter().find_map(|key| field.get(key));
            return stray.map_or(Ok(None), |it| Err(it.error("requires the field `path`")));
        };
        let zone = field.optional("timeZone", |zone| {
            TimeZone::get(zone.text()?)
                .map_err(|_| zone.error("must be the name of a time zone, such as `Asia/Shanghai`"))
        })?;
        let format = field.optional("format", |format| {
            let sample = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
            strtime::format(format.text()?, &sample).map_err(|error| format.error(error))?;
            format.string()
        })?;
        let unit_shift = field.optional("unit", |unit| unit.choice(&UNITS))?.unwrap_or(0);
        Ok(Some(Self { path, unit_shift, format, zone }))
    }

    /// Returns `None` if the event has no value at the path.
    pub(crate) fn read(&self, view: &View<'_>) -> Result<Option<i64>, Failure> {
        let Some(found) = self.path.find(view)?.filter(|found| !found.is_null()) else {
            return Ok(None);
        };
        let text = found.text();
        let time_ms = self.parse(&text).filter(|ms| Timestamp::from_millisecond(*ms).is_ok());
        time_ms.map(Some).ok_or_else(|| {
            let shown: String = text.chars().take(64).collect();
            Failure::new(format!(
                "the value {shown:?} at `{}` is not a time; use a number or a time such as 2026-01-31T08:15:00Z, \
                 or set `time.unit`, `time.format` or `time.timeZone`",
                self.path.text()
            ))
        })
    }

    fn parse(&self, text: &str) -> Option<i64> {
        let local = if let Some(format) = &self.format {
            let parsed = strtime::parse(format, text).ok()?;
            if let Ok(timestamp) = parsed.to_timestamp() {
                return Some(timestamp.as_millisecond());
            }
            parsed.to_datetime().ok()?
        } else if let (0, Ok(ms)) = (self.unit_shift, text.parse()) {
            return Some(ms);
        } else if let Some(ms) = parse(text) {
            return Some(ms);
        } else if number::is_json(text) {
            return LongDecimal::parse(text)?.truncated(self.unit_shift)?.parse().ok();
        } else {
            text.parse().ok()?
        };
        Some(self.zone.as_ref()?.to_timestamp(local).ok()?.as_millisecond())
    }
}

/// Reads a time in RFC 3339.
pub fn parse(text: &str) -> Option<i64> {
    text.parse::<Timestamp>().ok().map(Timestamp::as_millisecond)
}

/// Writes a time in RFC 3339. A time outside the years -9999 to 9999 is clamped.
pub(crate) fn format(time_ms: i64) -> String {
    let limit = if time_ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_millisecond(time_ms).unwrap_or(limit).to_string()
}
