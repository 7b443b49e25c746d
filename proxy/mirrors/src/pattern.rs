//! Patterns for the names of topics and groups. `*` stands for any number of characters.

use std::collections::BTreeSet;

/// The number of entries that a warning names.
const NAMED_MAX: usize = 10;

/// Whether a pattern matches the whole of a name.
pub fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(first).and_then(|name| name.strip_suffix(last));
    let find = |name, part| str::split_once(name, part).map(|(_, rest)| rest);
    inner.is_some_and(|inner| middle.split('*').try_fold(inner, find).is_some())
}

/// Whether a pattern matches only one name.
pub fn is_literal(pattern: &str) -> bool {
    !pattern.contains('*')
}

/// Returns a warning about the entries that match none of the names and are not excluded. `kind` is `topic` or `group`.
pub fn unmatched<'e>(
    kind: &str,
    entries: impl Iterator<Item = &'e String>,
    excluded: &[String],
    names: &BTreeSet<&str>,
) -> Option<String> {
    let is_used = |entry: &str| {
        names.contains(entry)
            || !is_literal(entry) && names.iter().any(|name| matches(entry, name))
            || excluded.iter().any(|it| matches(it, entry))
    };
    let mut unused = entries.filter(|entry| !is_used(entry));
    let named: Vec<String> = unused.by_ref().take(NAMED_MAX).map(|it| format!("`{it}`")).collect();
    let more = match unused.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!named.is_empty()).then(|| {
        format!(
            "no {kind} of the source matches {}{more}; check the spelling in `{kind}s` and the namespace",
            named.join(", ")
        )
    })
}

/// Whether a name exists that both patterns match.
pub fn overlap(one: &str, other: &str) -> bool {
    fn ends(pattern: &str) -> Option<(&str, &str)> {
        Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
    }
    match (ends(one), ends(other)) {
        (None, _) => matches(other, one),
        (_, None) => matches(one, other),
        (Some((start, end)), Some((other_start, other_end))) => {
            (start.starts_with(other_start) || other_start.starts_with(start))
                && (end.ends_with(other_end) || other_end.ends_with(end))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_characters() {
        for (pattern, name, expected) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("*", "x", true),
            ("order*", "order", true),
            ("order*", "reorder", false),
            ("*-eu", "orders-eu", true),
            ("a*a", "a", false),
            ("a*b*c", "a-c-b-c", true),
            ("a*b*c*d", "a-c-b-d", false),
            ("a**b", "ab", true),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn patterns_overlap_if_they_share_a_name() {
        for (one, other, expected) in [
            ("a*", "*b", true),
            ("ab*", "a*", true),
            ("ab*", "ac*", false),
            ("*x", "*y", false),
            ("ab", "a*", true),
            ("ab", "ac", false),
        ] {
            assert_eq!((overlap(one, other), overlap(other, one)), (expected, expected), "{one}");
        }
    }
}
