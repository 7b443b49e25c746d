//! The stored names for which a name or a prefix in a policy or a quota stands.
//!
//! Entries are stored as their authors wrote them, and requests have stored names. Where a stored name does not show
//! whether it is meant, a denial covers it and a permission does not.

use std::borrow::Cow;

use protocol::name::{self, DEAD_LETTER_PREFIX};
use protocol::naming::{KAFKA_DEAD_LETTER_PREFIX, Name, is_kafka_topic, stored_part};
use protocol::{internal, kafka};

use crate::need::Kind;

/// A shortened name ends with `_` and this many hexadecimal digits.
const HASH_DIGITS: usize = 16;

/// The names that a [`Spellings`] includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The names that the text certainly means.
    Certain,
    /// Also the other topic with the same Kafka name, and the shortened names that may have had the prefix.
    Possible,
}

/// The stored names that one name or prefix covers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Spellings {
    /// Names, and prefixes that end with `*`.
    pub(crate) patterns: Vec<String>,
    /// Prefixes that apply only to names with a hash at their end.
    shortened: Vec<String>,
}

impl Spellings {
    /// `written` is a name, or a prefix that ends with `*`.
    pub(crate) fn new(kind: Kind, written: &str, reach: Reach) -> Self {
        let mut spellings = match kind {
            _ if has_misplaced_star(written) => Self::literal(written),
            Kind::Topic => Self::of_topic(written, reach),
            Kind::Group => Self::of_group(written, reach),
            _ => Self::literal(written),
        };

        spellings.patterns.sort();
        spellings.patterns.dedup();
        spellings
    }

    pub(crate) fn literal(written: &str) -> Self {
        Self { patterns: vec![written.to_owned()], shortened: Vec::new() }
    }

    pub(crate) fn matches(&self, stored: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => stored.starts_with(prefix),
            None => stored == pattern,
        };
        let is_shortened = |prefix: &String| {
            without_hash(stored).is_some_and(|kept| kept.starts_with(prefix.as_str()))
        };
        self.patterns.iter().any(matches) || self.shortened.iter().any(is_shortened)
    }

    fn of_topic(written: &str, reach: Reach) -> Self {
        if let Some(group) = dead_letter_group(written) {
            let Self { patterns, shortened } = Self::of_group(group, reach);
            let topics = |groups: Vec<String>| {
                groups.iter().map(|group| name::dead_letter_topic(group)).collect()
            };
            return Self { patterns: topics(patterns), shortened: topics(shortened) };
        }

        let (stem, star) = split_star(written);
        if written.starts_with(['.', '%', '|']) {
            let has_dead_letters = !star.is_empty() && KAFKA_DEAD_LETTER_PREFIX.starts_with(stem);
            return match reach {
                Reach::Possible if has_dead_letters => {
                    Self::literal(&format!("{DEAD_LETTER_PREFIX}*"))
                }
                _ => Self::literal(written),
            };
        }

        // A topic with both separators has no Kafka name.
        let is_widened = reach == Reach::Possible && !(stem.contains('%') && stem.contains('|'));
        let kafka_stem = if is_widened { kafka::kafka_name(stem) } else { stem.to_owned() };
        let names = stored_topics(&kafka_stem).into_iter().chain([stored_part(stem)]);

        let may_be_shortened = is_widened && !star.is_empty() && is_kafka_topic(&kafka_stem);
        let kept = kept_part(&kafka_stem, kafka::stored_topic).filter(|_| may_be_shortened);
        Self {
            patterns: names.map(|name| name + star).collect(),
            shortened: kept.map_or_else(Vec::new, |kept| stored_topics(&kafka::kafka_name(&kept))),
        }
    }

    fn of_group(written: &str, reach: Reach) -> Self {
        if written.starts_with('.') || reach == Reach::Certain && hides_system_group(written) {
            return Self::literal(written);
        }

        let mut spellings = Self::literal(&stored_part(written));
        match written.strip_suffix('*') {
            None => spellings.patterns.push(kafka::stored_group(written)),
            Some(prefix) if reach == Reach::Possible => {
                let dotted = kafka::kafka_name(prefix);
                let is_stored_form = is_kafka_topic(&dotted) && !prefix.contains('|');
                let kafka_prefix = if is_stored_form { dotted.as_str() } else { prefix };
                spellings.shortened.extend(kept_part(kafka_prefix, kafka::stored_group));
            }
            Some(_) => {}
        }
        spellings
    }
}

/// The stored form of a topic's or a group's name, or of a prefix with `*`. Other names stay as they are.
pub fn stored_name(kind: Kind, written: &str) -> Cow<'_, str> {
    let parse = match kind {
        Kind::Topic if dead_letter_group(written).is_some() => Name::topic,
        _ if written.starts_with(['.', '%']) => return Cow::Borrowed(written),
        Kind::Topic => Name::topic,
        Kind::Group => Name::group,
        _ => return Cow::Borrowed(written),
    };

    let name = parse(written).ok().filter(|_| !written.ends_with('*'));
    Cow::Owned(name.map_or_else(|| stored_part(written), Name::into_stored))
}

