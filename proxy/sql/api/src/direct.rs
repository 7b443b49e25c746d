//! Reads the queues of a broker in this process without a socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use admin::scan::{Batch, Response, Source};
use backend::Backend;
use protocol::archives::RecordPlace;
use protocol::body::MessageQueue;
use protocol::read_queues::{QueueRead, ReadQueues};
use protocol::reply::ReplyCode;

use crate::requests::TIMEOUT;

/// The records of one read stay in the processor's cache while they are checked and split.
const READ_BYTES_MAX: usize = 256 << 10;
/// The assumed size of a record before the first read.
const FIRST_RECORD_BYTES: usize = 512;

/// A direct read knows neither tags nor snapshots. They are left to a pull, and so are all failures, so that a deleted
/// or damaged message has the same effect in every process.
pub(crate) struct DirectQueue {
    backend: Arc<Backend>,
    pulled: Arc<dyn Source>,
    /// The average in the last read. A read is limited by its bytes, and a pull by its messages.
    record_bytes: AtomicUsize,
}

impl DirectQueue {
    pub(crate) fn new(backend: Arc<Backend>, pulled: Arc<dyn Source>) -> Self {
        Self { backend, pulled, record_bytes: AtomicUsize::new(FIRST_RECORD_BYTES) }
    }

    async fn read(&self, offset: i64, messages: usize) -> Option<Batch> {
        let MessageQueue { topic, broker_name, queue_id } = self.queue();
        if !self.backend.is_direct(broker_name)
            || self.backend.topic(topic).await.ok()??.is_compacted()
        {
            return None;
        }

        machine::give_way();
        let expected_bytes = messages.saturating_mul(self.record_bytes.load(Ordering::Relaxed));
        let bytes_max = expected_bytes.min(READ_BYTES_MAX) as u32;
        let queue = QueueRead { topic: topic.clone(), queue_id: *queue_id, offset, bytes_max };
        let request = ReadQueues { bytes_max, queues: vec![queue], ..ReadQueues::default() };
        let result = self.backend.read_queues(broker_name, request, TIMEOUT).await.ok()?.pop()?;
        if result.code != ReplyCode::Success || result.next_offset <= offset {
            return None;
        }

        // A slice of the log's mapping would share its reference count with all consumers.
        let mut records = result.records.concat();
        let mut next = result.next_offset;
        let mut count = 0;
        let mut length = 0_usize;
        while length < records.len() {
            let place = RecordPlace::of(&records[length..]).ok()?;
            if count == messages {
                next = place.queue_offset;
                break;
            }
            count += 1;
            length += place.bytes;
        }
        records.truncate(length);
        if count > 0 {
            self.record_bytes.store(length.div_ceil(count), Ordering::Relaxed);
        }
        Some(Batch { records: records.into(), next, is_deleted: false })
    }
}

impl Source for DirectQueue {
    fn queue(&self) -> &MessageQueue {
        self.pulled.queue()
    }

    fn pull<'a>(&'a self, offset: i64, messages: i32, tags: &'a str) -> Response<'a, Batch> {
        Box::pin(async move {
            if tags == "*"
                && let Some(batch) = Box::pin(self.read(offset, messages.max(1) as usize)).await
            {
                return Ok(batch);
            }
            self.pulled.pull(offset, messages, tags).await
        })
    }

    fn offset_at(&self, at_ms: i64) -> Response<'_, i64> {
        self.pulled.offset_at(at_ms)
    }
}
