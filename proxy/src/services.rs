//! Routes the requests of an HTTP/2 connection that the gateway does not serve: to the other gRPC services, or to the
//! HTTP API.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Request, Response};
use proxy_gateway::config::Collector;
use proxy_gateway::connection::{OtherServices, SMALL_BYTES_MAX, is_grpc};
use proxy_gateway::grpc::access;
use proxy_gateway::grpc::context::Connection;
use proxy_gateway::http2::stream::RequestBody;
use proxy_gateway::reading::Counted;
use remoting::http as web;
use tonic::body::Body;
use tower::Service;
use tower::util::BoxCloneSyncService;

use crate::admin::Admin;
use crate::client_metrics::opencensus;
use crate::client_metrics::otlp::{self, MetricsReceiver, MetricsServiceServer};
use crate::health::{self, Readiness};
use crate::http::{ClientRoutes, check_host};
use crate::proxy::Proxy;
use crate::service::admin_server::AdminServer;

type Reflection = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// Made on first use, which is rare.
static REFLECTION: OnceLock<[Reflection; 2]> = OnceLock::new();

/// The services of one connection.
pub(crate) struct Services {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) connection: Arc<Connection>,
    /// The address that the port listens on.
    pub(crate) listener: IpAddr,
    pub(crate) routes: ClientRoutes,
}

impl OtherServices for Services {
    fn refuse_origin(&self, head: &Parts) -> Option<Response<Body>> {
        let authority = head.uri.authority().map(http::uri::Authority::as_str);
        let refused = check_host(&self.proxy, self.listener, &head.headers, authority).err()?;
        Some(web::Reply::from(refused).into_response().map(Body::new))
    }

    fn answer(&self, request: Request<RequestBody>) -> BoxFuture<'_, Response<Body>> {
        Box::pin(async move {
            let Ok(response) = self.route(request).await;
            response
        })
    }
}

impl Services {
    async fn route(&self, mut request: Request<RequestBody>) -> Result<Response<Body>, Infallible> {
        let Self { proxy, connection, .. } = self;
        let gateway = &proxy.gateway;
        let path = request.uri().path();
        if path.starts_with("/apache.rocketmq.v2.Admin/") {
            let source = connection.remote.ip();
            if let Err(failure) = access::may_administer(gateway, request.headers(), source).await {
                return Ok(tonic::Status::permission_denied(failure.to_string()).into_http());
            }
            request.extensions_mut().insert(connection.clone());
            let request = request.map(|body| Counted::new(body, false));
            let change_log_level = proxy.config.change_log_level;
            AdminServer::new(Admin { gateway: gateway.clone(), change_log_level })
                .call(request)
                .await
        } else if [otlp::PATH, opencensus::PATH].contains(&path)
            && gateway.config.collector == Collector::Proxy
        {
            self.export_metrics(request).await
        } else if path.starts_with(health::PATH) {
            let readiness =
                Readiness { health: proxy.health.clone(), shutdown: gateway.ending.clone() };
            readiness.into_server().call(request.map(Body::new)).await
        } else if path.starts_with("/grpc.reflection.") {
            let old = path.starts_with("/grpc.reflection.v1alpha.");
            let mut reflection = REFLECTION.get_or_init(reflection)[usize::from(old)].clone();
            reflection.call(request.map(Body::new)).await
        } else if is_grpc(&request) {
            Ok(tonic::Status::unimplemented("unknown gRPC service").into_http())
        } else {
            let (mut head, mut body) = request.into_parts();
            head.extensions.insert(body.streams.clone());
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
        if let Err(failure) = access::authenticate(&self.proxy.gateway, request.headers()).await {
            return Ok(tonic::Status::unauthenticated(failure.to_string()).into_http());
        }
        let is_opencensus = request.uri().path() == opencensus::PATH;
        let proxy = self.proxy.clone();
        let request = request.map(|body| Counted::new(body, is_opencensus));
        if is_opencensus {
            let service = tower::service_fn(move |request| {
                std::future::ready(Ok(opencensus::export(proxy.clone(), request)))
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
    /// Limit (Connections): Time for which an oversized HTTP/2 body is discarded.
    const TIME_MAX: Duration = Duration::from_secs(10);
    let reading = async {
        while let Some(Ok(_)) =
            std::future::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx)).await
        {}
    };
    let _ = tokio::time::timeout(TIME_MAX, reading).await;
}

/// The services that tell what is served here: the one in use, and its predecessor.
fn reflection() -> [Reflection; 2] {
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(protocol::grpc::DESCRIPTORS)
            .register_encoded_file_descriptor_set(health::DESCRIPTORS)
    };
    let known = "the descriptors are those we are compiled from";
    [
        BoxCloneSyncService::new(builder().build_v1().expect(known)),
        BoxCloneSyncService::new(builder().build_v1alpha().expect(known)),
    ]
}
