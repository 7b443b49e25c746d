//! The bodies of a read of many queues (code 300160). The read has no consumer group.
//!
//! ```text
//! request:   wait in ms u32 | bytes u32 | for each queue: topic length u16 | topic | queue i32 | offset i64 | bytes u32
//! response:  for each queue: code i32 | first offset i64 | end offset i64 | next offset i64 | length u32 | records
//! ```

use bytes::Bytes;

use crate::append::take;
use crate::frame::Command;
use crate::header::Empty;
use crate::reply::ReplyCode;
use crate::request::RequestCode;

/// The header field with [`ReadQueues::consumer`].
pub const CONSUMER_FIELD: &str = "quotaGroup";
/// The header field with [`ReadQueues::client`].
pub const CLIENT_FIELD: &str = "quotaClient";
/// The header field that is present with [`ReadQueues::takes_batches`].
pub const BATCHES_FIELD: &str = "kafkaBatches";
/// The header field with [`ReadQueues::master_epoch`].
pub const EPOCH_FIELD: &str = "masterEpoch";
/// With this header field, a slave serves the read from its own log.
pub const REPLICA_FIELD: &str = "fromReplica";
/// The maximum number of queues in a request.
pub const QUEUES_MAX: usize = 100_000;
/// Limit (Kafka): Records that one Fetch reads from one broker group. A single record or batch
/// may be larger.
pub const BYTES_MAX: u32 = 8 << 20;
/// Limit (Kafka): Wait of a Fetch. A request for a longer wait gets this one.
pub const WAIT_MAX_MS: u32 = 30_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadQueues {
    /// How long the broker waits while every queue is read at its end.
    pub wait_ms: u32,
    /// The limit for all records. The first record of the response is returned even if it exceeds a limit.
    pub bytes_max: u32,
    pub queues: Vec<QueueRead>,
    /// Set if the records go to a consumer, whose quota then applies. It is the consumer's group, or empty.
    pub consumer: Option<String>,
    /// Identifies a Kafka consumer, whose group another proxy or broker may have reported.
    pub client: Option<String>,
    /// Whether Kafka's batches are returned as they are stored. The first one may begin before the offset.
    pub takes_batches: bool,
    /// The epoch of the master that the reader knows. A master with another one returns no records. For a read of
    /// offsets alone, its [`QueueResult::next_offset`] is the end of the queue after that epoch.
    pub master_epoch: Option<i32>,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueResult {
    /// `Success`, with or without records; `PullOffsetMoved` for an offset outside the queue; or the code of a refusal.
    pub code: ReplyCode,
    /// In a queue that has moved, this is a lower bound, unless `bytes_max` was 0.
    pub min_offset: i64,
    pub max_offset: i64,
    /// The offset at which to continue. After a gap, it can advance without records.
    pub next_offset: i64,
    /// Buffers with whole stored records, or the remark of a refusal.
    pub records: Vec<Bytes>,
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

        let mut command = Command::request(RequestCode::ReadQueues.to_wire(), &Empty {});
        if let Some(group) = &self.consumer {
            command.fields = command.fields.with(CONSUMER_FIELD, group);
        }
        if let Some(client) = &self.client {
            command.fields = command.fields.with(CLIENT_FIELD, client);
        }
        if self.takes_batches {
            command.fields = command.fields.with(BATCHES_FIELD, "true");
        }
        if let Some(epoch) = self.master_epoch {
            command.fields = command.fields.with(EPOCH_FIELD, epoch.to_string());
        }
        command.with_body(body)
    }

    /// Returns `None` if the body is malformed, or has more than [`QUEUES_MAX`] queues.
    pub fn decode(mut body: &[u8]) -> Option<Self> {
        let rest = &mut body;
        let mut queues = Vec::new();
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
        rest.is_empty().then(|| Self { wait_ms, bytes_max, queues, ..Self::default() })
    }
}

impl QueueResult {
    /// The parts of the body of a response. The records are not copied.
    pub fn encode_all(results: Vec<Self>) -> Vec<Bytes> {
        let mut body = Vec::<Bytes>::new();
        let mut heads = Vec::<u8>::new();
        for it in results {
            heads.extend_from_slice(&it.code.to_wire().to_be_bytes());
            for offset in [it.min_offset, it.max_offset, it.next_offset] {
                heads.extend_from_slice(&offset.to_be_bytes());
            }
            let bytes: usize = it.records.iter().map(Bytes::len).sum();
            heads.extend_from_slice(&(bytes as u32).to_be_bytes());
            if bytes > 0 {
                body.push(std::mem::take(&mut heads).into());
                body.extend(it.records);
            }
        }
        body.push(heads.into());
        body
    }

    /// Decodes the body of a response, in the order of the request. Returns `None` unless it has `count` results.
    pub fn decode_all(body: &Bytes, count: usize) -> Option<Vec<Self>> {
        let rest = &mut &body[..];
        let next = |_| {
            let code = ReplyCode::from_wire(i32::from_be_bytes(take(rest)?))?;
            let min_offset = i64::from_be_bytes(take(rest)?);
            let max_offset = i64::from_be_bytes(take(rest)?);
            let next_offset = i64::from_be_bytes(take(rest)?);
            let length = u32::from_be_bytes(take(rest)?) as usize;
            let records = rest.split_off(..length)?;
            let records = Vec::from_iter((length > 0).then(|| body.slice_ref(records)));
            Some(Self { code, min_offset, max_offset, next_offset, records })
        };
        (0..count).map(next).collect::<Option<_>>().filter(|_| rest.is_empty())
    }
}
