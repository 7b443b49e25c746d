//! The conditional group append and the read of a key: their commands, results and errors.

use std::time::Duration;

use bytes::Bytes;
pub use protocol::append::{Condition, GROUP_BYTES_MAX, GROUP_MESSAGES_MAX, GroupEntry, Placement};
pub use protocol::append_batches::{BatchEntry, BatchOutcome, History};
pub use protocol::copies::CopyEntry;
use protocol::frame::Command;
use protocol::header::send::{AppendGroupReply, ReadKey};
use protocol::kafka::staging::{self, Changed};
use protocol::record::{PROPERTIES_BYTES_MAX, Record};
use protocol::reply::ReplyCode;
use protocol::request::Request as _;
use remoting::clock;
use remoting::pool::{Failed, successful};
use remoting::sender;

use crate::calls::refused;

/// Longer than a broker waits for its disk or its replicas by default, so that its response says
/// what happened.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// A group that is in the master's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    /// The response code: 0, or 10 to 12 if the flush or the replication was not confirmed. With a
    /// code other than 0, a failover may remove the group and reuse its offsets, so read the key
    /// before the next append.
    pub code: i32,
    /// The new offset of the condition's key, which the next condition expects.
    pub key_offset: Option<i64>,
    /// The place of each message, in the order of the request.
    pub messages: Vec<Placement>,
}

/// The newest message of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    pub offset: i64,
    pub body: Bytes,
    pub properties: Vec<u8>,
}

/// The reason why a group append or the read of a key failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The key is not as the condition expects. Nothing was stored.
    #[error("the condition is not met: {0}")]
    Conflict(String),
    /// The broker is Apache RocketMQ. Nothing was stored.
    #[error("the broker does not support group appends; only a FerroMQ broker does")]
    Unsupported,
    /// The message at `index` can never be stored. Nothing was stored.
    #[error("{refusal}")]
    Invalid { index: usize, reason: String, refusal: Failed },
    /// The request was refused or could not be sent. Nothing was stored.
    #[error(transparent)]
    Failed(#[from] Failed),
    /// The group may or may not have been stored. The key's value shows which.
    #[error("the outcome of the request is unknown: {0}")]
    Unknown(Failed),
}

fn has_long_field(message: &GroupEntry<'_>) -> bool {
    message.topic.len().max(message.properties.len()) > PROPERTIES_BYTES_MAX
}

