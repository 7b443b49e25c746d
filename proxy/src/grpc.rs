//! The gRPC service: maps each call to the file that handles it.

pub(crate) mod access;
pub mod check;
pub mod context;
pub mod status;
pub mod time;

pub(crate) mod ack_message;
pub(crate) mod change_invisible_duration;
mod encoding;
pub(crate) mod end_transaction;
pub(crate) mod export_metrics;
pub(crate) mod export_opencensus;
mod forward_to_dead_letters;
mod heartbeat;
mod notify_client_termination;
mod offsets;
mod pull_message;
mod query_assignment;
pub mod query_route;
mod recall_message;
pub(crate) mod receive_message;
pub(crate) mod send_message;
mod settings;
mod sync_lite_subscription;
mod telemetry;

use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt as _;
use protocol::grpc::*;
use remoting::clock;
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Streaming};

use crate::proxy::Proxy;
use crate::service::messaging_service_server::MessagingService;
use access::Asked;
use context::Context;
use status::{Failure, ok};

/// Serves [`MessagingService`].
#[derive(Debug, Clone)]
pub struct Messaging(pub Arc<Proxy>);

type Answer<T> = Result<Response<T>, tonic::Status>;
type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, tonic::Status>> + Send>>;

/// An answer that says what went wrong, if something did.
trait Reply: Default {
    /// Its own name.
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
    QueryRouteResponse HeartbeatResponse SendMessageResponse QueryAssignmentResponse AckMessageResponse
    ForwardMessageToDeadLetterQueueResponse UpdateOffsetResponse GetOffsetResponse QueryOffsetResponse
    EndTransactionResponse NotifyClientTerminationResponse ChangeInvisibleDurationResponse
    RecallMessageResponse SyncLiteSubscriptionResponse
}

impl Messaging {
    /// Who calls and how, if they may.
    async fn admitted(
        &self,
        metadata: &MetadataMap,
        extensions: &Extensions,
        message: &impl Asked,
    ) -> Result<Context, Failure> {
        let mut context = Context::read(metadata, extensions)?;
        access::admit(&self.0, metadata, &mut context, message).await?;
        Ok(context)
    }

    /// One request, one answer; what goes wrong stands in the answer's status.
    async fn unary<Q: Asked, A: Reply>(
        &self,
        request: Request<Q>,
        handle: impl AsyncFnOnce(&Context, Q) -> Result<A, Failure>,
    ) -> Answer<A> {
        let begun = clock::instant();
        let (metadata, extensions, message) = request.into_parts();
        let context = self.admitted(&metadata, &extensions, &message).await;
        let outcome = match context {
            Ok(context) => {
                let outcome = handle(&context, message).await;
                outcome.map_err(|failure| failure.told_to(&context.version))
            }
            Err(failure) => Err(failure),
        };
        let code = outcome.as_ref().err().map_or(Code::Ok, |failure| failure.code);
        self.0.stats.requests.answered(A::NAME, code, begun.elapsed());
        Ok(Response::new(outcome.unwrap_or_else(|failure| A::failed(failure.status()))))
    }
}

