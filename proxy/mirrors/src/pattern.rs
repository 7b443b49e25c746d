//! Patterns for the names of topics and groups. `*` stands for any number of characters.

use std::collections::BTreeSet;

use protocol::wildcard::matches;

/// The number of entries that a warning names.
const NAMED_MAX: usize = 10;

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
