//! Reads times in a format that a user has given.

use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};

/// 2026-11-23T14:35:46.123Z, in which no field needs padding.
const SAMPLE_MS: i64 = 1_795_444_546_123;

/// A `strftime` format for reading times.
#[derive(Debug, Clone)]
pub struct TimeFormat {
    pub text: String,
    /// The format for each other notation of its offset, and the offset that the notation implies.
    variants: Vec<(String, Option<Offset>)>,
    /// The zone of a time without an offset.
    zone: Option<TimeZone>,
}

impl TimeFormat {
    pub fn new(text: &str, zone: Option<TimeZone>) -> Self {
        // As in C and Python, `%z` reads `+0800`, `+08:00`, `+08` and `Z`.
        let variant = |(notation, offset): (&str, _)| {
            let pieces = text.split("%%").map(|it| it.replace("%:z", "%z").replace("%z", notation));
            (pieces.collect::<Vec<_>>().join("%%"), offset)
        };
        let notations = [("%z", None), ("%:::z", None), ("Z", Some(Offset::UTC))];
        let variants = notations.into_iter().map(variant).filter(|(it, _)| it != text).collect();
        Self { text: text.to_owned(), variants, zone }
    }

    pub fn read(&self, text: &str) -> Option<i64> {
        let variant = |(format, offset): &(String, Option<Offset>)| {
            let mut parsed = strtime::parse(format, text).ok()?;
            parsed.set_offset(offset.or_else(|| parsed.offset()));
            Some(parsed)
        };
        let parsed = strtime::parse(&self.text, text).ok();
        let parsed = parsed.or_else(|| self.variants.iter().find_map(variant))?;
        let time = parsed.to_timestamp().ok().or_else(|| {
            let named = parsed.iana_time_zone().and_then(|name| TimeZone::get(name).ok());
            named.as_ref().or(self.zone.as_ref())?.to_timestamp(parsed.to_datetime().ok()?).ok()
        });
        time.map(Timestamp::as_millisecond)
    }

    /// Checks that the format reads a time that it has written.
    pub fn check(&self) -> Result<(), &'static str> {
        let sample = Timestamp::from_millisecond(SAMPLE_MS).unwrap_or_default();
        let text = strtime::format(&self.text, &sample.to_zoned_datetime(TimeZone::UTC));
        let text = text.unwrap_or_default();
        if self.read(&text).is_some() {
            Ok(())
        } else if Self::new(&self.text, Some(TimeZone::UTC)).read(&text).is_some() {
            Err("the format has no offset (`%z`), so it needs `timeZone`")
        } else {
            Err(
                "the format can never match; it needs a whole date in the notation of `strftime`, such as \
                 `%Y-%m-%d %H:%M:%S`, and cannot read `%Z`, `%c`, `%r`, `%x` or `%X`",
            )
        }
    }
}
