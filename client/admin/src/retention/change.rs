//! A retention as people write it, and the edits of a topic's attributes that set it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use protocol::attributes::{
    self, Changes, RESERVE_TIME, RETENTION_BYTES, RETENTION_MS, RETENTION_UNLIMITED,
};
use protocol::{duration, retention};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) type Attributes = BTreeMap<String, String>;

/// The spellings of the retention time.
pub(crate) const TIME_KEYS: [&str; 3] = [RETENTION_MS, RESERVE_TIME, RETENTION_UNLIMITED];
pub(crate) const KEYS: [&str; 4] =
    [RETENTION_MS, RESERVE_TIME, RETENTION_UNLIMITED, RETENTION_BYTES];

/// The units of a size, from the largest to the smallest.
const UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("KB", 1000),
    ("B", 1),
];

/// How long a topic keeps its messages: a duration such as `7d`, `unlimited`, or `default` for the time of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub enum RetentionTime {
    Default,
    /// Milliseconds.
    Limited(i64),
    Unlimited,
}

/// The size of the newest messages that each queue keeps: a size such as `10GiB`, or `unlimited`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub enum RetentionBytes {
    Limited(u64),
    Unlimited,
}

/// A size such as `10GiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub struct ByteSize(pub u64);

/// A change of a topic's retention. `None` keeps the current value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetentionChange {
    pub time: Option<RetentionTime>,
    pub bytes: Option<RetentionBytes>,
}

impl RetentionChange {
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Refuses attributes that give the same limit a second time.
    pub(crate) fn check_alone<'a>(
        self,
        mut attributes: impl Iterator<Item = &'a String>,
    ) -> Result<(), String> {
        let repeated = attributes.find(|key| {
            self.time.is_some() && TIME_KEYS.contains(&key.as_str())
                || self.bytes.is_some() && *key == RETENTION_BYTES
        });
        repeated.map_or(Ok(()), |key| {
            Err(format!("the retention is also given by the attribute {key}; remove the attribute"))
        })
    }

    /// The signed edits for a broker on which the topic has these attributes. They name only what changes.
    pub(crate) fn edits(self, stored: &Attributes) -> Changes {
        let mut wanted = stored.clone();
        self.apply(&mut wanted);
        difference(stored, &wanted)
    }

    pub(crate) fn apply(self, stored: &mut Attributes) {
        let remove_time = |stored: &mut Attributes| {
            stored.retain(|key, _| !TIME_KEYS.contains(&key.as_str()));
        };
        match self.time {
            Some(RetentionTime::Default) => remove_time(stored),
            Some(RetentionTime::Unlimited) if !attributes::is_unlimited(stored) => {
                remove_time(stored);
                stored.insert(RETENTION_MS.to_owned(), "-1".to_owned());
            }
            Some(RetentionTime::Limited(time_ms)) => {
                if attributes::reserved_ms(stored) != Some(time_ms) {
                    stored.remove(RESERVE_TIME);
                }
                stored.remove(RETENTION_UNLIMITED);
                stored.insert(RETENTION_MS.to_owned(), time_ms.to_string());
            }
            Some(RetentionTime::Unlimited) | None => {}
        }

        match self.bytes {
            Some(RetentionBytes::Limited(bytes)) => {
                stored.insert(RETENTION_BYTES.to_owned(), bytes.to_string());
            }
            Some(RetentionBytes::Unlimited) => drop(stored.remove(RETENTION_BYTES)),
            None => {}
        }
    }
}

/// The signed edits that turn `old` into `new`.
pub(crate) fn difference(old: &Attributes, new: &Attributes) -> Changes {
    let changed = new.iter().filter(|(key, value)| old.get(*key) != Some(*value));
    let removed = old.keys().filter(|key| !new.contains_key(*key));

    let set = changed.map(|(key, value)| (format!("+{key}"), value.clone()));
    set.chain(removed.map(|key| (format!("-{key}"), String::new()))).collect()
}

/// The attributes after a broker has applied those of the edits that concern the retention.
pub(crate) fn after(
    stored: &Attributes,
    edits: &Changes,
    is_copy: bool,
) -> Result<Attributes, String> {
    let mut edits = edits.clone();
    edits.retain(|key, _| key.get(1..).is_some_and(|name| KEYS.contains(&name)));

    let mut result = attributes::alter(&attributes::TOPIC, Some(stored), &edits)?;
    if !is_copy {
        retention::align(stored, &mut result);
    }
    Ok(result)
}

/// Formats a size in the largest unit that divides it, such as `512MiB`.
pub fn size_text(bytes: u64) -> String {
    let unit = UNITS.into_iter().find(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor));
    let (name, factor) = unit.unwrap_or(("B", 1));
    format!("{}{name}", bytes / factor)
}

/// Parses a size such as `1000`, `10GB`, `1.5 GiB` or `512m`. A single letter is a power of 1024.
fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) =
        text.split_at(text.find(|letter: char| letter.is_alphabetic()).unwrap_or(text.len()));
    let spellings = [unit.to_owned(), format!("{unit}iB"), format!("{unit}B")];
    let (_, factor) = spellings.iter().find_map(|spelling| {
        UNITS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(spelling))
    })?;

    let number = number.trim();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = u128::from(format!("{whole}{fraction}").parse::<u64>().ok()?);
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    i64::try_from(digits * u128::from(factor) / divisor).ok().map(i64::unsigned_abs)
}

