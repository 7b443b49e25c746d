//! Replaces SQLite's `sum`, `total` and `avg`, which add floats, with versions that add decimals.

use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::{Connection, Result};
use rust_decimal::Decimal;

use crate::budget;
use crate::error::in_function;
use crate::exact::{FLOAT_DIGITS, Number, SharedNumbers};
use crate::functions::{FLAGS, number, parse_number};

/// About the memory that a stand-in takes.
const STAND_IN_BYTES: usize = 256;
/// The parser of decimals recurses for each digit.
const DECIMAL_BYTES_MAX: usize = 100;

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> Result<()> {
    for (name, kind) in [("sum", Kind::Sum), ("total", Kind::Total), ("avg", Kind::Average)] {
        connection.create_window_function(
            name,
            1,
            FLAGS,
            Sum { numbers: numbers.clone(), kind },
        )?;
    }
    Ok(())
}

struct Sum {
    numbers: SharedNumbers,
    kind: Kind,
}

#[derive(PartialEq, Eq)]
enum Kind {
    Sum,
    /// A sum that is a float, and 0.0 without values.
    Total,
    Average,
}

#[derive(Default)]
struct Total {
    count: i64,
    exact: Decimal,
    /// The sum of the values that do not fit into `exact`.
    overflow: f64,
    /// The number of floats among the values. Without them, the sum is an integer.
    floats: i64,
    /// The number of floats with more digits than a float guarantees. They are usually rounded quotients or
    /// products, so further digits of their sum have no meaning.
    rounded: i64,
    /// The number of exact values that a float cannot hold. With them, the average has all its digits.
    long: i64,
}

impl Sum {
    /// Adds the argument, or subtracts it if `sign` is -1.
    fn add(&self, context: &Context<'_>, total: &mut Total, sign: i64) {
        // `->` returns JSON, in which a string has quotes and null is a word.
        let text = context.get_raw(0).as_str().ok().map(|it| it.trim().trim_matches('"'));
        let number =
            text.map_or_else(|| number(context, 0), |it| (it != "null").then(|| parse_number(it)));
        let Some(number) = number else { return };
        let is_short = |it: Decimal| it.mantissa().abs() < 10_i128.pow(FLOAT_DIGITS as u32);
        let (decimal, float) = match number {
            Number::Integer(integer) => {
                total.long += if is_short(integer.into()) { 0 } else { sign };
                (Some(Decimal::from(integer)), integer as f64)
            }
            Number::Float(float) => {
                total.floats += sign;
                let numbers = self.numbers.lock();
                let exact = text
                    .filter(|_| float != 0.0)
                    .or_else(|| numbers.original(float))
                    .and_then(decimal);
                let decimal = exact.or_else(|| Decimal::from_str_exact(&float.to_string()).ok());
                if !decimal.is_some_and(is_short) {
                    *(if exact.is_some() { &mut total.long } else { &mut total.rounded }) += sign;
                }
                (decimal, float)
            }
        };
        total.count += sign;
        match decimal.and_then(|it| total.exact.checked_add(if sign < 0 { -it } else { it })) {
            Some(sum) => total.exact = sum,
            None => total.overflow += float * sign as f64,
        }
    }

    fn result(&self, total: Option<&Total>) -> Result<Option<Number>> {
        let Some(total) = total.filter(|total| total.count > 0) else {
            return Ok((self.kind == Kind::Total).then_some(Number::Float(0.0)));
        };
        let divisor = if self.kind == Kind::Average { total.count } else { 1 };
        let text = (total.exact / Decimal::from(divisor)).normalize().to_string();
        let is_plain_average = self.kind == Kind::Average && total.long == 0;
        if total.rounded > 0 || total.overflow != 0.0 || is_plain_average {
            let float = text.parse::<f64>().unwrap_or(f64::NAN);
            return Ok(Some(Number::Float(float + total.overflow / divisor as f64)));
        }
        let is_long = text.len() > FLOAT_DIGITS;
        let sum = match self.numbers.lock().computed(text) {
            // `sum(price) / count(*)` must not become a division of integers.
            Number::Integer(integer)
                if (total.floats > 0 || self.kind != Kind::Sum) && !is_long =>
            {
                Number::Float(integer as f64)
            }
            Number::Float(_) if is_long && !budget::grant(STAND_IN_BYTES) => {
                return Err(in_function("out of memory"));
            }
            sum => sum,
        };
        Ok(Some(sum))
    }
}

fn decimal(text: &str) -> Option<Decimal> {
    let parsed = match text {
        _ if text.len() > DECIMAL_BYTES_MAX => return None,
        _ if text.contains(['e', 'E']) => Decimal::from_scientific(text),
        // Zeros at the end must not count against the 28 digits.
        _ if text.contains('.') => Decimal::from_str_exact(text.trim_end_matches('0')),
        _ => Decimal::from_str_exact(text),
    };
    parsed.ok()
}

impl Aggregate<Total, Option<Number>> for Sum {
    fn init(&self, _: &mut Context<'_>) -> Result<Total> {
        Ok(Total::default())
    }

    fn step(&self, context: &mut Context<'_>, total: &mut Total) -> Result<()> {
        self.add(context, total, 1);
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, total: Option<Total>) -> Result<Option<Number>> {
        self.result(total.as_ref())
    }
}

impl WindowAggregate<Total, Option<Number>> for Sum {
    fn value(&self, total: Option<&mut Total>) -> Result<Option<Number>> {
        self.result(total.as_deref())
    }

    fn inverse(&self, context: &mut Context<'_>, total: &mut Total) -> Result<()> {
        self.add(context, total, -1);
        Ok(())
    }
}
