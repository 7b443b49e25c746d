//! The operators and functions of SQL expressions. None of them reads a clock, a random number or a table.

use std::cmp::Ordering;

use jiff::ZonedDateTime;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use regex::Regex;
use sqlite::scalar::{self, Scalar};

use super::decimal::{Decimal, Rounding};
use super::node::Operation::{self, Nullable, Strict};
use super::node::{Computed, Node};
use super::value::Value;
use crate::failure::Failure;
use crate::regexes;
use crate::time_format::TimeFormat;

const ANY: usize = usize::MAX;
const FORMAT_BYTES_MAX: usize = 256;

/// The names, the lowest and the highest number of arguments, and the implementation.
#[rustfmt::skip]
static OWN: &[(&[&str], usize, usize, Operation)] = &[
    (&["and"], 2, 2, Operation::And),
    (&["or"], 2, 2, Operation::Or),
    (&["not"], 1, 1, Strict(|it| Ok(it[0].truth()?.map(|truth| !truth).into()))),
    (&["=", "=="], 2, 2, Strict(|it| Ok(it[0].equals(&it[1]).into()))),
    (&["<>", "!="], 2, 2, Strict(|it| Ok(it[0].equals(&it[1]).map(|truth| !truth).into()))),
    (&["<"], 2, 2, Strict(|it| Ok(it[0].compare(&it[1])?.map(Ordering::is_lt).into()))),
    (&["<="], 2, 2, Strict(|it| Ok(it[0].compare(&it[1])?.map(Ordering::is_le).into()))),
    (&[">"], 2, 2, Strict(|it| Ok(it[0].compare(&it[1])?.map(Ordering::is_gt).into()))),
    (&[">="], 2, 2, Strict(|it| Ok(it[0].compare(&it[1])?.map(Ordering::is_ge).into()))),
    (&["is"], 2, 2, Nullable(|it| Ok(Value::Bool(it[0].equals(&it[1]).unwrap_or_else(|| it.iter().all(Value::is_null)))))),
    (&["in"], 1, ANY, Nullable(|it| Ok(any(it[1..].iter().map(|item| it[0].equals(item))).into()))),
    (&["between"], 3, 3, Nullable(between)),
    (&["+"], 2, 2, Strict(|it| number(it[0].number()?.plus(&*it[1].number()?)))),
    (&["-"], 2, 2, Strict(|it| number(it[0].number()?.minus(&*it[1].number()?)))),
    (&["*"], 2, 2, Strict(|it| number(it[0].number()?.times(&*it[1].number()?)))),
    (&["/"], 2, 2, Strict(|it| number(it[0].number()?.divided(&*it[1].number()?)?))),
    (&["%", "mod"], 2, 2, Strict(|it| number(it[0].number()?.remainder(&*it[1].number()?)?))),
    (&["||"], 2, 2, Strict(|it| Ok([it[0].text(), it[1].text()].concat().into()))),
    (&["coalesce", "ifnull"], 2, ANY, Operation::Coalesce),
    (&["iif", "if"], 3, 3, Operation::Case { has_subject: false }),
    (&["nullif"], 2, 2, Operation::NullIf),
    (&["min"], 2, ANY, Operation::Extreme(Ordering::Less)),
    (&["max"], 2, ANY, Operation::Extreme(Ordering::Greater)),
    (&["abs"], 1, 1, Strict(|it| it[0].number().and_then(|x| number(x.times(&x.sign().into()))))),
    (&["sign"], 1, 1, Strict(|it| Ok(it[0].number()?.sign().into()))),
    (&["round"], 1, 2, Strict(|it| round(it, Rounding::HalfAwayFromZero))),
    (&["trunc", "cast as integer", "cast as int"], 1, 2, Strict(|it| round(it, Rounding::TowardZero))),
    (&["floor"], 1, 1, Strict(|it| round(it, Rounding::Floor))),
    (&["ceil", "ceiling"], 1, 1, Strict(|it| round(it, Rounding::Ceiling))),
    (&["cast as numeric", "cast as real", "cast as decimal"], 1, 1, Strict(|it| number(it[0].number()?.into_owned()))),
    (&["cast as text", "digits"], 1, 1, Strict(|it| Ok(it[0].text().into_owned().into()))),
    (&["cast as boolean"], 1, 1, Strict(|it| Ok(it[0].truth()?.into()))),
    (&["lower"], 1, 1, Strict(|it| Ok(it[0].text().to_lowercase().into()))),
    (&["upper"], 1, 1, Strict(|it| Ok(it[0].text().to_uppercase().into()))),
    (&["split_part"], 3, 3, Strict(split_part)),
    (&["ms"], 1, 2, Strict(|it| Ok(it[0].time(&zone(it.get(1))?)?.as_millisecond().into()))),
    (&["iso"], 1, 1, Strict(|it| Ok(format!("{:.3}", it[0].time(&TimeZone::UTC)?).into()))),
    (&["hour"], 1, 2, Strict(|it| Ok(i64::from(local(&it[0], it.get(1))?.hour()).into()))),
    (&["bucket"], 2, 2, Strict(bucket)),
    (&["format_time"], 2, 3, Strict(format_time)),
    (&["parse_time"], 2, 3, Strict(parse_time)),
];

