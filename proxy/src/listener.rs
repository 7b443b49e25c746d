//! Accepts connections, and detects from their first bytes TLS or plaintext, and gRPC, remoting, Kafka or HTTP.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use protocol::grpc::Endpoints;
use remoting::detect::{self, Protocol, Refused};
use remoting::handoff;
use remoting::http as web;
use remoting::process::Shutdown;
use remoting::reject::reject;
use remoting::server;
use remoting::socket::{self, Watched};
use remoting::tls::Acceptor;
use remoting::workers::Workers;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower::Service;
use tower::util::BoxCloneSyncService;
use tracing::{debug, warn};

use crate::admin::Admin;
use crate::authority::OneAuthority;
use crate::config::Collector;
use crate::gather::gather;
use crate::grpc::context::Connection;
use crate::grpc::export_metrics::{self, MetricsReceiver, MetricsServiceServer};
use crate::grpc::{Messaging, access, export_opencensus};
use crate::http::{ClientRoutes, check_host};
use crate::proxy::Proxy;
use crate::reading::{Counted, Reading};
use crate::relay::RemotingService;
use crate::service::admin_server::AdminServer;
use crate::service::messaging_service_server::MessagingServiceServer;

type Reflection = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

const STREAMS_MAX: u32 = 4096;
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// Streams a client may have opened and reset before they were looked at.
const RESETS_MAX: usize = 1024;
/// A request that carries no message.
const SMALL_BYTES_MAX: usize = 1024 * 1024;
/// A connection that is silent for so long is asked whether it is still there.
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_MAX: Duration = Duration::from_secs(20);

/// A listening socket and what it says of itself.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    pub address: SocketAddr,
    advertise: Option<Endpoints>,
    kafka: Option<Kafka>,
}

/// The server of the Kafka protocol, and the name of a listener in it.
type Kafka = (Arc<kafka::Server>, Arc<str>);

impl Listener {
    /// Listens on `address`; the error names it.
    pub fn bind(address: SocketAddr, advertise: Option<Endpoints>) -> std::io::Result<Self> {
        let named = |error: std::io::Error| {
            std::io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
        };
        let socket = std::net::TcpListener::bind(address).map_err(named)?;
        socket.set_nonblocking(true)?;
        let socket = TcpListener::from_std(socket)?;
        let address = socket.local_addr()?;
        Ok(Self { socket, address, advertise, kafka: None })
    }

    pub(crate) fn with_kafka(self, server: Option<Arc<kafka::Server>>, name: String) -> Self {
        Self { kafka: server.map(|it| (it, name.into())), ..self }
    }

    /// Serves until `shutdown`, then lets what is in flight end.
    pub async fn serve(
        self,
        workers: Arc<Workers>,
        proxy: Arc<Proxy>,
        remoting_service: Arc<RemotingService>,
        acceptor: Arc<Acceptor>,
        routes: ClientRoutes,
        shutdown: Shutdown,
    ) {
        let service = Services::new(&proxy, self.address.ip(), routes, self.kafka);
        let tasks = TaskTracker::new();
        loop {
            let accepted = tokio::select! {
                () = shutdown.cancelled() => break,
                accepted = self.socket.accept() => accepted,
            };
            let (stream, remote) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of descriptors: others have to close before this can go on.
                    warn!(%error, "cannot accept");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            if proxy.stats.connections.load(Ordering::Relaxed) >= *server::CONNECTIONS_MAX as u64 {
                reject(stream, remote, *server::CONNECTIONS_MAX, acceptor.clone());
                continue;
            }
            let Ok(local) = stream.local_addr() else { continue };
            let Ok(stream) = stream.into_std() else { continue };
            let advertise = self.advertise.clone();
            let connection = Connection { remote, local, advertise };
            let service = service.clone();
            let (remoting_service, acceptor) = (remoting_service.clone(), acceptor.clone());
            let shutdown = shutdown.child_token();
            let open = Open::one_more(&proxy);
            workers.spawn(&tasks, async move {
                let serving =
                    serve_one(stream, connection, &acceptor, service, &remoting_service, shutdown);
                if let Err(error) = serving.await {
                    debug!(%remote, error, "connection lost");
                }
                drop(open);
            });
        }
        drop(self.socket);
        tasks.close();
        tasks.wait().await;
    }
}

/// Counts one connection, however it ends.
struct Open(Arc<Proxy>);

