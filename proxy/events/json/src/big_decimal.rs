//! Exact decimal arithmetic, for expressions, the aggregates of windows, and queries.
//!
//! The crate `bigdecimal` computes. This module adds the limit of digits and the number of places in each result.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

use bigdecimal::RoundingMode;
use bigdecimal::num_bigint::{BigInt, Sign};

/// Limit (Expressions): Digits of a number on each side of its point.
///
/// Every 64-bit float fits.
pub const DIGITS_MAX: u32 = 400;
/// Every decimal number with this many digits survives the conversion to a float and back.
pub const FLOAT_DIGITS: u32 = 15;
/// The decimal places that a quotient has beyond those of its dividend.
const QUOTIENT_PLACES: i64 = 16;
const SHORT_MANTISSA_END: u64 = 10_u64.pow(FLOAT_DIGITS);

/// A number whose scale is not negative. Numbers are compared by their values, so 2.50 equals 2.5.
#[derive(Debug, Clone, Default)]
pub struct BigDecimal(bigdecimal::BigDecimal);

#[derive(Debug, Clone, Copy)]
pub enum Rounding {
    HalfAwayFromZero,
    TowardZero,
    Floor,
    Ceiling,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ArithmeticError {
    #[error("division by zero; write `a / nullif(b, 0)` to get NULL")]
    DivisionByZero,
    #[error("a result has more than {} digits before or after its point", DIGITS_MAX)]
    TooLong,
}

impl BigDecimal {
    /// Reads a number as people write it, such as `+5`, `007`, `.5` or `1e3`.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_up_to(text, DIGITS_MAX)
    }

    /// Like [`Self::parse`], with another limit for the digits on each side of the point.
    pub fn parse_up_to(text: &str, digits_max: u32) -> Option<Self> {
        if let Ok(integer) = text.parse::<i64>() {
            return Some(integer.into());
        }

        // The limit comes first, because the time of a conversion grows with the square of the length.
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = number.strip_prefix(['-', '+']).unwrap_or(number);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let scale = fraction.len() as i64 - i64::from(exponent.parse::<i16>().ok()?);
        let length = (whole.len() + fraction.len()) as i64;
        let digits = || whole.bytes().chain(fraction.bytes());
        let fits = length > 0 && scale.max(length - scale) <= i64::from(digits_max);
        if !fits || !digits().all(|digit| digit.is_ascii_digit()) {
            return None;
        }

        if length > 18 {
            return text.parse().ok().map(Self::new);
        }

        // Windows read a number from each event, and the crate's parser takes several times as long.
        let magnitude = digits().fold(0, |sum: i64, digit| sum * 10 + i64::from(digit - b'0'));
        let mantissa = if number.starts_with('-') { -magnitude } else { magnitude };
        Some(Self::new(bigdecimal::BigDecimal::new(mantissa.into(), scale)))
    }

    /// The shortest number that converts to this float. An infinite float has none.
    pub fn from_f64(float: f64) -> Option<Self> {
        // Most numbers have few decimal places, and printing a float takes far longer than these trials.
        for scale in 0..=6 {
            let unit = f64::from(10_u32.pow(scale));
            let mantissa = (float * unit).round();
            if mantissa.abs() < SHORT_MANTISSA_END as f64 && mantissa / unit == float {
                return Some(Self(bigdecimal::BigDecimal::new(
                    (mantissa as i64).into(),
                    scale.into(),
                )));
            }
        }
        Self::parse(&format!("{float:e}"))
    }

    /// The reverse of [`Self::to_parts`].
    pub fn from_parts(scale: u32, mantissa: &[u8]) -> Self {
        Self(bigdecimal::BigDecimal::new(BigInt::from_signed_bytes_le(mantissa), scale.into()))
    }

    /// The scale, and the mantissa in two's complement with its lowest byte first. Stored state has this form.
    pub fn to_parts(&self) -> (u32, Vec<u8>) {
        (self.scale() as u32, self.mantissa().to_signed_bytes_le())
    }

    /// Returns `None` for a number with decimal places, even if they are zeros.
    pub fn to_i64(&self) -> Option<i64> {
        i64::try_from(&*self.mantissa()).ok().filter(|_| self.scale() == 0)
    }

    /// The nearest float, which can be infinite.
    pub fn to_f64(&self) -> f64 {
        match self.short_mantissa() {
            // Both operands are exact, so the division rounds once.
            Some(mantissa) if self.scale() <= FLOAT_DIGITS.into() => {
                mantissa as f64 / 10_u64.pow(self.scale() as u32) as f64
            }
            _ => format!("{}e-{}", self.mantissa(), self.scale()).parse().unwrap_or(f64::NAN),
        }
    }

