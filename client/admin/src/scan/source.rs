//! The requests with which a queue is read, and their implementation for a [`Cluster`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::archives::RecordPlace;
use protocol::body::MessageQueue;
use protocol::record::{Record, RecordError, at};
use protocol::reply::ReplyCode;

use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;
use crate::pull::{Pull, Status};

/// The end of a queue becomes readable only when the replicas have confirmed it.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(100);
const CONFIRMATION_TRIES: u32 = 50;

pub type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// One queue on its broker. Its offsets can have gaps of any length.
pub trait Source: Send + Sync {
    fn queue(&self) -> &MessageQueue;

    /// Returns up to `messages` records from `offset` on that match `tags`. It may return fewer or none, but omits no match
    /// before [`Batch::next`].
    fn pull<'a>(&'a self, offset: i64, messages: i32, tags: &'a str) -> Response<'a, Batch>;

    /// The offset from which messages were stored at or after `at_ms`.
    fn offset_at(&self, at_ms: i64) -> Response<'_, i64>;
}

/// The result of one pull.
#[derive(Debug)]
pub struct Batch {
    /// The concatenated records.
    pub records: Bytes,
    /// The offset for the next pull.
    pub next: i64,
    /// The broker has deleted the offsets before `next`.
    pub is_deleted: bool,
}

/// One encoded record, which holds a message or a batch of messages.
#[derive(Debug, Clone)]
pub struct StoredRecord {
    pub offset: i64,
    /// The store time. For the copy in an archive, it is that of the original.
    pub stored_ms: i64,
    bytes: Bytes,
}

impl StoredRecord {
    /// Splits the reply of a broker into its records.
    pub fn split(reply: &Bytes) -> Result<Vec<Self>, RecordError> {
        let mut records = Vec::new();
        let mut at = 0;
        while at < reply.len() {
            let RecordPlace { queue_offset: offset, stored_ms, bytes, .. } =
                RecordPlace::of(&reply[at..])?;
            records.push(Self { offset, stored_ms, bytes: reply.slice(at..at + bytes) });
            at += bytes;
        }
        Ok(records)
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn record(&self) -> Record<'_> {
        Record::decode(&self.bytes).expect("`split` has checked these bytes").0
    }
}

impl dyn Source + '_ {
    /// Pulls until the broker gets past `offset`, which must be before the end of the queue.
    pub(super) async fn pull_past(
        &self,
        offset: i64,
        messages: i32,
        tags: &str,
    ) -> Result<(Batch, Vec<StoredRecord>), Error> {
        for _ in 0..CONFIRMATION_TRIES {
            let batch = self.pull(offset, messages, tags).await?;
            if batch.next > offset {
                let records = StoredRecord::split(&batch.records);
                return Ok((batch, records.map_err(|error| self.unreadable(error))?));
            }
            tokio::time::sleep(CONFIRMATION_PAUSE).await;
        }
        let MessageQueue { topic, queue_id, .. } = self.queue();
        let remark = format!("queue {queue_id} of `{topic}` cannot be read from offset {offset}");
        Err(Error::refusal(ReplyCode::SystemBusy, remark))
    }

    pub(super) fn unreadable(&self, reason: impl fmt::Display) -> Error {
        Error::unreadable(&self.queue().broker_name, reason)
    }
}

impl fmt::Debug for dyn Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.queue().fmt(f)
    }
}

impl Cluster {
    pub fn source(&self, place: &BrokerQueue) -> Arc<dyn Source> {
        self.snapshot_source(place, None)
    }

    /// With the end of a [snapshot](Self::begin_snapshot), the source has the values that a compacted queue had then.
    pub fn snapshot_source(
        &self,
        place: &BrokerQueue,
        snapshot_end: Option<i64>,
    ) -> Arc<dyn Source> {
        Arc::new(ClusterQueue { cluster: self.clone(), place: place.clone(), snapshot_end })
    }
}

struct ClusterQueue {
    cluster: Cluster,
    place: BrokerQueue,
    snapshot_end: Option<i64>,
}

impl Source for ClusterQueue {
    fn queue(&self) -> &MessageQueue {
        &self.place.queue
    }

    fn pull<'a>(&'a self, offset: i64, messages: i32, tags: &'a str) -> Response<'a, Batch> {
        Box::pin(async move {
            let options =
                Pull { messages, tags, snapshot_end: self.snapshot_end, ..Pull::default() };
            let (pulled, reply) = self.cluster.pull_records(&self.place, offset, options).await?;
            let is_deleted = pulled.status == Status::NoSuchOffset && pulled.min > offset;
            // For a moved static queue, RocketMQ returns physical offsets and their distance from the logical ones.
            let delta = reply.fields.get("offsetDelta").and_then(|it| it.parse().ok()).unwrap_or(0);
            let mut records = reply.body.into_owned();
            let mut start = 0;
            while delta != 0
                && let Ok((record, length)) = Record::decode(&records[start..])
            {
                let offset = record.queue_offset.saturating_add(delta);
                records[start + at::QUEUE_OFFSET..][..8].copy_from_slice(&offset.to_be_bytes());
                start += length;
            }
            Ok(Batch { records: records.into(), next: pulled.next, is_deleted })
        })
    }

    fn offset_at(&self, at_ms: i64) -> Response<'_, i64> {
        Box::pin(self.cluster.offset_at(&self.place.address, &self.place.queue, at_ms))
    }
}