impl Open {
    fn one_more(proxy: &Arc<Proxy>) -> Self {
        proxy.stats.connections.fetch_add(1, Ordering::Relaxed);
        Self(proxy.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.stats.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn serve_one(
    stream: std::net::TcpStream,
    mut connection: Connection,
    acceptor: &Acceptor,
    mut service: Services,
    remoting_service: &Arc<RemotingService>,
    shutdown: Shutdown,
) -> Result<(), String> {
    let remote = connection.remote;
    let _counted = match acceptor.admission.admit(remote.ip()) {
        Ok(counted) => counted,
        Err(error) => {
            warn!(%remote, %error, "closing a connection");
            return Ok(());
        }
    };
    // Known to the runtime of its worker from here on.
    let stream = TcpStream::from_std(stream).map_err(|error| error.to_string())?;
    socket::prepare(&stream);
    let opened = tokio::select! {
        opened = detect::open(stream, acceptor) => opened,
        () = shutdown.cancelled() => return Ok(()),
    };
    let opened = match opened {
        Ok(opened) => opened,
        // Probes of load balancers end so.
        Err(Refused::Ended | Refused::Silent) => return Ok(()),
        Err(Refused::Io(error)) if error.kind() != ErrorKind::InvalidData => {
            return Err(error.to_string());
        }
        Err(error) => {
            warn!(%remote, %error, "closing a connection");
            return Ok(());
        }
    };
    // Behind a load balancer the client is whom that one names.
    if let Some((client, asked)) = opened.origin.as_ref().and_then(|origin| origin.addresses) {
        connection.remote = client;
        connection.local = asked;
        service.routes.is_forwarded = true;
    }
    service.routes.is_encrypted = matches!(opened.stream, detect::Stream::Tls(_));
    if opened.protocol == Protocol::Remoting {
        Box::pin(serve_frames(opened, connection, service, remoting_service, shutdown)).await;
        return Ok(());
    }
    let drain_max = remoting_service.proxy.config.drain_max;
    if opened.protocol == Protocol::Http1 {
        let (between, routes) = ((connection.remote, connection.local), service.routes.router());
        let stream = Watched::new(opened.into_io(), |io| io.stream.tcp());
        let serving = web::serve_connection(stream, between, routes, shutdown, drain_max);
        Box::pin(serving).await;
        return Ok(());
    }
    let service = Services { certified: opened.certified.clone(), ..service };
    let stream = Watched::new(opened.into_io(), |io| io.stream.tcp());
    serve_http(stream, Arc::new(connection), service, shutdown, drain_max).await
}

/// Serves the remoting protocol or Kafka's. The frames of both begin with their length.
async fn serve_frames(
    mut opened: detect::Opened,
    Connection { remote, local, .. }: Connection,
    Services { kafka, proxy, reading, .. }: Services,
    remoting: &Arc<RemotingService>,
    shutdown: Shutdown,
) {
    let recognizing = kafka::recognize(&mut opened.stream, &mut opened.head);
    let Some(is_kafka) = shutdown.run_until_cancelled(recognizing).await else { return };
    let Some((server, listener)) = kafka.filter(|_| is_kafka) else {
        let (detect::Opened { stream, head, certified, .. }, between) = (opened, (remote, local));
        Box::pin(server::serve_stream(stream, head, between, certified, remoting, shutdown)).await;
        return;
    };
    let mut peer = kafka::Peer { remote, local, listener: listener.to_string(), credentials: None };
    if let Some(user) = &opened.certified {
        peer.credentials = access::credentials_of(&proxy, user).await;
    }
    let (stream, share) = (Watched::new(opened.into_io(), |io| io.stream.tcp()), reading.share());
    let reserve = Box::new(move |bytes| share.set(bytes).is_ok());
    kafka::serve(server, stream, peer, reserve, shutdown).await;
}

async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    connection: Arc<Connection>,
    service: Services,
    shutdown: Shutdown,
    drain_max: Duration,
) -> Result<(), String> {
    let tasks = StreamTasks::default();
    let next_waits = tasks.next_waits.clone();
    let answer = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        next_waits.store(request.uri().path().ends_with("/ReceiveMessage"), Ordering::Relaxed);
        request.extensions_mut().insert(connection.clone());
        let mut service = service.clone();
        // In a box, which goes when the answer begins: most streams are polls that go on for long after that.
        Box::pin(async move { service.call(request).await })
    });
    let mut builder = http2::Builder::new(tasks);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_MAX);
    let (stream, turns) = gather(stream);
    let stream = TokioIo::new(OneAuthority::new(stream));
    let mut serving = std::pin::pin!(builder.serve_connection(stream, answer));
    let ended = tokio::select! {
        ended = turns.of(serving.as_mut()) => return ended.map_err(|error| error.to_string()),
        () = shutdown.cancelled() => {
            serving.as_mut().graceful_shutdown();
            tokio::time::timeout(drain_max, turns.of(serving)).await
        }
    };
    ended.unwrap_or(Ok(())).map_err(|error| error.to_string())
}

