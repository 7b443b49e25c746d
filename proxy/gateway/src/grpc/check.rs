//! Validates requests against every limit of the protocol, before anything is done.

use protocol::grpc::{
    Code, Encoding, FilterExpression, FilterType, Message, MessageType, Resource,
};
use protocol::{name, properties};

use super::status::Failure;
use crate::config::Config;

type Checked<T = ()> = Result<T, Failure>;

/// The topic a request names.
pub fn topic(resource: Option<&Resource>) -> Checked<&str> {
    let illegal = |message: String| Failure::new(Code::IllegalTopic, message);
    let topic = full_name(resource).ok_or_else(|| illegal("the topic is missing".to_owned()))?;
    name::check_topic(topic).map_err(|error| illegal(error.to_string()))?;
    if name::is_system_topic(topic) {
        return Err(illegal(format!("the topic `{topic}` is reserved for the system")));
    }
    Ok(topic)
}

/// The consumer group a request names.
pub fn group(resource: Option<&Resource>) -> Checked<&str> {
    let illegal = |message: String| Failure::new(Code::IllegalConsumerGroup, message);
    let group = full_name(resource).ok_or_else(|| illegal("the group is missing".to_owned()))?;
    name::check_group(group).map_err(|error| illegal(error.to_string()))?;
    if name::is_system_group(group) {
        return Err(illegal(format!("the group `{group}` is reserved for the system")));
    }
    Ok(group)
}

fn full_name(resource: Option<&Resource>) -> Option<&str> {
    resource.map(|resource| resource.name.as_str()).filter(|name| !name.is_empty())
}

/// The delay of a message that has a delivery time. A sender that means a duration states it in
/// `invisible_duration` as well, so that its clock does not matter.
pub fn delay_ms(system: &protocol::grpc::SystemProperties, now_ms: i64) -> Option<i64> {
    let at_ms = super::time::timestamp_ms(system.delivery_timestamp.as_ref()?);
    let stated_ms = system.invisible_duration.as_ref().map(super::time::duration_ms);
    Some(stated_ms.unwrap_or_else(|| at_ms.saturating_sub(now_ms)).max(0))
}

/// Applies the checks that need nothing but the message.
pub fn message(config: &Config, message: &Message, now_ms: i64) -> Checked {
    let system = message
        .system_properties
        .as_ref()
        .ok_or_else(|| Failure::new(Code::IllegalMessageId, "the system properties are missing"))?;
    body(config, message.body.len())?;
    user_properties(config, message)?;

    if config.delay_max_ms > 0
        && delay_ms(system, now_ms).is_some_and(|delay| delay > config.delay_max_ms)
    {
        let message = format!("the delay exceeds the limit of {} ms", config.delay_max_ms);
        return Err(Failure::new(Code::IllegalDeliveryTime, message));
    }
    if system.delivery_timestamp.is_some() && system.message_type() == MessageType::Transaction {
        let message = "a transactional message cannot have a delivery time";
        return Err(Failure::new(Code::IllegalDeliveryTime, message));
    }

    let recovery = system.orphaned_transaction_recovery_duration.as_ref();
    if let Some(duration) = recovery
        && config.transaction_recovery_seconds_max > 0
        && duration.seconds > config.transaction_recovery_seconds_max
    {
        let max = config.transaction_recovery_seconds_max;
        let message = format!("the transaction recovery duration exceeds the limit of {max} s");
        return Err(Failure::new(Code::BadRequest, message));
    }

    if system.message_id.trim().is_empty() {
        return Err(Failure::new(Code::IllegalMessageId, "the message id is blank"));
    }
    for (field, text, code) in [
        ("message id", system.message_id.as_str(), Code::IllegalMessageId),
        ("born host", system.born_host.as_str(), Code::BadRequest),
        ("trace context", system.trace_context(), Code::BadRequest),
    ] {
        // These two bytes separate stored properties.
        if text.bytes().any(|byte| byte == properties::NAME_END || byte == properties::VALUE_END) {
            return Err(Failure::new(code, format!("the {field} contains a control character")));
        }
    }

    if let Some(group) = system.message_group.as_deref().filter(|group| !group.is_empty()) {
        message_group(config, group)?;
    }
    if let Some(name) = system.lite_topic.as_deref().filter(|name| !name.is_empty()) {
        lite_topic(config, name)?;
    }
    if system.body_encoding() == Encoding::Gzip && message.body.is_empty() {
        return Err(Failure::new(
            Code::MessageCorrupted,
            "the body encoding is gzip, but the body is empty",
        ));
    }
    Ok(())
}

