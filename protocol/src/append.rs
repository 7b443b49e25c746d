//! The bodies of a group append (code 300030): the messages in the request, and their places in the response.
//!
//! ```text
//! message:    topic length u16 | topic | queue i32 | flag i32 | system flag i32 | body length u32 | body |
//!             properties length u16 | properties
//! placement:  queue i32 | queue offset i64 | log position i64
//! ```

use crate::frame::Command;
use crate::header::send::AppendGroup;
use crate::record::PROPERTIES_BYTES_MAX;
use crate::reply::Refusal;
use crate::request::Request as _;

/// Limit (Sending): Size of a group append as sent.
///
/// This is the request's body, which is the sum of [`GroupEntry::encoded_bytes`].
pub const GROUP_BYTES_MAX: usize = 8 << 20;
/// Limit (Sending): Messages in one group append.
pub const GROUP_MESSAGES_MAX: usize = 65_535;

const ENTRY_OVERHEAD: usize = 20;
/// The size of a [`Placement`] in a response.
pub const PLACEMENT_BYTES: usize = 20;
/// The fields of a response that refuses one message of a group.
const INDEX_FIELD: &str = "messageIndex";
const REASON_FIELD: &str = "messageReason";

/// The state that a key of a compacted topic must have for a group to be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition<'a> {
    pub topic: &'a str,
    pub key: &'a str,
    /// The queue offset of the key's newest message. `None` requires that the key is absent or deleted.
    pub expected: Option<i64>,
}

/// One message of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEntry<'a> {
    pub topic: &'a str,
    /// With a negative number, the broker chooses the queue. In a compacted topic, the key determines the queue.
    pub queue_id: i32,
    pub flag: i32,
    pub sys_flag: i32,
    pub body: &'a [u8],
    pub properties: &'a [u8],
}

/// The place at which a message of a group was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub queue_id: i32,
    /// -1 for a delayed message, which gets its offset when it is due.
    pub queue_offset: i64,
    pub position: i64,
}

/// The reason why a group cannot be encoded or decoded. Messages are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    #[error("the group is empty; add at least one message")]
    Empty,
    #[error("the group has {0} bytes, over the limit of {GROUP_BYTES_MAX}; split it")]
    TooLarge(usize),
    #[error("the group has more than {GROUP_MESSAGES_MAX} messages; split it")]
    TooMany,
    #[error("message {0} of the group is truncated, or its topic is not UTF-8")]
    Malformed(usize),
    #[error(
        "message {0} of the group has a topic or properties of more than {PROPERTIES_BYTES_MAX} bytes"
    )]
    FieldTooLong(usize),
}

impl<'a> GroupEntry<'a> {
    /// A message without flags.
    pub fn plain(topic: &'a str, queue_id: i32, body: &'a [u8], properties: &'a [u8]) -> Self {
        Self { topic, queue_id, flag: 0, sys_flag: 0, body, properties }
    }

    /// The size of the message in the request body.
    pub fn encoded_bytes(&self) -> usize {
        ENTRY_OVERHEAD + self.topic.len() + self.body.len() + self.properties.len()
    }

    /// Returns `None` if the topic or the properties are too long.
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) -> Option<()> {
        let short = |field: &[u8]| i16::try_from(field.len()).ok().map(i16::to_be_bytes);
        out.extend_from_slice(&short(self.topic.as_bytes())?);
        out.extend_from_slice(self.topic.as_bytes());
        for number in [self.queue_id, self.flag, self.sys_flag] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.extend_from_slice(&(self.body.len() as u32).to_be_bytes());
        out.extend_from_slice(self.body);
        out.extend_from_slice(&short(self.properties)?);
        out.extend_from_slice(self.properties);
        Some(())
    }

    /// Most messages have the topic of the previous one, which need not be validated again.
    #[inline]
    pub(crate) fn decode(rest: &mut &'a [u8], previous: &'a str) -> Option<Self> {
        let length = u16::from_be_bytes(take(rest)?);
        let topic = rest.split_off(..usize::from(length))?;
        let topic = if topic == previous.as_bytes() {
            previous
        } else {
            std::str::from_utf8(topic).ok()?
        };
        let queue_id = i32::from_be_bytes(take(rest)?);
        let flag = i32::from_be_bytes(take(rest)?);
        let sys_flag = i32::from_be_bytes(take(rest)?);
        let length = u32::from_be_bytes(take(rest)?);
        let body = rest.split_off(..length as usize)?;
        let length = u16::from_be_bytes(take(rest)?);
        let properties = rest.split_off(..usize::from(length))?;
        Some(Self { topic, queue_id, flag, sys_flag, body, properties })
    }
}

/// Builds the request that appends `messages` on the broker group named `broker`.
pub fn request(
    broker: &str,
    condition: Option<Condition<'_>>,
    messages: &[GroupEntry<'_>],
    born_ms: i64,
) -> Result<Command<'static>, GroupError> {
    let header = header(broker, condition, born_ms);
    Ok(Command::request(AppendGroup::CODE.to_wire(), &header).with_body(encode(messages)?))
}

pub(crate) fn header(broker: &str, condition: Option<Condition<'_>>, born_ms: i64) -> AppendGroup {
    AppendGroup {
        broker_name: Some(broker.to_owned()),
        topic: condition.map(|it| it.topic.to_owned()),
        key: condition.map(|it| it.key.to_owned()),
        expected_offset: condition.and_then(|it| it.expected),
        born_timestamp: born_ms,
    }
}

