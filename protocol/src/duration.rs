//! Durations as users write them in flags, parameters and definitions.

/// The units in milliseconds, from the largest to the smallest.
const UNITS: [(&str, i64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Parses a duration such as `500ms`, `7d` or `1h30m` into milliseconds. The parts are added up.
pub fn parse_ms(mut text: &str) -> Option<i64> {
    let mut sum = 0_i64;
    loop {
        let (number, rest) = text.split_at(text.find(|it: char| !it.is_ascii_digit())?);
        let (unit, rest) =
            rest.split_at(rest.find(|it: char| it.is_ascii_digit()).unwrap_or(rest.len()));
        let (_, factor) = UNITS.iter().find(|(name, _)| *name == unit)?;
        sum = sum.checked_add(number.parse::<i64>().ok()?.checked_mul(*factor)?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
    }
}

/// Formats milliseconds in the form that [`parse_ms`] reads, such as `1h30m`.
pub fn text(mut ms: i64) -> String {
    let mut text = String::new();
    for (name, factor) in UNITS {
        if ms >= factor {
            text += &format!("{}{name}", ms / factor);
            ms %= factor;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_the_sum_of_whole_numbers_with_units() {
        for (written, ms) in [("0s", 0), ("1h30m", 5_400_000), ("1d1s5ms", 86_401_005)] {
            assert_eq!(parse_ms(written), Some(ms));
            assert_eq!(text(ms), written);
        }
        for same in ["90m", "30m1h", "45m45m"] {
            assert_eq!(parse_ms(same), Some(5_400_000));
        }
        for wrong in ["", "h", "5", "1h30", "-1s", "1.5h", "1 s", "1é", "106751991167d24h"] {
            assert_eq!(parse_ms(wrong), None, "{wrong}");
        }
    }
}