    /// Whether the number is written with at most [`FLOAT_DIGITS`] digits, not counting zeros at its start.
    pub fn is_short(&self) -> bool {
        self.short_mantissa().is_some()
    }

    pub fn sign(&self) -> i64 {
        self.0.sign().cmp(&Sign::NoSign) as i64
    }

    /// Adds in place. The sum has the larger of the two scales.
    pub fn increase(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    pub fn plus(&self, other: &Self) -> Self {
        let mut sum = self.clone();
        sum.increase(other);
        sum
    }

    pub fn minus(&self, other: &Self) -> Self {
        self.plus(&other.negated())
    }

    pub fn negated(&self) -> Self {
        Self(-&self.0)
    }

    /// The product has the places of both factors, which the crate's operator drops if a factor is 1.
    pub fn times(&self, other: &Self) -> Self {
        let mantissa = &*self.mantissa() * &*other.mantissa();
        Self(bigdecimal::BigDecimal::new(mantissa, self.scale() + other.scale()))
    }

    /// The result has the sign of the dividend.
    pub fn remainder(&self, divisor: &Self) -> Result<Self, ArithmeticError> {
        Ok(Self(&self.0 % &divisor.as_divisor()?.0))
    }

    /// The quotient has a further place for each digit of the divisor's integer part after the first.
    pub fn divided(&self, divisor: &Self) -> Result<Self, ArithmeticError> {
        // Equal numbers give equal quotients, however many zeros they end with.
        let dividend = self.clone().normalized()?;
        let divisor = divisor.as_divisor()?.clone().normalized()?;

        let further_places = QUOTIENT_PLACES + (divisor.whole_digits() - 1).max(0);
        Ok(dividend.quotient(&divisor, further_places))
    }

    /// Divides by a count above zero, and drops the zeros at the end.
    pub fn average(&self, count: u64) -> Self {
        self.quotient(&Self(count.into()), QUOTIENT_PLACES).trimmed()
    }

    /// Negative `places` round to tens, hundreds and so on.
    pub fn rounded(&self, places: i64, rounding: Rounding) -> Self {
        let mode = match rounding {
            Rounding::HalfAwayFromZero => RoundingMode::HalfUp,
            Rounding::TowardZero => RoundingMode::Down,
            Rounding::Floor => RoundingMode::Floor,
            Rounding::Ceiling => RoundingMode::Ceiling,
        };
        let places = places.clamp(-i64::from(DIGITS_MAX) - 1, self.scale());
        Self::new(self.0.with_scale_round(places, mode))
    }

    /// Drops the zeros at the end of the fraction.
    pub fn trimmed(self) -> Self {
        let has_zeros = self.scale() > 0 && (&*self.mantissa() % 10_u32).sign() == Sign::NoSign;
        if has_zeros { Self::new(self.0.normalized()) } else { self }
    }

    /// Like [`Self::trimmed`], and checks the length.
    pub fn normalized(self) -> Result<Self, ArithmeticError> {
        let number = self.trimmed();

        // A digit takes more than three bits, so the digits are rarely counted.
        let is_large = number.mantissa().bits() > u64::from(3 * DIGITS_MAX)
            && number.whole_digits() > DIGITS_MAX.into();
        if is_large || number.scale() > DIGITS_MAX.into() {
            return Err(ArithmeticError::TooLong);
        }
        Ok(number)
    }

    fn new(number: bigdecimal::BigDecimal) -> Self {
        Self(if number.fractional_digit_count() < 0 { number.with_scale(0) } else { number })
    }

    /// The crate's division rounds to 100 significant digits, which may end before the point.
    fn quotient(&self, divisor: &Self, further_places: i64) -> Self {
        let places = self.scale() + further_places;

        // One more digit decides the rounding.
        let dividend = Self(self.0.with_scale(places + 1 + divisor.scale()));
        let mantissa = &*dividend.mantissa() / &*divisor.mantissa();
        Self(bigdecimal::BigDecimal::new(mantissa, places + 1))
            .rounded(places, Rounding::HalfAwayFromZero)
    }

    fn as_divisor(&self) -> Result<&Self, ArithmeticError> {
        if self.sign() == 0 { Err(ArithmeticError::DivisionByZero) } else { Ok(self) }
    }

    fn short_mantissa(&self) -> Option<i64> {
        let mantissa = i64::try_from(&*self.mantissa()).ok()?;
        (mantissa.unsigned_abs() < SHORT_MANTISSA_END).then_some(mantissa)
    }

    fn mantissa(&self) -> Cow<'_, BigInt> {
        self.0.as_bigint_and_scale().0
    }

