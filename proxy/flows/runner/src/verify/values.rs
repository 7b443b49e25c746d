//! Compares the values of two databases, which can write the same value in different ways.

use connector::ColumnKind as Kind;
use json::{Json, Value};

/// The kinds of a column at the source and in the copy, and whether the copy replaces what PostgreSQL cannot store.
pub(super) type Kinds = ([Kind; 2], bool);

/// For each member of a row, a text that is equal for equal values, or `None` for null. `side` is 0 for the source.
pub(super) fn canonical(row: &str, kinds: &[Kinds], side: usize) -> Vec<Option<String>> {
    let Ok(Value::Object(members)) = json::parse(row.as_bytes()).map(|it| it.value) else {
        return Vec::new();
    };
    members.iter().zip(kinds).map(|(member, kinds)| value(&member.value, *kinds, side)).collect()
}

fn value(json: &Json<'_>, (kinds, replaces): Kinds, side: usize) -> Option<String> {
    let has = |kind| kinds.contains(&kind);
    let text = match &json.value {
        Value::Null => return None,
        Value::Text(text) => text,
        Value::Number(digits) => *digits,
        Value::Bool(truth) => ["0", "1"][usize::from(*truth)],
        _ => return Some(document(json)),
    };
    let is_zero_date =
        text.starts_with("0000-") || text.get(4..10).is_some_and(|it| it.contains("-00"));
    let text = match () {
        () if replaces && has(Kind::Time) && (is_zero_date || text == "-infinity") => return None,
        () if replaces && has(Kind::Json) => &text.replace(r"\u0000", r"\ufffd"),
        () if replaces && !has(Kind::Bytes) => &text.replace('\0', "\u{fffd}"),
        () => text,
    };
    Some(match () {
        () if has(Kind::Json) => {
            json::parse(text.as_bytes()).map_or_else(|_| text.to_owned(), |it| document(&it))
        }
        () if has(Kind::Time) => time(text),
        // A copy that has less precision than its source must not hide the rounding.
        () if kinds[0] == Kind::Float32 => {
            text.parse::<f32>().map_or_else(|_| text.to_owned(), |it| (it + 0.0).to_string())
        }
        () if kinds[0] == Kind::Float64 => {
            text.parse::<f64>().map_or_else(|_| text.to_owned(), |it| (it + 0.0).to_string())
        }
        // PostgreSQL writes bits as a string, and MySQL as a number.
        () if kinds[side] == Kind::Bits && matches!(json.value, Value::Text(_)) => {
            u64::from_str_radix(text, 2).map_or_else(|_| text.to_owned(), |it| it.to_string())
        }
        () if has(Kind::Boolean) && matches!(text, "true" | "false") => {
            u8::from(text == "true").to_string()
        }
        () if has(Kind::Number) => number(text),
        () if has(Kind::PaddedText) => text.trim_end_matches(' ').to_owned(),
        () => text.to_owned(),
    })
}

/// A decimal as its digits and an exponent.
fn number(text: &str) -> String {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (sign, mantissa) = mantissa.strip_prefix('-').map_or(("", mantissa), |rest| ("-", rest));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let Some(exponent) =
        exponent.parse::<i32>().ok().filter(|_| digits.bytes().all(|it| it.is_ascii_digit()))
    else {
        return text.to_owned();
    };
    let kept = digits.trim_end_matches('0');
    let exponent = i64::from(exponent) + (digits.len() - kept.len()) as i64 - fraction.len() as i64;
    match kept.trim_start_matches('0') {
        "" => "0".to_owned(),
        kept => format!("{sign}{kept}e{exponent}"),
    }
}

/// Both databases write times in UTC.
fn time(text: &str) -> String {
    let text = text.trim_end_matches('Z').replacen(' ', "T", 1);
    let is_fraction =
        text.rsplit_once('.').is_some_and(|(_, it)| it.bytes().all(|it| it.is_ascii_digit()));
    let text = if is_fraction { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    text.trim_end_matches("T00:00:00").to_owned()
}

/// JSON with sorted members. The last of two members with the same name counts.
fn document(json: &Json<'_>) -> String {
    match &json.value {
        Value::Number(digits) => number(digits),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(document).collect::<Vec<_>>().join(","))
        }
        Value::Object(members) => {
            let sorted: std::collections::BTreeMap<_, _> =
                members.iter().map(|it| (&it.key, document(&it.value))).collect();
            let members: Vec<String> =
                sorted.iter().map(|(name, value)| format!("{name:?}:{value}")).collect();
            format!("{{{}}}", members.join(","))
        }
        Value::Text(text) => format!("{text:?}"),
        _ => json.to_text(),
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::*;
    use super::*;

    #[test]
    fn values_are_equal_only_if_they_mean_the_same() {
        for (kinds, source, copy, is_equal) in [
            ([Number, Number], r#""9.90""#, r#""9.9000""#, true),
            ([Number, Number], r#""9.905""#, r#""9.91""#, false),
            ([Number, Number], "18446744073709551615", r#""18446744073709551615""#, true),
            ([Number, Number], "100", "10", false),
            ([Number, Number], "0", "null", false),
            ([Text, Text], r#""1.0""#, r#""1.00""#, false),
            ([Text, Text], r#""ab""#, r#""AB""#, false),
            ([Text, Text], r#""a""#, r#""a ""#, false),
            ([PaddedText, Text], r#""a  ""#, r#""a""#, true),
            ([Boolean, Number], "true", "1", true),
            ([Boolean, Number], "true", "2", false),
            ([Bits, Bits], r#""0101""#, "5", true),
            ([Float32, Float64], "0.1", "0.10000000149011612", true),
            ([Float64, Float32], "0.123456789", "0.12345679", false),
            ([Number, Float64], "9007199254740993", "9.007199254740992e+15", false),
            ([Number, Float64], r#""9.90""#, "9.9", true),
            ([Float64, Float64], "1e+100", "1e100", true),
            ([Time, Time], r#""2026-01-31T08:15:00.5Z""#, r#""2026-01-31T08:15:00.500000""#, true),
            ([Time, Time], r#""2026-01-31T08:15:10""#, r#""2026-01-31T08:15:10.000""#, true),
            ([Time, Time], r#""2026-01-31T08:15:00.5""#, r#""2026-01-31T08:15:01""#, false),
            ([Time, Time], r#""0000-00-00""#, "null", false),
            ([Json, Json], r#""{\"b\": 1.0, \"a\": [2]}""#, r#""{\"a\":[2],\"b\":1}""#, true),
            ([Json, Json], "[1,2]", r#""[1, 2]""#, true),
            ([Json, Json], "[1,2]", r#""[2, 1]""#, false),
        ] {
            let of =
                |value, side| canonical(&format!("{{\"c\":{value}}}"), &[(kinds, false)], side);
            assert_eq!(of(source, 0).len(), 1);
            assert_eq!(of(source, 0) == of(copy, 1), is_equal, "{source} and {copy}");
        }
    }

    #[test]
    fn a_copy_in_postgresql_may_have_the_replacements_of_its_target() {
        for (kind, source, copy) in [
            (Time, r#""0000-00-00""#, "null"),
            (Time, r#""2026-01-00T08:00:00""#, r#""-infinity""#),
            (Text, r#""a\u0000""#, r#""a\ufffd""#),
        ] {
            let of =
                |value, side| canonical(&format!("{{\"c\":{value}}}"), &[([kind; 2], true)], side);
            assert_eq!(of(source, 0), of(copy, 1));
            assert_ne!(of(r#""2026-10-10T00:00:00""#, 0), of(copy, 1));
        }
    }
}
