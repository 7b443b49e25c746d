//! A table of Kafka names, which replaces stored names in sentences for people.

use std::collections::BTreeMap;

use protocol::internal::is_of_proxies;
use protocol::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};
use protocol::naming::KAFKA_DEAD_LETTER_PREFIX;

/// The number of hexadecimal digits at the end of a shortened name.
const HASH_DIGITS: usize = 16;

/// The Kafka names of the topics and groups that are stored under other names. The keys are the stored names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KafkaNames {
    pub topics: BTreeMap<String, String>,
    pub groups: BTreeMap<String, String>,
}

impl KafkaNames {
    /// The Kafka name of a topic, if it differs. The retry and dead-letter topics of a group follow the group's name.
    pub fn topic(&self, stored: &str) -> Option<String> {
        let of_group = |prefix: &str, shown: &str| {
            let group = self.groups.get(stored.strip_prefix(prefix)?)?;
            Some(format!("{shown}{group}"))
        };
        let own = self.topics.get(stored).cloned();
        own.or_else(|| of_group(DEAD_LETTER_PREFIX, KAFKA_DEAD_LETTER_PREFIX))
            .or_else(|| of_group(RETRY_PREFIX, RETRY_PREFIX))
    }

    /// The Kafka name of a group, if it differs.
    pub fn group(&self, stored: &str) -> Option<String> {
        self.groups.get(stored).cloned()
    }

    /// Replaces the stored names in a sentence for people, such as a finding or the remark of a broker.
    pub fn in_text(&self, text: &str) -> String {
        let mut shown = String::with_capacity(text.len());
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let name = self.topic(word).or_else(|| self.group(word));
            shown += name.as_deref().unwrap_or(word);
            shown += &piece[word.len()..];
        }
        shown
    }

    pub fn extend(&mut self, other: Self) {
        self.topics.extend(other.topics);
        self.groups.extend(other.groups);
    }
}

fn is_separator(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && !"%|_-".contains(letter)
}

/// The words of a text that may be the stored form of a Kafka name.
pub fn candidates(text: &str) -> impl Iterator<Item = &str> {
    let is_hash = |end: &str| end.len() == HASH_DIGITS && u64::from_str_radix(end, 16).is_ok();
    text.split(is_separator).filter(move |word| {
        let prefixes = [DEAD_LETTER_PREFIX, RETRY_PREFIX];
        let own = prefixes.iter().find_map(|prefix| word.strip_prefix(prefix)).unwrap_or(word);
        let is_shortened = own.rsplit_once('_').is_some_and(|(_, end)| is_hash(end));
        (own.trim_end_matches('%').contains('%') || is_shortened) && !is_of_proxies(own)
    })
}

#[cfg(test)]
mod tests {
    use protocol::naming::Name;

    use super::*;

    #[test]
    fn only_whole_known_names_are_replaced_in_a_sentence() {
        let hashed = Name::group("my app:v1").unwrap().into_stored();
        let names = KafkaNames {
            topics: [("a%t".to_owned(), "a.t".to_owned())].into(),
            groups: [(hashed.clone(), "my app:v1".to_owned())].into(),
        };

        for (text, shown) in [
            ("the topic `a%t` is 90% full", "the topic `a.t` is 90% full"),
            ("a%t:0 a%t2 ns%a%t é a%t", "a.t:0 a%t2 ns%a%t é a.t"),
            (&format!("{hashed}, %DLQ%{hashed}"), "my app:v1, .DLQ.my app:v1"),
        ] {
            assert_eq!(names.in_text(text), shown);
        }
    }

    #[test]
    fn ordinary_names_need_no_lookup() {
        let text = "orders 90% %DLQ%billing EVENTBRIDGE%shop a%t %RETRY%a%g app_0123456789abcdef";
        assert_eq!(Vec::from_iter(candidates(text)), ["a%t", "%RETRY%a%g", "app_0123456789abcdef"]);
    }
}