/// The functions that SQLite computes. The time of a search can grow with the product of its first two arguments.
const SEARCHES: &str = "like glob instr replace trim ltrim rtrim";
const TEXT: &str = "length octet_length substr substring concat concat_ws format printf char unicode hex \
                    json_array_length json_extract json_type json_valid ->>";
const MATHEMATICS: &str =
    "sqrt pow power exp ln log log2 log10 pi sin cos tan asin acos atan atan2 radians degrees";
const DATES: &str = "date time datetime julianday unixepoch";

/// Finds an operator or a function by its name in lower case, and checks its constant arguments.
pub(super) fn resolve(name: &str, arguments: &mut [Node]) -> Result<Operation, String> {
    let count = arguments.len();
    let with_regex = |function, arguments: &[Node]| match &arguments[1] {
        Node::Constant(Value::Text(text)) => Ok(Operation::Regex {
            function,
            regex: regexes::compile(text)?,
            repeats: name == "regexp_replace",
        }),
        _ => Err("a regular expression must be a constant string".to_owned()),
    };
    let wrong_count = || format!("wrong number of arguments to function {name}()");
    let operation = match (name, count) {
        ("regexp", 2) => {
            arguments.swap(0, 1);
            with_regex(|regex, it| Ok(Value::Bool(regex.is_match(&it[0].text()))), arguments)?
        }
        ("regexp_extract", 2 | 3) => with_regex(regexp_extract, arguments)?,
        ("regexp_replace", 3) => with_regex(regexp_replace, arguments)?,
        ("regexp" | "regexp_extract" | "regexp_replace", _) | ("strftime", 0 | 1) => {
            return Err(wrong_count());
        }
        _ => match OWN.iter().find(|(names, ..)| names.contains(&name)) {
            Some((_, min, max, operation)) if (*min..=*max).contains(&count) => operation.clone(),
            Some(_) => return Err(wrong_count()),
            None => of_sqlite(name, count)?,
        },
    };
    check_constants(name, &operation, arguments).map_err(|failure| failure.reason)?;
    Ok(operation)
}

/// Tries a function with its constant arguments, which finds a wrong zone, format, duration or group.
fn check_constants(name: &str, operation: &Operation, arguments: &[Node]) -> Result<(), Failure> {
    let mut values = vec![Value::from(0)];
    for argument in arguments.iter().skip(1) {
        match argument {
            Node::Constant(value) if !value.is_null() => values.push(value.clone()),
            _ => return Ok(()),
        }
    }
    match (name, operation) {
        ("ms" | "hour" | "bucket" | "format_time" | "split_part", Strict(function)) => {
            function(&values).map(drop)
        }
        ("parse_time", _) => time_format(&values)?.check().map_err(Failure::new),
        (_, Operation::Regex { function, regex, .. }) => function(regex, &values).map(drop),
        _ => Ok(()),
    }
}

