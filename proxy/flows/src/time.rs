//! Reads the event time, as the field `time` of a flow defines it.

use std::ops::Range;

use events::event::Event;
use events::time_format::TimeFormat;
use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use json::number::{self, LongDecimal};

use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::operand::Operand;
use crate::path::View;

/// The powers of ten that convert each unit to milliseconds.
const UNITS: [(&str, i64); 4] = [("s", 3), ("ms", 0), ("us", -3), ("ns", -6)];
/// The seconds from 1985 to 2128. As milliseconds, they are all in the first weeks of 1970.
const LIKELY_SECONDS: Range<i64> = 500_000_000..5_000_000_000;

/// The location and the notation of the event time.
#[derive(Debug, Clone)]
pub(crate) struct EventTime {
    pub(crate) path: Operand,
    /// The attribute in `path`, if the timestamp of a record takes its place in an event without it.
    timestamp_name: Option<&'static str>,
    unit_shift: Option<i64>,
    format: Option<TimeFormat>,
    zone: Option<TimeZone>,
}

impl EventTime {
    /// Returns `None` if the flow uses the store time.
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Option<Self>> {
        field.only(&["path", "unit", "format", "timeZone", "lateness", "idle"])?;
        let Some(path) = field.optional("path", Operand::compile)? else {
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
            Ok(TimeFormat::new(format.text()?, zone.clone()))
        })?;
        let unit_shift = field.optional("unit", |unit| unit.choice(&UNITS))?;
        let timestamp_name =
            ["time", "bornTime"].into_iter().find(|name| path.keys() == Some(vec![*name]));
        Ok(Some(Self { path, timestamp_name, unit_shift, format, zone }))
    }

    /// Refuses a format that can read no time.
    pub(crate) fn check_format(field: &Field<'_>) -> Checked<()> {
        let Some(format) = Self::compile(field)?.and_then(|time| time.format) else {
            return Ok(());
        };
        let place = field.required("format")?;
        format.check().map_err(|reason| place.error(reason))
    }

    /// Returns `None` if the event has no value at the path.
    pub(crate) fn read(&self, view: &View<'_>) -> Result<Option<i64>, Failure> {
        if self.reads_timestamp(view.event) {
            // Kafka writes -1 for a record without a timestamp.
            let born_ms = view.event.born_ms().filter(|born_ms| *born_ms >= 0);
            return Ok(born_ms.map(|born_ms| born_ms.min(Timestamp::MAX.as_millisecond())));
        }

        let Some(found) = self.path.find(view)?.filter(|found| !found.is_null()) else {
            return Ok(None);
        };
        let text = found.text();
        let time_ms = self.parse(&text).filter(|ms| Timestamp::from_millisecond(*ms).is_ok());
        let problem = match (time_ms, &self.format) {
            (Some(ms), None)
                if LIKELY_SECONDS.contains(&ms)
                    && self.unit_shift.is_none_or(|shift| shift < 0)
                    && number::is_json(&text) =>
            {
                format!(
                    "is a time on {:.10}; set `time.unit` to its unit, such as `s` for seconds",
                    format(ms)
                )
            }
            (Some(ms), _) => return Ok(Some(ms)),
            (None, Some(format)) => format!("is not a time in the format `{}`", format.text),
            (None, None) => {
                "is not a time; use a number or a time such as 2026-01-31T08:15:00Z, or set \
                             `time.unit`, `time.format` or `time.timeZone`"
                    .to_owned()
            }
        };
        let shown: String = text.chars().take(64).collect();
        Err(Failure::new(format!("the value {shown:?} at `{}` {problem}", self.path.text())))
    }

    /// Whether the path stands for the timestamp of the event's record.
    fn reads_timestamp(&self, event: &Event) -> bool {
        let is_set = |name: &str| {
            event.attribute(name).is_some() || event.others.iter().any(|(key, _)| key == name)
        };
        self.timestamp_name.is_some_and(|name| !is_set(name))
    }

    fn parse(&self, text: &str) -> Option<i64> {
        let shift = self.unit_shift.unwrap_or(0);
        if let Some(format) = &self.format {
            format.read(text)
        } else if let (0, Ok(ms)) = (shift, text.parse()) {
            Some(ms)
        } else if let Some(ms) = parse(text) {
            Some(ms)
        } else if number::is_json(text) {
            LongDecimal::parse(text)?.truncated(shift)?.parse().ok()
        } else {
            Some(self.zone.as_ref()?.to_timestamp(text.parse().ok()?).ok()?.as_millisecond())
        }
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
