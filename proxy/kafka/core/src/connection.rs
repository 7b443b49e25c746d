//! Answers the requests of a Kafka client's connection in their order.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI16, Ordering};
use std::time::{Duration, Instant};

use auth::{Asks, Credentials, Principal};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use remoting::budget::Reservation;
use remoting::clock;
use remoting::detect::{Prefixed, Stream};
use remoting::process::Shutdown;
use remoting::socket::Watched;
use remoting::unread::Unread;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::context::{Context, Frame};
use crate::handlers::{Handlers, Request};
use crate::input::{Input, TRANSFER_MAX};
use crate::login;
use crate::pipeline::{self, Pipeline};
use crate::produce::{self, Round};
use crate::server::Core;
use crate::session::{Login, Session, Stage};

/// Limit (Kafka): Size of a request.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// Limit (Kafka): Size of a request before authentication.
const ANONYMOUS_BYTES_MAX: usize = 64 << 10;
/// The time that a request gets when the proxy stops.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// After a longer wait for records, the user and its permissions are checked again.
const UNCHECKED_WAIT_MAX: Duration = Duration::from_millis(5);

pub type Io = Watched<Prefixed<Stream>>;

/// Serves a connection until it closes, or until `shutdown`.
pub fn serve(
    server: Arc<Core>,
    handlers: Arc<dyn Handlers>,
    stream: Io,
    remote: SocketAddr,
    credentials: Option<Credentials>,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    let login = Mutex::new(Login { credentials, ..Login::default() });
    let session = Arc::new(Session { login, ..Session::default() });
    server.metrics.connections.add(1);
    server.clients.insert(remote, &session);

    let input = Input::new();
    let reservation = Reservation::default();
    let unread = Unread::new(remote);
    let mut connection = Connection {
        server,
        session,
        handlers,
        remote,
        stream,
        input,
        reservation,
        unread,
        shutdown,
    };

    Box::pin(async move {
        let shutdown = connection.shutdown.clone();
        let drained = async {
            shutdown.cancelled().await;
            tokio::time::sleep(DRAIN_MAX).await;
        };
        let backend = connection.server.backend.clone();
        let session = connection.session.clone();
        tokio::select! {
            () = drained => {}
            wrong = login::ended(&backend, &session), if backend.asks() != Asks::Nothing => {
                warn!(%remote, error = %wrong, "closing the connection of a Kafka client");
            }
            ended = connection.run() => match ended {
                Err(error) if error.kind() == io::ErrorKind::Other => {
                    warn!(%remote, %error, "closing the connection of a Kafka client");
                }
                ended => debug!(%remote, ?ended, "a Kafka connection has ended"),
            }
        }
    })
}

struct Connection {
    server: Arc<Core>,
    session: Arc<Session>,
    handlers: Arc<dyn Handlers>,
    remote: SocketAddr,
    stream: Io,
    input: Input,
    /// The memory for the current request.
    reservation: Reservation,
    unread: Unread,
    shutdown: Shutdown,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.server.metrics.connections.add(-1);
        self.server.clients.remove(&self.session);
    }
}

