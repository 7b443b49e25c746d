//! Compares numbers by their exact values, without allocation: 300 equals 3.0e2.

use std::cmp::Ordering;

/// Limit (Patterns): Significant digits of a number in a pattern.
const DIGITS_MAX: u32 = 38;
const EXPONENT_MAX: i64 = 1_000_000;

/// A JSON number: `0.mantissa × 10^point`, the mantissa with 38 digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Decimal {
    negative: bool,
    point: i32,
    mantissa: u128,
    /// There are more digits than the mantissa has room for. Numbers of patterns have none, so that
    /// a comparison with one is still exact.
    more: bool,
}

impl Decimal {
    pub const RANK_BYTES: usize = 22;

    /// Reads a number in JSON's syntax.
    pub fn parse(text: &str) -> Option<Self> {
        let (negative, text) = match text.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let (digits, exponent) = match text.find(['e', 'E']) {
            Some(at) => (&text[..at], exponent(&text[at + 1..])?),
            None => (text, 0),
        };
        let mut mantissa = 0_u128;
        let mut count = 0;
        let mut point = exponent;
        let mut more = false;
        let mut fraction = false;
        for byte in digits.bytes() {
            let digit = match byte {
                b'0'..=b'9' => u128::from(byte - b'0'),
                b'.' if !fraction => {
                    fraction = true;
                    continue;
                }
                _ => return None,
            };
            if count == 0 && digit == 0 {
                point -= i64::from(fraction);
                continue;
            }
            point += i64::from(!fraction);
            if count < DIGITS_MAX {
                mantissa = mantissa * 10 + digit;
                count += 1;
            } else {
                more |= digit != 0;
            }
        }
        if mantissa == 0 {
            return Some(Self { negative: false, point: 0, mantissa: 0, more: false });
        }
        mantissa *= 10_u128.pow(DIGITS_MAX - count);
        let point = i32::try_from(point.clamp(-EXPONENT_MAX, EXPONENT_MAX)).ok()?;
        Some(Self { negative, point, mantissa, more })
    }

    /// The number that a text holds, such as `9.50`, `+5` or `007`.
    pub fn of_text(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let is_digit = |letter: char| letter.is_ascii_digit();
        let has_digits = unsigned.trim_start_matches('.').starts_with(is_digit)
            && unsigned.trim_end_matches('.').ends_with(is_digit);
        has_digits.then(|| Self::parse(text.trim_start_matches('+'))).flatten()
    }

    /// A key that two numbers share only if they are equal.
    #[inline]
    pub fn key(&self) -> [u8; 21] {
        let mut key = [0; 21];
        key[..16].copy_from_slice(&self.mantissa.to_le_bytes());
        key[16..20].copy_from_slice(&self.point.to_le_bytes());
        key[20] = u8::from(self.negative) + 2 * u8::from(self.more);
        key
    }

    /// Bytes that have the order of their numbers.
    pub fn rank(&self) -> [u8; Self::RANK_BYTES] {
        let mut rank = [0; Self::RANK_BYTES];
        rank[0] = if self.mantissa == 0 { 0x80 } else { 0x81 };
        rank[1..5].copy_from_slice(&(self.point ^ i32::MIN).to_be_bytes());
        rank[5..21].copy_from_slice(&self.mantissa.to_be_bytes());
        rank[21] = u8::from(self.more);
        if self.negative { rank.map(|byte| !byte) } else { rank }
    }

    /// Whether the number has no fraction.
    pub fn is_whole(&self) -> bool {
        let Ok(digits) = u32::try_from(self.point.max(0)) else { return true };
        digits >= DIGITS_MAX || self.mantissa.is_multiple_of(10_u128.pow(DIGITS_MAX - digits))
    }

    /// Whether every digit was kept and the exponent is within bounds.
    pub fn is_exact(&self) -> bool {
        !self.more && i64::from(self.point.abs()) < EXPONENT_MAX
    }
}

impl From<i64> for Decimal {
    fn from(integer: i64) -> Self {
        let size = integer.unsigned_abs();
        let digits = size.checked_ilog10().map_or(0, |log| log + 1);
        let mantissa = u128::from(size) * 10_u128.pow(DIGITS_MAX - digits);
        Self { negative: integer < 0, point: digits.cast_signed(), mantissa, more: false }
    }
}

fn exponent(text: &str) -> Option<i64> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let mut exponent = 0_i64;
    for byte in digits.bytes() {
        let digit = char::from(byte).to_digit(10)?;
        exponent = exponent.saturating_mul(10).saturating_add(digit.into());
    }
    // This bound is far above `EXPONENT_MAX`, and later additions cannot overflow.
    let exponent = exponent.min(i64::from(i32::MAX));
    Some(if negative { -exponent } else { exponent })
}

impl Ord for Decimal {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let size = |number: &Self| {
            let point = if number.mantissa == 0 { i32::MIN } else { number.point };
            (point, number.mantissa, number.more)
        };
        match (self.negative, other.negative) {
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
            (false, false) => size(self).cmp(&size(other)),
            (true, true) => size(other).cmp(&size(self)),
        }
    }
}

impl PartialOrd for Decimal {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_order_of_their_values() {
        let ordered = [
            "-1e400",
            "-3",
            "-0.5",
            "0",
            "1e-301",
            "1e-300",
            "0.1",
            "0.10000000000000001",
            "0.5",
            "1",
            "9007199254740992",
            "9007199254740993",
            "12345678901234567890",
            "12345678901234567890123456789012345678",
            "12345678901234567890123456789012345678.5",
            "1e400",
        ];
        for (i, left) in ordered.iter().enumerate() {
            for (j, right) in ordered.iter().enumerate() {
                let a = Decimal::parse(left).unwrap();
                let b = Decimal::parse(right).unwrap();
                assert_eq!(a.cmp(&b), i.cmp(&j), "{left} and {right}");
                assert_eq!(a.rank().cmp(&b.rank()), i.cmp(&j), "{left} and {right}");
            }
        }
    }

    #[test]
    fn only_a_whole_text_holds_a_number() {
        for text in ["9.50", "+9.5", "009.5", ".95e1", "95E-1"] {
            assert_eq!(Decimal::of_text(text), Decimal::parse("9.5"), "{text}");
        }
        for text in
            ["", "-", ".", "e5", "1e", "1e+", "12e4f5", "1.2.3", "2026-01", "+-1", "9 ", "NaN"]
        {
            assert_eq!(Decimal::of_text(text), None, "{text}");
        }
    }

    #[test]
    fn a_number_is_the_same_however_it_is_written() {
        for (left, right) in [
            ("300", "3.0e2"),
            ("300", "300.000"),
            ("-0", "0"),
            ("0e9", "0.0"),
            ("5", "0.5E+1"),
            ("0.001", "1e-3"),
            ("100e-2", "1"),
        ] {
            assert_eq!(Decimal::parse(left), Decimal::parse(right), "{left} and {right}");
        }
        for integer in [i64::MIN, -300, 0, 1, 10, i64::MAX] {
            assert_eq!(Some(integer.into()), Decimal::parse(&integer.to_string()));
        }
    }
}
