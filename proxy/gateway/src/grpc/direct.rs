//! The calls that other interfaces of the proxy make without a gRPC connection. The caller checks
//! the permissions.
//!
//! The futures are boxed, so that the handlers are compiled only in this crate.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::grpc::{
    AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, ReceiveMessageRequest, SendMessageRequest,
    SendMessageResponse,
};

use super::context::Context;
use super::receive_message::Answers;
use super::status::Failure;
use crate::gateway::Gateway;

pub fn send_message<'a>(
    gateway: &'a Gateway,
    context: &'a Context,
    request: SendMessageRequest,
) -> BoxFuture<'a, Result<SendMessageResponse, Failure>> {
    Box::pin(super::send_message::send_message(gateway, context, request))
}

pub fn receive_message<'a>(
    gateway: &'a Arc<Gateway>,
    context: &'a Context,
    request: ReceiveMessageRequest,
) -> BoxFuture<'a, Answers> {
    Box::pin(super::receive_message::receive_message(gateway, context, request))
}

pub fn ack_message<'a>(
    gateway: &'a Arc<Gateway>,
    context: &'a Context,
    request: AckMessageRequest,
) -> BoxFuture<'a, Result<AckMessageResponse, Failure>> {
    Box::pin(super::ack_message::ack_message(gateway, context, request))
}

pub fn change_invisible_duration<'a>(
    gateway: &'a Arc<Gateway>,
    context: &'a Context,
    request: ChangeInvisibleDurationRequest,
) -> BoxFuture<'a, Result<ChangeInvisibleDurationResponse, Failure>> {
    Box::pin(super::change_invisible_duration::change(gateway, context, request))
}
