//! The TCP server, which accepts connections and runs each as a task on a worker, and outgoing
//! connections.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use protocol::proxy_header;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::warn;

use crate::budget::Purpose;
use crate::connection::{self, Session};
use crate::detect::{self, Opened, Prefixed, Protocol, Refused, Stream};
use crate::handoff;
use crate::kafka;
use crate::peer::{Input, Peer};
use crate::process::Shutdown;
use crate::reject::reject;
use crate::socket::{self, Watched};
use crate::tls::{Acceptor, Connector};
use crate::unread::Unread;
use crate::workers::Workers;

/// The limit on concurrent connections of one listener. Further connections are rejected.
pub static CONNECTIONS_MAX: LazyLock<usize> =
    LazyLock::new(|| connections_max(machine::memory_bytes(), machine::descriptors_max()));

/// The number of connections that fit in a quarter of the memory, but at least 16,000.
/// The result is capped so that a quarter of the file descriptors remains for files.
fn connections_max(memory_bytes: u64, descriptors: usize) -> usize {
    const CONNECTION_BYTES: u64 = 64 * 1024;
    let fit = usize::try_from(memory_bytes / 4 / CONNECTION_BYTES).unwrap_or(usize::MAX);
    fit.max(16_000).min(descriptors - descriptors / 4)
}

/// A request handler that opens one session for each connection.
pub trait Service: Send + Sync + 'static {
    type Session: Session;
    /// The share of the memory budget for large requests.
    const REQUESTS: Purpose = Purpose::NameserverRequests;

    fn open(self: &Arc<Self>, peer: &Arc<Peer>) -> Self::Session;
}

/// A listening socket that successive servers share. A client that connects between two servers is
/// accepted by the second.
#[derive(Debug)]
pub struct HeldPort {
    socket: std::net::TcpListener,
    pub address: SocketAddr,
    handed_over: Arc<LeftOpen>,
    kafka: Option<Arc<dyn kafka::Service>>,
}

/// The connections that wait for the next server of a [`HeldPort`]. That server may already be
/// running.
#[derive(Debug, Default)]
struct LeftOpen {
    connections: Mutex<Vec<HandedOver>>,
    added: Notify,
}

impl LeftOpen {
    fn add(&self, connection: Option<HandedOver>) {
        if let Some(connection) = connection {
            self.connections.lock().push(connection);
            self.added.notify_waiters();
        }
    }
}

/// The two ends of a connection.
#[derive(Debug, Clone, Copy)]
struct Addresses {
    remote: SocketAddr,
    local: SocketAddr,
}

/// An open connection that one server of a [`HeldPort`] passes to the next.
#[derive(Debug)]
struct HandedOver {
    stream: Stream,
    unserved: Vec<u8>,
    addresses: Addresses,
    certified: Option<Arc<str>>,
    /// The runtime with which the socket is registered.
    runtime: Handle,
}

/// Returns a nonblocking socket that listens on `address`. An error includes the address.
pub fn listen(address: SocketAddr) -> std::io::Result<std::net::TcpListener> {
    /// The connections that may wait to be accepted. If there are more, a client tries again after
    /// a second.
    const BACKLOG: i32 = 1024;

    let named = |error: std::io::Error| {
        std::io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
    };

    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None).map_err(named)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into()).map_err(named)?;
    socket.listen(BACKLOG).map_err(named)?;
    Ok(socket.into())
}

impl HeldPort {
    /// Listens on `address`. A bind or listen error includes the address.
    pub fn take(address: SocketAddr) -> std::io::Result<Self> {
        let socket = listen(address)?;
        let address = socket.local_addr()?;
        Ok(Self { socket, address, handed_over: Arc::default(), kafka: None })
    }

    /// Passes the clients of Kafka's protocol to `kafka`.
    pub fn with_kafka(self, kafka: Option<Arc<dyn kafka::Service>>) -> Self {
        Self { kafka, ..self }
    }

    pub fn server(&self) -> std::io::Result<Server> {
        let listener = TcpListener::from_std(self.socket.try_clone()?)?;
        let handed_over = self.handed_over.clone();
        let kafka = self.kafka.clone();
        Ok(Server {
            listener,
            address: self.address,
            tls: Acceptor::disabled(),
            handed_over,
            kafka,
        })
    }
}

/// A listening socket.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    pub address: SocketAddr,
    tls: Arc<Acceptor>,
    handed_over: Arc<LeftOpen>,
    kafka: Option<Arc<dyn kafka::Service>>,
}

impl Server {
    /// Listens on `address`. A bind or listen error includes the address.
    pub fn bind(address: SocketAddr) -> std::io::Result<Self> {
        HeldPort::take(address)?.server()
    }

    /// Sets the TLS mode, the certificates and the admission rules of this server.
    pub fn with_tls(self, tls: Arc<Acceptor>) -> Self {
        Self { tls, ..self }
    }

