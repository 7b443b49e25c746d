//! `Heartbeat`: the client is alive. It can also end one of the client's receive calls.

use protocol::grpc::{HeartbeatRequest, HeartbeatResponse};
use remoting::clock;

use super::context::Context;
use super::status::{Failure, ok};
use crate::proxy::Proxy;

pub(super) async fn heartbeat(
    proxy: &Proxy,
    context: &Context,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, Failure> {
    if let Some(id) = &context.receive_id {
        proxy.receives.end(&context.client_id, Some(id));
    }
    let group = match request.group.as_ref().filter(|group| !group.name.is_empty()) {
        Some(group) => Some(super::check::group(Some(group))?),
        None => None,
    };
    if !proxy.clients.beat(context, request.client_type(), group, clock::instant()) {
        return Err(super::telemetry::too_many_clients());
    }
    Ok(HeartbeatResponse { status: Some(ok()) })
}