/// Parses years such as `7y`. They have as many leap days as such a period can have, so nothing expires early.
fn years_ms(text: &str) -> Option<i64> {
    let years: u16 = text.strip_suffix('y')?.parse().ok()?;
    Some((i64::from(years) * 365 + i64::from(years.div_ceil(4))) * 86_400_000)
}

impl FromStr for RetentionTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "default" => Ok(Self::Default),
            "unlimited" => Ok(Self::Unlimited),
            _ => years_ms(text).or_else(|| duration::parse_ms(text)).filter(|ms| *ms > 0).map(Self::Limited).ok_or_else(|| {
                format!(
                    "`{text}` is not a valid retention; use a duration above 0 such as 30m, 12h, 7d or 1y, or `unlimited`, or `default`"
                )
            }),
        }
    }
}

impl FromStr for RetentionBytes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "unlimited" => Ok(Self::Unlimited),
            _ => parse_size(text).filter(|bytes| *bytes > 0).map(Self::Limited).ok_or_else(|| {
                format!(
                    "`{text}` is not a valid retention size; use a size above 0 and below 2^63 bytes such as 500MB or 10GiB, or `unlimited`"
                )
            }),
        }
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_size(text).map(Self).ok_or_else(|| {
            format!(
                "`{text}` is not a valid size; use one below 2^63 bytes, such as 500MB or 10GiB"
            )
        })
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&size_text(self.0))
    }
}

impl fmt::Display for RetentionTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Limited(time_ms) => f.write_str(&duration::text(*time_ms)),
            Self::Unlimited => f.write_str("unlimited"),
        }
    }
}

impl fmt::Display for RetentionBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limited(bytes) => f.write_str(&size_text(*bytes)),
            Self::Unlimited => f.write_str("unlimited"),
        }
    }
}

/// Files and requests contain both values as text. A number is read as its digits.
macro_rules! as_text {
    ($name:ident, $types:tt, $description:literal) => {
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl TryFrom<Value> for $name {
            type Error = String;

            fn try_from(value: Value) -> Result<Self, String> {
                value.as_str().map_or_else(|| value.to_string().parse(), str::parse)
            }
        }

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({"type": $types, "description": $description})
            }
        }
    };
}

as_text!(ByteSize, ["string", "integer"], "A number of bytes, or a size such as `10GiB`.");
as_text!(
    RetentionTime,
    "string",
    "How long messages are kept: a duration such as `7d`, `unlimited`, or `default` for the time of the broker."
);
as_text!(
    RetentionBytes,
    ["string", "integer"],
    "The size of the newest messages that each queue keeps: bytes, a size such as `10GiB`, or `unlimited`."
);

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(text: &str) -> Attributes {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn years_are_never_shorter_than_those_of_the_calendar() {
        for (text, days) in [("1y", "366d"), ("4y", "1461d"), ("7y", "2557d")] {
            assert_eq!(text.parse::<RetentionTime>().unwrap().to_string(), days);
        }
        for text in ["0y", "y", "-1y", "1.5y", "99999999y"] {
            assert!(text.parse::<RetentionTime>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("1000", 1000),
            ("7b", 7),
            ("10GB", 10_000_000_000),
            ("10gib", 10 << 30),
            ("10Gi", 10 << 30),
            ("512m", 512 << 20),
            ("1.5 TiB", 3 << 39),
        ] {
            assert_eq!(text.parse(), Ok(RetentionBytes::Limited(bytes)), "{text}");
            assert_eq!(size_text(bytes).parse(), Ok(RetentionBytes::Limited(bytes)), "{text}");
        }
        for wrong in ["", "0", "-1", "GB", "1.2.3MB", "1,5GB", "1e9", "5 é", "9000000TiB"] {
            assert!(wrong.parse::<RetentionBytes>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_time_needs_a_unit() {
        for wrong in ["", "7", "-1", "0s", "forever"] {
            assert!(wrong.parse::<RetentionTime>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_change_replaces_every_spelling_of_the_time() {
        let paired = "reserve.time=1 retention.ms=3600000";
        for (stored, time, expected) in [
            ("", "1m", "retention.ms=60000"),
            ("reserve.time=1", "1h", paired),
            (paired, "1h", paired),
            (paired, "1m", "retention.ms=60000"),
            (paired, "unlimited", "retention.ms=-1"),
            (paired, "default", ""),
            ("", "default", ""),
            ("retention.ms=-1", "unlimited", "retention.ms=-1"),
            ("retention.unlimited=true reserve.time=1", "default", ""),
            ("retention.unlimited=true retention.ms=60000", "1m", "retention.ms=60000"),
        ] {
            let change = RetentionChange { time: time.parse().ok(), bytes: None };
            let old = attributes(stored);
            assert_eq!(
                after(&old, &change.edits(&old), false),
                Ok(attributes(expected)),
                "{stored} {time}"
            );
        }
    }

    #[test]
    fn a_limit_in_bytes_leaves_a_stored_time_alone() {
        let change = RetentionChange { time: None, bytes: Some(RetentionBytes::Limited(5)) };
        let edits = change.edits(&attributes("reserve.time=1"));
        assert_eq!(edits, attributes("+retention.bytes=5"));
    }
}
