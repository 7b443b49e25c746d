//! The response to a SEND.

use std::net::SocketAddr;

use protocol::dedup::FIRST_IDS_FIELD;
use protocol::fields::Sink;
use protocol::frame::Head;
use protocol::id;
use protocol::reply::ReplyCode;
use remoting::outbox::{Chunk, ReplyTo};
use store::Stored;

use super::message::Suffix;

/// A request whose answer waits for the commit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pending {
    pub(super) to: ReplyTo,
    pub(super) queue_id: i32,
    pub(super) messages: usize,
    pub(super) key: KeyRange,
    /// The recall handle. The range is empty if there is none.
    pub(super) handle: KeyRange,
    /// The answer waits for the disk and the replicas, if the broker promises that.
    pub(super) wait: bool,
    /// The request is a batch that is stored as one record. Its client must know this, because it
    /// counts the ids.
    pub(super) whole: bool,
    /// The request repeats an earlier message, which `messages` does not count.
    pub(super) repeats: bool,
}

/// A range of the buffer that holds the unique keys and recall handles of the pending requests.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeyRange {
    pub(super) start: usize,
    pub(super) end: usize,
}

/// A request whose messages are in the log, with their locations.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) pending: Pending,
    pub(super) first: Stored,
    /// The other messages of a batch.
    pub(super) more: Vec<Stored>,
    /// See [`FIRST_IDS_FIELD`].
    pub(super) first_ids: Option<Box<str>>,
}

impl Answer {
    pub(super) fn write(
        &self,
        chunk: &mut Chunk,
        code: ReplyCode,
        host: SocketAddr,
        keys: &[u8],
        suffix: &Suffix,
    ) {
        let Pending { to, queue_id, key, handle, whole, .. } = self.pending;
        let mut head = Head::reply(code, to.opaque, to.encoding);
        if code == ReplyCode::FlushDiskTimeout {
            head.remark = Some("the message was stored, but was not flushed to disk in time");
        }
        if code == ReplyCode::FlushSlaveTimeout {
            head.remark =
                Some("the message was stored, but not enough slaves confirmed it in time");
        }

        let trace = if suffix.trace_on { "true" } else { "false" };
        let mut ids = id::encode_offset_id(host, self.first.position.cast_signed());
        for Stored { position, .. } in &self.more {
            ids.push(',');
            ids.push_str(&id::encode_offset_id(host, position.cast_signed()));
        }
        let is_spread = self.first_ids.is_some()
            || self.more.iter().any(|stored| stored.queue != self.first.queue);
        let offsets = is_spread.then(|| {
            let all = std::iter::once(&self.first).chain(&self.more);
            all.map(|stored| stored.queue_offset.to_string()).collect::<Vec<_>>().join(",")
        });

        let mut digits = itoa::Buffer::new();
        let fields = |sink: &mut protocol::frame::FieldWriter<'_>| {
            sink.put_bytes(b"queueId", digits.format(queue_id).as_bytes());
            sink.put_bytes(b"TRACE_ON", trace.as_bytes());
            sink.put_bytes(b"MSG_REGION", suffix.region.as_bytes());
            sink.put_bytes(b"msgId", ids.as_bytes());
            sink.put_bytes(b"queueOffset", digits.format(self.first.queue_offset).as_bytes());
            if let Some(offsets) = &offsets {
                sink.put(protocol::header::send::QUEUE_OFFSETS, offsets.as_bytes());
            }
            if let Some(ids) = &self.first_ids {
                sink.put(FIRST_IDS_FIELD, ids.as_bytes());
            }
            if key.start < key.end {
                sink.put_bytes(b"transactionId", &keys[key.start..key.end]);
                if whole {
                    sink.put("batchUniqId", &keys[key.start..key.end]);
                }
            }
            if handle.start < handle.end {
                sink.put("recallHandle", &keys[handle.start..handle.end]);
            }
        };
        chunk.frame(to, &head, fields, &[]);
    }
}