fn of_sqlite(name: &str, count: usize) -> Result<Operation, String> {
    let is_in = |names: &str| names.split(' ').any(|it| it == name);
    let call: fn(&str, &[Value<'_>]) -> Computed = match name {
        "like" | "glob" | "json_valid" => |select, it| Ok(call_sqlite(select, it)?.truth()?.into()),
        "strftime" => |select, it| call_with_time(select, it, 1),
        _ if is_in(DATES) && count > 0 => |select, it| call_with_time(select, it, 0),
        _ if is_in(DATES) => {
            return Err(format!("{name}() needs a time, because an expression has no clock"));
        }
        _ if is_in(SEARCHES) || is_in(TEXT) => call_sqlite,
        // SQLite takes any other text for zero.
        _ if is_in(MATHEMATICS) => |select, values| {
            values.iter().filter(|it| !it.is_null()).try_for_each(|it| it.number().map(drop))?;
            call_sqlite(select, values)
        },
        _ => {
            return Err(format!(
                "no such function: {name}; an expression has no aggregates, clock or random numbers"
            ));
        }
    };
    let select = match name {
        "->>" => "SELECT ? ->> ?".to_owned(),
        _ => format!("SELECT {name}({})", vec!["?"; count].join(",")),
    };
    scalar::check(&select).map_err(|error| error.message)?;
    Ok(Operation::Sqlite { call, select, searches: is_in(SEARCHES) })
}

/// A number that is not an integer is passed as text, which keeps its digits.
fn call_sqlite(select: &str, values: &[Value<'_>]) -> Computed {
    let argument = |value: &Value<'_>| match value {
        Value::Null => Scalar::Null,
        Value::Number(it) => {
            it.to_i64().map_or_else(|| Scalar::Text(it.to_string()), Scalar::Integer)
        }
        other => Scalar::Text(other.text().into_owned()),
    };
    match scalar::call(select, values.iter().map(argument)).map_err(Failure::new)? {
        Scalar::Null => Ok(Value::Null),
        Scalar::Integer(integer) => Ok(integer.into()),
        // SQLite rounds a number in JSON to a float, but the operator `->` returns its text.
        Scalar::Real(_) if ["SELECT ? ->> ?", "SELECT json_extract(?,?)"].contains(&select) => {
            number(call_sqlite("SELECT ? -> ?", values)?.number()?.into_owned())
        }
        Scalar::Real(float) => number(Value::from(float.to_string()).number()?.into_owned()),
        Scalar::Text(text) => Ok(text.into()),
        Scalar::Blob(_) => Err(Failure::new("the result is a BLOB, which JSON cannot hold")),
    }
}

/// Calls a date function of SQLite, whose time is at `index`. It never gets `now` or the zone of the proxy.
fn call_with_time(select: &str, values: &[Value<'_>], index: usize) -> Computed {
    let has_modifier = |names: &[&str]| {
        // SQLite ends a modifier at a zero byte.
        let is = |text: &str| names.iter().any(|name| text.to_ascii_lowercase().starts_with(name));
        values[index + 1..].iter().any(|it| is(&it.text()))
    };
    if has_modifier(&["localtime", "utc"]) {
        return Err(Failure::new(
            "the zone of the proxy is not available; use `format_time` with a zone",
        ));
    }
    let mut values = values.to_vec();
    values[index] = match &values[index] {
        Value::Null => Value::Null,
        time if has_modifier(&["unixepoch", "julianday", "auto"]) => {
            Value::Number(time.number()?.into_owned())
        }
        time => format!("{:.3}", time.time(&TimeZone::UTC)?).into(),
    };
    match call_sqlite(select, &values)? {
        Value::Null if !values.iter().any(Value::is_null) => {
            Err(Failure::new("a format or a modifier of a date function is not valid"))
        }
        result => Ok(result),
    }
}

fn number(result: Decimal) -> Computed {
    result.normalized().map(Value::Number)
}

/// The `OR` of SQL, in which `None` is unknown.
fn any(truths: impl IntoIterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(false);
    for truth in truths {
        if truth == Some(true) {
            return truth;
        }
        result = result.and(truth);
    }
    result
}

fn between(it: &[Value<'_>]) -> Computed {
    let below = it[0].compare(&it[1])?.map(Ordering::is_lt);
    let above = it[0].compare(&it[2])?.map(Ordering::is_gt);
    Ok(any([below, above]).map(|is_outside| !is_outside).into())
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

fn regexp_extract(regex: &Regex, it: &[Value<'_>]) -> Computed {
    let group = usize::try_from(it.get(2).map_or(Ok(0), Value::integer)?).ok();
    let group = group.filter(|group| *group < regex.captures_len());
    let group = group.ok_or_else(|| it[2].is_not("a group of the regular expression"))?;
    let text = it[0].text();
    let found = regex.captures(&text).and_then(|captures| captures.get(group));
    Ok(found.map_or(Value::Null, |found| found.as_str().to_owned().into()))
}

fn regexp_replace(regex: &Regex, it: &[Value<'_>]) -> Computed {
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
    let width_ms = protocol::duration::parse_ms(&it[1].text()).filter(|ms| *ms > 0);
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

fn time_format(it: &[Value<'_>]) -> Result<TimeFormat, Failure> {
    Ok(TimeFormat::new(&format_of(&it[1])?, Some(zone(it.get(2))?)))
}

fn parse_time(it: &[Value<'_>]) -> Computed {
    let ms = time_format(it)?.read(&it[0].text());
    ms.map(Value::from).ok_or_else(|| it[0].is_not("a time in this format"))
}