/// Encodes the body of a request.
pub fn encode(messages: &[GroupEntry<'_>]) -> Result<Vec<u8>, GroupError> {
    let bytes = messages.iter().map(GroupEntry::encoded_bytes).sum();
    check_size(bytes)?;
    if messages.len() > GROUP_MESSAGES_MAX {
        return Err(GroupError::TooMany);
    }
    let mut out = Vec::with_capacity(bytes);
    for (index, message) in messages.iter().enumerate() {
        message.encode_into(&mut out).ok_or(GroupError::FieldTooLong(index))?;
    }
    Ok(out)
}

/// Decodes the body of a request.
pub fn decode(mut body: &[u8]) -> Result<Vec<GroupEntry<'_>>, GroupError> {
    check_size(body.len())?;
    let mut messages = Vec::<GroupEntry<'_>>::new();
    while !body.is_empty() {
        if messages.len() == GROUP_MESSAGES_MAX {
            return Err(GroupError::TooMany);
        }
        let message = GroupEntry::decode(&mut body, messages.last().map_or("", |it| it.topic));
        messages.push(message.ok_or(GroupError::Malformed(messages.len()))?);
    }
    Ok(messages)
}

/// Builds the response that refuses a group because of its message at `index`.
pub fn refusal(index: usize, Refusal { code, remark }: Refusal) -> Command<'static> {
    let numbered = format!("message {index} of the group: {remark}");
    let mut reply = Command::refusal(Refusal::new(code, numbered));
    reply.fields = reply.fields.with(INDEX_FIELD, index.to_string()).with(REASON_FIELD, remark);
    reply
}

/// Returns the index of the message that a response refuses, and the reason.
pub fn refused_message<'r>(reply: &'r Command<'_>) -> Option<(usize, &'r str)> {
    let index = reply.fields.get(INDEX_FIELD)?.parse().ok()?;
    Some((index, reply.fields.get(REASON_FIELD)?))
}

pub(crate) fn check_size(bytes: usize) -> Result<(), GroupError> {
    match bytes {
        0 => Err(GroupError::Empty),
        1..=GROUP_BYTES_MAX => Ok(()),
        _ => Err(GroupError::TooLarge(bytes)),
    }
}

impl Placement {
    /// Appends the placement to the body of a response.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.queue_id.to_be_bytes());
        out.extend_from_slice(&self.queue_offset.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    /// Decodes the body of a response. Returns `None` unless it has exactly `count` placements.
    pub fn decode_all(mut body: &[u8], count: usize) -> Option<Vec<Self>> {
        if count.checked_mul(PLACEMENT_BYTES) != Some(body.len()) {
            return None;
        }
        let next = |_| {
            Some(Self {
                queue_id: i32::from_be_bytes(take(&mut body)?),
                queue_offset: i64::from_be_bytes(take(&mut body)?),
                position: i64::from_be_bytes(take(&mut body)?),
            })
        };
        (0..count).map(next).collect()
    }
}

pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = b"\0\x01t\xff\xff\xff\xff\0\0\0\x07\0\0\0\x01\0\0\0\x02hi\0\x04A\x01b\x02\
        \0\x02kv\0\0\0\x03\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

    fn messages() -> [GroupEntry<'static>; 2] {
        let first = GroupEntry::plain("t", -1, b"hi", b"A\x01b\x02");
        [GroupEntry { flag: 7, sys_flag: 1, ..first }, GroupEntry::plain("kv", 3, b"", b"")]
    }

    #[test]
    fn the_bodies_have_their_documented_bytes() {
        assert_eq!(encode(&messages()).unwrap(), BODY);
        assert_eq!(decode(BODY).unwrap(), messages());
        assert_eq!(messages().iter().map(GroupEntry::encoded_bytes).sum::<usize>(), BODY.len());
        let placement = Placement { queue_id: 2, queue_offset: -1, position: 258 };
        let mut bytes = Vec::new();
        placement.encode_into(&mut bytes);
        assert_eq!(bytes, b"\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\0\0\0\x01\x02");
        assert_eq!(Placement::decode_all(&bytes, 1), Some(vec![placement]));
        assert_eq!(Placement::decode_all(&bytes, 2), None);
    }

    #[test]
    fn a_body_that_ends_inside_a_message_is_refused() {
        let first = messages()[0].encoded_bytes();
        for length in (1..BODY.len()).filter(|length| *length != first) {
            let expected = GroupError::Malformed(usize::from(length > first));
            assert_eq!(decode(&BODY[..length]), Err(expected), "{length}");
        }
    }

    #[test]
    fn the_limits_apply_in_both_directions() {
        let small = GroupEntry::plain("t", 0, b"", b"");
        let large = vec![0; GROUP_BYTES_MAX + 1];
        assert_eq!((encode(&[]), decode(&[])), (Err(GroupError::Empty), Err(GroupError::Empty)));
        assert_eq!(decode(&large), Err(GroupError::TooLarge(large.len())));
        let body = &large[small.encoded_bytes()..];
        assert_eq!(encode(&[GroupEntry { body, ..small }]), Err(GroupError::TooLarge(large.len())));
        assert!(encode(&[GroupEntry { body: &body[1..], ..small }]).is_ok());
        let long = GroupEntry { properties: &large[..=PROPERTIES_BYTES_MAX], ..small };
        assert_eq!(encode(&[small, long]), Err(GroupError::FieldTooLong(1)));
        assert_eq!(encode(&vec![small; GROUP_MESSAGES_MAX + 1]), Err(GroupError::TooMany));
        let many = encode(&[small]).unwrap().repeat(GROUP_MESSAGES_MAX + 1);
        assert_eq!(decode(&many), Err(GroupError::TooMany));
    }
}
