//! Replaces SQLite's `sum`, `total` and `avg`, which add floats, with versions that add decimals.

use json::big_decimal::BigDecimal;
use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::{Connection, Result};

use crate::exact::{Number, SharedNumbers};
use crate::functions::FLAGS;
use crate::operand::{Operand, Precision};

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
    exact: BigDecimal,
    /// The sum of the values that are beyond the limits of decimals.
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
        let operand = match Operand::read(context.get_raw(0), &self.numbers) {
            None => return,
            // An error would cost the result of the whole window.
            Some(operand) if operand.is_other_text => Operand::zero(),
            Some(operand) => operand,
        };

        total.count += sign;
        total.floats += if operand.is_integer() { 0 } else { sign };
        match operand.precision {
            Precision::Short => {}
            Precision::Long => total.long += sign,
            Precision::Rounded => total.rounded += sign,
        }
        match operand.decimal {
            Some(decimal) if sign < 0 => total.exact.increase(&decimal.negated()),
            Some(decimal) => total.exact.increase(&decimal),
            None => total.overflow += operand.number.to_f64() * sign as f64,
        }
    }

    fn result(&self, total: Option<&Total>) -> Option<Number> {
        let Some(total) = total.filter(|total| total.count > 0) else {
            return (self.kind == Kind::Total).then_some(Number::Float(0.0));
        };

        let mut exact = total.exact.clone();
        let mut overflow = total.overflow;
        if self.kind == Kind::Average {
            exact = exact.divided(&total.count.into()).ok()?;
            overflow /= total.count as f64;
        }
        let is_plain_average = self.kind == Kind::Average && total.long == 0;
        if total.rounded > 0 || is_plain_average {
            return Some(Number::Float(exact.to_f64() + overflow));
        }

        // `sum(price) / count(*)` must not become a division of integers.
        let exact = exact.trimmed();
        let is_integer = total.floats == 0 && self.kind == Kind::Sum;
        Some(match exact.to_i64() {
            Some(integer) if is_integer || !exact.is_short() => Number::Integer(integer),
            _ => Number::Float(self.numbers.lock().computed(&exact)),
        })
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
        Ok(self.result(total.as_ref()))
    }
}

impl WindowAggregate<Total, Option<Number>> for Sum {
    fn value(&self, total: Option<&mut Total>) -> Result<Option<Number>> {
        Ok(self.result(total.as_deref()))
    }

    fn inverse(&self, context: &mut Context<'_>, total: &mut Total) -> Result<()> {
        self.add(context, total, -1);
        Ok(())
    }
}
