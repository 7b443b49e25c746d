//! The stored names that a Kafka topic can have, and the topics that Kafka's clients see.

use kafka_protocol::error::ResponseError;
use protocol::naming::{KAFKA_DEAD_LETTER_PREFIX, KAFKA_TOPIC_BYTES_MAX, Name, is_kafka_topic};
use protocol::{internal, kafka};

use crate::error::Refusal;

/// The stored name of a topic. The second name applies if only that topic exists: buses write a dot
/// as `|`.
pub fn stored(name: &str) -> Result<(String, Option<String>), Refusal> {
    let invalid = |message| Err(Refusal::new(ResponseError::InvalidTopicException, message));
    if !is_kafka_topic(name) {
        return invalid(format!(
            "a topic's name must have 1 to {KAFKA_TOPIC_BYTES_MAX} ASCII letters, digits, `.`, `_` \
             or `-`"
        ));
    }

    let is_open =
        |parsed: &Name| is_read_only(name) || internal::contents(parsed.stored()).is_none();
    let Some(parsed) = Name::topic(name).ok().filter(is_open) else {
        return invalid(format!("the name `{name}` is reserved for an internal topic"));
    };
    Ok((parsed.stored().to_owned(), parsed.bus_topic()))
}

/// Whether the name stands for the dead letters of a group.
pub fn is_read_only(name: &str) -> bool {
    name.starts_with(KAFKA_DEAD_LETTER_PREFIX)
}

pub fn check_writable(name: &str) -> Result<(), Refusal> {
    if is_read_only(name) {
        let message = "Kafka clients can only read the dead letters of a group";
        return Err(Refusal::new(ResponseError::PolicyViolation, message));
    }
    Ok(())
}

/// The Kafka name that leads to a stored topic, if there is one. `original` is its name before any
/// shortening.
pub fn of_stored(topic: &str, original: Option<&String>) -> Option<String> {
    let leads_here = |name: &String| {
        stored(name).is_ok_and(|(first, other)| first == topic || other.as_deref() == Some(topic))
    };
    original.cloned().into_iter().chain([kafka::kafka_name(topic)]).find(leads_here)
}