    /// Serves on the current runtime until `shutdown`, then waits for the connections to answer
    /// their requests in flight.
    pub async fn serve<S: Service>(self, service: Arc<S>, shutdown: Shutdown) {
        self.serve_on(&Workers::here(), service, shutdown).await;
    }

    /// Like [`Self::serve`], but runs the connections on `workers`.
    pub async fn serve_on<S: Service>(
        self,
        workers: &Workers,
        service: Arc<S>,
        shutdown: Shutdown,
    ) {
        let tasks = TaskTracker::new();
        loop {
            let added = self.handed_over.added.notified();
            self.take_over(&tasks, &service, &shutdown);

            let stream = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                () = added => continue,
                accepted = self.listener.accept() => accepted,
            };

            let of_kafka = self.kafka.as_ref().map_or(0, |kafka| kafka.connections());
            match stream {
                Ok((stream, remote)) if tasks.len() + of_kafka >= *CONNECTIONS_MAX => {
                    reject(stream, remote, *CONNECTIONS_MAX, self.tls.clone());
                }
                Ok((stream, remote)) => {
                    let Ok(stream) = stream.into_std() else { continue };
                    // Connections take the lock of their token, so a shared token would be
                    // contended.
                    let shutdown = shutdown.child_token();
                    let service = service.clone();
                    let tls = self.tls.clone();
                    let handed_over = self.handed_over.clone();
                    let kafka = self.kafka.clone();
                    let mut awaited = Some(tasks.token());

                    workers.spawn_untracked(async move {
                        // This registers the socket with the worker's runtime.
                        match TcpStream::from_std(stream) {
                            Ok(stream) => {
                                let services = Services { remoting: &service, kafka };
                                let awaited = &mut awaited;
                                let open =
                                    serve_one(stream, remote, services, &tls, awaited, shutdown)
                                        .await;
                                handed_over.add(open);
                            }
                            Err(error) => warn!(%remote, %error, "cannot serve a connection"),
                        }
                    });
                }
                Err(error) => {
                    // The usual cause is a lack of file descriptors, so wait for other connections
                    // to close.
                    warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }

        drop(self.listener);
        tasks.close();
        tasks.wait().await;
    }

    /// Serves the connections that the previous server has handed over.
    fn take_over<S: Service>(&self, tasks: &TaskTracker, service: &Arc<S>, shutdown: &Shutdown) {
        let all = std::mem::take(&mut *self.handed_over.connections.lock());
        for HandedOver { stream, unserved, addresses, certified, runtime } in all {
            let service = service.clone();
            let shutdown = shutdown.child_token();
            let handed_over = self.handed_over.clone();
            let tls = self.tls.clone();
            let serving = async move {
                // Count the connection again, but do not reject it: it was already admitted.
                let _counted = stream.tcp().peer_addr().map(|from| tls.admission.admit(from.ip()));
                let open =
                    run_session(stream, unserved, addresses, certified, &service, shutdown).await;
                handed_over.add(open);
            };
            handoff::spawn_on(&runtime, Box::pin(tasks.track_future(serving)));
        }
    }
}

/// The handlers of the protocols that a port serves.
struct Services<'a, S> {
    remoting: &'a Arc<S>,
    kafka: Option<Arc<dyn kafka::Service>>,
}

/// Admits an accepted connection, detects its protocol and serves it. Returns the connection if it
/// stays open for the next server. The server's end waits for `awaited`.
async fn serve_one<S: Service>(
    stream: TcpStream,
    remote: SocketAddr,
    services: Services<'_, S>,
    tls: &Acceptor,
    awaited: &mut Option<TaskTrackerToken>,
    shutdown: Shutdown,
) -> Option<HandedOver> {
    let counted = tls.admission.admit(remote.ip());
    let _counted =
        counted.inspect_err(|error| warn!(%remote, %error, "closing a connection")).ok()?;

    socket::prepare(&stream);
    let local = stream.local_addr().ok()?;

    let opened = tokio::select! {
        opened = detect::open(stream, tls) => opened,
        () = shutdown.cancelled() => return None,
    };
    let Opened { mut stream, mut head, protocol, origin, certified } = match opened {
        Ok(opened) => opened,
        Err(Refused::Ended | Refused::Silent) => return None,
        Err(error) => {
            warn!(%remote, %error, "closing a connection");
            return None;
        }
    };

    if protocol != Protocol::Remoting {
        warn!(%remote, "closing an HTTP connection: this port accepts only the remoting protocol");
        return None;
    }

    // With a PROXY header, the certificate identifies the proxy and not the client.
    let certified = certified.filter(|_| origin.is_none());
    // Use the client's address from the PROXY header. Otherwise all clients would have the load
    // balancer's address.
    let remote = origin.and_then(|origin| origin.addresses).map_or(remote, |(client, _)| client);

    if let Some(service) = services.kafka {
        let recognizing = kafka::recognize(&mut stream, &mut head);
        if shutdown.run_until_cancelled(recognizing).await == Some(true) {
            let stream = Prefixed { head, stream };
            let serving = service.serve(kafka::Client { stream, remote, local, certified });
            // A request that waits for another broker must not delay the next server.
            awaited.take();
            serving.await;
            return None;
        }
    }

    let addresses = Addresses { remote, local };
    run_session(stream, head, addresses, certified, services.remoting, shutdown).await
}

