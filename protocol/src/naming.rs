//! The names of topics and groups as people write them.
//!
//! A stored name follows RocketMQ's rules, which allow no dot. Kafka's name `shop.orders` is stored as `shop%orders`.
//! Every place that takes a name from a person parses it with [`Name`], and passes on the stored form. Every table and
//! page gets the name that it shows from [`Name`] too.

use std::collections::BTreeMap;
use std::fmt;

use crate::attributes::{KAFKA_ID, KAFKA_NAME};
use crate::name::{self, DEAD_LETTER_PREFIX, NameError, RETRY_PREFIX};
use crate::{internal, kafka};

/// The length limit of a topic's name in Kafka.
pub const KAFKA_TOPIC_BYTES_MAX: usize = 249;
/// The length limit of a group's name, as a person writes it.
const WRITTEN_GROUP_BYTES_MAX: usize = 1024;
/// The prefix under which Kafka's clients read the dead letters of a group.
pub const KAFKA_DEAD_LETTER_PREFIX: &str = ".DLQ.";

/// A topic or a group, with the name that people use and the name under which it is stored. It displays the first.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Name {
    written: String,
    stored: String,
}

/// Why a text is not the name of a topic or a group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    #[error(transparent)]
    Stored(NameError),
    #[error(
        "the topic `{0}` has characters other than letters, digits, `.`, `_`, `-`, `%` and `|`"
    )]
    TopicCharacter(String),
    #[error("the topic `{0}` begins with a dot, which is reserved for internal topics")]
    LeadingDot(String),
    #[error("the name of the group contains a control character")]
    GroupCharacter,
}

impl Name {
    /// Parses a topic's stored name or its Kafka name. The group in `%DLQ%…` and `%RETRY%…` can have either form too.
    pub fn topic(written: &str) -> Result<Self, InvalidName> {
        let stored = match name::check_topic(written) {
            Ok(()) => written.to_owned(),
            Err(error @ NameError::Blank(_)) => return Err(InvalidName::Stored(error)),
            Err(_) => translate_topic(written)?,
        };
        Ok(Self { written: written.to_owned(), stored })
    }

    /// Parses a group's stored name or its Kafka name, which can be any text.
    pub fn group(written: &str) -> Result<Self, InvalidName> {
        let stored = match name::check_group(written) {
            Ok(()) => written.to_owned(),
            Err(error @ NameError::Blank(_)) => return Err(InvalidName::Stored(error)),
            Err(_) if written.len() > WRITTEN_GROUP_BYTES_MAX => {
                return Err(too_long("group", WRITTEN_GROUP_BYTES_MAX));
            }
            Err(_) if written.contains(char::is_control) => {
                return Err(InvalidName::GroupCharacter);
            }
            Err(_) => kafka::stored_group(written),
        };
        Ok(Self { written: written.to_owned(), stored })
    }

    /// Parses the name of a topic that Kafka's clients may use. Of the internal topics, they see only dead letters.
    pub fn kafka_topic(written: &str) -> Option<Self> {
        let is_open = |name: &Self| {
            written.starts_with(KAFKA_DEAD_LETTER_PREFIX)
                || internal::contents(&name.stored).is_none()
        };
        Self::topic(written).ok().filter(|name| is_kafka_topic(written) && is_open(name))
    }

    /// The name of an existing topic. It is the Kafka name if the topic was created under that name, or if a Kafka
    /// client has used the topic.
    pub fn of_topic(stored: &str, attributes: &BTreeMap<String, String>) -> Self {
        let given = attributes.get(KAFKA_NAME).cloned();
        let derived = attributes.contains_key(KAFKA_ID).then(|| kafka::kafka_name(stored));

        let mut names = given.into_iter().chain(derived).filter_map(|text| Self::topic(&text).ok());
        let unchanged = || Self { written: stored.to_owned(), stored: stored.to_owned() };
        names.find(|name| name.stored == stored).unwrap_or_else(unchanged)
    }

    pub fn written(&self) -> &str {
        &self.written
    }

    /// The name in requests to brokers, in stored definitions and in metrics.
    pub fn stored(&self) -> &str {
        &self.stored
    }

    pub fn into_stored(self) -> String {
        self.stored
    }

    pub fn is_translated(&self) -> bool {
        self.written != self.stored
    }

    /// The value of the attribute `kafka.name` for a new topic, if it needs one.
    pub fn topic_attribute(&self) -> Option<String> {
        self.is_translated_kafka_topic().then(|| self.written.clone())
    }

    /// The second topic for which a Kafka name can stand, because the topic of a bus has `|` for each dot. That topic
    /// is meant only if it exists and [`Self::stored`] does not.
    pub fn bus_topic(&self) -> Option<String> {
        let applies = self.is_translated_kafka_topic() && self.stored.contains('%');
        applies.then(|| self.stored.replace('%', "|"))
    }

    /// The stored name of the topic that a Kafka client finds under this name. The topic need not exist. `exists` is
    /// called only for a name that can stand for two topics.
    pub async fn resolve<F, E>(&self, exists: impl Fn(String) -> F) -> Result<String, E>
    where
        F: Future<Output = Result<bool, E>>,
    {
        if let Some(bus_topic) = self.bus_topic()
            && !exists(self.stored.clone()).await?
            && exists(bus_topic.clone()).await?
        {
            return Ok(bus_topic);
        }
        Ok(self.stored.clone())
    }

