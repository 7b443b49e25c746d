//! The calls of a consumer: receive, acknowledge, change the invisible time, forward to the dead
//! letters.

use std::collections::HashSet;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::grpc::receive_message_response::Content;
use protocol::grpc::{self, Code, RECEIVE_ID_HEADER};
use tokio_util::sync::CancellationToken;
use tonic::metadata::AsciiMetadataValue;
use tracing::{debug, trace, warn};

use crate::core::Core;
use crate::delivery::Delivery;
use crate::endpoints::Address;
use crate::error::{self, Error};
use crate::retry::to_wire;
use crate::session::Stub;
use crate::settings::Filter;

/// The time that a receive may take beyond its long-polling timeout.
const POLL_GRACE: Duration = Duration::from_secs(3);

/// Stock proxies refuse a receive that leaves them no time for a poll of this length.
const POLL_MIN: Duration = Duration::from_secs(5);
/// How long each message after the first may take.
const NEXT_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping consumer waits for the response after each request to end a receive.
const END_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a stopping consumer waits for a proxy that does not respond.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// The invisible duration for an immediate redelivery. The server does not accept zero.
pub(crate) const AT_ONCE: Duration = Duration::from_millis(1);

/// The parameters of a receive.
#[derive(Debug, Clone)]
pub(crate) struct ReceiveRequest<'a> {
    pub(crate) group: &'a str,
    pub(crate) queue: grpc::MessageQueue,
    pub(crate) filter: &'a Filter,
    pub(crate) batch: usize,
    /// With `None`, the server chooses the duration and renews the receipts while this client is
    /// connected.
    pub(crate) invisible: Option<Duration>,
    pub(crate) polling: Duration,
    /// Identifies this receive, so that a retry returns the same messages of an ordered queue.
    pub(crate) attempt_id: Option<String>,
}

/// The result of a receive.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// Whether the stream was interrupted. The server may then have delivered more messages than
    /// arrived.
    pub(crate) broken: bool,
    pub(crate) messages: Vec<Delivery>,
    /// Damaged messages, each with the reason.
    pub(crate) damaged: Vec<(Delivery, String)>,
}

/// A receive whose first message has arrived, or that has ended without a message.
struct PendingReceive {
    proxy: Address,
    topic: String,
    contents: Vec<Content>,
    rest: Option<tonic::Streaming<grpc::ReceiveMessageResponse>>,
}

/// Identifies a receive at the proxy to which it was sent.
struct Call {
    id: AsciiMetadataValue,
    proxy: Mutex<Option<Stub>>,
}

/// Waits for messages. An empty result is not an error. Ends soon after `stop` is cancelled: with
/// the messages that were in flight, with no message, or with [`Error::Closed`].
pub(crate) async fn receive(
    core: &Core,
    parameters: ReceiveRequest<'_>,
    stop: &CancellationToken,
) -> Result<Received, Error> {
    let call = Call { id: rand::random::<u64>().into(), proxy: Mutex::default() };
    let stopped = async {
        stop.cancelled().await;
        // Without a response in time, the call is cancelled.
        let _ = tokio::time::timeout(END_TIMEOUT, Box::pin(end(core, &call))).await;
    };

    let begun = tokio::select! {
        biased;
        begun = begin(core, parameters, &call) => begun,
        () = stopped => Err(Error::Closed),
    };
    begun?.finish(core).await
}

/// Asks the proxy to respond to a receive. Cancelling the call instead would lose a response in
/// flight, whose messages count as delivered. Returns if no response can be expected.
async fn end(core: &Core, call: &Call) {
    loop {
        let Some(stub) = call.proxy.lock().clone() else { return };
        let is_supported = core.end_receive(stub, &call.id).await;
        // The request is repeated, because it may have overtaken the receive.
        tokio::time::sleep(END_RETRY_DELAY).await;
        if !is_supported {
            return;
        }
    }
}

/// Waits for the first message.
async fn begin(
    core: &Core,
    parameters: ReceiveRequest<'_>,
    this_call: &Call,
) -> Result<PendingReceive, Error> {
    let topic = parameters.queue.topic.clone().unwrap_or_default().name;
    let broker = parameters.queue.broker.as_ref();
    let endpoints = broker.and_then(|broker| broker.endpoints.as_ref());
    let proxies = core.options.endpoints.preferred(endpoints);

    let request = grpc::ReceiveMessageRequest {
        group: Some(core.resource(parameters.group)),
        message_queue: Some(parameters.queue),
        filter_expression: Some(parameters.filter.to_wire()),
        batch_size: i32::try_from(parameters.batch).unwrap_or(i32::MAX),
        invisible_duration: parameters.invisible.map(to_wire),
        auto_renew: parameters.invisible.is_none(),
        long_polling_timeout: Some(to_wire(parameters.polling)),
        attempt_id: parameters.attempt_id,
    };

    let grace = core.options.request_timeout.max(POLL_GRACE);
    let timeout = parameters.polling.max(POLL_MIN) + grace;
    let call = |mut stub: Stub, mut request: tonic::Request<_>| async move {
        request.metadata_mut().insert(RECEIVE_ID_HEADER, this_call.id.clone());
        *this_call.proxy.lock() = Some(stub.clone());
        let mut stream = stub.receive_message(request).await?.into_inner();

        let mut contents = Vec::new();
        while let Some(answer) = stream.message().await? {
            contents.extend(answer.content);
            if contents.iter().any(is_message) {
                return Ok((contents, Some(stream)));
            }
        }
        Ok((contents, None))
    };

    let (proxy, (contents, rest)) = core.call_within(timeout, &proxies, request, call).await?;
    Ok(PendingReceive { proxy, topic, contents, rest })
}

