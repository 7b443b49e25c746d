//! `NotifyClientTermination`: the client's messages become visible again soon, and its state is removed.

use std::sync::Arc;

use auth::Kind;
use protocol::grpc::{NotifyClientTerminationRequest, NotifyClientTerminationResponse};
use tokio::task::JoinHandle;

use super::context::Context;
use super::status::{Failure, ok};
use super::{access, check, sync_lite_subscription};
use crate::gateway::{Gateway, Return};
use crate::{broadcast, members};

pub(super) async fn notify(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: NotifyClientTerminationRequest,
) -> Result<NotifyClientTerminationResponse, Failure> {
    // Behind a load balancer, other proxies may hold the client's receipts and settings.
    if let Ok(group) = check::group(request.group.as_ref()) {
        let gateway = gateway.clone();
        let group = group.to_owned();
        let client_id = context.client_id.clone();
        let consumer = context.consumer.clone();
        tokio::spawn(async move {
            members::report_termination(&gateway, group.clone(), &client_id).await;
            let allowed =
                access::check_consumer(&gateway, consumer.as_ref(), Kind::Group, &group).await;
            if allowed.is_ok() {
                broadcast::leave(&gateway, &group, &client_id).await;
            }
        });
    }

    let _ = terminate(gateway, context.client_id.clone()).await;
    Ok(NotifyClientTerminationResponse { status: Some(ok()) })
}

/// Removes a client, and releases its messages in a task, because the client may not wait for the response.
pub(crate) fn terminate(gateway: &Arc<Gateway>, client_id: String) -> JoinHandle<()> {
    gateway.receives.end(&client_id, None);
    let client = gateway.clients.remove(&client_id);
    let left = gateway.receipts.lock().leave(&client_id);

    let gateway = gateway.clone();
    tokio::spawn(async move {
        if !left.is_empty() {
            gateway.give_back(left, Return::Terminated).await;
        }
        if let Some(client) = client {
            sync_lite_subscription::leave(&gateway, &client_id, &client).await;
        }
    })
}
