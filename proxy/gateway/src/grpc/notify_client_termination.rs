//! `NotifyClientTermination`: the client's messages become visible again soon, and its state is removed.

use std::sync::Arc;

use protocol::grpc::{NotifyClientTerminationRequest, NotifyClientTerminationResponse};

use super::context::Context;
use super::status::{Failure, ok};
use super::sync_lite_subscription;
use crate::gateway::{Gateway, Return};

pub(super) async fn notify(
    gateway: &Arc<Gateway>,
    context: &Context,
    _: NotifyClientTerminationRequest,
) -> Result<NotifyClientTerminationResponse, Failure> {
    let client_id = context.client_id.clone();
    gateway.receives.end(&client_id, None);
    let client = gateway.clients.remove(&client_id);
    let left = gateway.receipts.lock().leave(&client_id);
    let gateway = gateway.clone();
    // By itself: the client may not wait for the answer, and nobody else knows of these messages.
    let returned = tokio::spawn(async move {
        if !left.is_empty() {
            gateway.give_back(left, Return::Terminated).await;
        }
        if let Some(client) = client {
            sync_lite_subscription::leave(&gateway, &client_id, &client).await;
        }
    });
    let _ = returned.await;
    Ok(NotifyClientTerminationResponse { status: Some(ok()) })
}
