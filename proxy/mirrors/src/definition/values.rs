//! The values of a definition that users write as text: start positions, rates and durations.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const BANDWIDTH_MIN: u64 = 1024;
/// The units of a size, in the order in which they are tried for printing.
const SIZE_UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("KB", 1000),
    ("B", 1),
];
/// A smaller number is probably a time in seconds.
const TIME_MS_MIN: i64 = 100_000_000_000;

/// The first message that a new mirror copies from a queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub enum Start {
    #[default]
    Earliest,
    /// The first message that was stored after the creation of the mirror.
    Latest,
    /// The first message that was stored at this time or later, in milliseconds since 1970.
    Time(i64),
}

/// A limit of the rate at which a mirror copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub struct Bandwidth {
    pub bytes_per_second: u64,
}

/// A duration that is not negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub struct Period {
    pub ms: i64,
}

impl TryFrom<Value> for Start {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        // Flows write a time as `{timestamp: TIME}`.
        let text = text_of(value.get("timestamp").unwrap_or(&value));
        match text.as_str() {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        let number = text.parse().ok().filter(|ms| *ms >= TIME_MS_MIN);
        let time = number.map_or_else(|| text.parse(), Timestamp::from_millisecond);
        time.map(|time| Self::Time(time.as_millisecond())).map_err(
            |_| "must be `earliest`, `latest`, or a time with a zone such as 2026-01-31T08:15:00Z",
        )
    }
}

impl From<Start> for String {
    fn from(start: Start) -> Self {
        match start {
            Start::Earliest => "earliest".to_owned(),
            Start::Latest => "latest".to_owned(),
            Start::Time(ms) => {
                Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |it| it.to_string())
            }
        }
    }
}

impl TryFrom<Value> for Bandwidth {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let text = text_of(&value);
        let size = text.strip_suffix("/s").unwrap_or(&text);
        let (number, unit) = size.split_at(size.find(char::is_alphabetic).unwrap_or(size.len()));
        // The case matters, because `Mb` means megabits.
        let factor = SIZE_UNITS.iter().find(|(name, _)| *name == unit).map(|it| it.1);
        let factor = factor.or_else(|| unit.is_empty().then_some(1));
        let bytes = number.trim().parse::<f64>().ok().zip(factor).map(|(n, by)| n * by as f64);
        let bytes = bytes.filter(|bytes| (BANDWIDTH_MIN as f64..1e15).contains(bytes));
        bytes.map(|bytes| Self { bytes_per_second: bytes as u64 }).ok_or(
            "must be a number of bytes a second such as 512KiB or 10MiB, and at least 1KiB; omit it for \
             no limit",
        )
    }
}

impl From<Bandwidth> for String {
    fn from(Bandwidth { bytes_per_second: bytes }: Bandwidth) -> Self {
        let unit = SIZE_UNITS.into_iter().find(|(_, factor)| bytes.is_multiple_of(*factor));
        let (name, factor) = unit.unwrap_or(("B", 1));
        format!("{}{name}", bytes / factor)
    }
}

impl TryFrom<Value> for Period {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let text = text_of(&value);
        let ms = if text == "0" { Some(0) } else { protocol::duration::parse_ms(&text) };
        ms.map(|ms| Self { ms }).ok_or("must be a duration such as 30s, 15m or 1h30m")
    }
}

impl From<Period> for String {
    fn from(period: Period) -> Self {
        protocol::duration::text(period.ms)
    }
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned())
}
