//! Decimal numbers whose sums are never rounded, and therefore do not depend on the order of events.

use std::cmp::Ordering;
use std::fmt;

use num_bigint::{BigInt, Sign};

use crate::codec::{Reader, Writer};
use crate::error::Error;

/// The digits that a number may have, and the size of its exponent. Every 64-bit float fits.
pub(crate) const DIGITS_MAX: usize = 400;
/// The decimal places that an average has beyond those of its sum.
const AVERAGE_PLACES: u32 = 16;

/// `mantissa / 10^scale`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Number {
    mantissa: BigInt,
    scale: u32,
}

impl Number {
    /// Reads a JSON number, or a JSON string that contains a number.
    pub(crate) fn parse(json: &str) -> Option<Self> {
        let text = json.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(json);
        if let Ok(integer) = text.parse::<i64>() {
            return Some(Self { mantissa: integer.into(), scale: 0 });
        }
        let (digits, exponent) = match text.split_once(['e', 'E']) {
            Some((digits, exponent)) => (digits, i32::from(exponent.parse::<i16>().ok()?)),
            None => (text, 0),
        };
        let unsigned = digits.strip_prefix(['-', '+']).unwrap_or(digits);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = || whole.bytes().chain(fraction.bytes());
        let count = whole.len() + fraction.len();
        let fits =
            (1..=DIGITS_MAX).contains(&count) && exponent.unsigned_abs() <= DIGITS_MAX as u32;
        if !fits || !all().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let magnitude = if count <= 18 {
            all().fold(0, |number: i64, digit| number * 10 + i64::from(digit - b'0')).into()
        } else {
            BigInt::parse_bytes(&all().collect::<Vec<u8>>(), 10)?
        };
        let mantissa: BigInt = if digits.starts_with('-') { -magnitude } else { magnitude };
        let scale = fraction.len() as i32 - exponent;
        Some(match u32::try_from(scale) {
            Ok(scale) => Self { mantissa, scale },
            Err(_) => Self { mantissa: mantissa * power(scale.unsigned_abs()), scale: 0 },
        })
    }

    pub(crate) fn add(&mut self, other: &Self) {
        if self.scale < other.scale {
            *self = Self { mantissa: self.at_scale(other.scale), scale: other.scale };
        }
        if self.scale == other.scale {
            self.mantissa += &other.mantissa;
        } else {
            self.mantissa += other.at_scale(self.scale);
        }
    }

    pub(crate) fn times(&self, factor: i64) -> Self {
        Self { mantissa: &self.mantissa * factor, scale: self.scale }
    }

    /// Divides by a count above zero. It rounds half away from zero and drops trailing zeros.
    pub(crate) fn average(&self, count: u64) -> Self {
        let mut scale = self.scale + AVERAGE_PLACES;
        let twice = self.at_scale(scale).magnitude() * 2_u32 / count;
        let mut mantissa = BigInt::from_biguint(self.mantissa.sign(), (twice + 1_u32) / 2_u32);
        while scale > 0 && (&mantissa % 10_u32).sign() == Sign::NoSign {
            mantissa /= 10_u32;
            scale -= 1;
        }
        Self { mantissa, scale }
    }

    pub(crate) fn write(&self, record: &mut Vec<u8>) {
        record.unsigned(self.scale.into());
        record.bytes(&self.mantissa.to_signed_bytes_le());
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let scale = reader.size()?;
        if scale > 2 * DIGITS_MAX {
            return Err(Error::Damaged);
        }
        Ok(Self { mantissa: BigInt::from_signed_bytes_le(reader.bytes()?), scale: scale as u32 })
    }

    fn at_scale(&self, scale: u32) -> BigInt {
        &self.mantissa * power(scale - self.scale)
    }
}

fn power(exponent: u32) -> BigInt {
    10_u64.checked_pow(exponent).map_or_else(|| BigInt::from(10).pow(exponent), BigInt::from)
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.scale.cmp(&other.scale) {
            Ordering::Equal => self.mantissa.cmp(&other.mantissa),
            Ordering::Less => self.at_scale(other.scale).cmp(&other.mantissa),
            Ordering::Greater => self.mantissa.cmp(&other.at_scale(self.scale)),
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number {}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = self.scale as usize;
        let digits = format!("{:0>1$}", self.mantissa.magnitude().to_string(), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.mantissa.sign() == Sign::Minus { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if scale == 0 { "" } else { "." })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(numbers: &[&str]) -> Number {
        let mut sum = Number::default();
        for number in numbers {
            sum.add(&Number::parse(number).unwrap());
        }
        sum
    }

    #[test]
    fn sums_keep_every_digit() {
        for (numbers, expected) in [
            (&["0.1", "0.2"][..], "0.3"),
            (&["1.50", "\"2.50\"", "-5"], "-1.00"),
            (&["9223372036854775807", "1790000000000000001"], "11013372036854775808"),
            (
                &["12345678901234567890.123", "0.30000000000000004"],
                "12345678901234567890.42300000000000004",
            ),
            (&["1e30", "1E-3", "-1e+30"], "0.001"),
            (&["-0.05"], "-0.05"),
        ] {
            assert_eq!(sum(numbers).to_string(), expected);
        }
    }

    #[test]
    fn an_average_is_rounded_after_sixteen_more_places() {
        for (total, count, expected) in [
            ("10", 4, "2.5"),
            ("2", 3, "0.6666666666666667"),
            ("-2", 3, "-0.6666666666666667"),
            ("0.0", 3, "0"),
            ("3580000000000000002", 2, "1790000000000000001"),
        ] {
            assert_eq!(sum(&[total]).average(count).to_string(), expected);
        }
    }

    #[test]
    fn other_values_and_huge_exponents_are_not_numbers() {
        let long = "1".repeat(401);
        for text in ["true", "\"\"", "\"1_0\"", "\"e5\"", "\"-\"", "[1]", "1e401", "1e99999", &long]
        {
            assert_eq!(Number::parse(text), None, "{text}");
        }
        assert!(Number::parse("4.9406564584124654e-324").is_some());
    }
}
