//! Case folding: Unicode's simple folding, one character for one, the same for pattern and event.

/// The character that stands for all that differ from this one by case alone.
pub(crate) fn fold(c: char) -> char {
    if c.is_ascii() {
        return c.to_ascii_lowercase();
    }
    match c {
        // Upper case loses the dot, or the lack of it, that makes another letter of them.
        'ı' | 'İ' => c,
        // Written the same in full upper case only.
        '\u{1FD3}' => '\u{390}',
        '\u{1FE3}' => '\u{3B0}',
        '\u{FB05}' => '\u{FB06}',
        _ => lower(upper(c)),
    }
}

pub(crate) fn folded(text: &str) -> String {
    text.chars().map(fold).collect()
}

/// Upper case where it is one character.
fn upper(c: char) -> char {
    let mut upper = c.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(c) } else { c }
}

fn lower(c: char) -> char {
    let mut lower = c.to_lowercase();
    if lower.len() == 1 { lower.next().unwrap_or(c) } else { c }
}

/// As Amazon's matcher compares: a character of the pattern stands for itself, its lower and its upper case,
/// which may be several characters; one of the event for itself alone. Gives what follows the pattern.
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
