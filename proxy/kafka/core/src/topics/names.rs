//! The stored names that a Kafka topic can have, and the topics that Kafka's clients see.

use kafka_protocol::error::ResponseError;
use protocol::naming::{KAFKA_DEAD_LETTER_PREFIX, KAFKA_TOPIC_BYTES_MAX, Name, is_kafka_topic};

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

    let Some(parsed) = Name::kafka_topic(name) else {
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
