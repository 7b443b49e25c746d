//! A connection pool by address, with typed calls. It connects on first use, and again after a connection is lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use auth::Credentials;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use protocol::fields::Header;
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::{Request, RequestCode};

use crate::connection::Session;
use crate::names::Names;
use crate::outbox::{Outbox, ReplyTo};
use crate::peer::{CallError, Peer};
use crate::process::Shutdown;
use crate::relay::Relay;
pub use crate::server::host_of;
use crate::tls::Connector;
use crate::{server, socket};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The handler for requests that servers send over the pool's connections.
pub type Incoming = dyn Fn(Command<'_>, &mut Outbox) + Send + Sync;

/// Resolves an address (`host:port`) to the socket address to connect to, or rejects it.
pub type Finds = dyn Fn(String) -> BoxFuture<'static, Result<SocketAddr, String>> + Send + Sync;

/// A connection attempt. It runs in its own task, because the callers that wait for it may not be
/// polled for a long time.
type Attempt = Shared<BoxFuture<'static, Result<Arc<Peer>, CallError>>>;

/// Connections to other processes.
pub struct Pool {
    /// Expands a name with several addresses, for callers that have to reach each server behind it.
    pub names: Names,
    attempts: Mutex<BTreeMap<String, Attempt>>,
    incoming: Arc<Incoming>,
    tls: Option<Connector>,
    own: Option<Credentials>,
    finds: Option<Arc<Finds>>,
    relay: Option<Arc<Relay>>,
    shutdown: Shutdown,
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").field("addresses", &self.attempts.lock().keys()).finish()
    }
}

/// The error of a typed call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failed {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("refused with code {code}: {remark}")]
    Refused { code: i32, remark: String },
    #[error("cannot parse the response: {0}")]
    Unreadable(String),
}

impl Failed {
    /// Whether the server has refused the request with this code.
    pub fn has_code(&self, wanted: ReplyCode) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == wanted.to_wire())
    }
}

impl Pool {
    /// Creates a pool that refuses all requests from servers.
    pub fn new(shutdown: Shutdown) -> Self {
        Self::serving(shutdown, |request, out| {
            out.now.refuse(ReplyTo::new(&request), &Refusal::unsupported(request.code));
        })
    }

