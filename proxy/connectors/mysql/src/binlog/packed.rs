//! Turns MySQL's packed decimals, dates and times into the text that `SELECT` returns.

use std::fmt::Write;

use super::cursor::{Cursor, Decoded, malformed};

/// The number of bytes for a group of zero to nine digits.
const GROUP_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

pub(super) fn decimal(input: &mut Cursor<'_>, precision: u8, scale: u8) -> Decoded<String> {
    let whole = usize::from(precision.checked_sub(scale).ok_or_else(malformed)?);
    let scale = usize::from(scale);
    // The top bit is set in a positive number, and all bits of a negative number are inverted.
    let is_negative = input.0.first().ok_or_else(malformed)? & 0x80 == 0;
    let mut groups = vec![whole % 9];
    groups.resize(1 + whole / 9 + scale / 9, 9);
    groups.push(scale % 9);
    let mut digits = String::new();
    for width in groups.into_iter().filter(|width| *width > 0) {
        let bits = 8 * GROUP_BYTES[width];
        let sign = if digits.is_empty() { 1 << (bits - 1) } else { 0 };
        let inversion = if is_negative { (1 << bits) - 1 } else { 0 };
        let _ = write!(digits, "{:0width$}", input.big(bits / 8)? ^ sign ^ inversion);
    }
    if digits.len() != whole + scale {
        return Err(malformed());
    }
    let (whole, fraction) = digits.split_at(whole);
    let whole = Some(whole.trim_start_matches('0')).filter(|it| !it.is_empty()).unwrap_or("0");
    let sign = if is_negative { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    Ok([sign, whole, point, fraction].concat())
}

pub(super) fn date(year: u64, month: u64, day: u64) -> String {
    format!("{year:04}-{month:02}-{day:02}")
}

/// `packed` has the microseconds in its lowest 24 bits, and above them the fields from the second to the year.
pub(super) fn datetime(packed: u64, digits: u8) -> String {
    let day = packed >> 41 & 31;
    let months = packed >> 46;
    let time = time((packed & ((1 << 41) - 1)) as i64, digits);
    format!("{} {time}", date(months / 13, months % 13, day))
}

/// `packed` is like that of [`datetime`], and is negated for a negative time.
pub(super) fn time(packed: i64, digits: u8) -> String {
    let sign = if packed < 0 { "-" } else { "" };
    let packed = packed.unsigned_abs();
    let hour = packed >> 36;
    let minute = packed >> 30 & 63;
    let second = packed >> 24 & 63;
    with_fraction(format!("{sign}{hour:02}:{minute:02}:{second:02}"), packed & 0xff_ffff, digits)
}

pub(super) fn timestamp(seconds: u64, micros: u64, digits: u8) -> Decoded<String> {
    if seconds == 0 && micros == 0 {
        return Ok(datetime(0, digits));
    }
    let time = jiff::Timestamp::from_second(seconds as i64).map_err(|_| malformed())?;
    Ok(with_fraction(time.strftime("%Y-%m-%d %H:%M:%S").to_string(), micros, digits))
}

fn with_fraction(mut text: String, micros: u64, digits: u8) -> String {
    if digits > 0 {
        let end = text.len() + 1 + usize::from(digits);
        let _ = write!(text, ".{micros:06}");
        text.truncate(end);
    }
    text
}
