//! Serves an HTTP/2 connection with the `h2` crate: its limits, its pings and its shutdown.

mod arrivals;
mod authority;
mod gather;
pub mod stream;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong};
use http::{Method, Request};
use remoting::budget::{STREAM_WINDOW, Streams};
use remoting::clock;
use remoting::process::Shutdown;
use remoting::unread::Unread;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

pub use arrivals::Arrival;
use arrivals::{Arrivals, Resets};
use authority::OneAuthority;
use stream::{RequestBody, Responder};

/// Limit (gRPC): Streams on one gRPC connection.
const STREAMS_MAX: u32 = 4096;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// The limit for streams that a client has reset before they were accepted, and for streams with protocol errors.
const RESETS_MAX: usize = 1024;
/// The time between a response and the ping that confirms it. `h2` would write an immediate ping before the response, and
/// most messages are acknowledged within this time, so that no ping is needed.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(200);

/// The time limits of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// A client that has sent nothing for this long gets a ping.
    silence: Duration,
    ping: Duration,
    /// For the requests that are in flight at a shutdown.
    drain: Duration,
}

impl Timeouts {
    pub(crate) fn with_drain(drain: Duration) -> Self {
        Self { silence: Duration::from_secs(60), ping: Duration::from_secs(20), drain }
    }
}

/// Why a connection ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Protocol(#[from] h2::Error),
    #[error("the client stopped responding")]
    Silent,
    #[error("the unread responses of all connections exceed their limit")]
    Evicted,
}

/// Calls `start` for each request.
pub(crate) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    start: impl Fn(Request<RequestBody>, Responder),
    unread: Unread,
    shutdown: Shutdown,
    timeouts: Timeouts,
) -> Result<(), Error> {
    let arrivals = Arc::new(Arrivals::default());
    let streams = Arc::new(Streams::default());
    let mut resets = Resets::new();
    let observe = |bytes: &[u8]| resets.read(bytes, |stream| arrivals.reset(stream));
    let (stream, turns) = gather::gather(stream, observe);
    let serving = async {
        let handshake =
            Box::pin(timeout(timeouts.silence, settings().handshake(OneAuthority::new(stream))));
        let Some(connection) = shutdown.run_until_cancelled(handshake).await else { return Ok(()) };
        let mut connection = connection.map_err(|_| Error::Silent)??;
        let pings = connection.ping_pong().expect("a new connection has its ping handle");
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = unread.evicted() => return Err(Error::Evicted),
            ended = accept(&mut connection, &arrivals, &streams, &unread, &start) => return ended,
            error = ping(pings, &arrivals, timeouts, || turns.last_read()) => return Err(error),
        }
        connection.graceful_shutdown();
        timeout(timeouts.drain, accept(&mut connection, &arrivals, &streams, &unread, &start))
            .await
            .unwrap_or(Ok(()))
    };
    let ended = turns.of(pin!(serving)).await;

    // Each open call has a reference. An eviction also discards the responses of calls that have ended.
    let has_open_calls = Arc::strong_count(&arrivals) > 1 || matches!(ended, Err(Error::Evicted));
    arrivals.end(has_open_calls, clock::instant());
    ended
}

fn settings() -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .initial_window_size(*STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(Some(RESETS_MAX));
    builder
}

async fn accept(
    connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    arrivals: &Arc<Arrivals>,
    streams: &Arc<Streams>,
    unread: &Unread,
    start: &impl Fn(Request<RequestBody>, Responder),
) -> Result<(), Error> {
    let mut extra_window = 0;
    let mut poll_accept = |cx: &mut std::task::Context<'_>| {
        let extra = streams.extra_window(cx);
        if std::mem::replace(&mut extra_window, extra) != extra {
            connection.set_target_window_size(CONNECTION_WINDOW + extra);
        }
        connection.poll_accept(cx)
    };

    while let Some(accepted) = poll_fn(&mut poll_accept).await {
        let (request, stream) = accepted?;
        let length = stream::content_length(request.headers());
        let is_head = request.method() == Method::HEAD;
        let responder =
            Responder { stream, is_head, arrivals: Some(arrivals.clone()), unread: unread.clone() };
        start(
            request.map(|data| RequestBody { data, length, streams: streams.clone() }),
            responder,
        );
    }
    Ok(())
}

/// Pings a client that is silent or has unconfirmed responses. Resolves when a ping is not answered.
async fn ping(
    mut pings: PingPong,
    arrivals: &Arrivals,
    timeouts: Timeouts,
    last_read: impl Fn() -> Instant,
) -> Error {
    loop {
        let quiet = timeouts.silence.saturating_sub(last_read().elapsed());
        if timeout(quiet, arrivals.waiting.notified()).await.is_ok() {
            arrivals.begin_round();
            sleep(CONFIRMATION_DELAY).await;
        }
        let quiet = timeouts.silence.saturating_sub(last_read().elapsed());
        if !arrivals.needs_ping() && !quiet.is_zero() {
            continue;
        }

        arrivals.pinged(clock::instant());
        match timeout(quiet + timeouts.ping, pings.ping(Ping::opaque())).await {
            Ok(Ok(_)) => arrivals.confirm_round(),
            Ok(Err(error)) => return error.into(),
            Err(_) => return Error::Silent,
        }
    }
}

#[cfg(test)]
mod tests;