    /// Creates a pool that passes requests from servers to `incoming`.
    pub fn serving(
        shutdown: Shutdown,
        incoming: impl Fn(Command<'_>, &mut Outbox) + Send + Sync + 'static,
    ) -> Self {
        Self {
            names: Names::default(),
            attempts: Mutex::default(),
            incoming: Arc::new(incoming),
            tls: None,
            own: None,
            finds: None,
            relay: None,
            shutdown,
        }
    }

    /// Uses TLS for all connections, if a connector is given.
    pub fn with_tls(self, tls: Option<Connector>) -> Self {
        Self { tls, ..self }
    }

    /// Signs requests with these credentials, if any are given.
    pub fn signing_as(self, own: Option<Credentials>) -> Self {
        Self { own, ..self }
    }

    /// Connects only to the socket addresses that `finds` returns.
    /// Use this when addresses come from outside the cluster.
    pub fn with_finds(self, finds: Option<Arc<Finds>>) -> Self {
        Self { finds, ..self }
    }

    /// Opens all connections through a proxy, if a relay is given.
    pub fn with_relay(self, relay: Option<Arc<Relay>>) -> Self {
        Self { relay, ..self }
    }

    /// Signs `request`, sends it to `address` (`host:port`) and waits for the response.
    pub async fn call(
        &self,
        address: &str,
        request: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, CallError> {
        self.peer_within(address, timeout).await?.call(self.signed(request), timeout).await
    }

    /// Like [`Self::call`], but waits for as long as data keeps arriving; see [`Peer::download`].
    pub async fn download(
        &self,
        address: &str,
        request: Command<'static>,
        silence: Duration,
    ) -> Result<Command<'static>, CallError> {
        self.peer_within(address, silence).await?.download(self.signed(request), silence).await
    }

    /// Like [`Self::call`], but does not sign. A forwarded request keeps the signature of its original sender.
    pub async fn forward(
        &self,
        address: &str,
        request: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, CallError> {
        self.peer_within(address, timeout).await?.call(request, timeout).await
    }

    async fn peer_within(&self, address: &str, timeout: Duration) -> Result<Arc<Peer>, CallError> {
        let attempt = self.attempt(address);
        match attempt.peek() {
            Some(connected) => connected.clone(),
            // An unreachable host does not refuse the connection, so limit the wait.
            // The attempt continues for the next caller.
            None => Box::pin(tokio::time::timeout(timeout, attempt)).await.unwrap_or_else(|_| {
                let reason = format!("the connection attempt timed out after {timeout:?}");
                Err(CallError::Connect { address: address.to_owned(), reason })
            }),
        }
    }

    /// Signs `request` with the credentials of this pool, if it has any.
    pub fn signed(&self, mut request: Command<'static>) -> Command<'static> {
        if let Some(own) = &self.own {
            crate::acting::mark(&mut request);
            own.sign(&mut request);
        }
        request
    }

    /// Sends a typed request and parses the header of a successful reply.
    pub async fn ask<R: Request>(
        &self,
        address: &str,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        let command = Command::request(R::CODE.to_wire(), request).with_body(body);
        read_reply::<R>(self.call(address, command, timeout).await?)
    }

    /// Sends a request without header fields, and checks that the reply is successful.
    pub async fn ask_plain(
        &self,
        address: &str,
        code: RequestCode,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        let command = Command::request(code.to_wire(), &protocol::header::Empty {}).with_body(body);
        successful(self.call(address, command, timeout).await?)
    }

    /// Returns the connection to `address`, and connects if there is none.
    pub async fn peer(&self, address: &str) -> Result<Arc<Peer>, CallError> {
        self.attempt(address).await
    }

    fn attempt(&self, address: &str) -> Attempt {
        let mut attempts = self.attempts.lock();
        if let Some(attempt) = attempts.get(address).filter(|attempt| is_usable(attempt)) {
            return attempt.clone();
        }
        attempts.retain(|_, attempt| is_usable(attempt));
        let attempt = self.connect(address.to_owned());
        attempts.insert(address.to_owned(), attempt.clone());
        attempt
    }

    fn connect(&self, address: String) -> Attempt {
        let session = Answering(self.incoming.clone());
        let tls = self.tls.clone();
        let shutdown = self.shutdown.clone();
        let mut to = address.clone();
        let finds = self.finds.clone();
        let relay = self.relay.clone();
        // The TLS handshake uses the requested host name, not the address that `finds` returns.
        let name = self.names.name_of(&address).unwrap_or_else(|| address.clone());
        let connecting = tokio::spawn(async move {
            if let Some(relay) = relay {
                return Box::pin(relay.connect(&to, tls.as_ref(), session, shutdown)).await;
            }
            let connect = async {
                if let Some(finds) = finds {
                    to = finds(to).await?.to_string();
                }
                let (stream, found) = socket::dial(&to).await.map_err(|error| error.to_string())?;
                let host = host_of(&name);
                let connected =
                    server::speak(host, stream, found, tls.as_ref(), session, shutdown).await;
                connected.map_err(|error| error.to_string())
            };
            let late =
                |_| Err(format!("the connection attempt timed out after {CONNECT_TIMEOUT:?}"));
            tokio::time::timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(late)
        });
        async move {
            let ended = connecting.await.unwrap_or_else(|error| Err(error.to_string()));
            ended.map_err(|reason| CallError::Connect { address, reason })
        }
        .boxed()
        .shared()
    }
}

/// Whether an attempt is in progress or its connection is usable.
/// This polls the attempt, because it may have finished while no caller was waiting.
fn is_usable(attempt: &Attempt) -> bool {
    let ended = attempt.peek().cloned().or_else(|| attempt.clone().now_or_never());
    ended.is_none_or(|ended| ended.is_ok_and(|peer| peer.is_usable()))
}

/// Returns a successful reply, and converts any other reply to [`Failed::Refused`].
pub fn successful(reply: Command<'static>) -> Result<Command<'static>, Failed> {
    if reply.code == ReplyCode::Success.to_wire() {
        return Ok(reply);
    }
    let remark = reply.remark.unwrap_or_default().into_owned();
    Err(Failed::Refused { code: reply.code, remark })
}

/// Checks that a reply is successful, and parses its header as the reply to `R`.
pub fn read_reply<R: Request>(
    reply: Command<'static>,
) -> Result<(R::Reply, Command<'static>), Failed> {
    let reply = successful(reply)?;
    let header = R::Reply::read(&reply.fields);
    let header = header.map_err(|error| Failed::Unreadable(error.to_string()))?;
    Ok((header, reply))
}

#[derive(Clone)]
struct Answering(Arc<Incoming>);

impl Session for Answering {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        (self.0)(request, out);
    }
    fn flush(&mut self, _: &mut Outbox) {}
    fn closed(&mut self) {}
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_attempt_that_failed_unseen_is_not_the_last() {
        let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let pool = Pool::new(Shutdown::new());
        let name = address.to_string();
        assert!(pool.peer(&name).now_or_never().is_none(), "it is given up at once");
        let attempt = pool.attempts.lock()[&name].clone();
        while is_usable(&attempt) {
            tokio::task::yield_now().await;
        }
        let _listener = TcpListener::bind(address).await.unwrap();
        assert!(pool.peer(&name).await.is_ok());
    }

    #[tokio::test]
    async fn only_an_address_that_was_found_is_dialled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let finds = move |name: String| -> BoxFuture<'static, Result<SocketAddr, String>> {
            let found = if name == "broker:1" { Ok(address) } else { Err("not there".to_owned()) };
            Box::pin(async move { found })
        };
        let pool = Pool::new(Shutdown::new()).with_finds(Some(Arc::new(finds)));
        assert!(pool.peer("broker:1").await.is_ok());
        let refused = pool.peer(&address.to_string()).await.unwrap_err().to_string();
        assert!(refused.contains("not there"), "{refused}");
    }

    #[tokio::test]
    async fn a_server_that_accepts_data_and_never_answers_is_dialled_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let pool = Pool::new(Shutdown::new());
        let begun = crate::clock::instant();
        let first = pool.peer(&address).await.unwrap();
        while pool.peer(&address).await.unwrap().id == first.id {
            assert!(begun.elapsed() < Duration::from_secs(60), "the connection is still used");
            let code = RequestCode::GetBrokerClusterInfo;
            let timeout = Duration::from_millis(100);
            pool.ask_plain(&address, code, Vec::new(), timeout).await.unwrap_err();
        }
        assert!(first.is_closed() && begun.elapsed() >= socket::SILENCE_MAX);
    }

