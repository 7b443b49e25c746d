//! Reads SQLite's values as decimal numbers, and decides how many digits a result keeps.
//!
//! A float stands for the shortest decimal number that converts to it, so 0.1 is exactly a tenth. A float with more
//! digits than a float guarantees was probably rounded, and further digits of a result would have no meaning.

use json::big_decimal::BigDecimal;
use rusqlite::types::ValueRef;

use crate::exact::{self, Number, SharedNumbers};

#[derive(Debug)]
pub(crate) struct Operand {
    /// `None` for a number beyond the limits of decimals, such as infinity.
    pub(crate) decimal: Option<BigDecimal>,
    /// The value as SQLite sees it.
    pub(crate) number: Number,
    pub(crate) precision: Precision,
    pub(crate) is_text: bool,
    /// Whether the value is a text that is not a number, or only begins with one.
    pub(crate) is_other_text: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precision {
    /// An exact number with no more digits than a float guarantees.
    Short,
    /// An exact number with more digits.
    Long,
    Rounded,
}

impl Operand {
    /// Returns `None` for NULL.
    pub(crate) fn read(value: ValueRef<'_>, numbers: &SharedNumbers) -> Option<Self> {
        match value {
            ValueRef::Null => None,
            ValueRef::Integer(integer) => {
                Some(Self::exact(Some(integer.into()), Number::Integer(integer)))
            }
            ValueRef::Real(float) => Some(Self::of_float(float, numbers)),
            ValueRef::Text(text) | ValueRef::Blob(text) => {
                Self::of_text(&String::from_utf8_lossy(text))
            }
        }
    }

    pub(crate) fn zero() -> Self {
        Self::exact(Some(BigDecimal::default()), Number::Float(0.0))
    }

    pub(crate) fn is_integer(&self) -> bool {
        matches!(self.number, Number::Integer(_))
    }

    fn exact(decimal: Option<BigDecimal>, number: Number) -> Self {
        let precision = match &decimal {
            Some(decimal) if decimal.is_short() => Precision::Short,
            Some(_) => Precision::Long,
            None => Precision::Rounded,
        };
        Self { decimal, number, precision, is_text: false, is_other_text: false }
    }

    fn of_float(float: f64, numbers: &SharedNumbers) -> Self {
        let number = Number::Float(float);
        if let Some(text) = numbers.lock().original(float) {
            return Self::exact(BigDecimal::parse(text), number);
        }

        let mut operand = Self::exact(BigDecimal::from_f64(float), number);
        if operand.precision == Precision::Long {
            // Zeros at the end do not count, as in 1e18.
            operand.precision =
                if exact::is_short(float) { Precision::Short } else { Precision::Rounded };
        }
        operand
    }

    /// As in SQLite, other text counts as the number at its start, or as zero.
    fn of_text(text: &str) -> Option<Self> {
        // `->` returns JSON, in which a string has quotes and null is a word.
        if text == "null" {
            return None;
        }
        let text = text.trim().trim_matches('"');

        let start = &text[..number_length(text, u8::is_ascii_digit)];
        let digits = if start.is_empty() { "0" } else { start };
        let float = || Number::Float(digits.parse().unwrap_or_default());
        let number = digits.parse().map_or_else(|_| float(), Number::Integer);
        let operand = Self::exact(BigDecimal::parse(digits).map(BigDecimal::trimmed), number);
        Some(Self { is_text: true, is_other_text: digits != text, ..operand })
    }
}

/// The length of the number at the start of a text, or 0.
pub(crate) fn number_length(text: &str, is_digit: fn(&u8) -> bool) -> usize {
    let bytes = text.as_bytes();
    let skip = |at: usize, any_of: &[u8]| {
        at + usize::from(bytes.get(at).is_some_and(|byte| any_of.contains(byte)))
    };
    let skip_digits = |at: usize| at + bytes[at..].iter().take_while(|byte| is_digit(byte)).count();

    let whole_end = skip_digits(skip(0, b"+-"));
    let end = skip_digits(skip(whole_end, b"."));
    if !bytes[..end].iter().any(u8::is_ascii_digit) {
        return 0;
    }

    let letter_end = skip(end, b"eE");
    let sign_end = skip(letter_end, b"+-");
    let exponent_end = skip_digits(sign_end);
    if letter_end > end && exponent_end > sign_end { exponent_end } else { end }
}

/// Converts an exact result to SQLite's type. It gets a stand-in only if `keeps_digits`, and is otherwise rounded to a
/// float.
pub(crate) fn result(
    decimal: BigDecimal,
    is_integer: bool,
    keeps_digits: bool,
    numbers: &SharedNumbers,
) -> Number {
    if is_integer && let Some(integer) = decimal.to_i64() {
        return Number::Integer(integer);
    }

    let nearest = decimal.to_f64();
    if decimal.is_short() || !(keeps_digits || is_integer) {
        return Number::Float(nearest);
    }
    let decimal = decimal.normalized().ok();
    Number::Float(decimal.and_then(|it| numbers.lock().result(&it)).unwrap_or(nearest))
}

/// Whether a result of these operands keeps all its digits.
///
/// A result of short numbers does not. It may come from a rounded float that is short by chance, and a flow or an export
/// that writes floats would then get a long number now and then. Text has no such origin.
pub(crate) fn keeps_digits(operands: &[Operand]) -> bool {
    match precision(operands) {
        Precision::Short => operands.iter().any(|operand| operand.is_text),
        Precision::Long => true,
        Precision::Rounded => false,
    }
}

pub(crate) fn precision(operands: &[Operand]) -> Precision {
    operands.iter().map(|operand| operand.precision).max().unwrap_or(Precision::Short)
}
