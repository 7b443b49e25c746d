//! Carries long numbers, which fit neither a 64-bit integer nor a float, through SQLite.
//!
//! Each long number is represented by a stand-in: a nearby float that no other number of the window uses.
//! Stand-ins are in the same order as their numbers, so grouping, joining and sorting work. Arithmetic and the
//! result use the original digits in place of a stand-in.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use json::big_decimal::{self, BigDecimal};
use rusqlite::types::{Assign, ToSql};

use crate::budget;

const FLOAT_DIGITS: usize = big_decimal::FLOAT_DIGITS as usize;
/// About the memory that a stand-in takes.
const STAND_IN_BYTES: usize = 256;
/// The different long results of operators and functions that keep their digits in one query. Each needs memory until
/// the query ends, and an export can have any number of rows.
const RESULTS_MAX: usize = 50_000;
/// A longer result that a float holds exactly, such as `2e300`, is shown with an exponent.
const PLAIN_BYTES_MAX: usize = 40;
/// Leaves room for stand-ins below infinity.
const STAND_IN_MAX: f64 = 1e308;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Number {
    Integer(i64),
    Float(f64),
}

impl Number {
    pub(crate) fn to_f64(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }
}

impl ToSql for Number {
    fn to_sql(&self, target: Assign<'_>) -> rusqlite::Result<()> {
        match self {
            Self::Integer(integer) => integer.to_sql(target),
            Self::Float(float) => float.to_sql(target),
        }
    }
}

/// SQL functions must be `Send`, although only one thread uses the lock.
#[derive(Debug, Clone, Default)]
pub struct SharedNumbers(Arc<Mutex<Numbers>>);

impl SharedNumbers {
    /// The JSON text of a finite float in a result. A long number gets all its digits.
    pub fn text(&self, float: f64) -> String {
        self.lock().text(Number::Float(float))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Numbers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The numbers of one window.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    /// The bits of the ordinary numbers as floats, which no stand-in may equal.
    ordinary: Vec<u64>,
    is_sorted: bool,
    /// The long numbers that have no stand-in yet.
    waiting: BTreeMap<Digits, String>,
    stand_ins: BTreeMap<Digits, f64>,
    /// The text for the bits of each stand-in.
    texts: HashMap<u64, String>,
    /// The number of stand-ins that [`Self::result`] has assigned.
    results: usize,
}

impl Numbers {
    /// Reads a number of an input row. Returns `None` for a long number before [`Self::assign_stand_ins`].
    pub(crate) fn read(&mut self, text: &str) -> Option<Number> {
        if let Some(number) = self.read_ordinary(text) {
            return Some(number);
        }
        let digits = Digits::of(text);
        let stand_in = self.stand_ins.get(&digits).copied();
        if stand_in.is_none() {
            self.waiting.entry(digits).or_insert_with(|| text.into());
        }
        stand_in.map(Number::Float)
    }

    /// Like [`Self::read`], but ignores a long number.
    pub(crate) fn read_ordinary(&mut self, text: &str) -> Option<Number> {
        let number = ordinary(text)?;
        self.ordinary.push(number.to_f64().to_bits());
        self.is_sorted = false;
        Some(number)
    }

    pub(crate) fn assign_stand_ins(&mut self) {
        let mut previous = f64::NEG_INFINITY;
        for (digits, text) in std::mem::take(&mut self.waiting) {
            let start = nearest(&text).max(previous.next_up());
            previous = self.assign(digits, text, start, f64::next_up);
        }
    }

    /// Like [`Self::computed`], for a result that each row can have. Returns `None` if there are too many of them.
    pub(crate) fn result(&mut self, number: &BigDecimal) -> Option<f64> {
        if self.results >= RESULTS_MAX {
            return self.stand_ins.get(&Digits::of(&number.to_string())).copied();
        }

        let known = self.stand_ins.len();
        let float = self.computed(number);
        self.results += self.stand_ins.len() - known;
        Some(float)
    }

