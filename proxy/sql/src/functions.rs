//! The functions for the clock and for headers, and the list of functions that editors offer.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Value;
use rusqlite::{Connection, Result};

use crate::message::Header;

/// A function for completion. All other built-in functions of SQLite can be used too.
#[derive(Debug)]
pub struct Function {
    /// A call with typical arguments.
    pub example: &'static str,
    pub description: &'static str,
}

impl Function {
    pub fn name(&self) -> &'static str {
        self.example.split('(').next().unwrap_or_default()
    }
}

const fn function(example: &'static str, description: &'static str) -> Function {
    Function { example, description }
}

#[rustfmt::skip]
pub static FUNCTIONS: &[Function] = &[
    function("ago('24h')", "The time this long before the start of the query, in milliseconds"),
    function("ms('2026-01-31T12:00:00Z')", "A date or time in milliseconds; without an offset, it is in UTC"),
    function("now_ms()", "The start of the query in milliseconds"),
    function("iso(stored_ms)", "Milliseconds as RFC 3339 text in UTC"),
    function("bucket(stored_ms, '5m')", "A time rounded down to a multiple of the duration"),
    function("hour(stored_ms, 'Asia/Shanghai')", "The hour of a time; the default zone is UTC"),
    function("format_time(stored_ms, '%Y-%m-%d %H:%M', 'Europe/Berlin')", "A formatted time; the default zone is UTC"),
    function("parse_time('31.01.2026', '%d.%m.%Y')", "A time in this format, in milliseconds"),
    function("header(headers, 'traceparent')", "The value of the last Kafka header with this name, as text or bytes"),
    function("count(*)", "The number of rows"),
    function("sum(size)", "The sum, in decimal arithmetic"),
    function("avg(size)", "The mean, in decimal arithmetic"),
    function("min(size)", "The smallest value"),
    function("max(size)", "The largest value"),
    function("median(size)", "The median"),
    function("percentile(size, 99)", "A percentile between 0 and 100"),
    function("stddev(size)", "The standard deviation of a sample"),
    function("variance(size)", "The variance of a sample"),
    function("group_concat(tag, ', ')", "The values joined into one text"),
    function("row_number() OVER (ORDER BY stored_ms)", "The number of the row in its window"),
    function("lag(stored_ms) OVER (ORDER BY stored_ms)", "The value in the previous row"),
    function("lead(stored_ms) OVER (ORDER BY stored_ms)", "The value in the next row"),
    function("json_extract(body, '$.id')", "The value at a path; body ->> '$.id' needs less memory"),
    function("json_type(body, '$.id')", "The JSON type of the value at a path"),
    function("json_array_length(body, '$.items')", "The length of a JSON array"),
    function("json_object('tag', tag)", "A JSON object from names and values"),
    function("json_group_array(tag)", "The values as a JSON array"),
    function("coalesce(tag, 'none')", "The first argument that is not NULL"),
    function("iif(size > 1000, 'large', 'small')", "One of two values, depending on a condition"),
    function("length(text)", "The number of characters"),
    function("lower(tag)", "The text in lower case"),
    function("upper(tag)", "The text in upper case"),
    function("substr(text, 1, 80)", "A part of a text; the first character is 1"),
    function("instr(text, 'error')", "The position of a text in another, or 0"),
    function("replace(tag, '-', '_')", "The text with all occurrences replaced"),
    function("trim(text)", "The text without spaces at its ends"),
    function("regexp('^a', text)", "Whether a regular expression matches; also written text REGEXP '^a'"),
    function("regexp_extract(text, 'id=([0-9]+)', 1)", "A group of the first match of a regular expression"),
    function("regexp_replace(text, '[0-9]+', '#')", "The text with each match of a regular expression replaced"),
    function("split_part(keys, ' ', 1)", "A part of a text; the first part is 1, and the last is -1"),
    function("hex(bytes)", "Bytes as hexadecimal text"),
    function("strftime('%Y-%m-%d', stored_ms / 1000, 'unixepoch')", "A formatted time"),
    function("abs(size)", "The absolute value"),
    function("round(size / 1024.0, 1)", "A number rounded to some decimal places"),
    function("floor(size / 1024.0)", "A number rounded down"),
    function("ceil(size / 1024.0)", "A number rounded up"),
    function("sqrt(size)", "The square root"),
    function("pow(size, 2)", "A power"),
    function("ln(size)", "The natural logarithm"),
];

pub(crate) fn register(connection: &Connection, now_ms: i64) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    connection.create_scalar_function("now_ms", 0, flags, move |_| Ok(now_ms))?;
    connection.create_scalar_function("ago", 1, flags, move |context| {
        Ok(now_ms.saturating_sub(duration_ms(context, 0)?))
    })?;
    connection.create_scalar_function("header", 2, flags, |context| header(context))
}

/// Like Kafka's `lastHeader`.
fn header(context: &Context<'_>) -> Result<Value> {
    let (Some(json), Some(name)) = (text(context, 0), text(context, 1)) else {
        return Ok(Value::Null);
    };
    let wrong = |_| error("the first argument of header() must be the column headers".to_owned());
    let headers: Vec<Header> = serde_json::from_str(&json).map_err(wrong)?;

    Ok(match headers.into_iter().rfind(|header| header.name == name) {
        Some(Header { value: Some(text), .. }) => Value::Text(text),
        Some(Header { base64: Some(encoded), .. }) => {
            BASE64.decode(encoded).map_or(Value::Null, Value::Blob)
        }
        _ => Value::Null,
    })
}

fn text(context: &Context<'_>, index: usize) -> Option<String> {
    use rusqlite::types::ValueRef::{Blob, Integer, Null, Real, Text};
    match context.get_raw(index) {
        Null => None,
        Integer(integer) => Some(integer.to_string()),
        Real(float) => Some(float.to_string()),
        Text(text) | Blob(text) => Some(String::from_utf8_lossy(text).into_owned()),
    }
}

fn duration_ms(context: &Context<'_>, index: usize) -> Result<i64> {
    if let Some(known) = context.get_aux::<i64>(index as i32)? {
        return Ok(*known);
    }
    let text = text(context, index).unwrap_or_default();
    let ms = sql_functions::duration_ms(&text).ok_or_else(|| {
        error(format!(
            "'{text:.40}' is not a duration; use a form such as '30s', '5m', '1h30m' or '7d'"
        ))
    })?;
    context.set_aux(index as i32, ms).map(|_| ms)
}

pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    let in_utc = || TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    text.parse::<Timestamp>().ok().or_else(in_utc)
}

pub(crate) fn error(message: String) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(message.into())
}
