//! The settings that decide where a window begins and ends.

use flow_state::{Grid, Session, Shape};
use jiff::tz::TimeZone;

use super::settings::{period_ms, refuse};
use crate::field::{Checked, Field};

/// Limit (Flow state): `size` divided by `every`. This is the number of sliding windows that
/// contain one event.
const OVERLAP_MAX: i64 = 3600;
/// Limit (Flow state): `count` of a window.
const COUNT_MAX: u64 = 1_000_000_000;
const DAY_MS: i64 = 86_400_000;
/// The first Monday of 1970.
const MONDAY_MS: i64 = 4 * DAY_MS;
const WEEKS_MAX: i64 = 520;
const MONTHS_MAX: i64 = 120;

/// The value of `size`, `every` or `gap`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Length {
    Fixed(i64),
    Weeks(i64),
    Months(i64),
}

impl Length {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        let count = |unit: &str| field.node.as_str()?.strip_suffix(unit)?.parse::<i64>().ok();
        match (count("w"), count("mo")) {
            (Some(weeks @ 1..=WEEKS_MAX), _) => Ok(Self::Weeks(weeks)),
            (_, Some(months @ 1..=MONTHS_MAX)) => Ok(Self::Months(months)),
            _ => period_ms(field).map(Self::Fixed).map_err(|error| {
                let calendar = format!("`1w` to `{WEEKS_MAX}w`, or `1mo` to `{MONTHS_MAX}mo`");
                field.error(format!("{}; a calendar window has {calendar}", error.reason))
            }),
        }
    }

    /// The longest time that the length can stand for, apart from changes of the clock.
    pub(super) fn ms(self) -> i64 {
        match self {
            Self::Fixed(ms) => ms,
            Self::Weeks(weeks) => weeks * 7 * DAY_MS,
            Self::Months(months) => months * 31 * DAY_MS,
        }
    }

    /// The part of a fingerprint.
    pub(super) fn text(self) -> String {
        match self {
            Self::Fixed(ms) => ms.to_string(),
            Self::Weeks(weeks) => format!("{weeks}w"),
            Self::Months(months) => format!("{months}mo"),
        }
    }
}

pub(super) fn compile(field: &Field<'_>) -> Checked<Shape> {
    const ALIGNED: [&str; 3] = ["every", "timeZone", "offset"];
    let gap_ms = field.optional("gap", period_ms)?;
    let count = field.optional("count", |count| count.integer(1..=COUNT_MAX))?;
    if gap_ms.is_none() {
        let reason = "requires a `gap`, which closes the window if the closing event never arrives";
        refuse(field, &["until"], reason)?;
    }
    if ["size", "gap", "count"].iter().all(|key| field.get(key).is_none()) {
        refuse(field, &ALIGNED, "requires `size`")?;
        return Ok(Shape::Total { ttl_ms: field.optional("ttl", period_ms)? });
    }
    refuse(
        field,
        &["ttl", "changes"],
        "is for running totals, which have no `size`, `gap` or `count`",
    )?;
    if gap_ms.is_some() || count.is_some() {
        refuse(field, &ALIGNED, "cannot be combined with `gap` or `count`")?;
        let size_ms = field.optional("size", period_ms)?;
        return Ok(Shape::Session(Session { gap_ms, size_ms, count }));
    }
    grid(field).map(Shape::Aligned)
}

fn grid(field: &Field<'_>) -> Checked<Grid> {
    let size = Length::compile(&field.required("size")?)?;
    let has_months = |length| matches!(length, Length::Months(_));
    let every = field.optional("every", |field| match Length::compile(field)? {
        every if has_months(every) != has_months(size) => {
            Err(field.error("must be in months exactly if `size` is"))
        }
        every if every.ms() > size.ms() => Err(field.error("must not be longer than `size`")),
        every if size.ms() > every.ms() * OVERLAP_MAX => {
            Err(field.error(format!("must be at least 1/{OVERLAP_MAX} of `size`")))
        }
        every => Ok(every),
    })?;
    let every = every.unwrap_or(size);
    let zone = field.optional("timeZone", |zone| {
        TimeZone::get(zone.text()?)
            .map_err(|_| zone.error("must be the name of a time zone, such as `Europe/Berlin`"))
    })?;
    let offset_ms = field.optional("offset", |offset| match offset.duration_ms()? {
        ms if has_months(size) && ms >= 28 * DAY_MS => {
            Err(offset.error("must be shorter than 28 days"))
        }
        ms if ms >= every.ms() => {
            Err(offset.error("must be shorter than `every`, or than `size` if there is none"))
        }
        ms => Ok(ms),
    })?;
    let has_weeks = [size, every].iter().any(|it| matches!(it, Length::Weeks(_)));
    let grid = match (size, every) {
        (Length::Months(size), Length::Months(every)) => Grid::of_months(size, every, zone),
        _ => Grid::new(size.ms(), every.ms(), zone),
    };
    Ok(grid.shifted(offset_ms.unwrap_or(0) + if has_weeks { MONDAY_MS } else { 0 }))
}