    /// Represents a number that the query computed. It must have no zeros at the end of its fraction.
    pub(crate) fn computed(&mut self, number: &BigDecimal) -> f64 {
        if number.is_short() {
            return number.to_f64();
        }

        let text = number.to_string();
        let digits = Digits::of(&text);
        if let Some(known) = self.stand_ins.get(&digits) {
            return *known;
        }

        // A refusal is recorded in the budget, and ends the query.
        budget::grant(STAND_IN_BYTES);
        let nearest = nearest(&text);
        if Digits::of(&format!("{nearest:e}")) == digits && self.original(nearest).is_none() {
            // The entry keeps later stand-ins away from this float.
            let shown = if text.len() > PLAIN_BYTES_MAX { format!("{nearest:?}") } else { text };
            self.texts.insert(nearest.to_bits(), shown);
            self.stand_ins.insert(digits, nearest);
            return nearest;
        }

        // The nearest float is left to rounded values. The search begins at a neighbour that has passed it, so the
        // values of a running sum keep their order.
        let below =
            self.stand_ins.range(..&digits).next_back().map(|it| *it.1).filter(|it| *it >= nearest);
        let above =
            self.stand_ins.range(&digits..).next().map(|it| *it.1).filter(|it| *it <= nearest);
        let is_up =
            below.is_some() || above.is_none() && digits > Digits::of(&format!("{nearest:e}"));
        let step = if is_up { f64::next_up } else { f64::next_down };
        self.assign(digits, text, step(below.or(above).unwrap_or(nearest)), step)
    }

    /// The number for which a float stands in.
    pub(crate) fn original(&self, float: f64) -> Option<&str> {
        self.texts.get(&float.to_bits()).map(String::as_str)
    }

    /// The JSON text of a finite number.
    pub(crate) fn text(&self, number: Number) -> String {
        match number {
            Number::Integer(integer) => integer.to_string(),
            Number::Float(float) => {
                self.original(float).map_or_else(|| format!("{float:?}"), Into::into)
            }
        }
    }

    fn assign(
        &mut self,
        digits: Digits,
        text: String,
        mut float: f64,
        step: fn(f64) -> f64,
    ) -> f64 {
        if !self.is_sorted {
            self.ordinary.sort_unstable();
            self.is_sorted = true;
        }
        // Counts, literals and ordinary sums have few digits, and must not be mistaken for a stand-in.
        while self.texts.contains_key(&float.to_bits())
            || self.ordinary.binary_search(&float.to_bits()).is_ok()
            || is_short(float)
        {
            // Many computed numbers can share their nearest float, so the search observes the time limit.
            if float.to_bits().is_multiple_of(1024) && budget::must_stop() {
                break;
            }
            float = step(float);
        }
        self.texts.insert(float.to_bits(), text);
        self.stand_ins.insert(digits, float);
        float
    }
}

fn nearest(text: &str) -> f64 {
    text.parse::<f64>().unwrap_or_default().clamp(-STAND_IN_MAX, STAND_IN_MAX)
}

/// Whether the shortest form of a float has no more digits than a float guarantees.
pub(crate) fn is_short(float: f64) -> bool {
    float == 0.0
        || float.is_normal() && Digits::of(&format!("{float:e}")).digits.len() <= FLOAT_DIGITS
}

/// Whether SQLite cannot hold a number without loss.
pub(crate) fn is_long(text: &str) -> bool {
    ordinary(text).is_none()
}

/// Returns the number if SQLite can hold it without loss.
pub(crate) fn ordinary(text: &str) -> Option<Number> {
    if let Ok(integer) = text.parse() {
        return Some(Number::Integer(integer));
    }
    let float = text.parse::<f64>().ok().filter(|float| float.is_finite())?;
    let is_lossless =
        if text.contains(['e', 'E']) || (text.contains('.') && text.len() > FLOAT_DIGITS) {
            Digits::of(text) == Digits::of(&format!("{float:e}"))
        } else {
            // A large integer must not turn into the notation with an exponent.
            text.contains('.')
        };
    is_lossless.then_some(Number::Float(float))
}

/// A number as `sign * 0.digits * 10^exponent`, without leading and trailing zeros.
#[derive(Debug, PartialEq, Eq)]
struct Digits {
    sign: i8,
    exponent: i64,
    digits: String,
}

impl Digits {
    fn of(text: &str) -> Self {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.trim_start_matches('-');
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Self { sign: 0, exponent: 0, digits: String::new() };
        }
        // The conversion from a float saturates.
        let exponent = exponent.parse::<f64>().unwrap_or_default() as i64;
        Self {
            sign: if mantissa.starts_with('-') { -1 } else { 1 },
            exponent: exponent.saturating_add(significant.len() as i64 - fraction.len() as i64),
            digits: significant.trim_end_matches('0').into(),
        }
    }
}

impl Ord for Digits {
    fn cmp(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign
            .cmp(&other.sign)
            .then_with(|| if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

impl PartialOrd for Digits {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
