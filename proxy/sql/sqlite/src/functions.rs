//! The SQL functions that the bundled SQLite lacks: mathematics with floats, statistics and `digits`.

use json::big_decimal::{BigDecimal, Rounding};
use rusqlite::functions::{Aggregate, Context, FunctionFlags};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Result};

use crate::budget;
use crate::error::in_function;
use crate::exact::{self, Number, SharedNumbers};

pub(crate) const FLAGS: FunctionFlags =
    FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

const UNARY: [(&str, Unary); 14] = [
    ("sqrt", f64::sqrt),
    ("exp", f64::exp),
    ("ln", f64::ln),
    ("log", f64::log10),
    ("log10", f64::log10),
    ("log2", f64::log2),
    ("sin", f64::sin),
    ("cos", f64::cos),
    ("tan", f64::tan),
    ("asin", f64::asin),
    ("acos", f64::acos),
    ("atan", f64::atan),
    ("radians", f64::to_radians),
    ("degrees", f64::to_degrees),
];
const BINARY: [(&str, Binary); 4] = [
    ("pow", f64::powf),
    ("power", f64::powf),
    ("atan2", f64::atan2),
    ("log", |base, x| x.log(base)),
];
const STATISTICS: [(&str, i32, Statistic); 9] = [
    ("median", 1, Statistic::Percentile { scale: 1.0 }),
    ("percentile", 2, Statistic::Percentile { scale: 100.0 }),
    ("percentile_cont", 2, Statistic::Percentile { scale: 1.0 }),
    ("variance", 1, Statistic::Spread { is_sample: true, is_root: false }),
    ("var_samp", 1, Statistic::Spread { is_sample: true, is_root: false }),
    ("var_pop", 1, Statistic::Spread { is_sample: false, is_root: false }),
    ("stddev", 1, Statistic::Spread { is_sample: true, is_root: true }),
    ("stddev_samp", 1, Statistic::Spread { is_sample: true, is_root: true }),
    ("stddev_pop", 1, Statistic::Spread { is_sample: false, is_root: true }),
];

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> Result<()> {
    // A result outside the domain, such as `ln(0)`, is NULL.
    for (name, function) in UNARY {
        connection.create_scalar_function(name, 1, FLAGS, move |context| {
            Ok(float(context, 0).map(function).filter(|it| it.is_finite()))
        })?;
    }
    for (name, function) in BINARY {
        connection.create_scalar_function(name, 2, FLAGS, move |context| {
            let arguments = float(context, 0).zip(float(context, 1));
            Ok(arguments.map(|(a, b)| function(a, b)).filter(|it| it.is_finite()))
        })?;
    }
    for (name, arguments, statistic) in STATISTICS {
        connection.create_aggregate_function(name, arguments, FLAGS, statistic)?;
    }
    connection.create_scalar_function("pi", 0, FLAGS, |_| Ok(std::f64::consts::PI))?;
    let numbers = numbers.clone();
    connection.create_scalar_function("digits", 1, FLAGS, move |context| {
        if let Ok(text) = context.get_raw(0).as_str()
            && json::number::is_json(text)
            && exact::is_long(text)
        {
            return Ok(Some(text.to_owned()));
        }
        Ok(number(context, 0).map(|number| numbers.lock().text(number)))
    })
}

/// Reads an argument that is NULL, a number, or the text of a number.
fn number(context: &Context<'_>, index: usize) -> Option<Number> {
    let text = match context.get_raw(index) {
        ValueRef::Null => return None,
        ValueRef::Integer(integer) => return Some(Number::Integer(integer)),
        ValueRef::Real(float) => return Some(Number::Float(float)),
        ValueRef::Text(text) | ValueRef::Blob(text) => String::from_utf8_lossy(text),
    };
    Some(parse_number(&text))
}

fn parse_number(text: &str) -> Number {
    let float = || text.trim().parse().ok().filter(|it: &f64| it.is_finite()).map(Number::Float);
    // Other text counts as zero. An error would cost the result of the whole window.
    text.trim().parse().ok().map(Number::Integer).or_else(float).unwrap_or(Number::Float(0.0))
}

fn float(context: &Context<'_>, index: usize) -> Option<f64> {
    number(context, index).map(Number::to_f64)
}

#[derive(Clone, Copy)]
enum Statistic {
    /// The second argument runs from 0 to `scale`. Without it, the result is the median.
    Percentile {
        scale: f64,
    },
    Spread {
        is_sample: bool,
        is_root: bool,
    },
}

struct Sample {
    values: Vec<f64>,
    /// The place of a percentile, from 0 to 1.
    fraction: BigDecimal,
}

impl Aggregate<Sample, Option<f64>> for Statistic {
    fn init(&self, context: &mut Context<'_>) -> Result<Sample> {
        let fraction = match *self {
            Self::Percentile { scale } if context.len() == 2 => {
                let rank = float(context, 1).filter(|rank| (0.0..=scale).contains(rank));
                rank.and_then(|rank| quotient(rank, scale))
            }
            _ => BigDecimal::from_f64(0.5),
        };
        let fraction = fraction.ok_or_else(|| {
            let end = if let Self::Percentile { scale } = *self { scale } else { 1.0 };
            in_function(format!("the percentile must be between 0 and {end}"))
        })?;
        Ok(Sample { values: Vec::new(), fraction })
    }

    fn step(&self, context: &mut Context<'_>, sample: &mut Sample) -> Result<()> {
        let Some(value) = float(context, 0) else { return Ok(()) };
        if !budget::grant(size_of::<f64>()) {
            return Err(in_function("out of memory"));
        }
        sample.values.push(value);
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, sample: Option<Sample>) -> Result<Option<f64>> {
        let Some(Sample { mut values, fraction }) = sample.filter(|it| !it.values.is_empty())
        else {
            return Ok(None);
        };
        budget::release(size_of_val(&*values));
        let count = values.len() as f64;
        Ok(match *self {
            Self::Percentile { .. } => percentile(&mut values, &fraction),
            Self::Spread { is_sample, is_root } => {
                let mean = values.iter().sum::<f64>() / count;
                let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
                let variance = squares / (count - f64::from(u8::from(is_sample)));
                Some(if is_root { variance.sqrt() } else { variance }).filter(|it| !it.is_nan())
            }
        })
    }
}

fn quotient(dividend: f64, divisor: f64) -> Option<BigDecimal> {
    BigDecimal::from_f64(dividend)?.divided(&BigDecimal::from_f64(divisor)?).ok()
}

/// Interpolates in decimals, so that the median of 0.1 and 0.2 is 0.15. There must be a value.
fn percentile(values: &mut [f64], fraction: &BigDecimal) -> Option<f64> {
    let position = fraction.times(&(values.len() as i64 - 1).into());
    let index = position.rounded(0, Rounding::Floor);
    let weight = position.minus(&index);

    let (_, &mut low, above) =
        values.select_nth_unstable_by(index.to_i64()? as usize, f64::total_cmp);
    let high = above.iter().copied().reduce(f64::min).unwrap_or(low);
    match BigDecimal::from_f64(low).zip(BigDecimal::from_f64(high)) {
        Some((low, high)) => Some(low.plus(&high.minus(&low).times(&weight)).to_f64()),
        None => Some(low + (high - low) * weight.to_f64()),
    }
}
