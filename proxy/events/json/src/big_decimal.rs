//! Exact decimal arithmetic, for expressions, the aggregates of windows, and queries.

use std::cmp::Ordering;
use std::fmt;

use num_bigint::{BigInt, Sign};

/// Limit (Expressions): Digits of a number on each side of its point.
///
/// Every 64-bit float fits.
pub const DIGITS_MAX: u32 = 400;
/// Every decimal number with this many digits survives the conversion to a float and back.
pub const FLOAT_DIGITS: u32 = 15;
/// The decimal places that a quotient has beyond those of its dividend.
const QUOTIENT_PLACES: u32 = 16;
const SHORT_MANTISSA_END: u64 = 10_u64.pow(FLOAT_DIGITS);

/// `mantissa / 10^scale`. Numbers are compared by their values, so 2.50 equals 2.5.
#[derive(Debug, Clone, Default)]
pub struct BigDecimal {
    mantissa: BigInt,
    scale: u32,
}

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

        let magnitude: BigInt = if length <= 18 {
            digits().fold(0, |sum: i64, digit| sum * 10 + i64::from(digit - b'0')).into()
        } else {
            [whole, fraction].concat().parse().ok()?
        };
        Some(Self::new(if number.starts_with('-') { -magnitude } else { magnitude }, scale))
    }

    /// The shortest number that converts to this float. An infinite float has none.
    pub fn from_f64(float: f64) -> Option<Self> {
        // Most numbers have few decimal places, and printing a float takes far longer than these trials.
        for scale in 0..=6 {
            let unit = f64::from(10_u32.pow(scale));
            let mantissa = (float * unit).round();
            if mantissa.abs() < SHORT_MANTISSA_END as f64 && mantissa / unit == float {
                return Some(Self { mantissa: (mantissa as i64).into(), scale });
            }
        }
        Self::parse(&format!("{float:e}"))
    }

    /// The reverse of [`Self::to_parts`].
    pub fn from_parts(scale: u32, mantissa: &[u8]) -> Self {
        Self { mantissa: BigInt::from_signed_bytes_le(mantissa), scale }
    }

    /// The scale, and the mantissa in two's complement with its lowest byte first. Stored state has this form.
    pub fn to_parts(&self) -> (u32, Vec<u8>) {
        (self.scale, self.mantissa.to_signed_bytes_le())
    }

    /// Returns `None` for a number with decimal places, even if they are zeros.
    pub fn to_i64(&self) -> Option<i64> {
        i64::try_from(&self.mantissa).ok().filter(|_| self.scale == 0)
    }

    /// The nearest float, which can be infinite.
    pub fn to_f64(&self) -> f64 {
        match self.short_mantissa() {
            // Both operands are exact, so the division rounds once.
            Some(mantissa) if self.scale <= FLOAT_DIGITS => {
                mantissa as f64 / 10_u64.pow(self.scale) as f64
            }
            _ => format!("{}e-{}", self.mantissa, self.scale).parse().unwrap_or(f64::NAN),
        }
    }

    /// Whether the number is written with at most [`FLOAT_DIGITS`] digits, not counting zeros at its start.
    pub fn is_short(&self) -> bool {
        self.short_mantissa().is_some()
    }

    pub fn sign(&self) -> i64 {
        self.mantissa.sign().cmp(&Sign::NoSign) as i64
    }

    /// Adds in place, which a long sum does without allocations.
    pub fn increase(&mut self, other: &Self) {
        if self.scale < other.scale {
            *self = Self { mantissa: self.at_scale(other.scale), scale: other.scale };
        }
        if self.scale == other.scale {
            self.mantissa += &other.mantissa;
        } else {
            self.mantissa += other.at_scale(self.scale);
        }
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
        Self { mantissa: -&self.mantissa, scale: self.scale }
    }

    pub fn times(&self, other: &Self) -> Self {
        Self { mantissa: &self.mantissa * &other.mantissa, scale: self.scale + other.scale }
    }

    /// The result has the sign of the dividend.
    pub fn remainder(&self, divisor: &Self) -> Result<Self, ArithmeticError> {
        let scale = self.scale.max(divisor.as_divisor()?.scale);
        Ok(Self { mantissa: self.at_scale(scale) % divisor.at_scale(scale), scale })
    }

    /// The quotient has a further place for each digit of the divisor's integer part after the first.
    pub fn divided(&self, divisor: &Self) -> Result<Self, ArithmeticError> {
        // Equal numbers give equal quotients, however many zeros they end with.
        let dividend = self.clone().normalized()?;
        let divisor = divisor.as_divisor()?.clone().normalized()?;

        let digits = divisor.mantissa.magnitude().to_string().len() as u32;
        let further_places = QUOTIENT_PLACES + digits.saturating_sub(divisor.scale + 1);
        Ok(dividend.quotient(&divisor, further_places))
    }

    /// Divides by a count above zero, and drops the zeros at the end.
    pub fn average(&self, count: u64) -> Self {
        self.quotient(&Self { mantissa: count.into(), scale: 0 }, QUOTIENT_PLACES).trimmed()
    }

    /// Negative `places` round to tens, hundreds and so on.
    pub fn rounded(&self, places: i64, rounding: Rounding) -> Self {
        if places >= i64::from(self.scale) {
            return self.clone();
        }

        let places = places.max(-i64::from(DIGITS_MAX) - 1);
        let unit = power((i64::from(self.scale) - places) as u32);
        let whole = &self.mantissa / &unit;
        let rest = &self.mantissa % &unit;
        let goes_away_from_zero = match rounding {
            Rounding::HalfAwayFromZero => rest.magnitude() * 2_u32 >= *unit.magnitude(),
            Rounding::TowardZero => false,
            Rounding::Floor => rest.sign() == Sign::Minus,
            Rounding::Ceiling => rest.sign() == Sign::Plus,
        };
        Self::new(if goes_away_from_zero { whole + self.sign() } else { whole }, places)
    }

    /// Drops the zeros at the end of the fraction.
    pub fn trimmed(mut self) -> Self {
        while self.scale > 0 && (&self.mantissa % 10_u32).sign() == Sign::NoSign {
            self.mantissa /= 10_u32;
            self.scale -= 1;
        }
        self
    }

    /// Like [`Self::trimmed`], and checks the length.
    pub fn normalized(self) -> Result<Self, ArithmeticError> {
        let number = self.trimmed();

        // A digit takes more than three bits, so the power is rarely computed.
        let digits_max = DIGITS_MAX + number.scale;
        let is_large = number.mantissa.bits() > u64::from(3 * digits_max)
            && number.mantissa.magnitude() >= power(digits_max).magnitude();
        if is_large || number.scale > DIGITS_MAX {
            return Err(ArithmeticError::TooLong);
        }
        Ok(number)
    }

    fn new(mantissa: BigInt, scale: i64) -> Self {
        match u32::try_from(scale) {
            Ok(scale) => Self { mantissa, scale },
            Err(_) => Self { mantissa: mantissa * power(scale.unsigned_abs() as u32), scale: 0 },
        }
    }

    fn quotient(&self, divisor: &Self, further_places: u32) -> Self {
        let places = self.scale + further_places;

        // One more digit decides the rounding.
        let mantissa = self.at_scale(places + 1 + divisor.scale) / &divisor.mantissa;
        Self { mantissa, scale: places + 1 }.rounded(places.into(), Rounding::HalfAwayFromZero)
    }

    fn as_divisor(&self) -> Result<&Self, ArithmeticError> {
        if self.sign() == 0 { Err(ArithmeticError::DivisionByZero) } else { Ok(self) }
    }

    fn short_mantissa(&self) -> Option<i64> {
        let mantissa = i64::try_from(&self.mantissa).ok()?;
        (mantissa.unsigned_abs() < SHORT_MANTISSA_END).then_some(mantissa)
    }

    fn at_scale(&self, scale: u32) -> BigInt {
        &self.mantissa * power(scale - self.scale)
    }
}

fn power(exponent: u32) -> BigInt {
    10_u64.checked_pow(exponent).map_or_else(|| BigInt::from(10).pow(exponent), BigInt::from)
}

impl From<i64> for BigDecimal {
    fn from(integer: i64) -> Self {
        Self { mantissa: integer.into(), scale: 0 }
    }
}

impl Ord for BigDecimal {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.scale.cmp(&other.scale) {
            Ordering::Equal => self.mantissa.cmp(&other.mantissa),
            Ordering::Less => self.at_scale(other.scale).cmp(&other.mantissa),
            Ordering::Greater => self.mantissa.cmp(&other.at_scale(self.scale)),
        }
    }
}

impl PartialOrd for BigDecimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for BigDecimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for BigDecimal {}

impl fmt::Display for BigDecimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = self.scale as usize;
        let digits = format!("{:0>1$}", self.mantissa.magnitude().to_string(), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.sign() < 0 { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if scale == 0 { "" } else { "." })
    }
}
