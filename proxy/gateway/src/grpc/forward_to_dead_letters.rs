//! Forwards a message to the group's dead-letter queue, and acknowledges it once it is there.

use std::sync::Arc;

use backend::handle::Handle;
use protocol::frame::Command;
use protocol::grpc::{
    Code, ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse,
};
use protocol::header::send::ConsumerSendMsgBack;
use protocol::request::RequestCode;

use super::ack_message::parse_handle;
use super::check;
use super::context::Context;
use super::status::{Failure, ok};
use crate::gateway::Gateway;
use crate::receipts::Former;

pub(super) async fn forward(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<ForwardMessageToDeadLetterQueueResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let group = check::group(request.group.as_ref())?;
    parse_handle(&request.receipt_handle)?;

    let newest =
        gateway.release_receipt(&context.client_id, group, &request.receipt_handle).await?;
    let handle = parse_handle(&newest)?.of_lite_topic(request.lite_topic.as_deref());

    // A client repeats the request after a failure or a lost response, which must not make a second
    // copy.
    let given = &request.receipt_handle;
    let is_copied = gateway
        .receipts
        .lock()
        .former
        .get(group, given)
        .is_some_and(|former| former.is_dead_letter);
    if !is_copied {
        copy(gateway, group, topic, &handle, &request.message_id).await?;
        let former = Former { newest: newest.clone(), is_dead_letter: true };
        gateway.receipts.lock().former.keep(group, given, former, gateway.running_ms());
    }

    acknowledge(gateway, group, topic, &handle).await?;
    Ok(ForwardMessageToDeadLetterQueueResponse { status: Some(ok()) })
}

/// Copies a message to the dead letters of its group and acknowledges it.
pub(super) async fn to_dead_letters(
    gateway: &Gateway,
    group: &str,
    topic: &str,
    handle: &Handle<'_>,
    message_id: &str,
) -> Result<(), Failure> {
    copy(gateway, group, topic, handle, message_id).await?;
    acknowledge(gateway, group, topic, handle).await
}

async fn copy(
    gateway: &Gateway,
    group: &str,
    topic: &str,
    handle: &Handle<'_>,
    message_id: &str,
) -> Result<(), Failure> {
    let position = handle.position.ok_or_else(|| {
        Failure::new(
            Code::InvalidReceiptHandle,
            "the receipt handle does not contain the commit log offset of the message",
        )
    })?;

    let request = ConsumerSendMsgBack {
        offset: position,
        group: group.to_owned(),
        // This level means the dead-letter queue instead of a retry.
        delay_level: -1,
        origin_msg_id: Some(message_id.to_owned()),
        origin_topic: Some(handle.real_topic(topic, group).into_owned()),
        unit_mode: false,
        max_reconsume_times: Some(0),
        revive_qid: Some(handle.revive_queue_id),
        delivery_attempts: None,
    };
    let command = Command::request(RequestCode::ConsumerSendMsgBack.to_wire(), &request);
    gateway.backend.command(handle.broker, command).await?;
    Ok(())
}

/// Fails only if a repetition can succeed. With a stale handle, the message is a dead letter and is
/// also redelivered.
async fn acknowledge(
    gateway: &Gateway,
    group: &str,
    topic: &str,
    handle: &Handle<'_>,
) -> Result<(), Failure> {
    match gateway.ack(group, topic, &[*handle]).await.pop() {
        Some(Err(failure)) if failure.code != Code::InvalidReceiptHandle => Err(failure),
        _ => Ok(()),
    }
}
