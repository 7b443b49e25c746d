//! The functions for numbers, text and time. None of them reads a clock, a random number or a table.

use std::ops::RangeInclusive;

use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, ZonedDateTime};
use json::big_decimal::{BigDecimal, Rounding};
use regex::Regex;

use crate::failure::Failure;
use crate::regexes;
use crate::time_format::TimeFormat;
use crate::value::Value;

/// Limit (Expressions): Format of a time.
const FORMAT_BYTES_MAX: usize = 256;

pub type Computed = Result<Value<'static>, Failure>;

/// A function that gives NULL if an argument is NULL. It is not called in that case.
#[derive(Debug)]
pub struct Function {
    pub names: &'static [&'static str],
    pub arguments: RangeInclusive<usize>,
    pub kind: Kind,
    pub call: fn(&[Value<'_>]) -> Computed,
}

/// The type of a function's first argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Number,
    Text,
    Time,
}

const fn function(
    names: &'static [&'static str],
    arguments: RangeInclusive<usize>,
    kind: Kind,
    call: fn(&[Value<'_>]) -> Computed,
) -> Function {
    Function { names, arguments, kind, call }
}

#[rustfmt::skip]
pub static FUNCTIONS: &[Function] = &[
    function(&["abs"], 1..=1, Kind::Number, |it| it[0].number().and_then(|x| number(x.times(&x.sign().into())))),
    function(&["sign"], 1..=1, Kind::Number, |it| Ok(it[0].number()?.sign().into())),
    function(&["mod"], 2..=2, Kind::Number, |it| number(it[0].number()?.remainder(&*it[1].number()?)?)),
    function(&["round"], 1..=2, Kind::Number, |it| round(it, Rounding::HalfAwayFromZero)),
    function(&["trunc"], 1..=2, Kind::Number, |it| round(it, Rounding::TowardZero)),
    function(&["floor"], 1..=1, Kind::Number, |it| round(it, Rounding::Floor)),
    function(&["ceil", "ceiling"], 1..=1, Kind::Number, |it| round(it, Rounding::Ceiling)),
    function(&["lower"], 1..=1, Kind::Text, |it| Ok(it[0].text().to_lowercase().into())),
    function(&["upper"], 1..=1, Kind::Text, |it| Ok(it[0].text().to_uppercase().into())),
    function(&["split_part"], 3..=3, Kind::Text, split_part),
    function(&["parse_time"], 2..=3, Kind::Text, parse_time),
    function(&["ms"], 1..=2, Kind::Time, |it| Ok(it[0].time(&zone(it.get(1))?)?.as_millisecond().into())),
    function(&["iso"], 1..=1, Kind::Time, |it| Ok(format!("{:.3}", it[0].time(&TimeZone::UTC)?).into())),
    function(&["hour"], 1..=2, Kind::Time, |it| Ok(i64::from(local(&it[0], it.get(1))?.hour()).into())),
    function(&["bucket"], 2..=2, Kind::Time, bucket),
    function(&["format_time"], 2..=3, Kind::Time, format_time),
];

/// The value of an arithmetic result.
pub fn number(result: BigDecimal) -> Computed {
    Ok(Value::Number(result.normalized()?))
}

/// Reads a duration such as `5m`, `PT5M` or `2 hours`.
pub fn duration_ms(text: &str) -> Option<i64> {
    protocol::duration::parse_ms(text).or_else(|| {
        let span: Span = text.parse().ok()?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        i64::try_from(duration.as_millis()).ok().filter(|ms| *ms >= 0)
    })
}

fn round(it: &[Value<'_>], rounding: Rounding) -> Computed {
    number(it[0].number()?.rounded(it.get(1).map_or(Ok(0), Value::integer)?, rounding))
}

/// As in PostgreSQL, parts count from 1, or from the end if negative, and a part that does not exist is empty.
fn split_part(it: &[Value<'_>]) -> Computed {
    let text = it[0].text();
    let separator = it[1].text();
    let position = it[2].integer()?;
    let skipped = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX).checked_sub(1);
    let Some(skipped) = skipped.filter(|_| !separator.is_empty()) else {
        return Err(Failure::new("split_part() needs a separator, and counts the parts from 1"));
    };
    let part = if position > 0 {
        text.split(&*separator).nth(skipped)
    } else {
        text.rsplit(&*separator).nth(skipped)
    };
    Ok(part.unwrap_or_default().to_owned().into())
}

pub fn regexp_extract(regex: &Regex, it: &[Value<'_>]) -> Computed {
    let group = usize::try_from(it.get(2).map_or(Ok(0), Value::integer)?).ok();
    let group = group.filter(|group| *group < regex.captures_len());
    let group = group.ok_or_else(|| it[2].is_not("a group of the regular expression"))?;
    let text = it[0].text();
    let found = regex.captures(&text).and_then(|captures| captures.get(group));
    Ok(found.map_or(Value::Null, |found| found.as_str().to_owned().into()))
}

pub fn regexp_replace(regex: &Regex, it: &[Value<'_>]) -> Computed {
    let with = it[2].text();
    regexes::check_replacement(regex, &with).map_err(Failure::new)?;
    regexes::replace(regex, &with, &it[0].text()).map(Value::from).map_err(Failure::new)
}

fn zone(name: Option<&Value<'_>>) -> Result<TimeZone, Failure> {
    let Some(name) = name else { return Ok(TimeZone::UTC) };
    TimeZone::get(&name.text()).map_err(|_| name.is_not("a time zone such as 'Asia/Shanghai'"))
}

fn local(time: &Value<'_>, zone_name: Option<&Value<'_>>) -> Result<ZonedDateTime, Failure> {
    let zone = zone(zone_name)?;
    Ok(time.time(&zone)?.to_zoned_datetime(zone))
}

fn bucket(it: &[Value<'_>]) -> Computed {
    let width_ms = duration_ms(&it[1].text()).filter(|ms| *ms > 0);
    let width_ms = width_ms.ok_or_else(|| it[1].is_not("a duration such as '5m'"))?;
    let ms = it[0].time(&TimeZone::UTC)?.as_millisecond();
    Ok(ms.saturating_sub(ms.rem_euclid(width_ms)).into())
}

fn format_of(value: &Value<'_>) -> Result<String, Failure> {
    let format = Some(value.text()).filter(|it| it.len() <= FORMAT_BYTES_MAX && it.contains('%'));
    format.map(Into::into).ok_or_else(|| value.is_not("a short format such as '%Y-%m-%d %H:%M'"))
}

fn format_time(it: &[Value<'_>]) -> Computed {
    strtime::format(format_of(&it[1])?, &local(&it[0], it.get(2))?)
        .map(Value::from)
        .map_err(Failure::new)
}

/// The format in the arguments of `parse_time`.
pub fn reading_format(it: &[Value<'_>]) -> Result<TimeFormat, Failure> {
    Ok(TimeFormat::new(&format_of(&it[1])?, Some(zone(it.get(2))?)))
}

fn parse_time(it: &[Value<'_>]) -> Computed {
    let ms = reading_format(it)?.read(&it[0].text());
    ms.map(Value::from).ok_or_else(|| it[0].is_not("a time in this format"))
}
