//! The regular expressions of steps and SQL expressions, and their limits.

use regex::{Regex, RegexBuilder};

use crate::failure::{VALUE_BYTES_MAX, check_length};

/// Limit (Expressions): Length of a regular expression.
const REGEX_BYTES_MAX: usize = 4096;
/// Limit (Expressions): Size of a compiled regular expression.
const COMPILED_REGEX_BYTES_MAX: usize = 2 << 20;

pub fn compile(text: &str) -> Result<Regex, String> {
    if text.len() > REGEX_BYTES_MAX {
        return Err(format!(
            "a regular expression must not be longer than {REGEX_BYTES_MAX} bytes"
        ));
    }
    build(text)
}

/// Like [`compile`], but limits only the compiled size. The length of a query limits its patterns.
pub fn build(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text).size_limit(COMPILED_REGEX_BYTES_MAX).build().map_err(|error| {
        // The other lines draw the expression with a marker below it.
        let message = error.to_string();
        let last = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("invalid regular expression: {last}")
    })
}

/// Checks the replacement of a match. A reference to an unknown group would silently insert nothing.
pub fn check_replacement(regex: &Regex, text: &str) -> Result<(), String> {
    for reference in text.replace("$$", "").split('$').skip(1) {
        let mut words = reference
            .trim_start_matches('{')
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let name = words.next().unwrap_or_default();
        let is_known = name.parse().is_ok_and(|index: usize| index < regex.captures_len())
            || regex.capture_names().any(|known| known == Some(name));
        if !is_known {
            return Err(format!(
                "the expression has no group `{name}`; write `${{1}}` or `${{name}}` for a group, and `$$` for a \
                 dollar sign"
            ));
        }
    }
    Ok(())
}

pub fn replace(regex: &Regex, with: &str, text: &str) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut done = 0;
    let references = with.matches('$').count();
    for captures in regex.captures_iter(text) {
        let Some(whole) = captures.get(0) else { continue };
        if whole.len().saturating_mul(references) > 16 * VALUE_BYTES_MAX {
            return Err("the replacement repeats a long match too often".to_owned());
        }
        out.push_str(&text[done..whole.start()]);
        captures.expand(with, &mut out);
        done = whole.end();
        check_length(&out).map_err(|failure| failure.reason)?;
    }
    Ok(out + &text[done..])
}
