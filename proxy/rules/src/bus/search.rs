//! Lets the reader and the search by time of `admin::scan` work on the backend.

use std::ops::{Deref, Range};
use std::sync::Arc;
use std::time::Duration;

use admin::scan::{self, Batch, Direction, Reader, Response, Source, StoredRecord};
use backend::{Backend, Failed, PullResult};
use bytes::Bytes;
use protocol::archives::Part;
use protocol::body::MessageQueue;
use protocol::header::pull::PullMessage;
use worker::offsets;
use worker::topics::{self, Queue};

use crate::names::GROUP;

/// The offset from which messages were stored at or after `at_ms`. For a copy, the time of the
/// original counts.
pub(crate) async fn offset_at(backend: &Backend, queue: &Queue, at_ms: i64) -> Result<i64, Failed> {
    let offsets = 0..offsets::max(backend, queue).await?;
    scan::offset_at(&source(backend, queue), offsets, at_ms).await.map_err(failed)
}

/// The first of the `offsets` in an archive's own topic that none of its parts replaces.
pub(crate) async fn first_unmoved(
    backend: &Backend,
    queue: &Queue,
    offsets: Range<i64>,
    parts: &[Part],
) -> Result<i64, Failed> {
    scan::first_unmoved(&source(backend, queue), offsets, parts).await.map_err(failed)
}

/// The last message before the offset `end`.
pub(crate) async fn last(
    backend: &Arc<Backend>,
    queue: &Queue,
    end: i64,
) -> Result<Option<StoredRecord>, Failed> {
    let stored = offsets::min(backend, queue).await?..offsets::max(backend, queue).await?.min(end);
    let mut earlier = reader(backend, queue, stored, Direction::Backward);
    Ok(earlier.next_records().await.map_err(failed)?.into_iter().next())
}

pub(crate) fn reader(
    backend: &Arc<Backend>,
    queue: &Queue,
    offsets: Range<i64>,
    direction: Direction,
) -> Reader {
    Reader::new(Arc::new(source(backend.clone(), queue)), offsets, direction.into())
}

/// Converts the error of a reader back to that of the backend.
pub(crate) fn failed(error: admin::Error) -> Failed {
    match error {
        admin::Error::Call(error) => Failed::Call(error),
        admin::Error::Refused { code, remark, .. } => Failed::Refused { code, remark },
        admin::Error::Unreadable { reason, .. } => Failed::Unreadable(reason),
        error => Failed::Unreadable(error.to_string()),
    }
}

fn source<B>(backend: B, queue: &Queue) -> BackendQueue<B> {
    let name = MessageQueue::new(&queue.topic, &queue.broker, queue.id);
    BackendQueue { backend, queue: queue.clone(), name }
}

/// A reader owns its backend, and a search borrows it.
struct BackendQueue<B> {
    backend: B,
    queue: Queue,
    name: MessageQueue,
}

impl<B: Deref<Target = Backend> + Send + Sync> Source for BackendQueue<B> {
    fn queue(&self) -> &MessageQueue {
        &self.name
    }

    fn pull<'a>(&'a self, offset: i64, messages: i32, tags: &'a str) -> Response<'a, Batch> {
        Box::pin(async move {
            let Queue { topic, broker, id } = &self.queue;
            let mut request =
                PullMessage::everything(GROUP, topic, *id, offset, messages).with_replaced();
            request.subscription = Some(tags.to_owned());
            let pulled = topics::pull(&self.backend, broker, request, Duration::ZERO).await;
            let (records, next, is_deleted) =
                match pulled.map_err(|failed| admin::Error::of(broker, 0, failed))? {
                    PullResult::Found { records, next_offset } => (records, next_offset, false),
                    PullResult::Nothing { next_offset } => (Bytes::new(), next_offset, false),
                    PullResult::Moved { next_offset } => {
                        (Bytes::new(), next_offset, next_offset > offset)
                    }
                };
            Ok(Batch { records, next, is_deleted })
        })
    }

    fn offset_at(&self, at_ms: i64) -> Response<'_, i64> {
        Box::pin(async move {
            let found = offsets::at_time(&self.backend, &self.queue, at_ms).await;
            found.map_err(|failed| admin::Error::of(&self.queue.broker, 0, failed))
        })
    }
}
