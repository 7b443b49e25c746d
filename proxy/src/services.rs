//! Routes the requests of an HTTP/2 connection to the gRPC services or to the HTTP API.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{Request, Response};
use remoting::http as web;
use tonic::body::Body;
use tower::Service;
use tower::util::BoxCloneSyncService;

use crate::admin::Admin;
use crate::config::Collector;
use crate::grpc::call::{Call, Channel};
use crate::grpc::export_metrics::{self, MetricsReceiver, MetricsServiceServer};
use crate::grpc::{self, access, export_opencensus, telemetry};
use crate::http::{ClientRoutes, check_host};
use crate::http2::stream::{RequestBody, Responder};
use crate::reading::{Counted, Reading};
use crate::service::admin_server::AdminServer;

type Reflection = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The limit for a request that carries no message.
const SMALL_BYTES_MAX: usize = 1024 * 1024;

/// Made on first use, which is rare.
static REFLECTION: OnceLock<[Reflection; 2]> = OnceLock::new();

/// The services of one connection.
pub(crate) struct Services {
    pub(crate) channel: Arc<Channel>,
    pub(crate) reading: Arc<Reading>,
    /// The address that the port listens on.
    pub(crate) listener: IpAddr,
    pub(crate) routes: ClientRoutes,
}

impl Services {
    /// Starts the task that serves a request.
    pub(crate) fn start(self: &Arc<Self>, request: Request<RequestBody>, mut responder: Responder) {
        let (head, body) = request.into_parts();
        let proxy = &self.channel.proxy;
        // gRPC clients use any authority. A browser adds `Origin` to every POST.
        if head.headers.contains_key(http::header::ORIGIN) {
            let authority = head.uri.authority().map(http::uri::Authority::as_str);
            if let Err(refused) = check_host(proxy, self.listener, &head.headers, authority) {
                let response = web::Reply::from(refused).into_response().map(Body::new);
                tokio::spawn(async move { responder.send(response).await });
                return;
            }
        }
        if let Some(method) =
            head.uri.path().strip_prefix(grpc::PATH).filter(|it| *it != "Telemetry")
        {
            let limit = proxy.config.request_bytes_max;
            let call = Call {
                channel: self.channel.clone(),
                headers: head.headers,
                body: Counted::new(body, self.reading.share(), false),
                bytes_max: if method == "SendMessage" { limit } else { limit.min(SMALL_BYTES_MAX) },
                responder,
            };
            return grpc::start(method, call);
        }
        // The box is freed when the response begins. A telemetry stream lasts much longer.
        let mut answering = Box::pin(self.clone().answer(Request::from_parts(head, body)));
        tokio::spawn(async move {
            let Ok(response) = responder.await_work(answering.as_mut()).await?;
            drop(answering);
            responder.send(response).await
        });
    }

    async fn answer(
        self: Arc<Self>,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Body>, Infallible> {
        let Channel { proxy, connection, certified } = &*self.channel;
        if let Some(user) = certified.as_ref().filter(|_| is_grpc(&request)) {
            access::sign_for(proxy, user, request.headers_mut()).await;
        }
        let path = request.uri().path();
        if path.starts_with(grpc::PATH) {
            let request = request.map(|body| Counted::new(body, self.reading.share(), true));
            let opened = telemetry::open(proxy, connection, request).await;
            Ok(opened.unwrap_or_else(tonic::Status::into_http))
        } else if path.starts_with("/apache.rocketmq.v2.Admin/") {
            let source = connection.remote.ip();
            if let Err(failure) = access::may_administer(proxy, request.headers(), source).await {
                return Ok(tonic::Status::permission_denied(failure.to_string()).into_http());
            }
            request.extensions_mut().insert(connection.clone());
            // Held until the request has been served.
            let share = self.reading.share();
            let request = request.map(|body| Counted::new(body, share.clone(), false));
            AdminServer::new(Admin(proxy.clone())).call(request).await
        } else if [export_metrics::PATH, export_opencensus::PATH].contains(&path)
            && proxy.config.metrics.clients == Collector::Proxy
        {
            self.export_metrics(request).await
        } else if path.starts_with("/grpc.reflection.") {
            let old = path.starts_with("/grpc.reflection.v1alpha.");
            let mut reflection = REFLECTION.get_or_init(reflection)[usize::from(old)].clone();
            reflection.call(request.map(Body::new)).await
        } else if is_grpc(&request) {
            Ok(tonic::Status::unimplemented("unknown gRPC service").into_http())
        } else {
            let (head, mut body) = request.into_parts();
            let request = Request::from_parts(head, &mut body);
            let response =
                self.routes.router().answer(connection.remote, connection.local, request).await;
            if response.status() == http::StatusCode::PAYLOAD_TOO_LARGE {
                discard(body).await;
            }
            Ok(response.map(Body::new))
        }
    }

    async fn export_metrics(
        &self,
        request: Request<RequestBody>,
    ) -> Result<Response<Body>, Infallible> {
        if let Err(failure) = access::authenticate(&self.channel.proxy, request.headers()).await {
            return Ok(tonic::Status::unauthenticated(failure.to_string()).into_http());
        }
        let is_opencensus = request.uri().path() == export_opencensus::PATH;
        let (proxy, share) = (self.channel.proxy.clone(), self.reading.share());
        let request = request.map(|body| Counted::new(body, share.clone(), is_opencensus));
        if is_opencensus {
            let service = tower::service_fn(move |request| {
                std::future::ready(Ok(export_opencensus::export(proxy.clone(), request)))
            });
            let grpc = tonic::server::Grpc::new(tonic_prost::ProstCodec::default());
            return Ok(grpc
                .max_decoding_message_size(SMALL_BYTES_MAX)
                .streaming(service, request)
                .await);
        }
        let service = MetricsServiceServer::new(MetricsReceiver(proxy));
        service.max_decoding_message_size(SMALL_BYTES_MAX).call(request).await
    }
}

/// Reads past an oversized HTTP/2 body. Clients such as curl drop the answer if the stream is reset while they send.
async fn discard(mut body: RequestBody) {
    use hyper::body::Body as _;
    const TIME_MAX: Duration = Duration::from_secs(10);
    let reading = async {
        while let Some(Ok(_)) =
            std::future::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx)).await
        {}
    };
    let _ = tokio::time::timeout(TIME_MAX, reading).await;
}

fn is_grpc(request: &Request<RequestBody>) -> bool {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// The services that tell what is served here: the one in use, and its predecessor.
fn reflection() -> [Reflection; 2] {
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(protocol::grpc::DESCRIPTORS)
    };
    let known = "the descriptors are those we are compiled from";
    [
        BoxCloneSyncService::new(builder().build_v1().expect(known)),
        BoxCloneSyncService::new(builder().build_v1alpha().expect(known)),
    ]
}
