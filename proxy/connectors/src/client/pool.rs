//! Connection pools. Direct requests use the client that `reqwest` is built on, because `reqwest` would copy the
//! headers and parse the URL again for each request.

use std::error::Error;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Uri;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::{BoxError, Service, ServiceExt as _};

use super::resolver::Resolver;
use super::{IDLE_TIMEOUT, PING_INTERVAL, PoolKey, Response, root_cause};

/// The time of silence before and between the TCP keepalive probes of a connection, and their number.
const KEEPALIVE: (Duration, u32) = (Duration::from_secs(15), 3);
/// The number of times that a request is sent again after an HTTP/2 server has declined to process it.
const RESENDS_MAX: u32 = 2;

/// The connections of all requests with the same [`PoolKey`].
#[derive(Debug, Clone)]
pub(super) enum Pool {
    Direct(Arc<legacy::Client<Connector, Full<Bytes>>>),
    /// Connections to an outgoing proxy.
    Proxied(reqwest::Client),
}

/// The reason why a request has no response.
pub(super) struct SendError {
    /// Whether no connection could be opened.
    pub(super) is_connect: bool,
    pub(super) cause: BoxError,
}

impl Pool {
    pub(super) fn direct(key: &PoolKey, resolver: Resolver, tls: ClientConfig) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(resolver);
        let timeout = key.connect_timeout();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(timeout));
        tcp.set_keepalive(Some(KEEPALIVE.0));
        tcp.set_keepalive_interval(Some(KEEPALIVE.0));
        tcp.set_keepalive_retries(Some(KEEPALIVE.1));
        let client = legacy::Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(key.idle_max())
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_INTERVAL)
            .build(Connector { inner: Arc::new((tcp, tls).into()), timeout });
        Self::Direct(Arc::new(client))
    }

    pub(super) async fn send(&self, request: http::Request<Bytes>) -> Result<Response, SendError> {
        match self {
            Self::Direct(client) => send_directly(client, request)
                .await
                .map_err(|error| SendError { is_connect: error.is_connect(), cause: error.into() }),
            Self::Proxied(client) => {
                let failed = |error: reqwest::Error| SendError {
                    is_connect: error.is_connect(),
                    // The query of the URL may contain secrets.
                    cause: error.without_url().into(),
                };
                let response = client.execute(request.try_into().map_err(failed)?);
                Ok(response.await.map_err(failed)?.into())
            }
        }
    }
}

async fn send_directly(
    client: &legacy::Client<Connector, Full<Bytes>>,
    mut request: http::Request<Bytes>,
) -> Result<Response, legacy::Error> {
    // Without TLS the protocol is always HTTP/1.1, and a copy of the request would be wasted.
    let mut resends = if request.uri().scheme_str() == Some("https") { RESENDS_MAX } else { 0 };
    loop {
        let copy = (resends > 0).then(|| request.clone());
        match (client.request(request.map(Full::new)).await, copy) {
            (Err(error), Some(copy)) if is_unprocessed(&error) => request = copy,
            (response, _) => return Ok(response?.map(reqwest::Body::wrap)),
        }
        resends -= 1;
    }
}

/// Whether an HTTP/2 server guarantees that it has not processed the request (RFC 9113, section 8.7).
fn is_unprocessed(error: &(dyn Error + 'static)) -> bool {
    let Some(error) = root_cause(error).downcast_ref::<h2::Error>() else { return false };
    let safe = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(safe)
}

/// Opens connections. The client clones it twice for each request.
#[derive(Clone)]
pub(super) struct Connector {
    inner: Arc<HttpsConnector<HttpConnector<Resolver>>>,
    /// This limit includes the TLS handshake, which the client finishes even if no request waits for it anymore.
    timeout: Duration,
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let connecting = tokio::time::timeout(self.timeout, (*self.inner).clone().oneshot(server));
        Box::pin(async { connecting.await.map_err(|_| "operation timed out")? })
    }
}
