//! The stored names that a Kafka topic can have, and the topics that Kafka's clients see.

use kafka_protocol::error::ResponseError;
use protocol::{internal, kafka};

use crate::error::Refusal;

const NAME_BYTES_MAX: usize = 249;
const DEAD_LETTERS: &str = ".DLQ.";

/// The stored name of a topic. The second name applies if only that topic exists: buses write a dot as `|`.
pub fn stored(name: &str) -> Result<(String, Option<String>), Refusal> {
    let invalid = |message| Err(Refusal::new(ResponseError::InvalidTopicException, message));
    let is_legal = |it: u8| it.is_ascii_alphanumeric() || b"._-".contains(&it);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_legal) {
        return invalid(format!(
            "a topic's name must have 1 to {NAME_BYTES_MAX} ASCII letters, digits, `.`, `_` or `-`"
        ));
    }
    let stored = kafka::stored_topic(name);
    if is_read_only(name) {
        return Ok((stored, None));
    }
    if name.starts_with('.') || internal::contents(&stored).is_some() {
        return invalid(format!("the name `{name}` is reserved for an internal topic"));
    }
    let other = stored.contains('%').then(|| stored.replace('%', "|"));
    Ok((stored, other))
}

/// Whether the name stands for the dead letters of a group.
pub fn is_read_only(name: &str) -> bool {
    name.starts_with(DEAD_LETTERS)
}

pub fn check_writable(name: &str) -> Result<(), Refusal> {
    if is_read_only(name) {
        let message = "Kafka clients can only read the dead letters of a group";
        return Err(Refusal::new(ResponseError::PolicyViolation, message));
    }
    Ok(())
}

/// The Kafka name that leads to a stored topic, if there is one. `original` is its name before any shortening.
pub fn of_stored(topic: &str, original: Option<&String>) -> Option<String> {
    let leads_here = |name: &String| {
        stored(name).is_ok_and(|(first, other)| first == topic || other.as_deref() == Some(topic))
    };
    original.cloned().into_iter().chain([kafka::kafka_name(topic)]).find(leads_here)
}
