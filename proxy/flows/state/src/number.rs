//! Reads and stores the numbers of aggregates. Their sums are never rounded, and therefore do not depend on the order
//! of events.

use std::borrow::Cow;

use json::big_decimal::{BigDecimal, DIGITS_MAX};

use crate::codec::{Reader, Writer};
use crate::error::Error;

/// A text of this length has a mantissa that fits into 64 bits.
const SHORT_BYTES_MAX: usize = 18;

/// A sum or one of its terms. A window reads and writes it for each event, so a short one is kept without an allocation.
#[derive(Debug, Clone)]
pub(crate) enum Amount {
    Short { mantissa: i64, scale: u32 },
    Long(BigDecimal),
}

impl Amount {
    /// Accepts the same texts as [`parse`].
    pub(crate) fn parse(json: &str) -> Option<Self> {
        Self::parse_short(json).or_else(|| parse(json).map(Self::Long))
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let scale = reader.size()?;
        if scale > 2 * DIGITS_MAX as usize {
            return Err(Error::Damaged);
        }

        let scale = scale as u32;
        let bytes = reader.bytes()?;
        Ok(match bytes.split_last() {
            Some((highest, lower)) if bytes.len() <= size_of::<i64>() => {
                let append = |high: i64, byte: &u8| (high << 8) | i64::from(*byte);
                let mantissa = lower.iter().rfold(i64::from(highest.cast_signed()), append);
                Self::Short { mantissa, scale }
            }
            _ => Self::Long(BigDecimal::from_parts(scale, bytes)),
        })
    }

    /// Writes the parts of [`BigDecimal::to_parts`].
    pub(crate) fn write(&self, record: &mut Vec<u8>) {
        match self {
            Self::Short { mantissa, scale } => {
                // One of the leading bits stays, as the sign.
                let leading_bits = mantissa.leading_zeros().max(mantissa.leading_ones());
                let length = (i64::BITS + 1 - leading_bits).div_ceil(8) as usize;
                record.unsigned(u64::from(*scale));
                record.bytes(&mantissa.to_le_bytes()[..length]);
            }
            Self::Long(number) => {
                let (scale, mantissa) = number.to_parts();
                record.unsigned(u64::from(scale));
                record.bytes(&mantissa);
            }
        }
    }

    /// The sum has the larger of the two scales.
    pub(crate) fn increase(&mut self, other: &Self) {
        if let Self::Short { mantissa, scale } = self
            && let Self::Short { mantissa: addend, scale: other_scale } = other
            && *scale == *other_scale
            && let Some(sum) = mantissa.checked_add(*addend)
        {
            *mantissa = sum;
        } else {
            let sum = self.to_decimal().plus(&other.to_decimal());
            *self = Self::Long(sum);
        }
    }

    pub(crate) fn negated(&self) -> Self {
        Self::Long(self.to_decimal().negated())
    }

    pub(crate) fn to_decimal(&self) -> Cow<'_, BigDecimal> {
        match self {
            Self::Short { mantissa, scale } => {
                Cow::Owned(BigDecimal::from_parts(*scale, &mantissa.to_le_bytes()))
            }
            Self::Long(number) => Cow::Borrowed(number),
        }
    }

    pub(crate) fn to_json(&self) -> String {
        match self {
            Self::Short { mantissa, scale: 0 } => mantissa.to_string(),
            _ => self.to_decimal().to_string(),
        }
    }

    /// Reads a few digits, with an optional minus sign and point.
    fn parse_short(json: &str) -> Option<Self> {
        let digits = json.strip_prefix('-').unwrap_or(json);
        if !(1..=SHORT_BYTES_MAX).contains(&digits.len()) {
            return None;
        }

        let mut magnitude = 0_i64;
        let mut scale = 0;
        for (index, byte) in digits.bytes().enumerate() {
            let following = (digits.len() - index - 1) as u32;
            match byte {
                b'0'..=b'9' => magnitude = magnitude * 10 + i64::from(byte - b'0'),
                b'.' if scale == 0 && following > 0 => scale = following,
                _ => return None,
            }
        }
        let mantissa = if json.starts_with('-') { -magnitude } else { magnitude };
        Some(Self::Short { mantissa, scale })
    }
}

/// Reads a JSON number, or a JSON string that contains a number. Its digits and its exponent each have a limit.
pub(crate) fn parse(json: &str) -> Option<BigDecimal> {
    let text = json.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(json);
    let number = BigDecimal::parse_up_to(text, 2 * DIGITS_MAX)?;

    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let count = digits.bytes().filter(u8::is_ascii_digit).count();
    let exponent = exponent.parse::<i32>().ok()?.unsigned_abs();
    (count <= DIGITS_MAX as usize && exponent <= DIGITS_MAX).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(numbers: &[&str]) -> BigDecimal {
        let mut sum = Amount::parse("0").unwrap();
        for number in numbers {
            sum.increase(&Amount::parse(number).unwrap());
        }
        sum.to_decimal().into_owned()
    }

    fn stored(amount: &Amount) -> Vec<u8> {
        let mut record = Vec::new();
        amount.write(&mut record);
        record
    }

    #[test]
    fn short_amounts_are_added_and_stored_like_long_ones() {
        let texts = "0 -0 -0.00 1 -1 127 128 -128 -129 255 32768 -32768 0.5 .5 5. -2.50 19.99 007 \
                     999999999999999999 9223372036854775807 -9223372036854775808 9223372036854775808";
        let restored = |amount: &Amount| Amount::read(&mut Reader(&stored(amount))).unwrap();

        for first in texts.split(' ') {
            for second in texts.split(' ') {
                let mut sum = restored(&Amount::parse(first).unwrap());
                sum.increase(&Amount::parse(second).unwrap());

                let expected = parse(first).unwrap().plus(&parse(second).unwrap());
                assert_eq!(restored(&sum).to_json(), expected.to_string());
                assert_eq!(stored(&sum), stored(&Amount::Long(expected)), "{first} + {second}");
            }
        }
        for text in ["", "-", ".", "-.", "1.2.3", "1.2.", "--1", "1-", "null"] {
            assert!(Amount::parse(text).is_none(), "{text}");
        }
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
            assert_eq!(parse(text), None, "{text}");
        }
        assert!(parse("4.9406564584124654e-324").is_some());
    }
}
