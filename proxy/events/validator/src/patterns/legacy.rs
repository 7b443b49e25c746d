//! Rewrites the syntax that JavaScript accepts and the parser of patterns does not, such as `[^]` and `[\w-.]`.

use std::ops::RangeInclusive;

/// A class without members, which is also valid inside another class.
const NOTHING: &str = r"\P{Any}";
const SURROGATES: RangeInclusive<u32> = 0xD800..=0xDFFF;

pub(super) fn rewrite(pattern: &str) -> String {
    let tokens = tokens(pattern);
    let tokens = Vec::from_iter(tokens.iter().map(String::as_str));
    let mut rest = &tokens[..];
    let mut out = String::new();

    while let [token, ref after @ ..] = *rest {
        let position = |wanted: &str| after.iter().position(|it| *it == wanted);
        let mut used = 0;
        match (token, position("]"), position("}")) {
            ("[", Some(end), _) => {
                write_class(&after[..end], &mut out);
                used = end + 1;
            }
            ("{", _, Some(end)) if is_count(&after[..end].concat()) => {
                out.push_str(&rest[..end + 2].concat());
                used = end + 1;
            }
            ("{" | "}" | "]", ..) => out.extend(["\\", token]),
            _ if surrogate(token).is_some() => out.push_str(NOTHING),
            _ => out.push_str(token),
        }
        rest = &after[used..];
    }
    out
}

/// Splits a pattern into characters and escape sequences. A pair of surrogates becomes one escape sequence.
fn tokens(mut rest: &str) -> Vec<String> {
    let mut tokens: Vec<String> = Vec::new();

    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_bytes(rest));
        rest = after;

        let high = tokens.last().and_then(|last| surrogate(last)).filter(|unit| *unit < 0xDC00);
        let low = surrogate(token).filter(|unit| *unit >= 0xDC00);
        if let Some((high, low)) = high.zip(low) {
            tokens.pop();
            tokens.push(format!("\\u{{{:X}}}", 0x10000 + ((high - 0xD800) << 10) + low - 0xDC00));
            continue;
        }

        // The parser reads `\<` as the start of a word, and refuses to escape other than ASCII characters.
        let plain =
            token.strip_prefix('\\').filter(|it| matches!(*it, "<" | ">") || !it.is_ascii());
        tokens.push(plain.filter(|it| it.chars().count() == 1).unwrap_or(token).to_owned());
    }
    tokens
}

fn token_bytes(text: &str) -> usize {
    let chars = |count| text.chars().take(count).map(char::len_utf8).sum();
    match text.as_bytes() {
        [b'\\', b'p' | b'P' | b'u' | b'x', b'{', ..] => text.find('}').map_or(2, |end| end + 1),
        [b'\\', b'u', ..] => chars(6),
        [b'\\', b'x', ..] => chars(4),
        [b'\\', ..] => chars(2),
        _ => chars(1),
    }
}

fn surrogate(token: &str) -> Option<u32> {
    let unit = u32::from_str_radix(token.strip_prefix("\\u")?, 16).ok()?;
    SURROGATES.contains(&unit).then_some(unit)
}

/// Whether the text between braces is `2`, `2,` or `2,5`.
fn is_count(text: &str) -> bool {
    let (least, most) = text.split_once(',').unwrap_or((text, ""));
    !least.is_empty() && least.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
}

fn write_class(members: &[&str], out: &mut String) {
    let is_set = |token: &str| {
        ["\\d", "\\D", "\\s", "\\S", "\\w", "\\W", "\\p", "\\P"]
            .iter()
            .any(|it| token.starts_with(it))
    };
    let negated = members.strip_prefix(&["^"]);
    let mut rest = negated.unwrap_or(members);

    out.push_str(if negated.is_some() { "[^" } else { "[" });
    if rest.is_empty() {
        out.push_str(NOTHING);
    }

    // No text has a single surrogate, so a range ends before them.
    while let [first, ref after @ ..] = *rest {
        rest = after;
        if let ["-", last, ref after @ ..] = *rest {
            rest = after;
            match (surrogate(first), surrogate(last)) {
                _ if is_set(first) || is_set(last) => out.extend([first, "\\-", last]),
                (Some(_), Some(_)) => out.push_str(NOTHING),
                (Some(_), None) => out.extend(["\\uE000-", last]),
                (None, Some(_)) => out.extend([first, "-\\uD7FF"]),
                (None, None) => out.extend([first, "-", last]),
            }
        } else {
            out.push_str(if surrogate(first).is_some() { NOTHING } else { first });
        }
    }
    out.push(']');
}
