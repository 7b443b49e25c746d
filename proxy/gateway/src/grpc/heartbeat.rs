//! `Heartbeat`: the client is alive. It can also end one of the client's receive calls.

use protocol::grpc::{HeartbeatRequest, HeartbeatResponse};
use remoting::clock;

use super::context::Context;
use super::status::{Failure, ok};
use crate::gateway::Gateway;

pub(super) async fn heartbeat(
    gateway: &Gateway,
    context: &Context,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, Failure> {
    if let Some(id) = &context.receive_id {
        gateway.receives.end(&context.client_id, Some(id));
    }
    let group = match request.group.as_ref().filter(|group| !group.name.is_empty()) {
        Some(group) => Some(super::check::group(Some(group))?),
        None => None,
    };
    if !gateway.clients.beat(context, request.client_type(), group, clock::instant()) {
        return Err(super::telemetry::too_many_clients());
    }
    Ok(HeartbeatResponse { status: Some(ok()) })
}