fn body(config: &Config, bytes: usize) -> Checked {
    if bytes == 0 && config.refuse_empty_bodies {
        return Err(Failure::new(Code::MessageBodyEmpty, "the message body is empty"));
    }
    let max = config.body_bytes_max;
    if max > 0 && bytes > max {
        let message = format!("the message body has {bytes} bytes; the limit is {max}");
        return Err(Failure::new(Code::MessageBodyTooLarge, message));
    }
    Ok(())
}

fn user_properties(config: &Config, message: &Message) -> Checked {
    let too_large = |message| Err(Failure::new(Code::MessagePropertiesTooLarge, message));
    let user = &message.user_properties;
    if user.len() > config.user_properties_max {
        let max = config.user_properties_max;
        return too_large(format!(
            "the message has {} user properties; the limit is {max}",
            user.len()
        ));
    }

    let illegal = |message: String| Failure::new(Code::IllegalMessagePropertyKey, message);
    let mut bytes = 0usize;
    for (key, value) in user {
        if properties::is_reserved(key) {
            return Err(illegal(format!("the property name `{key}` is reserved for the system")));
        }
        if key.trim().is_empty() {
            return Err(illegal("a property name is blank".to_owned()));
        }
        if has_control(key) || has_control(value) {
            return Err(illegal("a property contains a control character".to_owned()));
        }
        bytes += key.len() + value.len();
    }

    let system = message.system_properties.as_ref();
    if let Some(tag) = system.and_then(|system| system.tag.as_deref()).filter(|tag| !tag.is_empty())
    {
        self::tag(tag)?;
        bytes += tag.len();
    }
    for key in system.map(|system| system.keys.as_slice()).unwrap_or_default() {
        if !key.is_empty() && key.trim().is_empty() {
            return Err(Failure::new(Code::IllegalMessageKey, "a message key is blank"));
        }
        if has_control(key) {
            return Err(Failure::new(
                Code::IllegalMessageKey,
                "a message key contains a control character",
            ));
        }
        bytes += key.len();
    }

    let max = config.user_properties_bytes_max;
    if bytes > max {
        return too_large(format!("the user properties have {bytes} bytes; the limit is {max}"));
    }
    Ok(())
}

fn tag(tag: &str) -> Checked {
    let illegal = |message| Err(Failure::new(Code::IllegalMessageTag, message));
    if tag.trim().is_empty() {
        return illegal("the tag is blank");
    }
    if tag.contains('|') {
        return illegal("the tag contains `|`");
    }
    if has_control(tag) {
        return illegal("the tag contains a control character");
    }
    Ok(())
}

fn message_group(config: &Config, group: &str) -> Checked {
    let illegal = |message: String| Err(Failure::new(Code::IllegalMessageGroup, message));
    if group.trim().is_empty() {
        return illegal("the message group is blank".to_owned());
    }
    let max = config.message_group_bytes_max;
    if max > 0 && group.len() >= max {
        return illegal(format!(
            "the message group has {} bytes; it must have fewer than {max}",
            group.len()
        ));
    }
    if has_control(group) {
        return illegal("the message group contains a control character".to_owned());
    }
    Ok(())
}

/// The name of a lite topic.
pub fn lite_topic(config: &Config, name: &str) -> Checked {
    let illegal = |message: String| Err(Failure::new(Code::IllegalLiteTopic, message));
    let max = config.lite_topic_bytes_max;
    if name.is_empty() || name.len() > max {
        return illegal(format!(
            "a lite topic name must have 1 to {max} bytes, but this one has {}",
            name.len()
        ));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
        return illegal(
            "a lite topic name may contain only letters, digits, `-` and `_`".to_owned(),
        );
    }
    Ok(())
}

fn has_control(text: &str) -> bool {
    text.chars().any(char::is_control)
}

