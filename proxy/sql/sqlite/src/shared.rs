//! Registers the functions that expressions have too, and converts their arguments and results.

use jiff::tz::TimeZone;
use json::big_decimal::BigDecimal;
use regex::Regex;
use rusqlite::functions::Context;
use rusqlite::types::{Value as Scalar, ValueRef};
use rusqlite::{Connection, Result};
use sql_functions::failure::Failure;
use sql_functions::value::Value;
use sql_functions::{Computed, FUNCTIONS, Function, Kind, regexes};

use crate::error::in_function;
use crate::exact::{Number, SharedNumbers};
use crate::functions::FLAGS;
use crate::operand::{self, Operand};
use crate::{budget, search};

const MATCHES_PER_CHECK: usize = 64;
/// The length of a date such as `20260131`.
const DATE_DIGITS: usize = 8;

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> Result<()> {
    for function in FUNCTIONS {
        for name in function.names {
            for count in function.arguments.clone() {
                register_one(connection, function, name, count as i32, numbers.clone())?;
            }
        }
    }

    connection.create_scalar_function("regexp", 2, FLAGS, |context| {
        // SQLite turns `text REGEXP pattern` into `regexp(pattern, text)`.
        with_regex(context, 0, |regex, it| Ok(i64::from(regex.is_match(&it[1].text())).into()))
    })?;
    for count in [2, 3] {
        connection.create_scalar_function("regexp_extract", count, FLAGS, |context| {
            with_regex(context, 1, sql_functions::regexp_extract)
        })?;
    }
    connection.create_scalar_function("regexp_replace", 3, FLAGS, |context| {
        with_regex(context, 1, |regex, it| {
            // The search for each match can read the whole text.
            let text = it[0].text();
            if regex.find_iter(&text).step_by(MATCHES_PER_CHECK).any(|_| budget::must_stop()) {
                return Err(Failure::new("interrupted"));
            }
            sql_functions::regexp_replace(regex, it)
        })
    })
}

fn register_one(
    connection: &Connection,
    function: &'static Function,
    name: &'static str,
    count: i32,
    numbers: SharedNumbers,
) -> Result<()> {
    if function.kind == Kind::Number {
        return connection.create_scalar_function(name, count, FLAGS, move |context| {
            Ok(on_numbers(function, context, &numbers))
        });
    }
    connection.create_scalar_function(name, count, FLAGS, move |context| on_text(function, context))
}

/// As with the operators, other text counts as zero, and a division by zero gives NULL.
fn on_numbers(
    function: &Function,
    context: &Context<'_>,
    numbers: &SharedNumbers,
) -> Option<Number> {
    let read = |index| Operand::read(context.get_raw(index), numbers);
    let operands: Vec<Operand> = (0..context.len()).map(read).collect::<Option<_>>()?;
    let name = function.names[0];

    let decimals = operands.iter().map(|operand| operand.decimal.clone().map(Value::Number));
    let Some(mut values) = decimals.collect::<Option<Vec<_>>>() else {
        return beyond_decimals(name, operands[0].number.to_f64());
    };
    // SQLite's own `round` drops the fraction of its number of places.
    if let ("round", Some(places)) = (name, operands.get(1)) {
        values[1] = (places.number.to_f64() as i64).into();
    }
    let Ok(Value::Number(decimal)) = (function.call)(&values) else { return None };

    // The type decides about a later division, so it is that of SQLite's own function.
    let is_integer = match name {
        "sign" => true,
        "round" => false,
        "abs" if operands[0].is_text => false,
        _ => operands.iter().all(Operand::is_integer),
    };
    Some(operand::result(decimal, is_integer, operand::keeps_digits(&operands), numbers))
}

/// The result for an argument such as infinity.
fn beyond_decimals(name: &str, float: f64) -> Option<Number> {
    match name {
        "mod" => None,
        "sign" => Some(Number::Integer(i64::from(float > 0.0) - i64::from(float < 0.0))),
        "abs" => Some(Number::Float(float.abs())),
        _ => Some(Number::Float(float)),
    }
}

fn on_text(function: &Function, context: &Context<'_>) -> Result<Scalar> {
    let is_number = matches!(context.get_raw(0), ValueRef::Integer(_) | ValueRef::Real(_));
    let Some(mut values) = arguments(context) else { return Ok(Scalar::Null) };
    if function.names == ["ms"]
        && let Some(date) = date_of_digits(&values[0])
    {
        values[0] = date.into();
    }

    match (function.call)(&values) {
        // One record with a wrong timestamp must not end a query.
        Err(_)
            if function.kind == Kind::Time
                && is_number
                && values[0].time(&TimeZone::UTC).is_err() =>
        {
            Ok(Scalar::Null)
        }
        computed => scalar(computed),
    }
}

/// Queries read `ms('20260131')` as a date.
fn date_of_digits(value: &Value<'_>) -> Option<String> {
    let text = Some(value.text()).filter(|text| text.len() == DATE_DIGITS)?;
    text.parse::<jiff::civil::Date>().ok().map(|date| date.to_string())
}

/// Calls a function whose argument at `index` is a regular expression.
fn with_regex(
    context: &Context<'_>,
    index: usize,
    function: fn(&Regex, &[Value<'_>]) -> Computed,
) -> Result<Scalar> {
    if (0..context.len()).any(|index| matches!(context.get_raw(index), ValueRef::Null)) {
        return Ok(Scalar::Null);
    }

    let regex = context.get_or_create_aux(index as i32, |pattern| {
        // A pattern from a column is compiled for each row, which takes far longer than an instruction.
        if budget::must_stop() {
            return Err("interrupted".to_owned());
        }
        regexes::build(pattern.as_str().map_err(|_| "a regular expression must be text")?)
    })?;
    arguments(context).map_or(Ok(Scalar::Null), |values| scalar(function(&regex, &values)))
}

/// Returns `None` if an argument is NULL.
fn arguments<'a>(context: &'a Context<'_>) -> Option<Vec<Value<'a>>> {
    let argument = |index| match context.get_raw(index) {
        ValueRef::Integer(integer) => Some(Value::from(integer)),
        ValueRef::Real(float) if float.is_finite() => {
            BigDecimal::from_f64(float).map(Value::Number)
        }
        _ => search::text(context, index).map(|text| Value::Text(String::from_utf8_lossy(text))),
    };
    (0..context.len()).map(argument).collect()
}

fn scalar(computed: Computed) -> Result<Scalar> {
    Ok(match computed.map_err(|failure| in_function(failure.reason))? {
        Value::Null => Scalar::Null,
        Value::Bool(truth) => Scalar::Integer(truth.into()),
        Value::Number(number) => {
            number.to_i64().map_or_else(|| Scalar::Real(number.to_f64()), Scalar::Integer)
        }
        Value::Text(text) | Value::Json(text) => Scalar::Text(text.into_owned()),
    })
}