#[tonic::async_trait]
impl MessagingService for Messaging {
    async fn query_route(&self, request: Request<QueryRouteRequest>) -> Answer<QueryRouteResponse> {
        self.unary(request, async |context, message| {
            query_route::query_route(&self.0, context, message).await
        })
        .await
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Answer<HeartbeatResponse> {
        let receive_id = request.metadata().get(RECEIVE_ID_HEADER).cloned();
        let mut response = self
            .unary(request, async |context, message| {
                heartbeat::heartbeat(&self.0, context, message).await
            })
            .await?;
        if let Some(id) = receive_id {
            response.metadata_mut().insert(RECEIVE_ID_HEADER, id);
        }
        Ok(response)
    }

    async fn send_message(
        &self,
        request: Request<SendMessageRequest>,
    ) -> Answer<SendMessageResponse> {
        self.unary(request, async |context, message| {
            send_message::send_message(&self.0, context, message).await
        })
        .await
    }

    async fn query_assignment(
        &self,
        request: Request<QueryAssignmentRequest>,
    ) -> Answer<QueryAssignmentResponse> {
        self.unary(request, async |context, message| {
            query_assignment::query_assignment(&self.0, context, message).await
        })
        .await
    }

    type ReceiveMessageStream = Answers<ReceiveMessageResponse>;

    async fn receive_message(
        &self,
        request: Request<ReceiveMessageRequest>,
    ) -> Answer<Self::ReceiveMessageStream> {
        let (metadata, extensions, message) = request.into_parts();
        let context = self.admitted(&metadata, &extensions, &message).await;
        let formats = context.as_ref().map_or(encoding::Formats::None, encoding::Formats::of);
        let answers = match context {
            Ok(context) => receive_message::receive_message(&self.0, &context, message).await,
            Err(failure) => receive_message::failed(failure),
        };
        // One message at a time, so that only one decompressed body is in memory.
        let answers = answers.then(move |mut answer| async move {
            use receive_message_response::Content;
            if let Ok(ReceiveMessageResponse { content: Some(Content::Message(it)) }) = &mut answer
            {
                formats.adapt(it).await;
            }
            answer
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn ack_message(&self, request: Request<AckMessageRequest>) -> Answer<AckMessageResponse> {
        self.unary(request, async |context, message| {
            ack_message::ack_message(&self.0, context, message).await
        })
        .await
    }

    async fn forward_message_to_dead_letter_queue(
        &self,
        request: Request<ForwardMessageToDeadLetterQueueRequest>,
    ) -> Answer<ForwardMessageToDeadLetterQueueResponse> {
        self.unary(request, async |context, message| {
            forward_to_dead_letters::forward(&self.0, context, message).await
        })
        .await
    }

    type PullMessageStream = Answers<PullMessageResponse>;

    async fn pull_message(
        &self,
        request: Request<PullMessageRequest>,
    ) -> Answer<Self::PullMessageStream> {
        let (metadata, extensions, message) = request.into_parts();
        let context = self.admitted(&metadata, &extensions, &message).await;
        let formats = context.as_ref().map_or(encoding::Formats::None, encoding::Formats::of);
        let answers = match context {
            Ok(context) => pull_message::pull_message(&self.0, &context, message).await,
            Err(failure) => Err(failure),
        };
        let answers = answers.unwrap_or_else(pull_message::failed);
        let answers = tokio_stream::iter(answers).then(move |mut answer| async move {
            if let Some(pull_message_response::Content::Message(it)) = &mut answer.content {
                formats.adapt(it).await;
            }
            Ok::<_, tonic::Status>(answer)
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn update_offset(
        &self,
        request: Request<UpdateOffsetRequest>,
    ) -> Answer<UpdateOffsetResponse> {
        self.unary(request, async |_, message| offsets::update(&self.0, message).await).await
    }

    async fn get_offset(&self, request: Request<GetOffsetRequest>) -> Answer<GetOffsetResponse> {
        self.unary(request, async |_, message| offsets::get(&self.0, message).await).await
    }

    async fn query_offset(
        &self,
        request: Request<QueryOffsetRequest>,
    ) -> Answer<QueryOffsetResponse> {
        self.unary(request, async |_, message| offsets::query(&self.0, message).await).await
    }

    async fn end_transaction(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Answer<EndTransactionResponse> {
        self.unary(request, async |_, message| {
            end_transaction::end_transaction(&self.0, message).await
        })
        .await
    }

    type TelemetryStream = Answers<TelemetryCommand>;

    async fn telemetry(
        &self,
        request: Request<Streaming<TelemetryCommand>>,
    ) -> Answer<Self::TelemetryStream> {
        let (metadata, extensions, commands) = request.into_parts();
        let context = Context::read(&metadata, &extensions)
            .map_err(|failure| tonic::Status::invalid_argument(failure.to_string()))?;
        // What a client subscribes to is looked at when it asks for messages, what it publishes to when it is asked.
        let principal = access::authenticate(&self.0, &metadata)
            .await
            .map_err(|failure| tonic::Status::permission_denied(failure.to_string()))?;
        let answers = telemetry::telemetry(self.0.clone(), context, principal, commands);
        Ok(Response::new(Box::pin(answers)))
    }

    async fn notify_client_termination(
        &self,
        request: Request<NotifyClientTerminationRequest>,
    ) -> Answer<NotifyClientTerminationResponse> {
        self.unary(request, async |context, _| {
            notify_client_termination::notify(&self.0, context).await;
            Ok(NotifyClientTerminationResponse { status: Some(ok()) })
        })
        .await
    }

    async fn change_invisible_duration(
        &self,
        request: Request<ChangeInvisibleDurationRequest>,
    ) -> Answer<ChangeInvisibleDurationResponse> {
        self.unary(request, async |context, message| {
            change_invisible_duration::change(&self.0, context, message).await
        })
        .await
    }

    async fn recall_message(
        &self,
        request: Request<RecallMessageRequest>,
    ) -> Answer<RecallMessageResponse> {
        self.unary(request, async |_, message| recall_message::recall(&self.0, message).await).await
    }

    async fn sync_lite_subscription(
        &self,
        request: Request<SyncLiteSubscriptionRequest>,
    ) -> Answer<SyncLiteSubscriptionResponse> {
        self.unary(request, async |context, message| {
            sync_lite_subscription::sync(&self.0, context, message).await
        })
        .await
    }
}