    /// The name of a dead-letter topic is left out, because it follows from the name of its group.
    fn is_translated_kafka_topic(&self) -> bool {
        self.is_translated() && is_kafka_topic(&self.written) && !self.written.starts_with('.')
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.written)
    }
}

/// The Kafka name that leads to a stored topic, if there is one. `original` is its name before any shortening.
pub fn kafka_name_of(topic: &str, original: Option<&String>) -> Option<String> {
    let leads_here = |written: &String| {
        Name::kafka_topic(written)
            .is_some_and(|name| name.stored == topic || name.bus_topic().as_deref() == Some(topic))
    };
    original.cloned().into_iter().chain([kafka::kafka_name(topic)]).find(leads_here)
}

/// Whether Kafka allows a topic to have this name.
pub fn is_kafka_topic(written: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=KAFKA_TOPIC_BYTES_MAX).contains(&written.len()) && written.bytes().all(is_legal)
}

/// The stored form of a part of a name, such as a prefix, a pattern with `*`, or the text in a search box.
pub fn stored_part(written: &str) -> String {
    written.replace('.', "%")
}

/// The stored name for a text that is not a valid stored name itself.
fn translate_topic(written: &str) -> Result<String, InvalidName> {
    for (prefix, stored_prefix) in [
        (KAFKA_DEAD_LETTER_PREFIX, DEAD_LETTER_PREFIX),
        (DEAD_LETTER_PREFIX, DEAD_LETTER_PREFIX),
        (RETRY_PREFIX, RETRY_PREFIX),
    ] {
        if let Some(group) = written.strip_prefix(prefix) {
            return Ok(format!("{stored_prefix}{}", Name::group(group)?.stored));
        }
    }

    let shown = || written.chars().take(64).collect();
    if written.len() > KAFKA_TOPIC_BYTES_MAX {
        return Err(too_long("topic", KAFKA_TOPIC_BYTES_MAX));
    }
    if written.starts_with('.') {
        return Err(InvalidName::LeadingDot(shown()));
    }
    if is_kafka_topic(written) {
        return Ok(kafka::stored_topic(written));
    }

    // A name such as `tenant%shop.orders` mixes both forms.
    let stored = stored_part(written);
    match name::check_topic(&stored) {
        Ok(()) => Ok(stored),
        Err(NameError::BadCharacter { .. }) => Err(InvalidName::TopicCharacter(shown())),
        Err(error) => Err(InvalidName::Stored(error)),
    }
}

fn too_long(what: &'static str, max: usize) -> InvalidName {
    InvalidName::Stored(NameError::TooLong { what, max })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_one_stored_name_for_all_its_spellings() {
        let long = "a.".repeat(100);
        for (written, stored, bus_topic) in [
            ("orders", "orders", None),
            ("shop%orders", "shop%orders", None),
            ("shop|orders", "shop|orders", None),
            ("shop.orders", "shop%orders", Some("shop|orders")),
            ("tenant%shop.orders", "tenant%shop%orders", None),
            (".DLQ.shop.billing", "%DLQ%shop%billing", None),
            ("%RETRY%shop.billing", "%RETRY%shop%billing", None),
        ] {
            let name = Name::topic(written).unwrap();
            assert_eq!((name.stored(), name.bus_topic().as_deref()), (stored, bus_topic));
            assert_eq!(name.to_string(), written);
        }
        assert_eq!(Name::topic(&long).unwrap().stored(), kafka::stored_topic(&long));
    }

    #[test]
    fn a_refusal_names_the_rule() {
        for (written, reason) in [
            (" ", "is blank"),
            ("a b", "has characters other than"),
            ("../x", "begins with a dot"),
            (&"x".repeat(250), "longer than 249 bytes"),
        ] {
            let error = Name::topic(written).unwrap_err().to_string();
            assert!(error.contains(reason), "{written}: {error}");
        }
        assert_eq!(Name::group("a\nb"), Err(InvalidName::GroupCharacter));
    }

    #[test]
    fn a_group_is_the_one_that_a_kafka_client_joins() {
        for written in ["billing", "shop.billing", "my group", "app:v1", &"g".repeat(200)] {
            assert_eq!(Name::group(written).unwrap().stored(), kafka::stored_group(written));
        }
        assert_eq!(Name::group("shop%billing").unwrap().stored(), "shop%billing");
    }

    #[test]
    fn only_a_topic_of_kafka_is_shown_with_dots() {
        let long = "a.".repeat(100);
        let shortened = kafka::stored_topic(&long);
        for (stored, attribute, shown) in [
            ("shop%orders", None, "shop%orders"),
            ("shop%orders", Some((KAFKA_ID, "1")), "shop.orders"),
            ("shop%orders", Some((KAFKA_NAME, "shop.orders")), "shop.orders"),
            ("shop%orders", Some((KAFKA_NAME, "other.orders")), "shop%orders"),
            ("shop|orders", Some((KAFKA_ID, "1")), "shop|orders"),
            (&shortened, Some((KAFKA_NAME, &long)), &long),
        ] {
            let attributes = attribute.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let name = Name::of_topic(stored, &attributes.into_iter().collect());
            assert_eq!((name.written(), name.stored()), (shown, stored));
        }
    }
}
