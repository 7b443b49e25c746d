//! The operators and functions of SQL expressions. None of them reads a clock, a random number or a table.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use jiff::tz::TimeZone;
use json::big_decimal::Rounding;
use sql_functions::value::Value;
use sql_functions::{Computed, FUNCTIONS, number, reading_format, regexp_extract, regexp_replace};
use sqlite::scalar::{self, Scalar};

use super::node::Node;
use super::node::Operation::{self, Nullable, Strict};
use crate::failure::Failure;
use crate::regexes;

const ANY: usize = usize::MAX;
/// SQLite has no booleans or decimals, so a value that becomes a part of a document is passed as JSON.
const JSON_PARAMETER: &str = "json(?)";

/// The operators, and the functions that compare or skip their arguments. [`FUNCTIONS`] has the others.
///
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
    (&["is true"], 2, 2, Nullable(has_truth)),
    (&["in"], 1, ANY, Nullable(|it| Ok(any(it[1..].iter().map(|item| it[0].equals(item))).into()))),
    (&["between"], 3, 3, Nullable(between)),
    (&["+"], 2, 2, Strict(|it| number(it[0].number()?.plus(&*it[1].number()?)))),
    (&["-"], 2, 2, Strict(|it| number(it[0].number()?.minus(&*it[1].number()?)))),
    (&["*"], 2, 2, Strict(|it| number(it[0].number()?.times(&*it[1].number()?)))),
    (&["/"], 2, 2, Strict(|it| number(it[0].number()?.divided(&*it[1].number()?)?))),
    (&["%"], 2, 2, Strict(|it| number(it[0].number()?.remainder(&*it[1].number()?)?))),
    (&["||"], 2, 2, Strict(|it| Ok([it[0].text(), it[1].text()].concat().into()))),
    (&["coalesce", "ifnull"], 2, ANY, Operation::Coalesce),
    (&["iif", "if"], 3, 3, Operation::Case { has_subject: false }),
    (&["nullif"], 2, 2, Operation::NullIf),
    (&["min"], 2, ANY, Operation::Extreme(Ordering::Less)),
    (&["max"], 2, ANY, Operation::Extreme(Ordering::Greater)),
    (&["cast as integer", "cast as int"], 1, 1, Strict(|it| number(it[0].number()?.rounded(0, Rounding::TowardZero)))),
    (&["cast as numeric", "cast as real", "cast as decimal"], 1, 1, Strict(|it| number(it[0].number()?.into_owned()))),
    (&["cast as text", "digits"], 1, 1, Strict(|it| Ok(it[0].text().into_owned().into()))),
    (&["cast as boolean"], 1, 1, Strict(|it| Ok(it[0].truth()?.into()))),
];

/// The functions that SQLite computes. The time of a search can grow with the product of its first two arguments.
const SEARCHES: &str = "like glob instr replace trim ltrim rtrim json_patch";
const TEXT: &str = "length octet_length substr substring concat concat_ws format printf char unicode hex \
                    soundex unistr json_array_length json_error_position json_extract json_pretty json_type \
                    json_valid ->>";
/// Their results are objects or arrays, which stay JSON.
const DOCUMENTS: &str = "json json_array json_array_insert json_insert json_object json_patch json_quote \
                         json_remove json_replace json_set ->";
const MATHEMATICS: &str =
    "sqrt pow power exp ln log log2 log10 pi sin cos tan asin acos atan atan2 radians degrees";
const DATES: &str = "date time datetime julianday unixepoch";

/// The names of all operators and functions, in lower case.
pub fn function_names() -> Vec<&'static str> {
    let own = OWN.iter().map(|(names, ..)| *names);
    let shared = FUNCTIONS.iter().map(|function| function.names);
    let others = "regexp regexp_extract regexp_replace strftime timediff";
    let lists = [SEARCHES, TEXT, DOCUMENTS, MATHEMATICS, DATES, others];

    let listed = lists.into_iter().flat_map(|names| names.split(' '));
    own.chain(shared).flatten().copied().chain(listed).collect()
}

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
        _ => match find(name) {
            Some((counts, operation)) if counts.contains(&count) => operation,
            Some(_) => return Err(wrong_count()),
            None => of_sqlite(name, count)?,
        },
    };
    check_constants(name, &operation, arguments).map_err(|failure| failure.reason)?;
    Ok(operation)
}

