//! `AckMessage`: acknowledges messages.

use std::sync::Arc;

use backend::handle::Handle;
use protocol::grpc::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry, ClientType, Code,
};
use remoting::clock;

use super::check;
use super::context::Context;
use super::status::{Failure, ok, overall};
use crate::gateway::Gateway;

/// Limit (gRPC): Acknowledgements in one request. The limit also applies to receipts over HTTP.
pub const ENTRIES_MAX: usize = 1024;

pub(crate) async fn ack_message(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: AckMessageRequest,
) -> Result<AckMessageResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let group = check::group(request.group.as_ref())?;
    if request.entries.len() > ENTRIES_MAX {
        let message = format!("the request has too many entries; the limit is {ENTRIES_MAX}");
        return Err(Failure::new(Code::BadRequest, message));
    }

    // A renewal may have replaced the handle that the client has.
    let handles: Vec<&str> =
        request.entries.iter().map(|entry| entry.receipt_handle.as_str()).collect();
    let newest = gateway.release_receipts(&context.client_id, group, &handles).await;
    let parsed: Vec<Result<Handle<'_>, Failure>> = newest
        .iter()
        .zip(&request.entries)
        .map(|(newest, entry)| {
            let newest = newest.as_ref().map_err(Failure::clone)?;
            let handle = parse_handle(newest)?;
            if *newest == entry.receipt_handle && has_expired(gateway, context, &handle) {
                return Err(Failure::new(
                    Code::InvalidReceiptHandle,
                    "the receipt handle has expired",
                ));
            }
            Ok(handle.of_lite_topic(entry.lite_topic.as_deref()))
        })
        .collect();

    let valid: Vec<Handle<'_>> = parsed.iter().flatten().copied().collect();
    let mut outcomes = gateway.ack(group, topic, &valid).await.into_iter();

    let mut entries = Vec::with_capacity(request.entries.len());
    for (entry, parsed) in request.entries.iter().zip(&parsed) {
        let outcome = match parsed {
            Ok(_) => outcomes.next().unwrap_or(Ok(())),
            Err(failure) => Err(failure.clone()),
        };
        let AckMessageEntry { message_id, receipt_handle, .. } = entry.clone();
        let status = Some(outcome.map_or_else(Failure::status, |()| ok()));
        entries.push(AckMessageResultEntry { message_id, receipt_handle, status });
    }

    let status = Some(overall(entries.iter().map(|entry| &entry.status)));
    Ok(AckMessageResponse { status, entries })
}

/// Whether the invisible time that the consumer chose has ended by the broker's clock. In doubt,
/// the broker decides.
///
/// A push consumer chooses no time, and another proxy may have renewed its handle. If only other
/// proxies know the kind of a client, it is recognized by the invisible time that proxies choose.
fn has_expired(gateway: &Gateway, context: &Context, handle: &Handle<'_>) -> bool {
    let broker_ms = gateway.broker_clocks.reached_ms(handle.broker, clock::instant());
    if broker_ms.is_none_or(|broker_ms| handle.visible_at_ms() >= broker_ms) {
        return false;
    }

    match gateway.clients.kind(&context.client_id) {
        ClientType::PushConsumer | ClientType::LitePushConsumer => false,
        ClientType::Unspecified if !context.client_id.is_empty() => {
            handle.invisible_ms != gateway.config.invisible_default_ms
        }
        _ => true,
    }
}

/// Parses a receipt handle from a client.
pub(super) fn parse_handle(text: &str) -> Result<Handle<'_>, Failure> {
    let malformed = |error: backend::handle::MalformedHandle| {
        Failure::new(Code::InvalidReceiptHandle, error.to_string())
    };
    Handle::parse(text).map_err(malformed)
}
