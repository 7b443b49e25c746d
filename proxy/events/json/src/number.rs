//! Decimal numbers as text, of any length.

use crate::decimal::Decimal;

/// Whether the text is a number in JSON's syntax.
pub fn is_json(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    text.starts_with(|c| c == '-' || is_digit(c))
        && text.ends_with(is_digit)
        && crate::check(text).is_ok()
}

/// Whether a token of valid JSON is a number whose value `serde_json` would change.
pub fn is_long(token: &str) -> bool {
    if !token.starts_with(|c: char| c == '-' || c.is_ascii_digit()) {
        return false;
    }
    let reread = |text: &str| Some(text.parse::<serde_json::Number>().ok()?.to_string());
    // Once in the request, and again when the stored record is loaded.
    let last = reread(token).and_then(|stored| reread(&stored));
    last.is_none_or(|last| Decimal::parse(&last) != Decimal::parse(token))
}

/// Converts a number as people write it, such as `+5`, `007` or `.5`, to JSON's syntax. All digits are kept.
pub fn to_json(text: &str) -> Option<String> {
    let sign = if text.starts_with('-') { "-" } else { "" };
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let rest = unsigned.trim_start_matches('0');
    let zero = if rest.starts_with(|c: char| c.is_ascii_digit()) { "" } else { "0" };
    Some(format!("{sign}{zero}{rest}")).filter(|number| is_json(number))
}

/// The value of a JSON number: `digits × 10^exponent`. Equal numbers have equal fields.
#[derive(Debug, PartialEq, Eq)]
pub struct LongDecimal {
    is_negative: bool,
    /// Without leading and trailing zeros, and therefore empty for zero.
    digits: String,
    exponent: i64,
}

impl LongDecimal {
    /// Limit (Formats): Digits of an Avro decimal that is written.
    ///
    /// [`Self::truncated`] writes no more, which bounds the result for a number such as `1e999999`.
    const INTEGER_DIGITS_MAX: i64 = 1000;

    pub fn parse(json: &str) -> Option<Self> {
        let (mantissa, exponent) = json.split_once(['e', 'E']).unwrap_or((json, "0"));
        let unsigned = mantissa.trim_start_matches('-');
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        let zeros = all.len() - all.trim_end_matches('0').len();
        let digits = all.trim_matches('0').to_owned();
        let exponent =
            i64::from(exponent.parse::<i32>().ok()?) + zeros as i64 - fraction.len() as i64;
        if digits.is_empty() {
            return Some(Self { is_negative: false, digits, exponent: 0 });
        }
        Some(Self { is_negative: mantissa.starts_with('-'), digits, exponent })
    }

    pub fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// The integer part of the number times `10^shift`.
    pub fn truncated(&self, shift: i64) -> Option<String> {
        let length = self.digits.len() as i64 + self.exponent + shift;
        if length <= 0 || self.digits.is_empty() {
            return Some("0".to_owned());
        }
        let digits = self.digits.chars().chain(std::iter::repeat('0')).take(length as usize);
        let sign = self.is_negative.then_some('-');
        (length <= Self::INTEGER_DIGITS_MAX).then(|| sign.into_iter().chain(digits).collect())
    }
}
