//! Exact decimal arithmetic.

use std::cmp::Ordering;
use std::fmt;

use num_bigint::{BigInt, Sign};

use crate::failure::Failure;

/// The digits that a number may have on each side of its point. Every 64-bit float fits.
const DIGITS_MAX: u32 = 400;
/// The decimal places that a quotient has beyond those of its dividend, as for the aggregate `avg`.
const QUOTIENT_PLACES: u32 = 16;

/// `mantissa / 10^scale`.
#[derive(Debug, Clone)]
pub(super) struct Decimal {
    mantissa: BigInt,
    scale: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Rounding {
    HalfAwayFromZero,
    TowardZero,
    Floor,
    Ceiling,
}

impl Decimal {
    /// Reads a number as people write it, such as `+5`, `007`, `.5` or `1e3`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if let Ok(integer) = text.parse::<i64>() {
            return Some(integer.into());
        }
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = digits.strip_prefix(['-', '+']).unwrap_or(digits);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let scale = fraction.len() as i64 - i64::from(exponent.parse::<i16>().ok()?);
        let length = (whole.len() + fraction.len()) as i64;
        let is_digits = || whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit());
        if scale.max(length - scale) > DIGITS_MAX.into() || !is_digits() {
            return None;
        }
        let magnitude: BigInt = [whole, fraction].concat().parse().ok()?;
        Some(Self::new(if digits.starts_with('-') { -magnitude } else { magnitude }, scale))
    }

    fn new(mantissa: BigInt, scale: i64) -> Self {
        match u32::try_from(scale) {
            Ok(scale) => Self { mantissa, scale },
            Err(_) => Self { mantissa: mantissa * power(scale.unsigned_abs() as u32), scale: 0 },
        }
    }

    pub(super) fn to_i64(&self) -> Option<i64> {
        i64::try_from(&self.mantissa).ok().filter(|_| self.scale == 0)
    }

    pub(super) fn sign(&self) -> i64 {
        self.mantissa.sign().cmp(&Sign::NoSign) as i64
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        if self.scale == other.scale {
            return self.mantissa.cmp(&other.mantissa);
        }
        self.aligned(other, |a, b| a - b).sign().cmp(&0)
    }

    pub(super) fn plus(&self, other: &Self) -> Self {
        self.aligned(other, |a, b| a + b)
    }

    pub(super) fn minus(&self, other: &Self) -> Self {
        self.aligned(other, |a, b| a - b)
    }

    pub(super) fn times(&self, other: &Self) -> Self {
        Self { mantissa: &self.mantissa * &other.mantissa, scale: self.scale + other.scale }
    }

    /// The result has the sign of the dividend.
    pub(super) fn remainder(&self, divisor: &Self) -> Result<Self, Failure> {
        Ok(self.aligned(divisor.as_divisor()?, |a, b| a % b))
    }

    pub(super) fn divided(&self, divisor: &Self) -> Result<Self, Failure> {
        // Equal numbers give equal quotients, however many zeros they end with.
        let a = self.clone().normalized()?;
        let b = divisor.as_divisor()?.clone().normalized()?;
        let digits = b.mantissa.magnitude().to_string().len() as u32;
        let places = a.scale + QUOTIENT_PLACES + digits.saturating_sub(b.scale + 1);
        // One more digit decides the rounding.
        let mantissa = a.mantissa * power(places + 1 + b.scale - a.scale) / b.mantissa;
        Ok(Self { mantissa, scale: places + 1 }.rounded(places.into(), Rounding::HalfAwayFromZero))
    }

    /// Negative `places` round to tens, hundreds and so on.
    pub(super) fn rounded(&self, places: i64, rounding: Rounding) -> Self {
        let places = places.clamp(-i64::from(DIGITS_MAX) - 1, self.scale.into());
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

    /// Drops the zeros at the end of the fraction, and checks the length.
    pub(super) fn normalized(mut self) -> Result<Self, Failure> {
        while self.scale > 0 && (&self.mantissa % 10_u32).sign() == Sign::NoSign {
            self.mantissa /= 10_u32;
            self.scale -= 1;
        }
        // A digit takes more than three bits, so the power is rarely computed.
        let digits_max = DIGITS_MAX + self.scale;
        let is_large = self.mantissa.bits() > u64::from(3 * digits_max)
            && self.mantissa.magnitude() >= power(digits_max).magnitude();
        if is_large || self.scale > DIGITS_MAX {
            return Err(Failure::new(format!(
                "a result has more than {DIGITS_MAX} digits before or after its point"
            )));
        }
        Ok(self)
    }

    fn as_divisor(&self) -> Result<&Self, Failure> {
        if self.sign() == 0 {
            return Err(Failure::new("division by zero; write `a / nullif(b, 0)` to get NULL"));
        }
        Ok(self)
    }

    fn aligned(&self, other: &Self, operation: fn(BigInt, BigInt) -> BigInt) -> Self {
        let scale = self.scale.max(other.scale);
        let at_scale = |it: &Self| &it.mantissa * power(scale - it.scale);
        Self { mantissa: operation(at_scale(self), at_scale(other)), scale }
    }
}

fn power(exponent: u32) -> BigInt {
    10_u64.checked_pow(exponent).map_or_else(|| BigInt::from(10).pow(exponent), BigInt::from)
}

impl From<i64> for Decimal {
    fn from(integer: i64) -> Self {
        Self { mantissa: integer.into(), scale: 0 }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = self.scale as usize;
        let digits = format!("{:0>1$}", self.mantissa.magnitude().to_string(), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.sign() < 0 { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if scale == 0 { "" } else { "." })
    }
}
