//! Reads and stores the numbers of aggregates. Their sums are never rounded, and therefore do not depend on the order
//! of events.

use json::big_decimal::{BigDecimal, DIGITS_MAX};

use crate::codec::{Reader, Writer};
use crate::error::Error;

/// Reads a JSON number, or a JSON string that contains a number. Its digits and its exponent each have a limit.
pub(crate) fn parse(json: &str) -> Option<BigDecimal> {
    let text = json.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(json);
    let number = BigDecimal::parse_up_to(text, 2 * DIGITS_MAX)?;

    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let count = digits.bytes().filter(u8::is_ascii_digit).count();
    let exponent = exponent.parse::<i32>().ok()?.unsigned_abs();
    (count <= DIGITS_MAX as usize && exponent <= DIGITS_MAX).then_some(number)
}

pub(crate) fn write(number: &BigDecimal, record: &mut Vec<u8>) {
    let (scale, mantissa) = number.to_parts();
    record.unsigned(scale.into());
    record.bytes(&mantissa);
}

pub(crate) fn read(reader: &mut Reader<'_>) -> Result<BigDecimal, Error> {
    let scale = reader.size()?;
    if scale > 2 * DIGITS_MAX as usize {
        return Err(Error::Damaged);
    }
    Ok(BigDecimal::from_parts(scale as u32, reader.bytes()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(numbers: &[&str]) -> BigDecimal {
        let mut sum = BigDecimal::default();
        for number in numbers {
            sum.increase(&parse(number).unwrap());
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
            assert_eq!(parse(text), None, "{text}");
        }
        assert!(parse("4.9406564584124654e-324").is_some());
    }
}
