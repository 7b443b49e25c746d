//! Patterns for the names of topics and groups. `*` stands for any number of characters.
//!
//! An entry of a definition can have the stored form or Kafka's form. `shop.*` selects what Kafka's clients list under
//! that pattern: `shop%orders`, and the topic of a bus, `shop|orders`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use protocol::name;
use protocol::naming::{Name, stored_part};
use protocol::wildcard::matches;

/// The number of entries that a warning names.
const NAMED_MAX: usize = 10;

/// The kind of the names in a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Topic,
    Group,
    /// The name of a user has only one form.
    User,
}

impl Kind {
    pub(crate) fn is_valid(self, entry: &str) -> bool {
        // `.*` is a regular expression for all names, and would select none.
        let is_regex = entry.starts_with(".*");
        !is_regex && name::check_topic(&self.stored(entry).replace('*', "x")).is_ok()
    }

    /// An entry in the stored form. An invalid one is unchanged.
    pub fn stored(self, entry: &str) -> Cow<'_, str> {
        if !is_literal(entry) {
            let has_dots = self != Self::User && entry.contains('.');
            return if has_dots { stored_part(entry).into() } else { entry.into() };
        }
        let parsed = match self {
            Self::Topic if name::check_topic(entry).is_err() => Name::topic(entry).ok(),
            Self::Group if name::check_group(entry).is_err() => Name::group(entry).ok(),
            _ => None,
        };
        parsed.map_or_else(|| entry.into(), |name| name.into_stored().into())
    }

    pub fn all_stored(self, entries: &[String]) -> Vec<String> {
        entries.iter().map(|entry| self.stored(entry).into_owned()).collect()
    }

    /// All patterns for stored names for which an entry stands.
    pub fn forms(self, entry: &str) -> impl Iterator<Item = Cow<'_, str>> {
        let has_dots = self == Self::Topic && entry.contains('.');
        let of_bus = has_dots.then(|| entry.replace('.', "|"));
        std::iter::once(self.stored(entry)).chain(of_bus.map(Cow::Owned))
    }

    /// Whether one of the entries selects a stored name.
    pub fn selects(self, entries: &[String], name: &str) -> bool {
        entries.iter().flat_map(|entry| self.forms(entry)).any(|form| matches(&form, name))
    }
}

/// Whether a pattern matches only one name.
pub fn is_literal(pattern: &str) -> bool {
    !pattern.contains('*')
}

/// Returns a warning about the entries that match none of the names and are not excluded.
pub fn unmatched<'e>(
    kind: Kind,
    entries: impl Iterator<Item = &'e String>,
    excluded: &[String],
    names: &BTreeSet<&str>,
) -> Option<String> {
    let is_used = |entry: &str| {
        kind.forms(entry).any(|form| {
            names.contains(&*form)
                || !is_literal(&form) && names.iter().any(|name| matches(&form, name))
                || kind.selects(excluded, &form)
        })
    };
    let mut unused = entries.filter(|entry| !is_used(entry));
    let named: Vec<String> = unused.by_ref().take(NAMED_MAX).map(|it| format!("`{it}`")).collect();
    let more = match unused.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let kind = match kind {
        Kind::Topic => "topic",
        Kind::Group => "group",
        Kind::User => "user",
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
