//! Turns the constraints that SQLite offers into a plan, and a plan with its values into a scan.
//!
//! SQLite checks every condition again, so a plan only has to keep all rows that could match.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use rusqlite::types::{Value, ValueRef};
use rusqlite::vtab::IndexConstraintOp;

use crate::error::Error;
use crate::source::{Lookup, Order, Scan};
use crate::tables::{Column, Pushdown, Type};

/// The assumed size of a table.
const ROWS: f64 = 1e6;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) terms: Vec<Term>,
    pub(crate) order: Order,
    /// The query uses the column `key`, so a message has one row for each key.
    pub(crate) has_key: bool,
    pub(crate) needs_content: bool,
}

/// A condition whose value the cursor receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Term {
    pub(crate) pushdown: Pushdown,
    pub(crate) operator: Operator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    In,
    Above,
    AtLeast,
    Below,
    AtMost,
}

impl Term {
    pub(crate) fn new(column: &Column, operator: &IndexConstraintOp) -> Option<Self> {
        let pushdown = column.pushdown?;
        let operator = match operator {
            IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ => Operator::Equal,
            _ if !matches!(pushdown, Pushdown::Time | Pushdown::Offset) => return None,
            IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_GT => Operator::Above,
            IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_GE => Operator::AtLeast,
            IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LT => Operator::Below,
            IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LE => Operator::AtMost,
            _ => return None,
        };
        Some(Self { pushdown, operator })
    }

    /// Narrows a scan. `values` has one value, or those of an `IN`.
    pub(crate) fn narrow(self, scan: &mut Scan, values: &[Value]) {
        let lookup = |lookup| texts(values).map(|texts| (lookup, texts));
        match self.pushdown {
            Pushdown::Time => self.narrow_range(&mut scan.stored_ms, values),
            Pushdown::Offset => self.narrow_range(&mut scan.offsets, values),
            Pushdown::Queue => intersect(&mut scan.queues, integers(values)),
            Pushdown::Broker => intersect(&mut scan.brokers, texts(values)),
            Pushdown::Tag => intersect(&mut scan.tags, texts(values)),
            _ if scan.lookup.is_some() => {}
            Pushdown::Key => scan.lookup = lookup(Lookup::Key),
            Pushdown::Id => scan.lookup = lookup(Lookup::Id),
            Pushdown::Subject => scan.lookup = lookup(Lookup::Subject),
        }
    }

    fn narrow_range(self, range: &mut RangeInclusive<i64>, values: &[Value]) {
        // Without a value other than NULL, the range is empty.
        let mut low = i64::MAX;
        let mut high = i64::MIN;
        for value in values {
            // The conversion from a float saturates.
            let (floor, ceiling) = match value {
                Value::Null => continue,
                Value::Integer(integer) => (*integer, *integer),
                Value::Real(float) => (float.floor() as i64, float.ceil() as i64),
                Value::Text(_) | Value::Blob(_) => return,
            };
            let (from, to) = match self.operator {
                Operator::Equal | Operator::In => (ceiling, floor),
                Operator::Above => (floor.saturating_add(1), i64::MAX),
                Operator::AtLeast => (ceiling, i64::MAX),
                Operator::Below => (i64::MIN, ceiling.saturating_sub(1)),
                Operator::AtMost => (i64::MIN, floor),
            };
            (low, high) = (low.min(from), high.max(to));
        }
        *range = low.max(*range.start())..=high.min(*range.end());
    }
}

impl Plan {
    /// The estimated number of rows. Weak conditions save little, so that SQLite does not split an `OR` into scans.
    pub(crate) fn rows(&self) -> f64 {
        let share = |term: &Term| match (term.pushdown, term.operator) {
            (Pushdown::Key | Pushdown::Id | Pushdown::Subject, _) => 1e-5,
            (Pushdown::Time | Pushdown::Offset, Operator::Equal) => 1e-4,
            (Pushdown::Time | Pushdown::Offset, _) => 0.6,
            (Pushdown::Queue | Pushdown::Broker | Pushdown::Tag, _) => 0.8,
        };
        (ROWS * self.terms.iter().map(share).product::<f64>()).max(1.0)
    }
}

/// Refuses to compare a time with text, because SQLite considers every number to be less than any text.
pub(crate) fn check_comparison(column: &Column, value: ValueRef<'_>) -> Result<(), Error> {
    let (Type::Timestamp, ValueRef::Text(text)) = (column.kind, value) else { return Ok(()) };
    let name = column.name;
    let text = String::from_utf8_lossy(text);
    if text.trim().parse::<f64>().is_ok_and(f64::is_finite) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "`{name}` is a number of milliseconds and cannot be compared with the text '{text:.40}'; write \
         {name} > ms('2026-01-31T12:00:00Z') or {name} > ago('24h')"
    )))
}

/// The texts that can equal one of the values, or `None` if SQLite's conversions make that uncertain.
fn texts(values: &[Value]) -> Option<BTreeSet<String>> {
    let mut texts = BTreeSet::new();
    for value in values {
        match value {
            Value::Null | Value::Blob(_) => {}
            // The replacement character stands for any bytes that are not UTF-8.
            Value::Text(text) if !text.contains('\u{fffd}') => texts.extend([text.clone()]),
            Value::Integer(integer) => texts.extend([integer.to_string()]),
            Value::Text(_) | Value::Real(_) => return None,
        }
    }
    Some(texts)
}

fn integers(values: &[Value]) -> Option<BTreeSet<i64>> {
    let integer = |value: &Value| match value {
        Value::Integer(integer) => Some(*integer),
        _ => None,
    };
    values.iter().filter(|value| **value != Value::Null).map(integer).collect()
}

fn intersect<T: Ord>(set: &mut Option<BTreeSet<T>>, other: Option<BTreeSet<T>>) {
    if let Some(mut other) = other {
        other.retain(|item| set.as_ref().is_none_or(|set| set.contains(item)));
        *set = Some(other);
    }
}
