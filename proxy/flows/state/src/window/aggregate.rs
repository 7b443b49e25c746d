//! The aggregate functions, and their partial results. Merging partial results in any order gives the same value.

use json::big_decimal::{BigDecimal, DIGITS_MAX};

use crate::codec::{Reader, Writer};
use crate::error::Error;
use crate::number::{self, Amount};
use crate::value::{self, Rank};

/// The parts into which [`Function::Percentile`] divides one percent.
pub const PERCENT_UNIT: u32 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    Count,
    Sum,
    Avg,
    Min,
    Max,
    First,
    Last,
    Collect,
    Distinct,
    CountDistinct,
    /// The percentage is in multiples of 1/[`PERCENT_UNIT`].
    Percentile(u32),
}

/// A field of a window's result.
#[derive(Debug, Clone)]
pub struct Aggregate {
    pub name: String,
    pub function: Function,
    /// The index of its value in a sample. A count without an input counts events.
    pub input: Option<usize>,
    /// The position of the field in a result. It may change while state is stored, unlike the order of aggregates.
    pub position: usize,
}

/// The partial result of an aggregate. The values of lists and sets are separate entries.
#[derive(Debug, Clone)]
pub(super) enum Partial<'a> {
    Empty,
    /// Counts are below zero if rows were subtracted that had not been added.
    Count(i64),
    Sum(Amount, i64),
    /// The chosen value, and for `first` and `last` the position of its event.
    Value(&'a str, &'a [u8]),
}

impl Aggregate {
    /// The value that the aggregate takes from a sample. Only `first`, `last` and `collect` take null.
    pub(super) fn value<'a>(&self, values: &[Option<&'a str>]) -> Option<&'a str> {
        let Some(input) = self.input else { return Some("true") };
        let takes_null =
            matches!(self.function, Function::First | Function::Last | Function::Collect);
        values.get(input).copied().flatten().filter(|value| takes_null || *value != "null")
    }

    /// The partial result of a single event.
    pub(super) fn partial<'a>(
        &self,
        values: &[Option<&'a str>],
        order: &'a [u8],
    ) -> Result<Partial<'a>, Error> {
        let Some(json) = self.value(values) else { return Ok(Partial::Empty) };
        Ok(match self.function {
            Function::Count => Partial::Count(1),
            Function::Sum | Function::Avg => {
                Partial::Sum(Amount::parse(json).ok_or_else(|| self.needs("a number", json))?, 1)
            }
            Function::Min | Function::Max if value::rank(json).0 == Rank::Other => {
                return Err(self.needs("a string or a number", json));
            }
            Function::Min | Function::Max => Partial::Value(json, &[]),
            Function::First | Function::Last => Partial::Value(json, order),
            Function::Percentile(_) if number::parse(json).is_none() => {
                return Err(self.needs("a number", json));
            }
            _ => Partial::Empty,
        })
    }

    /// The error does not quote the value, which may be confidential.
    fn needs(&self, wanted: &str, json: &str) -> Error {
        let found = match json.as_bytes().first() {
            Some(b'"') => "a string that is not a number".to_owned(),
            Some(b'[') => "an array".to_owned(),
            Some(b'{') => "an object".to_owned(),
            Some(b't' | b'f') => "a boolean".to_owned(),
            _ => format!("a number with more than {DIGITS_MAX} digits or a larger exponent"),
        };
        Error::Invalid(format!(
            "the field `{}` needs {wanted}, but the value is {found}",
            self.name
        ))
    }
}

impl Function {
    /// Whether the values are stored as items instead of in a partial result.
    pub(super) fn has_items(self) -> bool {
        matches!(self, Self::Collect | Self::Distinct | Self::CountDistinct | Self::Percentile(_))
    }
}

/// The percentile of numbers with their counts. It interpolates between two numbers, like the function of SQL.
pub(super) fn percentile(mut numbers: Vec<(BigDecimal, u64)>, percent: u32) -> Option<BigDecimal> {
    const WHOLE: u128 = 100 * PERCENT_UNIT as u128;
    numbers.sort_unstable();
    let last = numbers.iter().map(|(_, count)| count).sum::<u64>().checked_sub(1)?;
    let rank = u128::from(last) * u128::from(percent);
    let at = |mut index: u64| {
        let is_reached = |count: u64| index.checked_sub(count).map(|rest| index = rest).is_none();
        let position = numbers.iter().map(|(_, count)| *count).position(is_reached)?;
        Some(&numbers[position].0)
    };
    let index = (rank / WHOLE) as u64;
    let weight = (rank % WHOLE) as i64;
    let mut sum = at(index)?.times(&(WHOLE as i64 - weight).into());
    sum.increase(&at(last.min(index + 1))?.times(&weight.into()));
    Some(sum.average(WHOLE as u64))
}

impl<'a> Partial<'a> {
    /// The partial result that undoes a count or a sum.
    pub(super) fn negated(self) -> Self {
        match self {
            Self::Count(count) => Self::Count(-count),
            Self::Sum(sum, count) => Self::Sum(sum.negated(), -count),
            other => other,
        }
    }

    /// Whether no set of rows has this result.
    pub(super) fn is_impossible(&self) -> bool {
        match self {
            Self::Count(..0) | Self::Sum(_, ..0) => true,
            Self::Sum(sum, 0) => sum.to_decimal().sign() != 0,
            _ => false,
        }
    }

    pub(super) fn merge(&mut self, other: Self, function: Function) {
        match (&mut *self, other) {
            (_, Self::Empty) => {}
            (Self::Count(count), Self::Count(more)) => *count += more,
            (Self::Sum(sum, count), Self::Sum(addend, more)) => {
                sum.increase(&addend);
                *count += more;
            }
            (Self::Value(json, order), Self::Value(new, new_order)) => {
                let replaces = match function {
                    Function::Min => value::rank(new) < value::rank(json),
                    Function::Max => value::rank(new) > value::rank(json),
                    Function::First => new_order < *order,
                    _ => new_order > *order,
                };
                if replaces {
                    (*json, *order) = (new, new_order);
                }
            }
            (_, other) => *self = other,
        }
    }

    pub(super) fn to_json(&self, function: Function) -> String {
        match (self, function) {
            (Self::Empty, Function::Count | Function::Sum | Function::CountDistinct) => {
                "0".to_owned()
            }
            (Self::Empty, _) | (Self::Sum(_, ..=0), Function::Avg) => "null".to_owned(),
            (Self::Count(count), _) => count.to_string(),
            (Self::Sum(sum, count), Function::Avg) => {
                sum.to_decimal().average(count.unsigned_abs()).to_string()
            }
            (Self::Sum(sum, _), _) => sum.to_json(),
            (Self::Value(json, _), _) => (*json).to_owned(),
        }
    }

    pub(super) fn write(&self, record: &mut Vec<u8>) {
        match self {
            Self::Empty => record.push(0),
            Self::Count(count) => {
                record.push(1);
                record.unsigned(count.cast_unsigned());
            }
            Self::Sum(sum, count) => {
                record.push(2);
                sum.write(record);
                record.unsigned(count.cast_unsigned());
            }
            Self::Value(json, order) => {
                record.push(3);
                record.bytes(json.as_bytes());
                record.bytes(order);
            }
        }
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        Ok(match reader.byte()? {
            0 => Self::Empty,
            1 => Self::Count(reader.unsigned()?.cast_signed()),
            2 => Self::Sum(Amount::read(reader)?, reader.unsigned()?.cast_signed()),
            3 => Self::Value(reader.text()?, reader.bytes()?),
            _ => return Err(Error::Damaged),
        })
    }
}
