//! Serves HTTP/1.1, either on a dedicated port with its own thread, or on a connection that another
//! listener has accepted.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use ::http::header::{ALLOW, CONNECTION, HOST, HeaderValue};
use ::http::{Request as Incoming, Response};
use arc_swap::ArcSwap;
use bytes::Bytes;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, error, warn};

use super::request_body::{self, RequestBody};
use super::{Body, Found, Health, Refused, Reply, Request, Router, StatusCode, pairs};
use crate::oversized;
use crate::process::{DropGuard, Shutdown};
use crate::socket::{self, Watched};
use crate::unread::Unread;

/// The limit on concurrent connections of the dedicated port. Further connections are closed at once.
const CONNECTIONS_MAX: usize = 1000;
/// A connection is closed if it does not send a complete request head within this time.
const HEAD_TIME_MAX: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The HTTP port for operators: probes, metrics and tools.
///
/// Probes are answered on a dedicated thread. Other routes run on the runtime that added them.
/// The server stops only when this value is dropped, so that it can answer probes until the roles have stopped.
#[derive(Debug)]
pub struct HttpServer {
    pub address: SocketAddr,
    router: Arc<ArcSwap<Router>>,
    _stop: DropGuard,
}

impl HttpServer {
    /// Listens on `address` and starts answering probes. A bind error includes the address.
    pub fn start(address: SocketAddr, health: &Arc<Health>) -> io::Result<Self> {
        let socket = crate::server::listen(address)?;
        let address = socket.local_addr()?;
        let router = Arc::new(ArcSwap::from_pointee(health.routes()));
        let stop = Shutdown::new();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let serving = accept(socket, router.clone(), stop.clone());
        thread::Builder::new().name("http".to_owned()).spawn(move || {
            if let Err(error) = runtime.block_on(serving) {
                error!(%error, "the server for probes and metrics has stopped");
            }
        })?;
        Ok(Self { address, router, _stop: stop.drop_guard() })
    }

    /// Adds `routes`, whose handlers run on the current runtime.
    pub fn add(&self, routes: &Router) {
        let routes = routes.clone().on(&Handle::current());
        self.router.rcu(|known| known.as_ref().clone().merge(&routes));
    }
}

async fn accept(
    socket: std::net::TcpListener,
    router: Arc<ArcSwap<Router>>,
    stop: Shutdown,
) -> io::Result<()> {
    let socket = TcpListener::from_std(socket)?;
    let open = Arc::new(());
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            accepted = socket.accept() => accepted,
        };
        match accepted {
            Ok((_, peer)) if Arc::strong_count(&open) > CONNECTIONS_MAX => {
                warn!(%peer, limit = CONNECTIONS_MAX, "too many HTTP connections, closing a new one");
            }
            Ok((stream, peer)) => {
                let Ok(local) = stream.local_addr() else { continue };
                socket::prepare(&stream);
                let stream = Watched::new(stream, |stream| stream);
                let router = router.clone();
                let stop = stop.clone();
                let open = open.clone();
                tokio::spawn(async move {
                    serve(stream, (peer, local), || router.load_full(), stop, Duration::ZERO).await;
                    drop(open);
                });
            }
            Err(error) => {
                // The usual cause is a lack of file descriptors, so wait for other connections to close.
                warn!(%error, "cannot accept");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Serves a connection until it ends. After `shutdown`, a request in flight has at most `drain_max` to finish.
/// `between` holds the peer's address and the local address.
pub async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    between: (SocketAddr, SocketAddr),
    router: &Arc<Router>,
    shutdown: Shutdown,
    drain_max: Duration,
) {
    serve(stream, between, || router.clone(), shutdown, drain_max).await;
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (peer, local): (SocketAddr, SocketAddr),
    router: impl Fn() -> Arc<Router>,
    shutdown: Shutdown,
    drain_max: Duration,
) {
    let unread = Unread::new(peer);
    let answer = hyper::service::service_fn(|request| {
        let router = router();
        let unread = unread.clone();
        async move {
            let mut response = router.answer(peer, local, request).await;
            if response.status() == StatusCode::PAYLOAD_TOO_LARGE {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| body.counted(unread)))
        }
    });
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME_MAX)
        // Otherwise `hyper` may copy a body into its own buffer, where it would not count as unread.
        .writev(true)
        .max_buf_size(HEAD_BYTES_MAX);
    let ended = {
        let mut serving = pin!(builder.serve_connection(TokioIo::new(&mut stream), answer));
        tokio::select! {
            ended = serving.as_mut() => ended,
            () = unread.evicted() => return,
            () = shutdown.cancelled() => {
                serving.as_mut().graceful_shutdown();
                tokio::time::timeout(drain_max, serving).await.unwrap_or(Ok(()))
            }
        }
    };
    if let Err(error) = ended {
        debug!(%peer, %error, "HTTP connection lost");
        if !error.is_parse() {
            return;
        }
    }
    // Most clients read the response only after they have sent the whole request, even if it was refused early.
    let closing = async {
        if let Ok(Ok(())) = tokio::time::timeout(HEAD_TIME_MAX, stream.shutdown()).await {
            oversized::discard(&mut stream, u64::MAX).await;
        }
    };
    shutdown.run_until_cancelled(closing).await;
}

