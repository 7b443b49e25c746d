//! Finds the offset for a store time in the queue of a bus or an archive.

use std::time::Duration;

use archive::{Search, copy};
use backend::{Backend, Failed, PullResult, refused};
use protocol::header::pull::PullMessage;
use protocol::reply::ReplyCode;
use worker::offsets;
use worker::topics::{self, Queue};

use crate::names::GROUP;

/// The offset of the first message that was stored at or after `at_ms`. For a copy, the time of the original counts.
pub(crate) async fn offset_at(backend: &Backend, queue: &Queue, at_ms: i64) -> Result<i64, Failed> {
    let start = offsets::at_time(backend, queue, at_ms).await?;
    if !copy::has_copies(&queue.topic) {
        return Ok(start);
    }
    let mut search = Search::new(at_ms, start..offsets::max(backend, queue).await?);
    while let Some(offset) = search.probe() {
        search.observe(times(backend, queue, offset).await?.map(|it| it.original_ms));
    }
    Ok(search.offset())
}

/// The store times of a message and of its original.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    pub(crate) stored_ms: i64,
    original_ms: i64,
}

/// Reads the times of the message at an offset; `None` if it has expired.
pub(crate) async fn times(
    backend: &Backend,
    queue: &Queue,
    offset: i64,
) -> Result<Option<Times>, Failed> {
    let request = PullMessage::everything(GROUP, &queue.topic, queue.id, offset, 1);
    match topics::pull(backend, &queue.broker, request, Duration::ZERO).await? {
        PullResult::Found { records, .. } => Ok(topics::decode(&records)
            .next()
            .map(|it| Times { stored_ms: it.store_timestamp, original_ms: copy::stored_ms(&it) })),
        PullResult::Nothing { next_offset } | PullResult::Moved { next_offset }
            if next_offset > offset =>
        {
            Ok(None)
        }
        _ => {
            let remark =
                format!("offset {offset} of the queue {} is not readable yet", queue.text());
            Err(refused(ReplyCode::SystemBusy, remark))
        }
    }
}
