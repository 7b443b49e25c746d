//! Answers the requests of a Kafka client's connection in their order.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI16, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use auth::{Asks, Credentials, Principal};
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use remoting::budget::{Purpose, Reservation, UNCOUNTED_BYTES_MAX, Upload};
use remoting::clock;
use remoting::detect::{Prefixed, Stream};
use remoting::process::Shutdown;
use remoting::socket::Watched;
use remoting::unread::Unread;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::context::{Context, Frame, concurrently};
use crate::handlers::{Handlers, Request};
use crate::server::Core;
use crate::session::{Login, Session, Stage};
use crate::{login, pipeline};

/// Limit (Kafka): Size of a request.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// Limit (Kafka): Size of a request before authentication.
const ANONYMOUS_BYTES_MAX: usize = 64 << 10;
/// Limit (Kafka): Idle time of a connection.
///
/// Java closes its own idle connections after nine minutes.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// The time limit for the rest of a request, and for writing a response.
const TRANSFER_MAX: Duration = Duration::from_secs(120);
/// The time that a request gets when the proxy stops.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// After a longer wait for records, the user and its permissions are checked again.
const UNCHECKED_WAIT_MAX: Duration = Duration::from_millis(5);
const READ_BYTES: usize = 32 << 10;
/// The input that is read behind a large request, so that the next requests can be served with it.
const AHEAD_BYTES: usize = 128 << 10;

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

    let input = BytesMut::new();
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
    input: BytesMut,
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
                let followers =
                    pipeline::take_followers(&request, &mut self.input, &*self.handlers);
                if followers.is_empty() {
                    self.answer(request).await?
                } else {
                    Box::pin(self.answer_together(request, followers)).await?;
                    Frame::new()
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

    /// Writes a response. It counts as unread if the socket does not accept it at once.
    async fn write_frame(&mut self, parts: &[Bytes]) -> io::Result<()> {
        let Self { stream, unread, .. } = self;
        let bytes = parts.iter().map(Bytes::len).sum::<usize>();
        let length = (bytes as u32).to_be_bytes();
        let parts = std::iter::once(&length[..]).chain(parts.iter().map(Bytes::as_ref));
        let mut slices = Vec::from_iter(parts.map(IoSlice::new));
        let mut rest = &mut slices[..];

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
        timeout(IDLE_MAX, self.fill(4)).await??;
        let length = self.input.get_u32() as usize;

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

        if length > UNCOUNTED_BYTES_MAX.max(self.input.len()) {
            return Box::pin(self.read_large_frame(length)).await;
        }
        timeout(TRANSFER_MAX, self.fill(length)).await??;
        Ok(self.input.split_to(length).freeze())
    }

    /// Waits for memory, and reads a frame into a buffer that ends with its request.
    async fn read_large_frame(&mut self, length: usize) -> io::Result<Bytes> {
        let mut upload = Upload::new(Purpose::ProxyRequests.reserve(length).await);
        // A connection that has to wait for its next request would hold that input meanwhile.
        let ahead = if Purpose::ProxyRequests.has_room(length) { AHEAD_BYTES } else { 0 };
        let mut frame = Vec::with_capacity(length + ahead);
        frame.extend_from_slice(&std::mem::take(&mut self.input));

        let reading = poll_fn(|cx| {
            while frame.len() < length {
                let read = pin!(self.stream.read_buf(&mut frame)).poll(cx)?;
                match read {
                    Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                    Poll::Ready(_) => {}
                    Poll::Pending => {
                        let stalled = upload.poll_stalled(cx, frame.len());
                        return stalled.map(|stalled| Err(io::Error::other(stalled)));
                    }
                }
            }
            Poll::Ready(Ok(()))
        });
        timeout(TRANSFER_MAX, reading).await??;

        self.input = BytesMut::from(&frame[length..]);
        frame.truncate(length);
        self.reservation = upload.finish();
        Ok(frame.into())
    }

    /// Reads until the input has `length` bytes.
    async fn fill(&mut self, length: usize) -> io::Result<()> {
        while self.input.len() < length {
            let have = self.input.len();
            // Making room moves the bytes so far, so it happens before most of a request is read.
            if self.input.capacity() < length {
                self.input.reserve((length - have).max(READ_BYTES));
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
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

    /// Serves Produce requests concurrently, and writes their responses.
    async fn answer_together(&mut self, first: Request, followers: Vec<Request>) -> io::Result<()> {
        let with_context = |mut request: Request| {
            (self.context(request.version, std::mem::take(&mut request.client_id)), request)
        };
        let requests = Vec::from_iter(std::iter::once(first).chain(followers).map(with_context));

        let responses = concurrently(requests, |(context, request)| async move {
            let Request { key, name, correlation, body, .. } = request;
            let started = clock::instant();
            let context = admit(context, key, name).await?;
            let response = context.handlers.serve(context.clone(), key, body, correlation).await;
            conclude(&context, name, started, response)
        });
        for response in responses.await {
            let response = response?;
            if !response.is_empty() {
                timeout(TRANSFER_MAX, self.write_frame(&response)).await??;
            }
        }
        Ok(())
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
            Err(error) = self.fill(READ_BYTES), if needs_client => return Err(error),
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
