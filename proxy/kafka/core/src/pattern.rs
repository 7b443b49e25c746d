//! Compiles the regular expression of a subscription, which has RE2's syntax.

use std::sync::LazyLock;

use kafka_protocol::ResponseError;
use regex::Captures;
use regex::bytes::{Regex, RegexBuilder};

use crate::error::Refusal;

/// Limit (Kafka): Compiled regular expression of a subscription. The error is
/// `INVALID_REGULAR_EXPRESSION`.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// A quotation, an escape, a count, a brace that begins no count, or a whole character class.
static TOKEN: LazyLock<regex::Regex> = LazyLock::new(|| {
    let class = r"\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*\]";
    let others = r"\\Q(.*?)(?:\\E|\z)|\\x\{[^}]*\}|\\.|\{[0-9]+(?:,[0-9]*)?\}|\{";
    regex::Regex::new(&format!("(?s){others}|{class}")).expect("the expression is valid")
});

/// An item of a character class: a named class, or a character with the end of its range.
static ITEM: LazyLock<regex::Regex> = LazyLock::new(|| {
    let character = r"\\x\{[^}]*\}|\\x..|\\.|.";
    let item = format!(r"(?s)\[:\^?[a-z]+:\]|\\[dDsSwW]|({character})(?:-({character}))?");
    regex::Regex::new(&item).expect("the expression is valid")
});

/// The result must match the whole name.
pub fn compile(pattern: &str) -> Result<Regex, Refusal> {
    let build = |text: &str| {
        let built = RegexBuilder::new(text).unicode(false).size_limit(REGEX_BYTES_MAX).build();
        built.map_err(|error| {
            // The other lines draw the expression with a marker below it.
            let error = error.to_string();
            let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            let message = format!("the subscription is no regular expression of RE2: {reason}");
            Refusal::new(ResponseError::InvalidRegularExpression, message)
        })
    };

    // The parentheses around it could otherwise complete an invalid expression.
    let pattern = TOKEN.replace_all(pattern, translate);
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Escapes the characters that are literal in RE2, and special in the crate `regex`.
fn translate(token: &Captures<'_>) -> String {
    if let Some(quoted) = token.get(1) {
        return regex::escape(quoted.as_str());
    }
    let Some(class) = token[0].strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
        return literal(&token[0]);
    };

    let (negation, items) = class.split_at(class.starts_with('^').into());
    let items = ITEM.replace_all(items, |item: &Captures<'_>| match (item.get(1), item.get(2)) {
        (Some(first), Some(last)) => {
            format!("{}-{}", literal(first.as_str()), literal(last.as_str()))
        }
        _ => literal(&item[0]),
    });
    format!("[{negation}{items}]")
}

/// A punctuation mark, with or without a backslash, as a literal. Any other text stays.
fn literal(text: &str) -> String {
    match text.as_bytes() {
        [mark] | [b'\\', mark] if mark.is_ascii_punctuation() => format!(r"\x{mark:02x}"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_means_what_it_means_in_re2() {
        for (pattern, selected, other) in [
            (r"shop\.[\w-.]+", "shop.orders-eu", "shop.a b"),
            (r"[a-c-e]+", "b-e", "d"),
            (r"[^]a-]", "b", "-"),
            (r"[[:digit:]_[]{2,}", "1_[", "1"),
            (r"[a&&b~~]+", "a&~", "c"),
            (r"[+--]", ",", "."),
            (r"a{|b{,2}|c{2}", "cc", "bb"),
            (r"a{|\<b\>", "<b>", "b"),
            (r"\Qa.[b\E.\Q+", "a.[bc+", "ab[bc+"),
            (r"\\Q.\x{41}", r"\QxA", "Q.A"),
        ] {
            let regex = compile(pattern).unwrap();
            let found = [selected, other].map(|name| regex.is_match(name.as_bytes()));
            assert_eq!(found, [true, false], "{pattern}");
        }
        for invalid in ["a)(b", "[a", "[]", "[z-a]", r"a\"] {
            assert!(compile(invalid).is_err(), "{invalid}");
        }
    }
}
