//! `PullMessage`: reads a queue from an offset, without making messages invisible.

use std::sync::Arc;
use std::time::Duration;

use backend::PullResult;
use protocol::grpc::pull_message_response::Content;
use protocol::grpc::{Code, PullMessageRequest, PullMessageResponse};
use protocol::header::pull::PullMessage;
use protocol::record::Record;
use remoting::budget::{Purpose, Reservation, with_copy};
use remoting::clock;

use super::context::Context;
use super::offsets::{NamedQueue, named_queue};
use super::status::{Failure, ok, status};
use super::{check, time};
use crate::gateway::Gateway;
use crate::message::{Delivery, from_record};

/// Wait for messages; the subscription stands in the request.
const SUSPEND: i32 = 0x2;
const SUBSCRIPTION: i32 = 0x4;

fn content(content: Content) -> PullMessageResponse {
    PullMessageResponse { content: Some(content) }
}

pub(super) fn failed(failure: Failure) -> Vec<PullMessageResponse> {
    vec![content(Content::Status(failure.status()))]
}

pub(super) async fn pull_message(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: PullMessageRequest,
) -> Vec<PullMessageResponse> {
    pull(gateway, context, request).await.unwrap_or_else(failed)
}

/// Messages without memory for their response are pulled again when there is some.
async fn pull_within_budget(
    gateway: &Gateway,
    broker: &str,
    header: PullMessage,
    polling: Duration,
) -> Result<(PullResult, Reservation), Failure> {
    let pulled = gateway.backend.pull(broker, &header, polling).await?;
    let bytes = match &pulled {
        PullResult::Found { records, .. } => with_copy(records.len()),
        PullResult::Nothing { .. } | PullResult::Moved { .. } => 0,
    };
    if let Some(reservation) = Purpose::ProxyWork.try_reserve_response(bytes) {
        return Ok((pulled, reservation));
    }

    drop(pulled);
    let reservation = Purpose::ProxyWork.reserve_response(bytes).await;
    let header = PullMessage { sys_flag: SUBSCRIPTION, ..header };
    Ok((Box::pin(gateway.backend.pull(broker, &header, Duration::ZERO)).await?, reservation))
}

async fn pull(
    gateway: &Gateway,
    context: &Context,
    request: PullMessageRequest,
) -> Result<Vec<PullMessageResponse>, Failure> {
    let started = clock::instant();
    let group = check::group(request.group.as_ref())?;
    let batch = check::batch_size(request.batch_size)?;
    let (kind, expression) = check::filter(request.filter_expression.as_ref())?;
    if request.offset < 0 {
        return Err(Failure::new(Code::IllegalOffset, "the offset must not be negative"));
    }
    let queue = request.message_queue.as_ref();
    let NamedQueue { topic, broker, queue_id } = named_queue(gateway, queue).await?;
    let asked = request.long_polling_timeout.as_ref().map_or(0, time::duration_ms).max(0);
    let mut polling = Duration::from_millis(asked.cast_unsigned()).min(gateway.config.polling_max);
    if let Some(timeout) = context.timeout {
        let spent = started.elapsed() + gateway.config.polling_reserve;
        polling = polling.min(timeout.saturating_sub(spent));
    }
    let header = PullMessage {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        lite_topic: None,
        queue_id,
        queue_offset: request.offset,
        max_msg_nums: batch,
        sys_flag: SUBSCRIPTION | if polling.is_zero() { 0 } else { SUSPEND },
        commit_offset: 0,
        suspend_timeout_millis: i64::try_from(polling.as_millis()).unwrap_or(i64::MAX),
        subscription: Some(expression.to_owned()),
        sub_version: clock::now_ms(),
        expression_type: Some(kind.to_owned()),
        max_msg_bytes: None,
        request_source: None,
        proxy_froward_client_id: None,
    };
    let (pulled, _reservation) = pull_within_budget(gateway, &broker, header, polling).await?;
    let (records, next) = match pulled {
        PullResult::Found { records, next_offset } => (records, next_offset),
        PullResult::Nothing { next_offset } => {
            let none = status(Code::MessageNotFound, "no new message");
            return Ok(vec![
                content(Content::Status(none)),
                content(Content::NextOffset(next_offset)),
            ]);
        }
        PullResult::Moved { next_offset } => {
            let moved = status(Code::IllegalOffset, "the offset is outside the range of the queue");
            return Ok(vec![
                content(Content::Status(moved)),
                content(Content::NextOffset(next_offset)),
            ]);
        }
    };
    if let Some(consumer) = &context.consumer {
        consumer.check(&gateway.backend, group, topic).await?;
    }
    context.copies.records(&[&records]).map_err(|it| Failure::new(Code::Forbidden, it.remark))?;
    let topic = queue.and_then(|queue| queue.topic.clone()).unwrap_or_default();
    let mut answers = vec![content(Content::Status(ok()))];
    let mut rest = records;
    while let Ok((record, bytes)) = Record::decode(&rest) {
        let attempt = record.reconsume_times.saturating_add(1);
        let delivery = Delivery { topic: topic.clone(), attempt, ..Delivery::default() };
        let message = from_record(&record, &rest.slice(..bytes), delivery);
        answers.push(content(Content::Message(message)));
        rest = rest.slice(bytes..);
    }
    answers.push(content(Content::NextOffset(next)));
    Ok(answers)
}
