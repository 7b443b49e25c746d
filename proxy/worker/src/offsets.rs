//! Queries and commits of queue offsets.

use std::ops::Range;

use protocol::frame::Command;
use protocol::header::offset::{
    CountMessages, CountMessagesReply, GetMaxOffset, GetMinOffset, QueryConsumerOffset,
    SearchOffset, UpdateConsumerOffset,
};
use protocol::reply::ReplyCode;
use protocol::request::{Request, RequestCode};

use crate::topics::{self, Queue};
use backend::{Backend, Failed};

/// Sends a request about a queue to the queue's broker, or to its leader if the topic is static.
pub async fn ask<R: Request + Sync>(
    backend: &Backend,
    queue: &Queue,
    request: &R,
) -> Result<(R::Reply, Command<'static>), Failed> {
    let call = |broker: String| async move { backend.ask(&broker, request, Vec::new()).await };
    backend.at_leader((&queue.topic, queue.id), &queue.broker, call).await
}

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
    match ask(backend, queue, &header).await {
        Ok((reply, _)) => Ok(Some(reply.offset)),
        Err(failed) if failed.has_code(ReplyCode::QueryNotFound) => Ok(None),
        Err(failed) => Err(failed),
    }
}

/// Commits a consumer group's offset. Creates the group if the broker does not create groups
/// automatically.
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

    let header = &header;
    let commit = |broker: String| async move {
        match backend.ask(&broker, header, Vec::new()).await {
            Err(failed) if failed.has_code(ReplyCode::SubscriptionGroupNotExist) => {
                topics::create_group(backend, &broker, group).await?;
                backend.ask(&broker, header, Vec::new()).await.map(|_| ())
            }
            outcome => outcome.map(|_| ()),
        }
    };
    backend.at_leader((&queue.topic, queue.id), &queue.broker, commit).await
}

/// Commits an offset unless the group has one.
pub async fn commit_first(
    backend: &Backend,
    group: &str,
    queue: &Queue,
    offset: i64,
) -> Result<(), Failed> {
    match committed(backend, group, queue).await {
        Ok(Some(_)) => Ok(()),
        Err(failed) if !failed.has_code(ReplyCode::SubscriptionGroupNotExist) => Err(failed),
        _ => commit(backend, group, queue, offset).await,
    }
}

/// Returns the offset after the last message of a queue.
pub async fn max(backend: &Backend, queue: &Queue) -> Result<i64, Failed> {
    let header = GetMaxOffset { topic: queue.topic.clone(), queue_id: queue.id, committed: true };
    Ok(ask(backend, queue, &header).await?.0.offset)
}

/// Returns the offset of the oldest message that a queue still has.
pub async fn min(backend: &Backend, queue: &Queue) -> Result<i64, Failed> {
    let header = GetMinOffset { topic: queue.topic.clone(), queue_id: queue.id };
    Ok(ask(backend, queue, &header).await?.0.offset)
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
    Ok(ask(backend, queue, &header).await?.0.offset)
}

/// Returns the number of messages at some offsets, which can have gaps. If the broker cannot count
/// them, every offset counts.
pub async fn count(backend: &Backend, queue: &Queue, offsets: Range<i64>) -> Result<i64, Failed> {
    if offsets.is_empty() {
        return Ok(0);
    }

    let count_from = Some(offsets.start);
    let count_to = Some(offsets.end);
    let header =
        CountMessages { topic: queue.topic.clone(), queue_id: queue.id, count_from, count_to };
    let request = Command::request(RequestCode::GetMaxOffset.to_wire(), &header);
    let request = &request;

    let call = |broker: String| async move { backend.command(&broker, request.clone()).await };
    let reply = backend.at_leader((&queue.topic, queue.id), &queue.broker, call).await?;
    let counted = reply.fields.read::<CountMessagesReply>().ok();
    Ok(counted.and_then(|reply| reply.messages).unwrap_or(offsets.end - offsets.start))
}

/// Returns the first of the last `wanted` messages at some offsets, or the first offset if there
/// are fewer.
pub async fn before_last(
    backend: &Backend,
    queue: &Queue,
    Range { start, end }: Range<i64>,
    wanted: i64,
) -> Result<i64, Failed> {
    let mut unknown = start..start.max(end - wanted);
    if count(backend, queue, unknown.end..end).await? >= wanted {
        return Ok(unknown.end);
    }

    while unknown.end - unknown.start > 1 {
        let middle = unknown.start.midpoint(unknown.end);
        if count(backend, queue, middle..end).await? >= wanted {
            unknown.start = middle;
        } else {
            unknown.end = middle;
        }
    }
    Ok(unknown.start)
}