impl Connection {
    async fn run(&mut self) -> io::Result<()> {
        let shutdown = self.shutdown.clone();
        while let Some(frame) = shutdown.run_until_cancelled(self.read_frame()).await {
            let is_bare = self.session.login.lock().is_bare;
            let response = if is_bare {
                let context = Arc::new(self.context(0, String::new()));
                let answer = self.handlers.authenticate(context, frame?).await;
                let answer = answer.map_err(|_| io::ErrorKind::PermissionDenied)?;
                vec![Bytes::from(answer)]
            } else {
                let request = self.handlers.read(frame?).map_err(io::Error::other)?;
                if request.key == ApiKey::Produce {
                    self.produce(request).await?;
                    Frame::new()
                } else {
                    self.answer(request).await?
                }
            };

            self.reservation = Reservation::default();
            if !response.is_empty() {
                timeout(TRANSFER_MAX, self.write_frame(&response)).await??;
            }
            if matches!(self.session.login.lock().stage, Stage::Failed) {
                break;
            }
            if !self.input.is_empty() {
                // A client that always has another request must not keep the thread to itself.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn write_frame(&mut self, parts: &[Bytes]) -> io::Result<()> {
        let length = (parts.iter().map(Bytes::len).sum::<usize>() as u32).to_be_bytes();
        let parts = std::iter::once(&length[..]).chain(parts.iter().map(Bytes::as_ref));
        let mut slices = Vec::from_iter(parts.map(IoSlice::new));
        self.write(&mut slices).await
    }

    /// Writes responses. They count as unread if the socket does not accept them at once.
    async fn write(&mut self, mut rest: &mut [IoSlice<'_>]) -> io::Result<()> {
        let Self { stream, unread, .. } = self;
        let bytes = rest.iter().map(|slice| slice.len()).sum::<usize>();

        let writing = async {
            loop {
                match stream.write_vectored(rest).await? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    written => IoSlice::advance_slices(&mut rest, written),
                }
                if rest.is_empty() {
                    return stream.flush().await;
                }
                unread.progressed();
            }
        };
        let evicted = async {
            let _held = unread.hold(bytes);
            unread.evicted().await;
        };
        tokio::select! {
            biased;
            written = writing => written,
            () = evicted => Err(io::ErrorKind::OutOfMemory.into()),
        }
    }

    async fn read_frame(&mut self) -> io::Result<Bytes> {
        let length = self.input.length(&mut self.stream).await?;

        let backend = &self.server.backend;
        let is_open = backend.asks() == Asks::Nothing || backend.is_permissive();
        let is_admitted = is_open || self.session.login.lock().credentials.is_some();
        let (max, remedy) = if is_admitted {
            (REQUEST_BYTES_MAX, "lower `max.request.size`")
        } else {
            (ANONYMOUS_BYTES_MAX, "authenticate first")
        };

        if length > max {
            let reason =
                format!("the request has {length} bytes, and the limit is {max}; {remedy}");
            return Err(io::Error::other(reason));
        }

        let (frame, reservation) = self.input.frame(&mut self.stream, length, is_admitted).await?;
        self.reservation = reservation;
        Ok(frame)
    }

    fn context(&self, version: i16, client_id: String) -> Context {
        Context {
            server: self.server.clone(),
            session: self.session.clone(),
            handlers: self.handlers.clone(),
            remote: self.remote,
            version,
            client_id,
            caller: None,
            consumed: Mutex::default(),
            error: AtomicI16::new(0),
            is_silent: AtomicBool::new(false),
        }
    }

    /// Serves a Produce request together with those that have arrived behind it, and writes their
    /// responses.
    async fn produce(&mut self, mut first: Request) -> io::Result<()> {
        let context = self.context(first.version, std::mem::take(&mut first.client_id));
        let context = admit(context, first.key, first.name).await?;
        let Pipeline { requests, error } = pipeline::take(first, &mut self.input, &*self.handlers);

        let mut rest = &requests[..];
        while !rest.is_empty() {
            let mut round = Round::begin(&context, &mut rest).await;
            while !round.is_over() {
                let mut responses = Vec::new();
                let advanced = round.advance(&mut responses).await;
                if !responses.is_empty() {
                    timeout(TRANSFER_MAX, self.write(&mut [IoSlice::new(&responses)])).await??;
                }
                advanced?;
            }
        }
        error.map_or(Ok(()), |error| Err(io::Error::other(format!("{}: {error}", produce::NAME))))
    }

    async fn answer(&mut self, request: Request) -> io::Result<Frame> {
        use ApiKey::{Fetch, JoinGroup, SyncGroup};
        if let Some(response) = self.handlers.downgrade(&request) {
            return response.map_err(io::Error::other);
        }

        let Request { key, name, version, correlation, client_id, body } = request;
        let context = self.context(version, client_id);
        let started = clock::instant();
        let context = admit(context, key, name).await?;

        // Other requests change data, so they continue even if the client has left.
        let is_poll = matches!(key, Fetch | ApiKey::ShareFetch | JoinGroup | SyncGroup);
        if is_poll {
            self.reservation = Reservation::default();
        }
        // These must not continue, because the client may have repeated them and sent later ones.
        let needs_client = is_poll
            || matches!(
                key,
                ApiKey::InitProducerId
                    | ApiKey::TxnOffsetCommit
                    | ApiKey::AddPartitionsToTxn
                    | ApiKey::AddOffsetsToTxn
                    | ApiKey::EndTxn
                    | ApiKey::OffsetCommit
            );

        let shutdown = self.shutdown.clone();
        let response = tokio::select! {
            biased;
            response = self.handlers.serve(context.clone(), key, body, correlation) => response,
            Err(error) = self.input.watch(&mut self.stream), if needs_client => return Err(error),
            () = shutdown.cancelled(), if is_poll => return Err(io::ErrorKind::Interrupted.into()),
        };

        let has_records = matches!(key, Fetch | ApiKey::ShareFetch);
        if has_records && context.caller.is_some() && started.elapsed() > UNCHECKED_WAIT_MAX {
            Box::pin(login::check_after_wait(&context)).await?;
        }
        conclude(&context, name, started, response)
    }
}

/// Adds the caller to the context of a request that needs one.
async fn admit(mut context: Context, key: ApiKey, name: &str) -> io::Result<Arc<Context>> {
    if !matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
        context.caller = identify(&context, name).await?;
        let user = context.caller.as_ref().map(|(_, principal)| principal.name());
        context.session.profile.lock().identify(&context.client_id, user);
    }
    Ok(Arc::new(context))
}

/// Counts a request that was served, and returns its response. That is empty if the client expects
/// none.
fn conclude(
    context: &Context,
    name: &'static str,
    started: Instant,
    response: kafka_wire::Result<Frame>,
) -> io::Result<Frame> {
    let response = response.map_err(|error| io::Error::other(format!("{name}: {error}")))?;
    let error = context.error.load(Ordering::Relaxed);
    context.server.metrics.observe(name, error, started.elapsed());

    match (context.is_silent.load(Ordering::Relaxed), error) {
        (false, _) => Ok(response),
        (true, 0) => Ok(Vec::new()),
        (true, _) => Err(io::Error::other(format!("{name} failed with code {error}"))),
    }
}

/// Finds the caller of a request, or fails if the connection may not be served.
async fn identify(context: &Context, request: &str) -> io::Result<Option<(String, Principal)>> {
    let backend = &context.server.backend;
    if backend.asks() == Asks::Nothing {
        return Ok(None);
    }

    let verdict = login::verify(backend, &context.session).await.map_err(io::Error::other)?;
    let caller = verdict.map_err(io::Error::other)?;
    if caller.is_none() {
        if !backend.is_permissive() {
            return Err(io::Error::other(
                "the client has not authenticated; configure SASL for it",
            ));
        }
        context.server.host.count_unsigned(context.remote.ip(), request);
    }
    Ok(caller)
}