/// Finds a message that a request cannot encode.
pub(crate) fn check_lengths(messages: &[GroupEntry<'_>]) -> Result<(), AppendError> {
    let Some(index) = messages.iter().position(has_long_field) else { return Ok(()) };

    let reason = protocol::append::GroupError::FieldTooLong(index).to_string();
    Err(AppendError::Invalid {
        index,
        refusal: refused(ReplyCode::MessageIllegal, reason.clone()),
        reason,
    })
}

/// Whether a request can encode the copies.
pub(crate) fn fits(copies: &[CopyEntry<'_>]) -> bool {
    (1..=GROUP_MESSAGES_MAX).contains(&copies.len())
        && !copies.iter().any(|copy| has_long_field(&copy.message))
        && copies.iter().map(CopyEntry::encoded_bytes).sum::<usize>() <= GROUP_BYTES_MAX
}

pub(crate) fn append_command(
    broker: &str,
    condition: Option<Condition<'_>>,
    messages: &[GroupEntry<'_>],
) -> Result<Command<'static>, Failed> {
    let command = protocol::append::request(broker, condition, messages, clock::now_ms());
    command
        .map(sender::named)
        .map_err(|error| refused(ReplyCode::MessageIllegal, error.to_string()))
}

pub(crate) fn copies_command(
    broker: &str,
    condition: Option<Condition<'_>>,
    copies: &[CopyEntry<'_>],
) -> Result<Command<'static>, Failed> {
    let command = protocol::copies::request(broker, condition, copies, clock::now_ms());
    command
        .map(sender::named)
        .map_err(|error| refused(ReplyCode::MessageIllegal, error.to_string()))
}

pub(crate) fn batches_command(
    broker: &str,
    entries: &[BatchEntry<'_>],
) -> Result<Command<'static>, Failed> {
    let command = protocol::append_batches::request(broker, entries, clock::now_ms());
    command
        .map(sender::named)
        .map_err(|error| refused(ReplyCode::MessageIllegal, error.to_string()))
}

pub(crate) fn read_command(broker: &str, topic: &str, key: &str) -> Command<'static> {
    let header = ReadKey { broker_name: Some(broker.into()), topic: topic.into(), key: key.into() };
    Command::request(ReadKey::CODE.to_wire(), &header)
}

/// Interprets the response to an append of `count` messages.
pub fn appended(reply: Command<'static>, count: usize) -> Result<Appended, AppendError> {
    use ReplyCode::{FlushDiskTimeout, FlushSlaveTimeout, SlaveNotAvailable};

    let reply = match ReplyCode::from_wire(reply.code) {
        Some(FlushDiskTimeout | FlushSlaveTimeout | SlaveNotAvailable) => reply,
        Some(ReplyCode::MessageIllegal) => {
            let remark = reply.remark.as_deref().unwrap_or_default();
            let refusal = refused(ReplyCode::MessageIllegal, remark.to_owned());
            return Err(match protocol::append::refused_message(&reply) {
                Some((index, reason)) => {
                    AppendError::Invalid { index, reason: reason.to_owned(), refusal }
                }
                None => AppendError::Failed(refusal),
            });
        }
        _ => successful(reply).map_err(classify)?,
    };

    let unreadable = |text: String| AppendError::Unknown(Failed::Unreadable(text));
    let header: AppendGroupReply =
        reply.fields.read().map_err(|error| unreadable(error.to_string()))?;
    let messages = Placement::decode_all(&reply.body, count)
        .ok_or_else(|| unreadable(format!("it does not have the places of {count} messages")))?;
    Ok(Appended { code: reply.code, key_offset: header.key_offset, messages })
}

/// Interprets the response to an append of `count` batches.
pub(crate) fn batch_outcomes(
    reply: Command<'static>,
    count: usize,
) -> Result<Vec<BatchOutcome>, AppendError> {
    let reply = successful(reply).map_err(classify)?;
    BatchOutcome::decode_all(&reply.body, count).ok_or_else(|| {
        let text = format!("it does not have the places of {count} messages");
        AppendError::Unknown(Failed::Unreadable(text))
    })
}

/// Interprets the response to a change of staged batches.
pub(crate) fn changed(reply: Command<'static>) -> Result<Changed, AppendError> {
    use ReplyCode::{FlushDiskTimeout, FlushSlaveTimeout, SlaveNotAvailable};

    let code = ReplyCode::from_wire(reply.code);
    let is_late = matches!(code, Some(FlushDiskTimeout | FlushSlaveTimeout | SlaveNotAvailable));
    let reply = successful(reply).map_err(if is_late { AppendError::Unknown } else { classify })?;
    let changed = staging::decode(&reply.body).map(|(changed, _)| changed);
    changed.ok_or_else(|| {
        AppendError::Unknown(Failed::Unreadable("its staged batches are malformed".to_owned()))
    })
}

/// Interprets the response to the read of a key.
pub(crate) fn value(reply: Command<'static>) -> Result<Option<KeyValue>, AppendError> {
    let bytes = Bytes::from(successful(reply).map_err(classify)?.body.into_owned());
    if bytes.is_empty() {
        return Ok(None);
    }

    let (record, _) =
        Record::decode(&bytes).map_err(|error| Failed::Unreadable(error.to_string()))?;
    let body = bytes.slice_ref(record.body);
    let properties = record.properties.to_vec();
    Ok(Some(KeyValue { offset: record.queue_offset, body, properties }))
}

/// Tells whether a failed append may have stored anything.
pub fn classify(failed: Failed) -> AppendError {
    let Failed::Refused { code, remark } = &failed else { return AppendError::Unknown(failed) };
    match ReplyCode::from_wire(*code) {
        Some(ReplyCode::PreconditionFailed) => AppendError::Conflict(remark.clone()),
        Some(ReplyCode::RequestCodeNotSupported) => AppendError::Unsupported,
        // A broker also responds with these codes if it loses its role or its disk after the
        // append.
        Some(ReplyCode::ServiceNotAvailable | ReplyCode::SystemError) => {
            AppendError::Unknown(failed)
        }
        _ => AppendError::Failed(failed),
    }
}

#[cfg(test)]
mod tests {
    use protocol::reply::Refusal;

    use super::*;

    #[test]
    fn the_fields_of_a_refusal_name_the_invalid_message() {
        let code = ReplyCode::MessageIllegal;
        let remark = "message 2 of the group: too: large";
        let reply = protocol::append::refusal(2, Refusal::new(code, "too: large"));
        let invalid = |remark| {
            let reason = "too: large".to_owned();
            let refusal = refused(code, remark);
            Err(AppendError::Invalid { index: 2, reason, refusal })
        };
        assert_eq!(appended(reply.clone(), 3), invalid(remark));
        let reworded = Command { remark: Some("other words".into()), ..reply };
        assert_eq!(appended(reworded, 3), invalid("other words"));
    }

    #[test]
    fn properties_that_cannot_be_encoded_make_their_message_invalid() {
        let properties = vec![b'x'; PROPERTIES_BYTES_MAX + 1];
        let messages =
            [&properties[1..], &properties].map(|it| GroupEntry::plain("t", 0, b"x", it));
        assert!(append_command("b", None, &messages[..1]).is_ok());
        assert!(matches!(check_lengths(&messages), Err(AppendError::Invalid { index: 1, .. })));
    }

    #[test]
    fn a_refusal_says_whether_the_group_may_have_been_stored() {
        let of = |code| appended(Command::refusal(Refusal::new(code, "why")), 1).unwrap_err();
        assert_eq!(of(ReplyCode::PreconditionFailed), AppendError::Conflict("why".to_owned()));
        assert_eq!(of(ReplyCode::RequestCodeNotSupported), AppendError::Unsupported);
        for code in [ReplyCode::MessageIllegal, ReplyCode::SystemBusy, ReplyCode::TopicNotExist] {
            assert_eq!(of(code), AppendError::Failed(refused(code, "why")));
        }
        for code in [ReplyCode::ServiceNotAvailable, ReplyCode::SystemError] {
            assert_eq!(of(code), AppendError::Unknown(refused(code, "why")));
        }
    }
}
