//! `ChangeInvisibleDuration`: hides a message for longer, or releases it sooner.

use std::sync::Arc;

use backend::Reason;
use protocol::grpc::{ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse};

use super::ack_message::parse_handle;
use super::context::Context;
use super::status::{Failure, ok};
use super::{check, time};
use crate::gateway::Gateway;

pub(crate) async fn change(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let group = check::group(request.group.as_ref())?;
    let invisible_ms = request.invisible_duration.as_ref().map_or(0, time::duration_ms);
    check::invisible_on_change(&gateway.config, invisible_ms)?;
    parse_handle(&request.receipt_handle)?;

    let newest =
        gateway.release_receipt(&context.client_id, group, &request.receipt_handle).await?;
    let handle = parse_handle(&newest)?.of_lite_topic(request.lite_topic.as_deref());

    let reason = if request.suspend() { Reason::Untried } else { Reason::Tried };
    let receipt_handle =
        gateway.change_invisible_time(group, topic, &handle, invisible_ms, reason).await?;
    Ok(ChangeInvisibleDurationResponse { status: Some(ok()), receipt_handle })
}
