//! Accepts connections, and detects from their first bytes TLS or plaintext, and gRPC, remoting, Kafka or HTTP.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::grpc::Endpoints;
use proxy_gateway::connection::Channel;
use proxy_gateway::grpc::access;
use proxy_gateway::grpc::context::Connection;
use proxy_gateway::relay::{self, RemotingService};
use remoting::detect::{self, Protocol, Refused};
use remoting::http as web;
use remoting::process::Shutdown;
use remoting::reject::reject;
use remoting::server;
use remoting::socket::{self, Watched};
use remoting::tls::Acceptor;
use remoting::workers::Workers;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use crate::http::ClientRoutes;
use crate::proxy::Proxy;
use crate::services::Services;

/// A listening socket and what it says of itself.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    pub(crate) address: SocketAddr,
    advertise: Option<Endpoints>,
    kafka: Option<Kafka>,
}

/// The server of the Kafka protocol, and the name of a listener in it.
type Kafka = (Arc<kafka::Server>, Arc<str>);

/// The state that all connections of a listener share.
#[derive(Clone)]
struct Port {
    proxy: Arc<Proxy>,
    address: IpAddr,
    routes: ClientRoutes,
    kafka: Option<Kafka>,
}

impl Listener {
    /// Listens on `address`; the error names it.
    pub(crate) fn bind(address: SocketAddr, advertise: Option<Endpoints>) -> std::io::Result<Self> {
        let socket = TcpListener::from_std(remoting::server::listen(address)?)?;
        let address = socket.local_addr()?;
        Ok(Self { socket, address, advertise, kafka: None })
    }

    pub(crate) fn with_kafka(self, server: Option<Arc<kafka::Server>>, name: String) -> Self {
        Self { kafka: server.map(|it| (it, name.into())), ..self }
    }

    /// Serves until `shutdown`, then lets what is in flight end.
    pub(crate) async fn serve(
        self,
        workers: Arc<Workers>,
        proxy: Arc<Proxy>,
        remoting_service: Arc<RemotingService>,
        acceptor: Arc<Acceptor>,
        routes: ClientRoutes,
        shutdown: Shutdown,
    ) {
        let address = self.address.ip();
        let port = Port { proxy: proxy.clone(), address, routes, kafka: self.kafka };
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
            if proxy.gateway.stats.connections.load(Ordering::Relaxed)
                >= *server::CONNECTIONS_MAX as u64
            {
                reject(stream, remote, *server::CONNECTIONS_MAX, acceptor.clone());
                continue;
            }
            let Ok(local) = stream.local_addr() else { continue };
            let Ok(stream) = stream.into_std() else { continue };
            let advertise = self.advertise.clone();
            let connection = Connection::new(remote, local, advertise);
            let port = port.clone();
            let remoting_service = remoting_service.clone();
            let acceptor = acceptor.clone();
            let shutdown = shutdown.child_token();
            let open = Open::one_more(&proxy);
            workers.spawn(&tasks, async move {
                let serving =
                    serve_one(stream, connection, &acceptor, port, &remoting_service, shutdown);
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
        proxy.gateway.stats.connections.fetch_add(1, Ordering::Relaxed);
        Self(proxy.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.gateway.stats.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn serve_one(
    stream: std::net::TcpStream,
    mut connection: Connection,
    acceptor: &Acceptor,
    mut port: Port,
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
        connection = Connection::new(client, asked, connection.advertise);
    }
    port.routes.is_encrypted = matches!(opened.stream, detect::Stream::Tls(_));
    if opened.protocol == Protocol::Remoting {
        Box::pin(serve_frames(opened, connection, port, remoting_service, shutdown)).await;
        return Ok(());
    }
    let drain_max = port.proxy.gateway.config.drain_max;
    if opened.protocol == Protocol::Http1 {
        let between = (connection.remote, connection.local);
        let routes = port.routes.router();
        let stream = Watched::new(opened.into_io(), |io| io.stream.tcp());
        let serving = web::serve_connection(stream, between, routes, shutdown, drain_max);
        Box::pin(serving).await;
        return Ok(());
    }
    let Port { proxy, address, routes, .. } = port;
    let connection = Arc::new(connection);
    let channel = Arc::new(Channel {
        gateway: proxy.gateway.clone(),
        connection: connection.clone(),
        certified: opened.certified.clone(),
    });
    let others = Services { proxy, connection, listener: address, routes };
    let serving = proxy_gateway::connection::serve(opened, channel, Box::new(others), shutdown);
    serving.await.map_err(|error| error.to_string())
}

/// Serves the remoting protocol or Kafka's. The frames of both begin with their length.
async fn serve_frames(
    mut opened: detect::Opened,
    Connection { remote, local, .. }: Connection,
    Port { kafka, proxy, .. }: Port,
    remoting: &Arc<RemotingService>,
    shutdown: Shutdown,
) {
    let recognizing = remoting::kafka::recognize(&mut opened.stream, &mut opened.head);
    let Some(is_kafka) = shutdown.run_until_cancelled(recognizing).await else { return };
    let Some((server, listener)) = kafka.filter(|_| is_kafka) else {
        return relay::serve(opened, remote, local, remoting, shutdown).await;
    };
    let mut peer = kafka::Peer { remote, local, listener: listener.to_string(), credentials: None };
    if let Some(user) = &opened.certified {
        peer.credentials = access::credentials_of(&proxy.gateway.backend, user).await;
    }
    let stream = Watched::new(opened.into_io(), |io| io.stream.tcp());
    kafka::serve(server, stream, peer, shutdown).await;
}
