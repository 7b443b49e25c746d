//! One call of the messaging service: reads its request, admits its caller, and writes its
//! response.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use protocol::grpc::*;
use remoting::clock;

use super::access;
use super::context::{Connection, Context};
use super::encoding::Formats;
use super::framing::{self, Unsent, Writer};
use super::status::Failure;
use crate::codec;
use crate::gateway::Gateway;
use crate::http2::Arrival;
use crate::http2::stream::{Gone, Responder};
use crate::reading::Counted;

/// A response that the client has not read after this time is given up, even if the call has a
/// later deadline or none.
const READ_WITHIN: Duration = Duration::from_secs(600);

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
pub(super) trait Request: access::Asked + codec::Asked + prost::Message + Default {}

impl<T: access::Asked + codec::Asked + prost::Message + Default> Request for T {}

impl Call {
    /// Serves a call with one response message, whose status reports any failure. `metadata` goes
    /// into the response.
    pub(super) async fn unary<Q: Request, A: Reply>(
        &mut self,
        metadata: HeaderMap,
        handle: impl AsyncFnOnce(&Arc<Gateway>, &Context, Q) -> Result<A, Failure>,
    ) -> Result<(), Gone> {
        let Some(request) = self.request::<Q>().await? else { return Ok(()) };
        let begun = clock::instant();
        let context = self.admit(&request).await?;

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

        let mut writer = Writer::begin(&mut self.responder, metadata)?;
        writer.push(&outcome.unwrap_or_else(|failure| A::failed(failure.status())));
        writer.end().map_err(|_| Gone)
    }

    /// Serves a call that returns stored messages.
    pub(super) async fn streaming<Q: Request, A: IntoIterator<IntoIter: Parts, Item: Part>>(
        &mut self,
        handle: impl AsyncFnOnce(&Arc<Gateway>, &Context, Q) -> A,
        failed: fn(Failure) -> A,
    ) -> Result<(), Gone> {
        let Some(request) = self.request::<Q>().await? else { return Ok(()) };
        let begun = clock::instant();
        let context = self.admit(&request).await?;
        // Thousands of these calls may wait for messages.
        self.headers = HeaderMap::new();

        let parts = match &context {
            Ok(context) => {
                self.responder
                    .await_work(pin!(handle(&self.channel.gateway, context, request)))
                    .await?
            }
            Err(failure) => failed(failure.clone()),
        };

        let mut writer = Writer::begin(&mut self.responder, HeaderMap::new())?;
        let mut parts = parts.into_iter();
        let latest = begun.elapsed() + READ_WITHIN;
        let timeout = context.as_ref().ok().and_then(|context| context.timeout);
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

    /// Identifies the caller and checks its permissions, which may need a request to a broker.
    async fn admit(&mut self, request: &impl Request) -> Result<Result<Context, Failure>, Gone> {
        let Channel { gateway, connection, certified } = &*self.channel;
        let admitting = pin!(async {
            if let Some(user) = certified {
                Box::pin(access::sign_for(gateway, user, &mut self.headers)).await;
            }
            let mut context = Context::read(&self.headers, connection)?;
            access::admit(gateway, &self.headers, &mut context, request).await?;
            Ok(context)
        });
        self.responder.await_work(admitting).await
    }
}

/// A response message that has a status.
pub(super) trait Reply: prost::Message + Default {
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
    /// Counts the last messages as not yet returned. The iteration ends with this call.
    fn take_back(&mut self, unsent: Unsent) -> Gone;

    /// Present if it matters whether the response arrives.
    fn arrival(&self) -> Option<Arc<Arrival>> {
        None
    }
}

/// A pull hides no messages, so there is nothing to undo.
impl Parts for std::vec::IntoIter<PullMessageResponse> {
    fn take_back(&mut self, _: Unsent) -> Gone {
        Gone
    }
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
