//! Converts decimal text to an exact scaled integer.

use crate::column::PRECISION_MAX;

/// Reads a number such as `-12.50` or `1e3`, and returns it multiplied by ten to the power of `scale`. It never rounds.
/// The error completes the sentence "the value …".
pub fn parse_decimal(text: &str, precision: u8, scale: u8) -> Result<i128, String> {
    let malformed = || "is not a decimal number".to_owned();
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let exponent: i32 = exponent.parse().map_err(|_| malformed())?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = || whole.bytes().chain(fraction.bytes());
    let count = whole.len() + fraction.len();
    if count == 0 || !digits().all(|digit| digit.is_ascii_digit()) {
        return Err(malformed());
    }
    let Some(leading) = digits().position(|digit| digit != b'0') else { return Ok(0) };
    let trailing = digits().rev().take_while(|digit| *digit == b'0').count();
    let significant = count - leading - trailing;
    let zeros = i64::from(exponent) + i64::from(scale) + trailing as i64 - fraction.len() as i64;
    if zeros < 0 {
        return Err(format!("has more than {scale} digits after the decimal point"));
    }
    let precision = precision.min(PRECISION_MAX);
    if significant as i64 + zeros > i64::from(precision) {
        let room = precision.saturating_sub(scale);
        return Err(format!("has more than {room} digits before the decimal point"));
    }
    let digits = digits().skip(leading).take(significant);
    let value = digits.fold(0, |value, digit| value * 10 + i128::from(digit - b'0'));
    let value = value * 10_i128.pow(zeros as u32);
    Ok(if text.starts_with('-') { -value } else { value })
}
