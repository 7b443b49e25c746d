//! The aggregate functions, and their partial results. Merging partial results in any order gives the same value.

use crate::codec::{Reader, Writer};
use crate::error::Error;
use crate::number::{DIGITS_MAX, Number};
use crate::value::{self, Rank};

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
    Count(u64),
    Sum(Number, u64),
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
                Partial::Sum(Number::parse(json).ok_or_else(|| self.needs("a number", json))?, 1)
            }
            Function::Min | Function::Max if value::rank(json).0 == Rank::Other => {
                return Err(self.needs("a string or a number", json));
            }
            Function::Min | Function::Max => Partial::Value(json, &[]),
            Function::First | Function::Last => Partial::Value(json, order),
            Function::Collect | Function::Distinct | Function::CountDistinct => Partial::Empty,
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
        matches!(self, Self::Collect | Self::Distinct | Self::CountDistinct)
    }
}

impl<'a> Partial<'a> {
    pub(super) fn merge(&mut self, other: Self, function: Function) {
        match (&mut *self, other) {
            (_, Self::Empty) => {}
            (Self::Count(count), Self::Count(more)) => *count += more,
            (Self::Sum(sum, count), Self::Sum(addend, more)) => {
                sum.add(&addend);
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
            (Self::Empty, Function::Count | Function::Sum) => "0".to_owned(),
            (Self::Empty, _) => "null".to_owned(),
            (Self::Count(count), _) => count.to_string(),
            (Self::Sum(sum, count), Function::Avg) => sum.average((*count).max(1)).to_string(),
            (Self::Sum(sum, _), _) => sum.to_string(),
            (Self::Value(json, _), _) => (*json).to_owned(),
        }
    }

    pub(super) fn write(&self, record: &mut Vec<u8>) {
        match self {
            Self::Empty => record.push(0),
            Self::Count(count) => {
                record.push(1);
                record.unsigned(*count);
            }
            Self::Sum(sum, count) => {
                record.push(2);
                sum.write(record);
                record.unsigned(*count);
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
            1 => Self::Count(reader.unsigned()?),
            2 => Self::Sum(Number::read(reader)?, reader.unsigned()?),
            3 => Self::Value(reader.text()?, reader.bytes()?),
            _ => return Err(Error::Damaged),
        })
    }
}
