//! The handlers that deliver one stored message again to one group, or make it a dead letter there.

use std::sync::Arc;

use api::{Call, Json, Kind, Permission, Result, UPDATE};

use crate::messages::state::State;
use crate::messages::types::messages::{MessageOfGroup, MessageRejected, MessageResent};

/// The handler checks the permission for the message, because it depends on the message.
pub(crate) fn permission() -> Permission {
    let description = "Update on Group:{group}, and the permission to read the message";
    Permission::computed(description, |request| {
        Some(vec![(Kind::Group, request.param("group").to_owned(), UPDATE)])
    })
}

pub(crate) async fn resend(
    state: Arc<State>,
    call: Call<(), MessageOfGroup>,
) -> Result<Json<MessageResent>> {
    let located = state.locate(&call.caller, &call.body.topic, &call.body.id).await?;
    let id = located.message.id();
    let plan = Box::pin(state.context.admin()?.plan_resend(call.param("group"), located)).await?;
    let topic = plan.topic.clone();
    let unconfirmed = !call.dry_run && !Box::pin(plan.apply()).await?;
    Ok(Json(MessageResent { topic, id, unconfirmed }))
}

pub(crate) async fn reject(
    state: Arc<State>,
    call: Call<(), MessageOfGroup>,
) -> Result<Json<MessageRejected>> {
    let located = state.locate(&call.caller, &call.body.topic, &call.body.id).await?;
    Box::pin(state.context.admin()?.reject(call.param("group"), &located, call.dry_run)).await?;
    Ok(Json(MessageRejected { id: located.message.id() }))
}
