//! The bodies of a read of many queues (code 300160). The read has no consumer group.
//!
//! ```text
//! request:   wait in ms u32 | bytes u32 | for each queue: topic length u16 | topic | queue i32 | offset i64 | bytes u32
//! response:  for each queue: code i32 | first offset i64 | end offset i64 | next offset i64 | length u32 | records
//! ```

use crate::append::take;
use crate::frame::Command;
use crate::header::Empty;
use crate::reply::ReplyCode;
use crate::request::RequestCode;

/// The maximum number of queues in a request.
pub const QUEUES_MAX: usize = 100_000;
/// The maximum size of the records in a response. A single record may be larger.
pub const BYTES_MAX: u32 = 8 << 20;
/// The longest wait, whatever the request asks for.
pub const WAIT_MAX_MS: u32 = 30_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadQueues {
    /// How long the broker waits while every queue is read at its end.
    pub wait_ms: u32,
    /// The limit for all records. The first record of the response is returned even if it exceeds a limit.
    pub bytes_max: u32,
    pub queues: Vec<QueueRead>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRead {
    pub topic: String,
    pub queue_id: i32,
    pub offset: i64,
    /// With 0, the broker ignores `offset`, and returns only the first and the end offset.
    pub bytes_max: u32,
}

/// The result for one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueResult<'a> {
    /// `Success`, with or without records; `PullOffsetMoved` for an offset outside the queue; or the code of a refusal.
    pub code: ReplyCode,
    /// In a queue that has moved, this is a lower bound, unless `bytes_max` was 0.
    pub min_offset: i64,
    pub max_offset: i64,
    /// The offset at which to continue. After a gap, it can advance without records.
    pub next_offset: i64,
    /// The stored records, or the remark of a refusal.
    pub records: &'a [u8],
}

impl ReadQueues {
    /// The reason for refusing a body that cannot be decoded.
    pub const MALFORMED: &str = "the read is malformed, or names more than 100000 queues";

    pub fn command(&self) -> Command<'static> {
        let mut body = [self.wait_ms, self.bytes_max].map(u32::to_be_bytes).concat();
        for it in &self.queues {
            body.extend_from_slice(&(it.topic.len() as u16).to_be_bytes());
            body.extend_from_slice(it.topic.as_bytes());
            body.extend_from_slice(&it.queue_id.to_be_bytes());
            body.extend_from_slice(&it.offset.to_be_bytes());
            body.extend_from_slice(&it.bytes_max.to_be_bytes());
        }
        Command::request(RequestCode::ReadQueues.to_wire(), &Empty {}).with_body(body)
    }

    /// Returns `None` if the body is malformed, or has more than [`QUEUES_MAX`] queues.
    pub fn decode(mut body: &[u8]) -> Option<Self> {
        let (rest, mut queues) = (&mut body, Vec::new());
        let wait_ms = u32::from_be_bytes(take(rest)?).min(WAIT_MAX_MS);
        let bytes_max = u32::from_be_bytes(take(rest)?).min(BYTES_MAX);
        while !rest.is_empty() && queues.len() < QUEUES_MAX {
            let length = usize::from(u16::from_be_bytes(take(rest)?));
            queues.push(QueueRead {
                topic: std::str::from_utf8(rest.split_off(..length)?).ok()?.to_owned(),
                queue_id: i32::from_be_bytes(take(rest)?),
                offset: i64::from_be_bytes(take(rest)?),
                bytes_max: u32::from_be_bytes(take(rest)?),
            });
        }
        rest.is_empty().then_some(Self { wait_ms, bytes_max, queues })
    }
}

impl<'a> QueueResult<'a> {
    /// Appends the result to the body of a response. The caller adds `more` bytes of records after it.
    pub fn encode_into(&self, out: &mut Vec<u8>, more: usize) {
        out.extend_from_slice(&self.code.to_wire().to_be_bytes());
        for offset in [self.min_offset, self.max_offset, self.next_offset] {
            out.extend_from_slice(&offset.to_be_bytes());
        }
        out.extend_from_slice(&((self.records.len() + more) as u32).to_be_bytes());
        out.extend_from_slice(self.records);
    }

    /// Decodes the body of a response, in the order of the request. Returns `None` unless it has `count` results.
    pub fn decode_all(mut body: &'a [u8], count: usize) -> Option<Vec<Self>> {
        let rest = &mut body;
        let next = |_| {
            let code = ReplyCode::from_wire(i32::from_be_bytes(take(rest)?))?;
            let min_offset = i64::from_be_bytes(take(rest)?);
            let max_offset = i64::from_be_bytes(take(rest)?);
            let next_offset = i64::from_be_bytes(take(rest)?);
            let length = u32::from_be_bytes(take(rest)?) as usize;
            let records = rest.split_off(..length)?;
            Some(Self { code, min_offset, max_offset, next_offset, records })
        };
        (0..count).map(next).collect::<Option<_>>().filter(|_| body.is_empty())
    }
}
