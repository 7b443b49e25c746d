//! Replaces SQLite's `sum`, `total` and `avg`, which add floats, with versions that add decimals.

use json::big_decimal::{BigDecimal, FLOAT_DIGITS};
use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Result};

use crate::exact::{Number, SharedNumbers};
use crate::functions::FLAGS;
use crate::operand::{Operand, Precision};

pub(crate) const KINDS: [(&str, Kind); 4] =
    [("count", Kind::Count), ("sum", Kind::Sum), ("total", Kind::Total), ("avg", Kind::Average)];

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> Result<()> {
    for (name, kind) in KINDS.into_iter().filter(|(_, kind)| *kind != Kind::Count) {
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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Count,
    Sum,
    /// A sum that is a float, and 0.0 without values.
    Total,
    Average,
}

#[derive(Default)]
pub(crate) struct Total {
    count: i64,
    /// The sum of short integers, which need no decimal arithmetic.
    integers: i64,
    /// The sum of the other values.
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

impl Total {
    /// Adds a value, or subtracts it if `sign` is -1.
    pub(crate) fn add(
        &mut self,
        kind: Kind,
        value: ValueRef<'_>,
        sign: i64,
        numbers: &SharedNumbers,
    ) {
        if kind == Kind::Count {
            self.count += if matches!(value, ValueRef::Null) { 0 } else { sign };
            return;
        }
        if let ValueRef::Integer(integer) = value
            && integer.unsigned_abs() < 10_u64.pow(FLOAT_DIGITS)
            && let Some(integers) = self.integers.checked_add(integer * sign)
        {
            self.count += sign;
            self.integers = integers;
            return;
        }

        let operand = match Operand::read(value, numbers) {
            None => return,
            // An error would cost the result of the whole window.
            Some(operand) if operand.is_other_text => Operand::zero(),
            Some(operand) => operand,
        };

        self.count += sign;
        self.floats += if operand.is_integer() { 0 } else { sign };
        match operand.precision {
            Precision::Short => {}
            Precision::Long => self.long += sign,
            Precision::Rounded => self.rounded += sign,
        }
        match operand.decimal {
            Some(decimal) if sign < 0 => self.exact.increase(&decimal.negated()),
            Some(decimal) => self.exact.increase(&decimal),
            None => self.overflow += operand.number.to_f64() * sign as f64,
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.exact.increase(&other.exact);
        self.exact.increase(&other.integers.into());
        self.overflow += other.overflow;
        self.floats += other.floats;
        self.rounded += other.rounded;
        self.long += other.long;
    }

    pub(crate) fn result(&self, kind: Kind, numbers: &SharedNumbers) -> Option<Number> {
        if kind == Kind::Count {
            return Some(Number::Integer(self.count));
        }
        if self.count <= 0 {
            return (kind == Kind::Total).then_some(Number::Float(0.0));
        }

        let mut exact = self.exact.plus(&self.integers.into());
        let mut overflow = self.overflow;
        if kind == Kind::Average {
            exact = exact.divided(&self.count.into()).ok()?;
            overflow /= self.count as f64;
        }
        let is_plain_average = kind == Kind::Average && self.long == 0;
        if self.rounded > 0 || is_plain_average {
            return Some(Number::Float(exact.to_f64() + overflow));
        }

        // `sum(price) / count(*)` must not become a division of integers.
        let exact = exact.trimmed();
        let is_integer = self.floats == 0 && kind == Kind::Sum;
        Some(match exact.to_i64() {
            Some(integer) if is_integer || !exact.is_short() => Number::Integer(integer),
            _ => Number::Float(numbers.lock().computed(&exact)),
        })
    }
}

impl Aggregate<Total, Option<Number>> for Sum {
    fn init(&self, _: &mut Context<'_>) -> Result<Total> {
        Ok(Total::default())
    }

    fn step(&self, context: &mut Context<'_>, total: &mut Total) -> Result<()> {
        total.add(self.kind, context.get_raw(0), 1, &self.numbers);
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, total: Option<Total>) -> Result<Option<Number>> {
        Ok(total.unwrap_or_default().result(self.kind, &self.numbers))
    }
}

impl WindowAggregate<Total, Option<Number>> for Sum {
    fn value(&self, total: Option<&mut Total>) -> Result<Option<Number>> {
        let empty = Total::default();
        Ok(total.as_deref().unwrap_or(&empty).result(self.kind, &self.numbers))
    }

    fn inverse(&self, context: &mut Context<'_>, total: &mut Total) -> Result<()> {
        total.add(self.kind, context.get_raw(0), -1, &self.numbers);
        Ok(())
    }
}
