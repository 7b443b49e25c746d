//! Queries and commits of queue offsets.

use protocol::header::offset::{
    GetMaxOffset, GetMinOffset, QueryConsumerOffset, SearchOffset, UpdateConsumerOffset,
};
use protocol::reply::ReplyCode;

use crate::topics::{self, Queue};
use backend::{Backend, Failed};

/// Returns the offset that a consumer group has committed, if any.
pub async fn committed(
    backend: &Backend,
    group: &str,
    queue: &Queue,
) -> Result<Option<i64>, Failed> {
    let header = QueryConsumerOffset {
        consumer_group: group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.id,
        set_zero_if_not_found: Some(false),
    };
    match backend.ask(&queue.broker, &header, Vec::new()).await {
        Ok((reply, _)) => Ok(Some(reply.offset)),
        Err(failed) if failed.has_code(ReplyCode::QueryNotFound) => Ok(None),
        Err(failed) => Err(failed),
    }
}

/// Commits a consumer group's offset. Creates the group if the broker does not create groups automatically.
pub async fn commit(
    backend: &Backend,
    group: &str,
    queue: &Queue,
    offset: i64,
) -> Result<(), Failed> {
    let header = UpdateConsumerOffset {
        consumer_group: group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.id,
        commit_offset: offset,
    };
    match backend.ask(&queue.broker, &header, Vec::new()).await {
        Err(failed) if failed.has_code(ReplyCode::SubscriptionGroupNotExist) => {
            topics::create_group(backend, &queue.broker, group).await?;
            backend.ask(&queue.broker, &header, Vec::new()).await.map(|_| ())
        }
        outcome => outcome.map(|_| ()),
    }
}

/// Returns the offset after the last message of a queue.
pub async fn max(backend: &Backend, queue: &Queue) -> Result<i64, Failed> {
    let header = GetMaxOffset { topic: queue.topic.clone(), queue_id: queue.id, committed: true };
    Ok(backend.ask(&queue.broker, &header, Vec::new()).await?.0.offset)
}

/// Returns the offset of the oldest message that a queue still has.
pub async fn min(backend: &Backend, queue: &Queue) -> Result<i64, Failed> {
    let header = GetMinOffset { topic: queue.topic.clone(), queue_id: queue.id };
    Ok(backend.ask(&queue.broker, &header, Vec::new()).await?.0.offset)
}

/// Returns the offset of the first message that was stored at or after `at_ms`.
pub async fn at_time(backend: &Backend, queue: &Queue, at_ms: i64) -> Result<i64, Failed> {
    let header = SearchOffset {
        topic: queue.topic.clone(),
        lite_topic: None,
        queue_id: queue.id,
        timestamp: at_ms,
        boundary_type: None,
    };
    Ok(backend.ask(&queue.broker, &header, Vec::new()).await?.0.offset)
}