/// Serves a connection between `remote` and `local`. `head` holds the bytes that were already read
/// from it.
pub async fn serve_stream<S: Service>(
    stream: Stream,
    head: Vec<u8>,
    (remote, local): (SocketAddr, SocketAddr),
    certified: Option<Arc<str>>,
    service: &Arc<S>,
    shutdown: Shutdown,
) {
    run_session(stream, head, Addresses { remote, local }, certified, service, shutdown).await;
}

async fn run_session<S: Service>(
    stream: Stream,
    head: Vec<u8>,
    addresses: Addresses,
    certified: Option<Arc<str>>,
    service: &Arc<S>,
    shutdown: Shutdown,
) -> Option<HandedOver> {
    // Get the runtime now: after a handoff, the task may end on a worker that does not own its
    // socket.
    let runtime = Handle::current();

    let (mut peer, commands) = Peer::new(addresses.remote, addresses.local);
    peer.certified.clone_from(&certified);
    peer.unread = Unread::new(addresses.remote);
    peer.input = Input::Requests(S::REQUESTS).into();
    let peer = Arc::new(peer);
    let session = service.open(&peer);

    let (stream, unserved) = match stream {
        Stream::Plain(stream) => {
            let stream = Watched::new(stream, |stream| stream);
            let (watched, unserved) =
                connection::run(stream, head, session, peer, commands, shutdown).await?;
            (Stream::Plain(watched.stream), unserved)
        }
        Stream::Tls(stream) => {
            let stream = Watched::new(stream, |stream| &stream.get_ref().0.stream);
            let running = connection::run(stream, head, session, peer, commands, shutdown);
            let (watched, unserved) = Box::pin(running).await?;
            (Stream::Tls(watched.stream), unserved)
        }
    };

    Some(HandedOver { stream, unserved, addresses, certified, runtime })
}

/// Connects to `address` (`host:port`). `session` handles the requests that the server sends.
pub async fn connect(
    address: &str,
    tls: Option<&Connector>,
    session: impl Session,
    shutdown: Shutdown,
) -> std::io::Result<Arc<Peer>> {
    let (stream, found) = socket::dial(address).await?;
    speak(host_of(address), stream, found, tls, session, shutdown).await
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Like [`connect`], but first sends a PROXY protocol header with the address of `client`, signed with the cluster
/// credentials `members`.
pub async fn connect_for(
    client: SocketAddr,
    members: Option<&auth::Credentials>,
    address: &str,
    tls: Option<&Connector>,
    session: impl Session,
    shutdown: Shutdown,
) -> std::io::Result<Arc<Peer>> {
    let (mut stream, found) = socket::dial(address).await?;
    let secret = members.map(|members| &members.secret);
    let note = auth::origin::note(secret, client, crate::clock::now_ms());
    stream.write_all(&proxy_header::write_with(client, found, &[note])).await?;
    speak(host_of(address), stream, found, tls, session, shutdown).await
}

/// Serves an open connection to `address`. `host` is the name for the TLS handshake.
pub(crate) async fn speak(
    host: &str,
    stream: TcpStream,
    address: SocketAddr,
    tls: Option<&Connector>,
    session: impl Session,
    shutdown: Shutdown,
) -> std::io::Result<Arc<Peer>> {
    let (peer, commands) = Peer::new(address, stream.local_addr()?);
    let peer = Arc::new(peer);
    let task_peer = peer.clone();

    let task = if let Some(tls) = tls {
        let stream = Box::new(tls.connect(host, stream).await?);
        let stream = Watched::new(stream, |stream| stream.get_ref().0);
        let running = connection::run(stream, Vec::new(), session, task_peer, commands, shutdown);
        tokio::spawn(running.map(drop))
    } else {
        let stream = Watched::new(stream, |stream| stream);
        let running = connection::run(stream, Vec::new(), session, task_peer, commands, shutdown);
        tokio::spawn(running.map(drop))
    };

    peer.task.get_or_init(|| task.abort_handle());
    Ok(peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// macOS limits every backlog to 128.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_burst_of_clients_connects_before_any_is_accepted() {
        let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let timeout = Duration::from_secs(10);
        let connect = |_| std::net::TcpStream::connect_timeout(&address, timeout);
        assert_eq!((0..300).map(connect).take_while(Result::is_ok).count(), 300);
    }

    #[test]
    fn connections_have_room_in_memory_and_leave_descriptors_for_files() {
        let cases = [
            ((512 << 20, 1 << 20), 16_000),
            ((24 << 30, 1 << 20), 98_304),
            ((24 << 30, 1024), 768),
        ];
        for ((memory, descriptors), max) in cases {
            assert_eq!(connections_max(memory, descriptors), max, "{memory} {descriptors}");
        }
    }
}
