//! Takes back a delayed message before it is delivered.

use protocol::grpc::{Code, RecallMessageRequest, RecallMessageResponse};
use protocol::header::send::RecallMessage;
use protocol::recall::RecallHandle;

use super::check;
use super::status::{Failure, ok};
use crate::gateway::Gateway;

pub(super) async fn recall(
    gateway: &Gateway,
    request: RecallMessageRequest,
) -> Result<RecallMessageResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let handle = RecallHandle::decode(&request.recall_handle)
        .map_err(|error| Failure::new(Code::BadRequest, error.to_string()))?;
    let header = RecallMessage {
        producer_group: Some(topic.to_owned()),
        topic: topic.to_owned(),
        recall_handle: request.recall_handle,
    };
    let (reply, _) = gateway.backend.ask(&handle.broker, &header, Vec::new()).await?;
    Ok(RecallMessageResponse { status: Some(ok()), message_id: reply.msg_id })
}
