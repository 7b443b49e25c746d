//! The arithmetic operators as functions on decimal numbers. [`crate::arithmetic`] puts them into queries.
//!
//! They keep SQLite's types: two integers give an integer, also in a division, and a division by zero gives NULL.

use json::big_decimal::{ArithmeticError, BigDecimal, Rounding};
use rusqlite::functions::Context;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Result};

use crate::exact::{Number, SharedNumbers};
use crate::functions::FLAGS;
use crate::operand::{self, Operand, Precision};

/// The function that reads a long literal from its text.
pub(crate) const LITERAL: &str = "ferromq_number";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> Result<()> {
    for operator in ["+", "-", "*", "/", "%"].into_iter().filter_map(Operator::of) {
        let numbers = numbers.clone();
        connection.create_scalar_function(operator.function(), 2, FLAGS, move |context| {
            Ok(operator.call(context, &numbers))
        })?;
    }

    let numbers = numbers.clone();
    connection.create_scalar_function(LITERAL, 1, FLAGS, move |context| {
        let decimal = context.get_raw(0).as_str().ok().and_then(BigDecimal::parse);
        Ok(decimal.map(|decimal| operand::result(decimal, false, true, &numbers)))
    })
}

impl Operator {
    pub(crate) fn of(symbol: &str) -> Option<Self> {
        Some(match symbol {
            "+" => Self::Add,
            "-" => Self::Subtract,
            "*" => Self::Multiply,
            "/" => Self::Divide,
            "%" => Self::Remainder,
            _ => return None,
        })
    }

    pub(crate) fn function(self) -> &'static str {
        match self {
            Self::Add => "ferromq_add",
            Self::Subtract => "ferromq_subtract",
            Self::Multiply => "ferromq_multiply",
            Self::Divide => "ferromq_divide",
            Self::Remainder => "ferromq_remainder",
        }
    }

    fn call(self, context: &Context<'_>, numbers: &SharedNumbers) -> Option<Number> {
        let left = context.get_raw(0);
        let right = context.get_raw(1);
        if let (ValueRef::Integer(a), ValueRef::Integer(b)) = (left, right)
            && let Some(integer) = self.on_integers(a, b)
        {
            return Some(Number::Integer(integer));
        }

        let operands = [Operand::read(left, numbers)?, Operand::read(right, numbers)?];
        let [left, right] = &operands;
        let is_integer = left.is_integer() && right.is_integer();
        let decimals = left.decimal.as_ref().zip(right.decimal.as_ref());
        let on_floats = || self.on_floats(left.number.to_f64(), right.number.to_f64());
        let decimal = match decimals.map(|(a, b)| self.on_decimals(a, b, is_integer)) {
            Some(Ok(decimal)) => decimal,
            Some(Err(ArithmeticError::DivisionByZero)) => return None,
            Some(Err(ArithmeticError::TooLong)) | None => return on_floats(),
        };

        // A quotient is rounded in any case, so only a long operand is a reason to keep its digits.
        let keeps_digits = match self {
            Self::Divide => operand::precision(&operands) == Precision::Long,
            _ => operand::keeps_digits(&operands),
        };

        // The digits of a rounded quotient are not its value. With floats, `100 / 3.0 * 3` is 100.
        let is_rounded = operand::precision(&operands) == Precision::Rounded
            || self == Self::Divide && !keeps_digits && !decimal.is_short();
        if is_rounded && !is_integer {
            return on_floats();
        }
        Some(operand::result(decimal, is_integer, keeps_digits, numbers))
    }

    fn on_integers(self, a: i64, b: i64) -> Option<i64> {
        match self {
            Self::Add => a.checked_add(b),
            Self::Subtract => a.checked_sub(b),
            Self::Multiply => a.checked_mul(b),
            Self::Divide => a.checked_div(b),
            Self::Remainder => a.checked_rem(b),
        }
    }

    fn on_decimals(
        self,
        a: &BigDecimal,
        b: &BigDecimal,
        is_integer: bool,
    ) -> Result<BigDecimal, ArithmeticError> {
        let whole = |number: &BigDecimal| number.rounded(0, Rounding::TowardZero);
        match self {
            Self::Add => Ok(a.plus(b)),
            Self::Subtract => Ok(a.minus(b)),
            Self::Multiply => Ok(a.times(b)),
            Self::Divide if is_integer => Ok(whole(&a.divided(b)?)),
            Self::Divide => a.divided(b),
            // SQLite's `%` drops the fractions of its operands.
            Self::Remainder => whole(a).remainder(&whole(b)),
        }
    }

    /// SQLite turns a result that is not a number into NULL.
    fn on_floats(self, a: f64, b: f64) -> Option<Number> {
        Some(Number::Float(match self {
            Self::Add => a + b,
            Self::Subtract => a - b,
            Self::Multiply => a * b,
            Self::Divide if b == 0.0 => return None,
            Self::Divide => a / b,
            Self::Remainder => a.trunc() % b.trunc(),
        }))
    }
}
