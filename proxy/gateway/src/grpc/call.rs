//! One call of the messaging service: reads its request, admits its caller, and writes its
//! response.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use protocol::grpc::*;
use remoting::clock;
use remoting::unread::CONNECTION_BYTES_MAX;

use super::access;
use super::context::{Connection, Context};
use super::encoding::Formats;
use super::framing::{self, Unsent, Writer};
use super::namespaces::{self, Resources};
use super::status::Failure;
use crate::codec;
use crate::gateway::Gateway;
use crate::http2::Arrival;
use crate::http2::stream::{Gone, Responder};
use crate::reading::Counted;

/// A response that the client has not read after this time is given up, even if the call has a
/// later deadline or none.
const READ_WITHIN: Duration = Duration::from_secs(600);
/// Limit (gRPC): Wait of a receive or pull call on a connection that is at its limit of unread
/// responses. The call then fails with `TOO_MANY_REQUESTS`.
///
/// The client may be waiting for this call before it reads the others.
const ROOM_WITHIN: Duration = Duration::from_secs(1);

/// The state that all calls of a connection share.
#[derive(Debug)]
pub struct Channel {
    pub gateway: Arc<Gateway>,
    pub connection: Arc<Connection>,
    /// The user whom the certificate of the connection names.
    pub certified: Option<Arc<str>>,
}

/// A call whose request message has not been read yet.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) channel: Arc<Channel>,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Counted,
    pub(crate) bytes_max: usize,
    pub(crate) responder: Responder,
}

/// The request message of a call.
pub(super) trait Request:
    access::Asked + codec::Asked + Resources + prost::Message + Default
{
}

impl<T: access::Asked + codec::Asked + Resources + prost::Message + Default> Request for T {}

impl Call {
    /// Serves a call with one response message, whose status reports any failure. `metadata` goes
    /// into the response.
    pub(super) async fn unary<Q: Request, A: Reply>(
        &mut self,
        metadata: HeaderMap,
        handle: impl AsyncFnOnce(&Arc<Gateway>, &Context, Q) -> Result<A, Failure>,
    ) -> Result<(), Gone> {
        let Some(mut request) = self.request::<Q>().await? else { return Ok(()) };
        let begun = clock::instant();
        let context = self.admit(&mut request).await?;

        let gateway = &self.channel.gateway;
        let outcome = match context {
            Ok(ref context) => {
                let outcome =
                    self.responder.await_work(pin!(handle(gateway, context, request))).await?;
                outcome.map_err(|failure| failure.told_to(&context.version))
            }
            Err(failure) => Err(failure),
        };

        let code = outcome.as_ref().err().map_or(Code::Ok, |failure| failure.code);
        gateway.stats.request_times.answered(A::NAME, code, begun.elapsed());

        let mut reply = outcome.unwrap_or_else(|failure| A::failed(failure.status()));
        namespaces::to_client(&mut reply);
        let mut writer = Writer::begin(&mut self.responder, metadata)?;
        writer.push(&reply);
        writer.end().map_err(|_| Gone)
    }

    /// Serves a call that returns stored messages.
    pub(super) async fn streaming<Q: Request, A: IntoIterator<IntoIter: Parts, Item: Part>>(
        &mut self,
        handle: impl AsyncFnOnce(&Arc<Gateway>, &Context, Q) -> A,
        failed: fn(Failure) -> A,
    ) -> Result<(), Gone> {
        let Some(mut request) = self.request::<Q>().await? else { return Ok(()) };
        let begun = clock::instant();
        let mut context = self.admit(&mut request).await?;
        // Thousands of these calls may wait for messages.
        self.headers = HeaderMap::new();
        self.body.release();

        let timeout = context.as_ref().ok().and_then(|context| context.timeout);
        if !self.responder.unread.has_room() {
            let room = self.responder.unread.clone().room();
            let mut room = Box::pin(tokio::time::timeout(ROOM_WITHIN, room));
            if self.responder.await_work(room.as_mut()).await?.is_err() {
                context = Err(too_much_unread());
            } else if let Ok(context) = &mut context {
                context.timeout = timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
            }
        }

        let parts = match &context {
            Ok(context) => {
                self.responder
                    .await_work(pin!(handle(&self.channel.gateway, context, request)))
                    .await?
            }
            Err(failure) => failed(failure.clone()),
        };

        // Calls that were waiting for a broker can all find messages at once. Dropping the parts releases them.
        let mut parts = parts.into_iter();
        if !self.responder.unread.has_room() && parts.bytes() > 0 {
            parts.take_back(Unsent(0));
            parts = failed(too_much_unread()).into_iter();
        }
        let _held = self.responder.unread.hold(parts.bytes());

        let mut writer = Writer::begin(&mut self.responder, HeaderMap::new())?;
        let latest = begun.elapsed() + READ_WITHIN;
        let deadline = begun + timeout.map_or(latest, |timeout| timeout.min(latest));

        // One message at a time, so that only one decompressed body is in memory.
        while let Some(mut part) = parts.next() {
            if let (Ok(context), Some(message)) = (&context, part.message())
                && message
                    .system_properties
                    .as_ref()
                    .is_some_and(|system| system.body_encoding() == Encoding::Gzip)
            {
                Formats::of(context).adapt(message).await;
            }
            if let Some(message) = part.message() {
                namespaces::message_to_client(message);
            }
            writer.push(&part);
            drop(part);
            writer.make_room(deadline).await.map_err(|unsent| parts.take_back(unsent))?;
        }

        if let Some(arrival) = parts.arrival() {
            self.responder.watch(arrival);
        }
        writer.end().map_err(|unsent| parts.take_back(unsent))
    }