impl PendingReceive {
    /// Reads the rest of the stream.
    async fn finish(self, core: &Core) -> Result<Received, Error> {
        let Self { proxy, topic, mut contents, rest } = self;
        let broken = match rest {
            Some(stream) => !read_rest(core, stream, &mut contents).await?,
            None => false,
        };

        if let Some(sent) = contents.iter().find_map(delivery_timestamp)
            && contents.iter().any(is_message)
        {
            core.instruments.delivered(&topic, sent);
        }
        Ok(Received { broken, ..classify(contents, &proxy, &topic)? })
    }
}

/// Reads the rest of a stream. Returns false if the stream is interrupted. The messages read until
/// then are kept, because the server counts them as delivered.
async fn read_rest(
    core: &Core,
    mut stream: tonic::Streaming<grpc::ReceiveMessageResponse>,
    contents: &mut Vec<Content>,
) -> Result<bool, Error> {
    loop {
        let next = tokio::select! {
            next = tokio::time::timeout(NEXT_MESSAGE_TIMEOUT, stream.message()) => next,
            () = core.stop.cancelled() => return Err(Error::Closed),
        };
        match next {
            Ok(Ok(Some(answer))) => contents.extend(answer.content),
            Ok(Ok(None)) => return Ok(true),
            Ok(Err(status)) => {
                warn!(%status, "a receive request was interrupted");
                return Ok(false);
            }
            Err(_) => {
                warn!("the proxy did not answer a receive request in time");
                return Ok(false);
            }
        }
    }
}

fn delivery_timestamp(content: &Content) -> Option<prost_types::Timestamp> {
    if let Content::DeliveryTimestamp(time) = content { Some(*time) } else { None }
}

fn is_message(content: &Content) -> bool {
    matches!(content, Content::Message(_))
}

/// Separates the intact messages from the damaged ones. The status counts only if no message came.
fn classify(contents: Vec<Content>, proxy: &Address, topic: &str) -> Result<Received, Error> {
    let mut received = Received::default();
    let mut status = None;
    for content in contents {
        match content {
            Content::Status(reported) => status = Some(reported),
            Content::DeliveryTimestamp(_) => {}
            Content::Message(message) => match Delivery::open(message, proxy) {
                (delivery, None) => received.messages.push(delivery),
                (delivery, Some(damage)) => received.damaged.push((delivery, damage.to_string())),
            },
        }
    }

    let count = received.messages.len() + received.damaged.len();
    trace!(topic, count, "received");
    if count > 0 {
        return Ok(received);
    }

    let is_not_found =
        status.as_ref().is_some_and(|status| status.code == Code::MessageNotFound as i32);
    if !is_not_found {
        error::check(status.as_ref(), topic)?;
    }
    Ok(received)
}

/// Acknowledges messages of one topic and one proxy. Returns one result per message.
pub(crate) async fn acknowledge(
    core: &Core,
    group: &str,
    deliveries: &[&Delivery],
) -> Result<Vec<Result<(), Error>>, Error> {
    let Some(first) = deliveries.first() else { return Ok(Vec::new()) };
    let operation = core.instruments.ack(&first.topic, deliveries);
    let result = send_ack(core, group, first, deliveries).await;
    operation.finish(result.as_deref());
    result
}

async fn send_ack(
    core: &Core,
    group: &str,
    first: &Delivery,
    deliveries: &[&Delivery],
) -> Result<Vec<Result<(), Error>>, Error> {
    let topic = first.topic.as_str();
    let entry = |delivery: &&Delivery| grpc::AckMessageEntry {
        message_id: delivery.message_id.clone(),
        receipt_handle: delivery.receipt_handle.clone(),
        lite_topic: lite_topic(core, delivery),
    };
    let request = grpc::AckMessageRequest {
        group: Some(core.resource(group)),
        topic: Some(core.resource(topic)),
        entries: deliveries.iter().map(entry).collect(),
    };

    let call = |mut stub: Stub, request| async move {
        stub.ack_message(request).await.map(tonic::Response::into_inner)
    };
    let proxies = first.proxy.as_slice();
    let (_, answer) = core.call(proxies, request, call).await?;

    if answer.entries.len() != deliveries.len() {
        error::check(answer.status.as_ref(), topic)?;
        let entries = answer.entries.len();
        return Err(Error::Answer(format!(
            "the response has {entries} entries for {} messages",
            deliveries.len()
        )));
    }

    // Entries are matched by receipt handle, or else by position.
    let outcome = |(at, delivery): (usize, &&Delivery)| {
        let same =
            |entry: &&grpc::AckMessageResultEntry| entry.receipt_handle == delivery.receipt_handle;
        let entry = Some(&answer.entries[at]).filter(same);
        let entry = entry.or_else(|| answer.entries.iter().find(same));
        let entry = entry.unwrap_or(&answer.entries[at]);
        error::check(entry.status.as_ref(), topic)
    };
    Ok(deliveries.iter().enumerate().map(outcome).collect())
}