/// The reason why a name or a prefix covers no stored name.
pub(crate) fn why_unmatched(kind: Kind, written: &str, reach: Reach) -> Option<&'static str> {
    if has_misplaced_star(written) || written.starts_with(' ') {
        return Some("`*` is a wildcard only at the end of a name");
    }

    let (stem, star) = split_star(written);
    let is_certain = reach == Reach::Certain;
    let is_allowed_prefix = is_certain && !star.is_empty() && !stem.is_empty();
    match (kind, dead_letter_group(written)) {
        (Kind::Topic, Some(group)) => why_unmatched(Kind::Group, group, reach),
        (Kind::Topic, None) if written.starts_with('.') => {
            (Spellings::of_topic(written, reach) == Spellings::literal(written)).then_some(
                "only `.DLQ.GROUP` begins with a dot; use `Topic:*` for all topics, or `Topic:.DLQ.*` for all dead letters",
            )
        }
        (Kind::Topic, None) if is_allowed_prefix && !written.starts_with('%') => {
            (stem.len() > name::TOPIC_BYTES_MAX).then_some(
                "a long name is stored with only its first 110 bytes; use a shorter prefix or the whole name",
            )
        }
        (Kind::Group, _) if written.starts_with('.') || is_certain && hides_system_group(written) => {
            Some("the name of a Kafka group cannot begin with a dot or stand for a system group")
        }
        (Kind::Group, _) if is_allowed_prefix => name::check_group(&stored_part(stem)).is_err().then_some(
            "the stored name of a group keeps only letters, digits, `.`, `_` and `-`, and 103 bytes of a long name; \
             use a shorter prefix or the whole name",
        ),
        _ => None,
    }
}

/// A name without its final `*`, and that `*` or nothing.
fn split_star(written: &str) -> (&str, &str) {
    written.strip_suffix('*').map_or((written, ""), |stem| (stem, "*"))
}

fn has_misplaced_star(written: &str) -> bool {
    split_star(written).0.contains('*')
}

fn dead_letter_group(topic: &str) -> Option<&str> {
    topic.strip_prefix(KAFKA_DEAD_LETTER_PREFIX).or_else(|| topic.strip_prefix(DEAD_LETTER_PREFIX))
}

/// Whether only the translation makes this the name of a system group, which no Kafka client can join.
fn hides_system_group(written: &str) -> bool {
    !internal::is_group(written) && internal::is_group(&stored_part(written))
}

/// The topics that a Kafka client can reach under this name.
fn stored_topics(written: &str) -> Vec<String> {
    let Ok(name) = Name::topic(written) else { return Vec::new() };
    name.bus_topic().into_iter().chain([name.into_stored()]).collect()
}

/// The part of a Kafka prefix that remains in a shortened name, unless all of it remains.
fn kept_part(prefix: &str, store: fn(&str) -> String) -> Option<String> {
    // A name with a blank is always shortened.
    let shortened = store(&format!("{prefix} "));
    without_hash(&shortened).filter(|kept| kept.len() < prefix.len()).map(str::to_owned)
}

