//! Unicode simple case folding, which maps one character to one character. Patterns and events are
//! folded in the same way.

/// Returns the canonical form of a character, which all its case variants share.
pub(crate) fn fold(c: char) -> char {
    if c.is_ascii() {
        return c.to_ascii_lowercase();
    }
    match c {
        // The Turkish dotless and dotted i are separate letters. Case conversion would merge them
        // with the ASCII i.
        'ı' | 'İ' => c,
        // These pairs share only an uppercase form of several characters, which `upper` does not
        // use.
        '\u{1FD3}' => '\u{390}',
        '\u{1FE3}' => '\u{3B0}',
        '\u{FB05}' => '\u{FB06}',
        _ => lower(upper(c)),
    }
}

pub(crate) fn folded(text: &str) -> String {
    text.chars().map(fold).collect()
}

/// The uppercase form if it is a single character, and otherwise `c`.
fn upper(c: char) -> char {
    let mut upper = c.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(c) } else { c }
}

fn lower(c: char) -> char {
    let mut lower = c.to_lowercase();
    if lower.len() == 1 { lower.next().unwrap_or(c) } else { c }
}

/// Strips `pattern` from the start of `text`, ignoring case as Amazon's matcher does. Each
/// character of the pattern matches itself, its lowercase form or its uppercase form, which can be
/// several characters. The text is not converted.
pub(crate) fn strip_prefix_aws<'t>(pattern: &str, text: &'t str) -> Option<&'t str> {
    pattern.chars().try_fold(text, |rest, c| {
        rest.strip_prefix(c)
            .or_else(|| rest.strip_prefix(&*c.to_lowercase().to_string()))
            .or_else(|| rest.strip_prefix(&*c.to_uppercase().to_string()))
    })
}

pub(crate) fn has_suffix_aws(pattern: &str, text: &str) -> bool {
    let mut chars = pattern.chars().rev();
    let rest = chars.try_fold(text, |rest, c| {
        rest.strip_suffix(c)
            .or_else(|| rest.strip_suffix(&*c.to_lowercase().to_string()))
            .or_else(|| rest.strip_suffix(&*c.to_uppercase().to_string()))
    });
    rest.is_some()
}