impl Router {
    /// Assigns `runtime` to the routes that have none.
    fn on(mut self, runtime: &Handle) -> Self {
        for route in &mut self.routes {
            route.runtime.get_or_insert_with(|| runtime.clone());
        }
        self
    }

    /// Answers a request of any HTTP version.
    pub async fn answer<B>(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        request: Incoming<B>,
    ) -> Response<Body>
    where
        B: hyper::body::Body<Data = Bytes>,
        B::Error: std::fmt::Display,
    {
        Reply::from(self.reply(peer, local, request).await).into_response()
    }

    async fn reply<B>(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        request: Incoming<B>,
    ) -> Result<Reply, Refused>
    where
        B: hyper::body::Body<Data = Bytes>,
        B::Error: std::fmt::Display,
    {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path();
        let (route, params) = match self.find(&head.method, path) {
            Found::Route(route, params) => (route, params),
            Found::OtherMethods(methods) => {
                let why = format!("{path} allows only {methods}, not {}", head.method);
                let mut refused = Reply::error(StatusCode::METHOD_NOT_ALLOWED, why);
                refused.headers.extend(HeaderValue::from_str(&methods).ok().map(|it| (ALLOW, it)));
                return Ok(refused);
            }
            Found::Nothing => {
                return Err(Refused::new(StatusCode::NOT_FOUND, format!("unknown path {path}")));
            }
        };
        let streams = head.extensions.remove();
        let RequestBody { bytes: body, reservation: _reservation } =
            request_body::read(body, route.body_bytes_max, streams).await?;
        // HTTP/2 has the host in the URI, so append it as a `Host` header.
        // Signatures cover the first `Host` value, and the host check covers all of them.
        if let Some(authority) = head.uri.authority()
            && let Ok(host) = HeaderValue::from_str(authority.as_str())
            && head.headers.get(HOST) != Some(&host)
        {
            head.headers.append(HOST, host);
        }
        let request = Request {
            path: path.to_owned(),
            params,
            query: pairs(head.uri.query().unwrap_or_default()),
            method: head.method,
            headers: head.headers,
            peer,
            local,
            body,
        };
        let handler = route.handler.clone();
        let answering = async move { handler(request).await };
        let runtime = route.runtime.clone().unwrap_or_else(Handle::current);
        // A separate task confines a panic to this request. It is aborted if the client disconnects.
        AbortOnDropHandle::new(runtime.spawn(answering)).await.map_err(|defect| {
            error!(route = ?route, %defect, "an HTTP request panicked");
            Refused::new(StatusCode::INTERNAL_SERVER_ERROR, "internal error; see the server log")
        })
    }
}