fn without_hash(stored: &str) -> Option<&str> {
    let (kept, hash) = stored.rsplit_once('_')?;
    (hash.len() == HASH_DIGITS && hash.bytes().all(|digit| digit.is_ascii_hexdigit()))
        .then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case has an entry, a stored name, and whether a permission and a denial cover that name.
    fn check(kind: Kind, cases: &[(&str, &str, bool, bool)]) {
        for &(written, stored, is_allowed, is_denied) in cases {
            let covers = |reach| Spellings::new(kind, written, reach).matches(stored);
            let found = (covers(Reach::Certain), covers(Reach::Possible));
            assert_eq!(found, (is_allowed, is_denied), "{written} on {stored}");
        }
    }

    #[test]
    fn a_denial_covers_every_spelling_of_a_topic_and_a_permission_only_the_named_ones() {
        check(
            Kind::Topic,
            &[
                ("hr.salaries", "hr%salaries", true, true),
                ("hr.salaries", "hr|salaries", true, true),
                ("hr.salaries", "hr%salaries2", false, false),
                ("hr.salaries", "hr_salaries", false, false),
                ("hr%salaries", "hr%salaries", true, true),
                ("hr%salaries", "hr|salaries", false, true),
                ("hr|salaries", "hr%salaries", false, true),
                ("a%b|c", "a%b|c", true, true),
                ("a%b|c", "a%b%c", false, false),
                ("tenant%shop.orders", "tenant%shop%orders", true, true),
                ("hr.*", "hr%salaries", true, true),
                ("hr.*", "hr|eu|salaries", true, true),
                ("hr.*", "hr", false, false),
                ("hr.*", "hrs%salaries", false, false),
                ("hr%*", "hr|salaries", false, true),
                ("hr.*.eu", "hr%x%eu", false, false),
                ("*", "hr%salaries", true, true),
            ],
        );
    }

    #[test]
    fn a_permission_with_dots_opens_only_the_internal_names_that_it_spells_out() {
        let blank = name::dead_letter_topic(&kafka::stored_group("my group"));
        check(
            Kind::Topic,
            &[
                (".DLQ.shop.billing", "%DLQ%shop%billing", true, true),
                ("%DLQ%shop.billing", "%DLQ%shop%billing", true, true),
                (".DLQ.my group", &blank, true, true),
                (".DLQ.my g*", &blank, false, true),
                (".DLQ.shop.*", "%DLQ%shop%billing", true, true),
                (".DLQ.shop.*", "%DLQ%billing", false, false),
                (".DLQ.*", "%DLQ%billing", true, true),
                (".*", "%DLQ%billing", false, true),
                (".DL*", "%DLQ%billing", false, true),
                (".*", "%LMQ%a", false, false),
                (".RETRY.billing", "%RETRY%billing", false, false),
                ("|DLQ|billing", "%DLQ%billing", false, false),
                ("%LMQ%a.b", "%LMQ%a.b", true, true),
                ("%LMQ%a.b", "%LMQ%a%b", false, false),
            ],
        );
        check(
            Kind::Group,
            &[
                ("EVENTBRIDGE.*", "EVENTBRIDGE%shop", false, true),
                ("EVENTBRIDGE%*", "EVENTBRIDGE%shop", true, true),
                (".*", "%billing", false, false),
            ],
        );
    }

    #[test]
    fn a_prefix_that_a_shortened_name_has_lost_denies_but_does_not_allow() {
        let long = "ab.".repeat(60);
        let stored = kafka::stored_topic(&long);
        let sibling = kafka::stored_topic(&format!("{long}x"));
        let unshortened = kafka::stored_topic(&format!("{}other", &long[..111]));
        let prefix = |bytes: usize| format!("{}*", &long[..bytes]);
        check(
            Kind::Topic,
            &[
                (&long, &stored, true, true),
                (&long, &sibling, false, false),
                (&prefix(110), &stored, true, true),
                (&prefix(111), &stored, false, true),
                (&prefix(150), &stored, false, true),
                (&stored_part(&prefix(120)), &stored, false, true),
                (&prefix(111), &unshortened, true, true),
                (&prefix(120), &unshortened, false, false),
            ],
        );

        let group = kafka::stored_group(&long);
        check(
            Kind::Group,
            &[
                (&long, &group, true, true),
                (&prefix(103), &group, true, true),
                (&prefix(104), &group, false, true),
            ],
        );
    }

    #[test]
    fn a_group_is_covered_under_the_name_that_its_kafka_clients_use() {
        let stored = kafka::stored_group;
        check(
            Kind::Group,
            &[
                ("shop.billing", "shop%billing", true, true),
                ("shop.billing", "shop|billing", false, false),
                ("shop.*", "shop%billing", true, true),
                ("shop.*", &stored("shop.my group"), true, true),
                ("shop%*", &stored("shops:v1"), false, false),
                ("app:v1", &stored("app:v1"), true, true),
                ("app:v1", &stored("app:v2"), false, false),
                ("app:v1", "appv1", false, false),
                ("a|b", &stored("a|b"), true, true),
                ("a|b", "a|b", true, true),
                ("app:*", &stored("app:v1"), false, true),
                ("app:*", "apple", false, false),
                ("订单*", &stored("订单组"), false, true),
            ],
        );
        check(Kind::Bus, &[("a.b", "a.b", true, true), ("a.b", "a%b", false, false)]);
    }

    #[test]
    fn a_name_that_covers_nothing_has_a_reason() {
        let long = format!("{}*", "a.".repeat(70));
        for (kind, written, reason, also_as_denial) in [
            (Kind::Topic, "hr.*.eu", "only at the end", true),
            (Kind::Topic, ".*", "begins with a dot", false),
            (Kind::Topic, ".RETRY.billing", "begins with a dot", true),
            (Kind::Topic, &long, "first 110 bytes", false),
            (Kind::Topic, ".DLQ.app:*", "keeps only letters", false),
            (Kind::Group, "app:*", "keeps only letters", false),
            (Kind::Group, ".*", "cannot begin with a dot", true),
            (Kind::Group, "EVENTBRIDGE.*", "system group", false),
        ] {
            let said = why_unmatched(kind, written, Reach::Certain).unwrap_or_default();
            assert!(said.contains(reason), "{written}: {said}");
            assert_eq!(why_unmatched(kind, written, Reach::Possible).is_some(), also_as_denial);
        }

        for written in ["*", "hr.*", "hr.salaries", "my group", "a|*", "%DLQ%*"] {
            for kind in [Kind::Topic, Kind::Group] {
                assert_eq!(why_unmatched(kind, written, Reach::Certain), None, "{written}");
            }
        }
    }
}