/// The type of a message, derived from its properties.
pub fn kind(message: &Message) -> MessageType {
    let Some(system) = &message.system_properties else { return MessageType::Normal };
    if system.message_type() == MessageType::Transaction {
        MessageType::Transaction
    } else if system.delivery_timestamp.is_some() {
        MessageType::Delay
    } else if system.message_group.as_deref().is_some_and(|group| !group.is_empty()) {
        MessageType::Fifo
    } else if system.lite_topic.as_deref().is_some_and(|topic| !topic.is_empty()) {
        MessageType::Lite
    } else if system.priority.is_some() {
        MessageType::Priority
    } else {
        MessageType::Normal
    }
}

/// Checks the invisible time of a receive call.
pub fn invisible_on_receive(config: &Config, duration_ms: i64) -> Checked {
    let range = config.invisible_on_receive_min_ms..=config.invisible_max_ms;
    invisible(range, duration_ms)
}

/// Checks a new invisible time. With 0, the message is visible again at once.
pub fn invisible_on_change(config: &Config, duration_ms: i64) -> Checked {
    invisible(0..=config.invisible_max_ms, duration_ms)
}

fn invisible(range: std::ops::RangeInclusive<i64>, duration_ms: i64) -> Checked {
    let illegal = |message: String| Err(Failure::new(Code::IllegalInvisibleTime, message));
    // Clients look for these words.
    if duration_ms < *range.start() {
        illegal(format!("the invisibleTime is too small. min is {}", range.start()))
    } else if duration_ms > *range.end() {
        illegal(format!("the invisibleTime is too large. max is {}", range.end()))
    } else {
        Ok(())
    }
}

/// The batch size of a receive call, reduced to the limit.
pub fn batch_size(count: i32) -> Checked<i32> {
    if count < 1 {
        let message = format!("the batch size is {count}; it must be at least 1");
        return Err(Failure::new(Code::BadRequest, message));
    }
    Ok(count.min(BATCH_MAX))
}

/// Limit (gRPC): Messages that one receive call returns. A client that requests more gets this
/// number, also over HTTP.
pub const BATCH_MAX: i32 = 32;

/// The kind of a filter and its text, as brokers know them.
pub fn filter(expression: Option<&FilterExpression>) -> Checked<(&'static str, &str)> {
    let Some(expression) = expression else { return Ok(("TAG", "*")) };
    let illegal = |message| Err(Failure::new(Code::IllegalFilterExpression, message));
    let text = expression.expression.as_str();
    match expression.r#type() {
        FilterType::Sql if text.trim().is_empty() => illegal("the SQL expression is empty"),
        FilterType::Sql => Ok(("SQL92", text)),
        FilterType::Tag | FilterType::Unspecified if text.trim().is_empty() => Ok(("TAG", "*")),
        FilterType::Tag | FilterType::Unspecified => {
            if text != "*" && text.split("||").all(|tag| tag.trim().is_empty()) {
                return illegal("the tag expression contains no tag");
            }
            Ok(("TAG", text))
        }
    }
}

/// Checks the properties with which a client describes itself.
pub fn client_properties(pairs: &std::collections::HashMap<String, String>) -> Checked {
    const PAIRS_MAX: usize = 32;
    const KEY_CHARS_MAX: usize = 64;
    const VALUE_CHARS_MAX: usize = 256;
    const BYTES_MAX: usize = 4096;

    let invalid = |message: String| Err(Failure::new(Code::InvalidClientProperties, message));
    if pairs.len() > PAIRS_MAX {
        return invalid(format!("there are too many client properties; the limit is {PAIRS_MAX}"));
    }
    if pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > BYTES_MAX {
        return invalid(format!("the client properties exceed the limit of {BYTES_MAX} bytes"));
    }

    for (key, value) in pairs {
        let has_valid_name = (1..=KEY_CHARS_MAX).contains(&key.len())
            && key.starts_with(|first: char| first.is_ascii_alphabetic())
            && key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'));
        if !has_valid_name || value.chars().count() > VALUE_CHARS_MAX {
            let key: String = key.chars().take(KEY_CHARS_MAX).collect();
            return invalid(format!(
                "the client property `{key}` is invalid; a name starts with a letter and has at \
                 most {KEY_CHARS_MAX} letters, digits, `_`, `.` or `-`, and a value has at most \
                 {VALUE_CHARS_MAX} characters"
            ));
        }
    }
    Ok(())
}