/// Sets the invisible duration of a message, counted from now. Returns the new receipt handle.
pub(crate) async fn change_invisible_time(
    core: &Core,
    group: &str,
    delivery: &Delivery,
    invisible: Duration,
) -> Result<String, Error> {
    set_invisible(core, group, delivery, invisible, false).await
}

/// With `suspend`, the delivery does not count towards the group's retry limit.
async fn set_invisible(
    core: &Core,
    group: &str,
    delivery: &Delivery,
    invisible: Duration,
    suspend: bool,
) -> Result<String, Error> {
    let topic = delivery.topic.as_str();
    let request = grpc::ChangeInvisibleDurationRequest {
        group: Some(core.resource(group)),
        topic: Some(core.resource(topic)),
        receipt_handle: delivery.receipt_handle.clone(),
        invisible_duration: Some(to_wire(invisible)),
        message_id: delivery.message_id.clone(),
        lite_topic: lite_topic(core, delivery),
        suspend: suspend.then_some(true),
    };

    let call = |mut stub: Stub, request| async move {
        stub.change_invisible_duration(request).await.map(tonic::Response::into_inner)
    };
    let proxies = delivery.proxy.as_slice();
    let (_, answer) = core.call(proxies, request, call).await?;
    error::check(answer.status.as_ref(), topic)?;
    Ok(answer.receipt_handle)
}

/// Releases messages of one receive for immediate redelivery, without using up one of their
/// attempts. If that fails, they are redelivered later.
///
/// The server releases all unacknowledged messages of a lite topic together, so none of them may
/// still be in use.
pub(crate) async fn release(core: &Core, group: &str, deliveries: Vec<&Delivery>) {
    let mut suspended = HashSet::new();
    for delivery in deliveries {
        let suspend = lite_topic(core, delivery).is_none_or(|name| suspended.insert(name));
        if let Err(error) = set_invisible(core, group, delivery, AT_ONCE, suspend).await {
            debug!(message_id = delivery.message_id, %error, "cannot release the message");
        }
    }
}

/// The lite topic from which a message was received. An ordinary consumer receives it from the
/// parent topic.
fn lite_topic(core: &Core, delivery: &Delivery) -> Option<String> {
    delivery.lite_topic.clone().filter(|_| core.negotiated.borrow().lite)
}

/// Moves a message to the group's dead-letter queue.
pub(crate) async fn dead_letter(
    core: &Core,
    group: &str,
    delivery: &Delivery,
    attempt: u32,
    attempts_max: u32,
) -> Result<(), Error> {
    let topic = delivery.topic.as_str();
    let count = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    let request = grpc::ForwardMessageToDeadLetterQueueRequest {
        group: Some(core.resource(group)),
        topic: Some(core.resource(topic)),
        receipt_handle: delivery.receipt_handle.clone(),
        message_id: delivery.message_id.clone(),
        delivery_attempt: count(attempt),
        max_delivery_attempts: count(attempts_max),
        lite_topic: lite_topic(core, delivery),
    };

    let call = |mut stub: Stub, request| async move {
        let answer = stub.forward_message_to_dead_letter_queue(request).await;
        answer.map(tonic::Response::into_inner)
    };
    let proxies = delivery.proxy.as_slice();
    let (_, answer) = core.call(proxies, request, call).await?;
    error::check(answer.status.as_ref(), topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(code: Code) -> Content {
        Content::Status(grpc::Status { code: code.into(), message: String::new() })
    }

    #[test]
    fn an_empty_poll_is_no_error_and_a_refused_one_is() {
        let proxy: Address = "a:1".parse().unwrap();
        let classify = |contents| classify(contents, &proxy, "orders");
        assert!(classify(vec![status(Code::MessageNotFound)]).unwrap().messages.is_empty());
        assert!(classify(vec![status(Code::Ok)]).unwrap().messages.is_empty());
        assert!(matches!(
            classify(vec![status(Code::TooManyRequests)]),
            Err(Error::Throttled { .. })
        ));
        assert!(classify(vec![]).is_err());
        let message = Content::Message(grpc::Message::default());
        let received = classify(vec![status(Code::InternalError), message]).unwrap();
        assert_eq!(received.messages.len(), 1, "what came counts");
    }
}
