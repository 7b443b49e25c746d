//! Serves an HTTP/2 connection: the messaging service here, and all other requests through [`OtherServices`].

use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Request, Response};
use remoting::detect::Opened;
use remoting::process::Shutdown;
use remoting::socket::Watched;
use remoting::unread::Unread;
use tonic::body::Body;

use crate::grpc::call::Call;
pub use crate::grpc::call::Channel;
use crate::grpc::{self, access, telemetry};
use crate::http2::stream::{RequestBody, Responder};
use crate::http2::{self, Timeouts};
use crate::reading::Counted;

/// Limit (Metrics): One export of client metrics. Every gRPC request that carries no message has
/// this limit.
pub const SMALL_BYTES_MAX: usize = 1024 * 1024;

/// The services that share a connection with the messaging service.
pub trait OtherServices: Send + Sync {
    /// Returns the response to a request that a web page must not make, whatever its service is.
    fn refuse_origin(&self, head: &Parts) -> Option<Response<Body>>;

    /// Answers a request that is not for the messaging service.
    fn answer(&self, request: Request<RequestBody>) -> BoxFuture<'_, Response<Body>>;
}

/// Serves a connection until it ends.
pub fn serve(
    opened: Opened,
    channel: Arc<Channel>,
    others: Box<dyn OtherServices>,
    shutdown: Shutdown,
) -> BoxFuture<'static, Result<(), http2::Error>> {
    let timeouts = Timeouts::with_drain(channel.gateway.config.drain_max);
    let stream = Watched::new(opened.into_io(), |io| io.stream.tcp());
    let unread = Unread::new(channel.connection.remote);
    let services = Arc::new(Services { channel, others });
    let start = move |request, responder| services.start(request, responder);
    Box::pin(http2::serve(stream, start, unread, shutdown, timeouts))
}

pub fn is_grpc(request: &Request<RequestBody>) -> bool {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

struct Services {
    channel: Arc<Channel>,
    others: Box<dyn OtherServices>,
}

impl Services {
    /// Starts the task that serves a request.
    fn start(self: &Arc<Self>, request: Request<RequestBody>, mut responder: Responder) {
        let (head, body) = request.into_parts();
        // gRPC clients use any authority. A browser adds `Origin` to every POST.
        if head.headers.contains_key(http::header::ORIGIN)
            && let Some(response) = self.others.refuse_origin(&head)
        {
            tokio::spawn(async move { responder.send(response).await });
            return;
        }

        if let Some(method) =
            head.uri.path().strip_prefix(grpc::PATH).filter(|it| *it != "Telemetry")
        {
            let limit = self.channel.gateway.config.request_bytes_max;
            let call = Call {
                channel: self.channel.clone(),
                headers: head.headers,
                body: Counted::new(body, false),
                bytes_max: if method == "SendMessage" { limit } else { limit.min(SMALL_BYTES_MAX) },
                responder,
            };
            return grpc::start(method, call);
        }

        // The box is freed when the response begins. A telemetry stream lasts much longer.
        let mut answering = Box::pin(self.clone().answer(Request::from_parts(head, body)));
        tokio::spawn(async move {
            let response = responder.await_work(answering.as_mut()).await?;
            drop(answering);
            responder.send(response).await
        });
    }

    async fn answer(self: Arc<Self>, mut request: Request<RequestBody>) -> Response<Body> {
        let Channel { gateway, connection, certified } = &*self.channel;
        if let Some(user) = certified.as_ref().filter(|_| is_grpc(&request)) {
            access::sign_for(gateway, user, request.headers_mut()).await;
        }
        if !request.uri().path().starts_with(grpc::PATH) {
            return self.others.answer(request).await;
        }

        let request = request.map(|body| Counted::new(body, true));
        let opened = telemetry::open(gateway, connection, request).await;
        opened.unwrap_or_else(tonic::Status::into_http)
    }
}
