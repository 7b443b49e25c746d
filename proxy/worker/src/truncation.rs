//! Detects new messages at offsets that a reader has already read.
//!
//! This happens when a queue is truncated in a failover, or deleted and created again, and then
//! grows. Pull responses do not report it. The new messages are recognized by their store time,
//! which is later than that of every message read.

use std::time::Duration;

use backend::{Backend, Failed, PullResult};
use bytes::Bytes;
use protocol::header::pull::PullMessage;
use remoting::clock;

use crate::offsets;
use crate::topics::{self, Queue};

/// A queue is assumed to be unchanged for this long after a response. A truncation during a pull
/// makes that pull fail.
const TRUSTED_MS: i64 = 1000;

/// Checks one reader's queue for truncation, but only after a failed pull or a pause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TruncationDetector {
    /// The consumer group for the detector's own pulls.
    group: &'static str,
    /// The latest store time of the messages that were read or skipped.
    pub(crate) newest_ms: i64,
    /// A lower bound for the time of the broker's last response. `None` forces a check for
    /// truncation.
    pub(crate) answered_ms: Option<i64>,
}

impl TruncationDetector {
    /// Creates a detector for a reader that skips all messages before `offset`.
    pub(crate) async fn at(
        backend: &Backend,
        group: &'static str,
        queue: &Queue,
        offset: i64,
    ) -> Self {
        let now_ms = clock::now_ms();
        let mut newest_ms = 0;
        if offset > 0 {
            let last =
                Box::pin(read(backend, group, queue, offset - 1, 1)).await.unwrap_or_default();
            newest_ms = topics::decode(&last).next().map_or(now_ms, |last| last.store_timestamp);
        }
        Self { group, newest_ms, answered_ms: Some(now_ms) }
    }

    /// Calls [`first_replaced`], unless the broker has responded recently.
    pub(crate) async fn check(
        self,
        backend: &Backend,
        queue: &Queue,
        next: i64,
    ) -> Result<Option<i64>, Failed> {
        if self.answered_ms.is_some_and(|at_ms| clock::now_ms() - at_ms < TRUSTED_MS) {
            return Ok(None);
        }
        Box::pin(first_replaced(backend, self.group, queue, next, self.newest_ms)).await
    }
}

/// Returns the first offset before `next` whose message was stored after `newest_ms`.
pub async fn first_replaced(
    backend: &Backend,
    group: &str,
    queue: &Queue,
    next: i64,
    newest_ms: i64,
) -> Result<Option<i64>, Failed> {
    let offset = offsets::at_time(backend, queue, newest_ms.saturating_add(1)).await?;
    if offset >= next {
        return Ok(None);
    }

    // The segments of a moved queue have the times of different clocks, so an earlier message can
    // seem newer.
    let last = read(backend, group, queue, next - 1, 1).await?;
    let is_unchanged = topics::decode(&last)
        .any(|record| record.queue_offset == next - 1 && record.store_timestamp <= newest_ms);
    if is_unchanged {
        return Ok(None);
    }

    // Some versions of RocketMQ return the offset nearest to the time, which can be one too low.
    let records = read(backend, group, queue, offset, 2).await?;
    let replaced = topics::decode(&records)
        .find(|record| record.queue_offset < next && record.store_timestamp > newest_ms);
    Ok(replaced.map(|record| record.queue_offset))
}

async fn read(
    backend: &Backend,
    group: &str,
    queue: &Queue,
    from: i64,
    count: i32,
) -> Result<Bytes, Failed> {
    let request = PullMessage::everything(group, &queue.topic, queue.id, from, count);
    match topics::pull(backend, &queue.broker, request, Duration::ZERO).await? {
        PullResult::Found { records, .. } => Ok(records),
        PullResult::Nothing { .. } | PullResult::Moved { .. } => Ok(Bytes::new()),
    }
}