    fn scale(&self) -> i64 {
        self.0.fractional_digit_count()
    }

    fn whole_digits(&self) -> i64 {
        self.0.digits() as i64 - self.scale()
    }
}

impl From<i64> for BigDecimal {
    fn from(integer: i64) -> Self {
        Self(integer.into())
    }
}

impl Ord for BigDecimal {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for BigDecimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The crate's own `==` can overflow when the scales differ.
impl PartialEq for BigDecimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for BigDecimal {}

impl fmt::Display for BigDecimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write_plain_string(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> BigDecimal {
        BigDecimal::parse(text).unwrap()
    }

    #[test]
    fn a_number_keeps_its_places_and_is_written_without_an_exponent() {
        for (text, written) in [
            ("+007", "7"),
            ("-.50", "-0.50"),
            ("5.", "5"),
            ("-0.00", "0.00"),
            ("0e5", "0"),
            ("1.5E3", "1500"),
            ("25e-9", "0.000000025"),
        ] {
            assert_eq!(number(text).to_string(), written, "{text}");
        }
    }

    #[test]
    fn other_text_and_long_numbers_are_refused() {
        let long = "9".repeat(1 << 20);
        for text in
            ["", ".", "1e", "1_0", ".-5", "NaN", "1e400", "1e-401", "1e99999999999", long.as_str()]
        {
            assert_eq!(BigDecimal::parse(text), None, "{text:.20}");
        }
        for (a, b) in [("1e399", "10"), ("1e-400", "0.1")] {
            assert_eq!(number(a).times(&number(b)).normalized(), Err(ArithmeticError::TooLong));
        }
    }

    #[test]
    fn each_operation_has_its_number_of_places() {
        for (a, operator, b, expected) in [
            ("1.10", '+', "2.2", "3.30"),
            ("1", '+', "0e-20", "1.00000000000000000000"),
            ("1.50", '-', "1.5", "0.00"),
            ("1.0", '*', "2.50", "2.500"),
            ("100", '*', "1", "100"),
            ("-7.5", '%', "2", "-1.5"),
            ("2", '/', "3", "0.6666666666666667"),
            ("-2.00", '/', "3.0", "-0.6666666666666667"),
            ("1.5", '/', "300", "0.0050000000000000000"),
        ] {
            let (left, right) = (number(a), number(b));
            let result = match operator {
                '+' => left.plus(&right),
                '-' => left.minus(&right),
                '*' => left.times(&right),
                '%' => left.remainder(&right).unwrap(),
                _ => left.divided(&right).unwrap(),
            };
            assert_eq!(result.to_string(), expected, "{a} {operator} {b}");
        }
        let thirds = number("1e200").divided(&number("3")).unwrap();
        assert_eq!(thirds.to_string(), format!("{}.{}", "3".repeat(200), "3".repeat(16)));
        assert_eq!(number("1").divided(&number("0.0")), Err(ArithmeticError::DivisionByZero));
        assert_eq!(number("300.00").average(3).to_string(), "100");
    }

    #[test]
    fn each_way_to_round_has_its_direction() {
        use Rounding::{Ceiling, Floor, HalfAwayFromZero, TowardZero};
        for (text, places, expected) in [
            ("2.5", 0, ["3", "2", "2", "3"]),
            ("-2.5", 0, ["-3", "-2", "-3", "-2"]),
            ("9.996", 2, ["10.00", "9.99", "9.99", "10.00"]),
            ("-0.004", 1, ["0.0", "0.0", "-0.1", "0.0"]),
            ("1250", -2, ["1300", "1200", "1200", "1300"]),
            ("1.50", i64::MAX, ["1.50"; 4]),
            ("0", i64::MIN, ["0"; 4]),
        ] {
            let rounded = [HalfAwayFromZero, TowardZero, Floor, Ceiling]
                .map(|rounding| number(text).rounded(places, rounding).to_string());
            assert_eq!(rounded, expected, "{text}");
        }
    }

    #[test]
    fn zeros_at_the_end_are_stored_but_not_compared() {
        assert_eq!(number("-2.50").to_parts(), (2, vec![0x06, 0xff]));
        assert_eq!(number("1e2").to_parts(), (0, vec![100]));
        assert_eq!(BigDecimal::from_parts(2, &[0x06, 0xff]), number("-2.5"));
        assert_eq!(number("7922816251677867879"), number("7922816251677867879.0000000000"));
    }
}
