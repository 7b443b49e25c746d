//! Replaces SQLite's `sum` and `avg`, which add floats, with versions that add decimals.

use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::{Connection, Result};
use rust_decimal::Decimal;

use crate::budget;
use crate::error::in_function;
use crate::exact::{FLOAT_DIGITS, Number, SharedNumbers};
use crate::functions::{FLAGS, number};

/// About the memory that a stand-in takes.
const STAND_IN_BYTES: usize = 256;

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> Result<()> {
    for (name, is_average) in [("sum", false), ("avg", true)] {
        connection.create_window_function(
            name,
            1,
            FLAGS,
            Sum { numbers: numbers.clone(), is_average },
        )?;
    }
    Ok(())
}

struct Sum {
    numbers: SharedNumbers,
    is_average: bool,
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
}

impl Sum {
    /// Adds the argument, or subtracts it if `sign` is -1.
    fn add(&self, context: &Context<'_>, total: &mut Total, sign: i64) {
        let Some(number) = number(context, 0) else { return };
        let (decimal, float) = match number {
            Number::Integer(integer) => (Some(Decimal::from(integer)), integer as f64),
            Number::Float(float) => {
                total.floats += sign;
                let decimal = match self.numbers.lock().original(float) {
                    Some(text) => Decimal::from_str_exact(text).ok(),
                    None => {
                        let decimal = Decimal::from_str_exact(&float.to_string()).ok();
                        let is_short =
                            |it: Decimal| it.mantissa().abs() < 10_i128.pow(FLOAT_DIGITS as u32);
                        total.rounded += if decimal.is_some_and(is_short) { 0 } else { sign };
                        decimal
                    }
                };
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
        let Some(total) = total.filter(|total| total.count > 0) else { return Ok(None) };
        let float = |decimal: Decimal| decimal.to_string().parse::<f64>().unwrap_or(f64::NAN);
        if self.is_average {
            let average = float(total.exact / Decimal::from(total.count));
            return Ok(Some(Number::Float(average + total.overflow / total.count as f64)));
        }
        if total.rounded > 0 || total.overflow != 0.0 {
            return Ok(Some(Number::Float(float(total.exact) + total.overflow)));
        }
        let text = total.exact.normalize().to_string();
        let is_long = text.len() > FLOAT_DIGITS;
        let sum = match self.numbers.lock().computed(text) {
            // `sum(price) / count(*)` must not become a division of integers.
            Number::Integer(integer) if total.floats > 0 && !is_long => {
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