    #[tokio::test]
    async fn a_download_times_out_only_when_its_bytes_stop_arriving() {
        use tokio::io::AsyncWriteExt as _;

        const SILENCE: Duration = Duration::from_secs(1);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let pool = Pool::new(Shutdown::new());
        let request = Command::request(1, &protocol::header::Empty {});
        let begun = crate::clock::instant();

        // The server sends the beginning of a long frame, byte by byte.
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[0, 0, 16, 0, 0, 0, 1, 0]).await.unwrap();
            while begun.elapsed() < 3 * SILENCE {
                stream.write_all(b" ").await.unwrap();
                tokio::time::sleep(SILENCE / 20).await;
            }
            stream
        };
        let downloading =
            async { (pool.download(&address, request, SILENCE).await, begun.elapsed()) };
        let (_stream, (outcome, took)) = tokio::join!(serving, downloading);

        assert!(matches!(outcome, Err(CallError::Timeout { .. })), "{outcome:?}");
        assert!(took >= 3 * SILENCE, "{took:?}");
    }

    #[tokio::test]
    async fn all_who_want_one_address_share_one_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let pool = Pool::new(Shutdown::new());
        let peers = join_all((0..100).map(|_| pool.peer(&address))).await;
        let mut ids: Vec<u64> = peers.into_iter().map(|peer| peer.unwrap().id).collect();
        ids.dedup();
        assert_eq!(ids.len(), 1);
        let _only = listener.accept().await.unwrap();
        let another = tokio::time::timeout(Duration::from_millis(20), listener.accept()).await;
        assert!(another.is_err(), "one connection is made");
    }
}
