//! `QueryAssignment`: the queues of a push consumer. Each queue for ordered consumption, else one placeholder per broker.

use protocol::grpc::{
    Assignment, Code, Permission, QueryAssignmentRequest, QueryAssignmentResponse,
};
use remoting::clock;

use super::check;
use super::context::Context;
use super::query_route::{accepted, broker, endpoints, queue};
use super::status::{Failure, ok};
use crate::gateway::Gateway;
use crate::lite;

pub(super) async fn query_assignment(
    gateway: &Gateway,
    context: &Context,
    request: QueryAssignmentRequest,
) -> Result<QueryAssignmentResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let group = check::group(request.group.as_ref())?;
    gateway.clients.heard(&context.client_id, clock::instant());
    let endpoints = endpoints(context, request.endpoints.as_ref())?;
    let route = gateway.route(topic).await?;
    let rules = gateway.backend.reader_of(topic, group).await?;
    // A lite topic is in order by itself, wherever its messages lie.
    let in_order = rules.consume_message_orderly && lite::bound_to(&rules).is_none();
    let accepted = accepted(gateway, topic).await;
    let resource = request.topic.unwrap_or_default();
    let mut assignments = Vec::new();
    for holder in route.brokers.iter().filter(|holder| holder.readable) {
        let ids = if in_order && !route.is_static { 0..holder.read_queues } else { -1..0 };
        for id in ids {
            let broker = broker(&holder.broker, &endpoints);
            let queue = queue(&resource, id, Permission::Read, broker, &accepted);
            assignments.push(Assignment { message_queue: Some(queue) });
        }
    }
    if assignments.is_empty() {
        return Err(Failure::new(Code::Forbidden, "no readable queue"));
    }
    Ok(QueryAssignmentResponse { status: Some(ok()), assignments })
}
