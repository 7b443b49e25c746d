//! The arguments and results of calls to a broker, local or remote.

use std::time::Duration;

use bytes::Bytes;
use protocol::grpc::MessageType;
use protocol::header::pop::PopMessageReply;
use remoting::pool::Failed;

/// The timeout of a request that is not a long poll.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The types of messages that a topic accepts.
pub type MessageTypes = &'static [MessageType];

/// Messages that are sent to one queue in a single request.
#[derive(Debug)]
pub struct SendRequest<'a> {
    pub topic: &'a str,
    pub queue_id: i32,
    pub sys_flag: i32,
    pub born_ms: i64,
    pub messages: &'a [Entry],
}

/// One message to be stored.
#[derive(Debug, Clone)]
pub struct Entry {
    pub body: Bytes,
    pub properties: Vec<u8>,
    pub reconsume_times: i32,
}

/// The result of storing one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendResult {
    /// The response code: 0, or 10 to 12 if the flush or the replication was not confirmed.
    pub code: i32,
    pub queue_offset: i64,
    /// The message's position in the broker's commit log.
    pub position: i64,
    pub recall_handle: Option<String>,
    /// The id of the earlier send that this one repeats, in a topic with a deduplication window.
    pub first_id: Option<String>,
}

/// The messages that a pop returned.
#[derive(Debug)]
pub struct PoppedMessages {
    pub header: PopMessageReply,
    /// Buffers of concatenated records. No record spans two buffers.
    pub records: Vec<Bytes>,
}

/// The result of a pop.
#[derive(Debug)]
pub enum PopResult {
    Found(PoppedMessages),
    Nothing,
    /// The pop was refused because the limit of waiting requests has been reached.
    Full,
}

/// The result of a pull.
#[derive(Debug)]
pub enum PullResult {
    /// `records` holds the concatenated records.
    Found {
        records: Bytes,
        next_offset: i64,
    },
    Nothing {
        next_offset: i64,
    },
    /// The requested offset is outside the queue; `next_offset` is the offset to continue from.
    Moved {
        next_offset: i64,
    },
}

/// Builds an error in the form of a broker's refusal.
pub fn refused(code: protocol::reply::ReplyCode, remark: impl Into<String>) -> Failed {
    Failed::Refused { code: code.to_wire(), remark: remark.into() }
}

pub(crate) fn too_many_polls() -> Failed {
    let remark = "too many requests are waiting for messages; try again later";
    refused(protocol::reply::ReplyCode::SystemBusy, remark)
}

/// Why the invisible time of a message is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The consumer has tried the message, or may have.
    Tried,
    /// The delivery does not count towards the retry limit.
    Untried,
    /// The consumer is still processing the message. A FerroMQ broker keeps its receipt handle
    /// valid.
    Renewal,
    /// The proxy releases the message of a consumer that is gone.
    Release { is_tried: bool },
}