/// Starts the task of each HTTP/2 stream. One that waits for messages may be run by the worker that stores them.
#[derive(Clone, Default)]
struct StreamTasks {
    /// Of the request that came last: `hyper` starts its task next, and does not say which request that is for.
    next_waits: Arc<AtomicBool>,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamTasks {
    fn execute(&self, stream: F) {
        if self.next_waits.load(Ordering::Relaxed) {
            handoff::spawn(Box::pin(stream));
        } else {
            tokio::spawn(stream);
        }
    }
}

/// What is served on a connection, by the beginning of the path.
#[derive(Clone)]
struct Services {
    /// For requests that may be large: messages, and what clients tell of themselves.
    large: MessagingServiceServer<Messaging>,
    messaging: MessagingServiceServer<Messaging>,
    admin: AdminServer<Admin>,
    proxy: Arc<Proxy>,
    reading: Arc<Reading>,
    /// Made when first asked for, which is seldom.
    reflection: Arc<OnceLock<[Reflection; 2]>>,
    /// The address that the port listens on.
    listener: IpAddr,
    /// Whatever is not gRPC.
    routes: ClientRoutes,
    kafka: Option<Kafka>,
    /// The user whom the certificate of the connection names.
    certified: Option<Arc<str>>,
}

impl Services {
    fn new(
        proxy: &Arc<Proxy>,
        listener: IpAddr,
        routes: ClientRoutes,
        kafka: Option<Kafka>,
    ) -> Self {
        let limit = proxy.config.request_bytes_max;
        let messaging = |limit| {
            MessagingServiceServer::new(Messaging(proxy.clone()))
                .max_decoding_message_size(limit)
                .max_encoding_message_size(usize::MAX)
        };
        Self {
            large: messaging(limit),
            messaging: messaging(limit.min(SMALL_BYTES_MAX)),
            admin: AdminServer::new(Admin(proxy.clone())),
            proxy: proxy.clone(),
            reading: Reading::new(limit),
            reflection: Arc::default(),
            listener,
            routes,
            kafka,
            certified: None,
        }
    }

    async fn call(&mut self, mut request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        // gRPC clients use any authority. A browser adds `Origin` to every POST.
        if request.headers().contains_key(http::header::ORIGIN) {
            let authority = request.uri().authority().map(http::uri::Authority::as_str);
            let checked = check_host(&self.proxy, self.listener, request.headers(), authority);
            if let Err(refused) = checked {
                return Ok(web::Reply::from(refused).into_response().map(Body::new));
            }
        }
        if let Some(user) = self.certified.as_ref().filter(|_| is_grpc(&request)) {
            Box::pin(access::sign_for(&self.proxy, user, request.headers_mut())).await;
        }
        let path = request.uri().path();
        if let Some(rpc) = path.strip_prefix("/apache.rocketmq.v2.MessagingService/") {
            let large = matches!(rpc, "SendMessage" | "Telemetry");
            let service = if large { &mut self.large } else { &mut self.messaging };
            // Held until the request has been served.
            let share = self.reading.share();
            let streams = rpc == "Telemetry";
            service.call(request.map(|body| Counted::new(body, share.clone(), streams))).await
        } else if path.starts_with("/apache.rocketmq.v2.Admin/") {
            let metadata = MetadataMap::from_headers(request.headers().clone());
            let connection = request.extensions().get::<Arc<Connection>>();
            let source = connection.expect("each request knows its connection").remote.ip();
            if let Err(failure) = access::may_administer(&self.proxy, &metadata, source).await {
                let refused = tonic::Status::permission_denied(failure.to_string());
                return Ok(refused.into_http());
            }
            let share = self.reading.share();
            self.admin.call(request.map(|body| Counted::new(body, share.clone(), false))).await
        } else if [export_metrics::PATH, export_opencensus::PATH].contains(&path)
            && self.proxy.config.metrics.clients == Collector::Proxy
        {
            Box::pin(self.export_metrics(request)).await
        } else if path.starts_with("/grpc.reflection.") {
            let old = path.starts_with("/grpc.reflection.v1alpha.");
            let mut reflection = self.reflection.get_or_init(reflection)[usize::from(old)].clone();
            reflection.call(request.map(Body::new)).await
        } else if is_grpc(&request) {
            Ok(tonic::Status::unimplemented("unknown gRPC service").into_http())
        } else {
            let connection = request.extensions().get::<Arc<Connection>>();
            let connection = connection.expect("each request knows its connection");
            let (peer, local) = (connection.remote, connection.local);
            let (head, mut body) = request.into_parts();
            let request = Request::from_parts(head, &mut body);
            let response = self.routes.router().answer(peer, local, request).await;
            if response.status() == http::StatusCode::PAYLOAD_TOO_LARGE {
                Box::pin(discard(body)).await;
            }
            Ok(response.map(Body::new))
        }
    }

    async fn export_metrics(
        &mut self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let metadata = MetadataMap::from_headers(request.headers().clone());
        if let Err(failure) = access::authenticate(&self.proxy, &metadata).await {
            return Ok(tonic::Status::unauthenticated(failure.to_string()).into_http());
        }
        let is_opencensus = request.uri().path() == export_opencensus::PATH;
        let (proxy, share) = (self.proxy.clone(), self.reading.share());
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
async fn discard(mut body: Incoming) {
    use hyper::body::Body as _;
    const TIME_MAX: Duration = Duration::from_secs(10);
    let reading = async {
        while let Some(Ok(_)) =
            std::future::poll_fn(|cx| std::pin::Pin::new(&mut body).poll_frame(cx)).await
        {}
    };
    let _ = tokio::time::timeout(TIME_MAX, reading).await;
}

fn is_grpc(request: &Request<Incoming>) -> bool {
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