    /// Reads the request message, or ends the call with the reason why it is unreadable.
    async fn request<Q: Request>(&mut self) -> Result<Option<Q>, Gone> {
        match framing::read(&mut self.body, self.bytes_max).await.and_then(codec::decode) {
            Ok(request) => Ok(Some(request)),
            Err(status) => self.responder.end(status.into_http()).map(|()| None),
        }
    }

    /// Identifies the caller, resolves its namespace and checks its permissions, which may need a request to a broker.
    async fn admit(
        &mut self,
        request: &mut impl Request,
    ) -> Result<Result<Context, Failure>, Gone> {
        let Channel { gateway, connection, certified } = &*self.channel;
        let admitting = pin!(async {
            if let Some(user) = certified {
                Box::pin(access::sign_for(gateway, user, &mut self.headers)).await;
            }
            let mut context = Context::read(&self.headers, connection)?;
            namespaces::to_stored(request, &context.namespace, &gateway.config.ignored_namespaces);
            access::admit(gateway, &self.headers, &mut context, &*request).await?;
            Ok(context)
        });
        self.responder.await_work(admitting).await
    }
}

fn too_much_unread() -> Failure {
    let message = format!(
        "the connection has {CONNECTION_BYTES_MAX} bytes of unread responses; read them, and try again"
    );
    Failure::new(Code::TooManyRequests, message)
}

/// A response message that has a status.
pub(super) trait Reply: Resources + prost::Message + Default {
    /// The name of the type, which labels the metrics.
    const NAME: &str;

    fn failed(status: Status) -> Self;
}

macro_rules! replies {
    ($($reply:ident)*) => {$(
        impl Reply for $reply {
            const NAME: &str = stringify!($reply);

            #[allow(clippy::needless_update, reason = "some answers have nothing but a status")]
            fn failed(status: Status) -> Self {
                Self { status: Some(status), ..Self::default() }
            }
        }
    )*};
}

replies! {
    QueryRouteResponse HeartbeatResponse SendMessageResponse QueryAssignmentResponse
    AckMessageResponse ForwardMessageToDeadLetterQueueResponse UpdateOffsetResponse
    GetOffsetResponse QueryOffsetResponse EndTransactionResponse NotifyClientTerminationResponse
    ChangeInvisibleDurationResponse RecallMessageResponse SyncLiteSubscriptionResponse
}

/// The response messages of a stream. Those that the client did not get remain in this iterator.
pub(super) trait Parts: Iterator {
    /// The total size of the messages, before the iteration.
    fn bytes(&self) -> usize;

    /// Counts the last messages as not yet returned. The iteration ends with this call.
    fn take_back(&mut self, unsent: Unsent) -> Gone;

    /// Present if it matters whether the response arrives.
    fn arrival(&self) -> Option<Arc<Arrival>> {
        None
    }
}

/// A pull hides no messages, so there is nothing to undo.
impl Parts for std::vec::IntoIter<PullMessageResponse> {
    fn bytes(&self) -> usize {
        let bytes = |part: &PullMessageResponse| match &part.content {
            Some(pull_message_response::Content::Message(message)) => message_bytes(message),
            _ => 0,
        };
        self.as_slice().iter().map(bytes).sum()
    }

    fn take_back(&mut self, _: Unsent) -> Gone {
        Gone
    }
}

/// Estimates the memory of a message, which is cheaper than computing its encoded length.
pub(super) fn message_bytes(message: &Message) -> usize {
    let properties = message.user_properties.iter().map(|(name, value)| name.len() + value.len());
    size_of::<Message>() + message.body.len() + properties.sum::<usize>()
}

/// One response message of a stream, which may carry a stored message.
pub(super) trait Part: prost::Message {
    fn message(&mut self) -> Option<&mut Message>;
}

impl Part for ReceiveMessageResponse {
    fn message(&mut self) -> Option<&mut Message> {
        match &mut self.content {
            Some(receive_message_response::Content::Message(message)) => Some(message),
            _ => None,
        }
    }
}

impl Part for PullMessageResponse {
    fn message(&mut self) -> Option<&mut Message> {
        match &mut self.content {
            Some(pull_message_response::Content::Message(message)) => Some(message),
            _ => None,
        }
    }
}