/// The numbers of arguments and the implementation of a function that SQLite does not compute.
fn find(name: &str) -> Option<(RangeInclusive<usize>, Operation)> {
    if let Some((_, min, max, operation)) = OWN.iter().find(|(names, ..)| names.contains(&name)) {
        return Some((*min..=*max, operation.clone()));
    }

    let function = FUNCTIONS.iter().find(|function| function.names.contains(&name))?;
    Some((function.arguments.clone(), Strict(function.call)))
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
        ("parse_time", _) => reading_format(&values)?.check().map_err(Failure::new),
        (_, Operation::Regex { function, regex, .. }) => function(regex, &values).map(drop),
        _ => Ok(()),
    }
}

fn of_sqlite(name: &str, count: usize) -> Result<Operation, String> {
    let is_in = |names: &str| names.split(' ').any(|it| it == name);
    let call: fn(&str, &[Value<'_>]) -> Computed = match name {
        "like" | "glob" | "json_valid" => |select, it| Ok(call_sqlite(select, it)?.truth()?.into()),
        "strftime" => |select, it| call_with_time(select, it, 1),
        "timediff" => call_with_times,
        _ if is_in(DOCUMENTS) && (0..count).any(|index| is_json_value(name, index)) => build_json,
        _ if is_in(DOCUMENTS) => |select, it| call_sqlite(select, it).map(as_document),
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
    let parameter = |index| if is_json_value(name, index) { JSON_PARAMETER } else { "?" };
    let select = match name {
        "->>" | "->" => format!("SELECT ? {name} ?"),
        _ => format!("SELECT {name}({})", Vec::from_iter((0..count).map(parameter)).join(",")),
    };
    scalar::check(&select).map_err(|error| error.message)?;
    Ok(Operation::Sqlite { call, select, searches: is_in(SEARCHES) })
}

/// Whether a function puts its argument at `index` into a document.
fn is_json_value(name: &str, index: usize) -> bool {
    match name {
        "json_array" | "json_quote" => true,
        "json_object" => !index.is_multiple_of(2),
        "json_array_insert" | "json_insert" | "json_replace" | "json_set" => {
            index > 0 && index.is_multiple_of(2)
        }
        _ => false,
    }
}

fn build_json(select: &str, values: &[Value<'_>]) -> Computed {
    let mut arguments = values.to_vec();
    for (argument, parameter) in arguments.iter_mut().zip(select.split(',')) {
        if parameter.contains(JSON_PARAMETER) {
            *argument = argument.to_json().into();
        }
    }
    call_sqlite(select, &arguments).map(as_document)
}

fn as_document(value: Value<'static>) -> Value<'static> {
    match value {
        Value::Text(text) if text.starts_with(['{', '[']) && json::check(&text).is_ok() => {
            Value::Json(text)
        }
        other => other,
    }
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

/// Calls a function of SQLite whose arguments are all times.
fn call_with_times(select: &str, values: &[Value<'_>]) -> Computed {
    if values.iter().any(Value::is_null) {
        return Ok(Value::Null);
    }

    let mut times = Vec::new();
    for value in values {
        times.push(Value::from(format!("{:.3}", value.time(&TimeZone::UTC)?)));
    }
    call_sqlite(select, &times)
}

/// `IS TRUE` and `IS FALSE`. Every number but zero is true. NULL, and a value that is not a boolean, are neither.
fn has_truth(it: &[Value<'_>]) -> Computed {
    Ok(Value::Bool(it[0].truth().unwrap_or(None) == it[1].truth()?))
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
