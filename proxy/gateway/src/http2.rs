//! Serves an HTTP/2 connection with the `h2` crate: its limits, its pings and its shutdown.

mod authority;
mod gather;
pub mod stream;

use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong};
use http::{Method, Request};
use remoting::process::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

use authority::OneAuthority;
use stream::{RequestBody, Responder};

const STREAMS_MAX: u32 = 4096;
const STREAM_WINDOW: u32 = 1024 * 1024;
const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// The limit for streams that a client has reset before they were accepted, and for streams with protocol errors.
const RESETS_MAX: usize = 1024;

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
}

/// Calls `start` for each request.
pub(crate) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    start: impl Fn(Request<RequestBody>, Responder),
    shutdown: Shutdown,
    timeouts: Timeouts,
) -> Result<(), Error> {
    let (stream, turns) = gather::gather(stream);
    let serving = async {
        let handshake =
            Box::pin(timeout(timeouts.silence, settings().handshake(OneAuthority::new(stream))));
        let Some(connection) = shutdown.run_until_cancelled(handshake).await else { return Ok(()) };
        let mut connection = connection.map_err(|_| Error::Silent)??;
        let pings = connection.ping_pong().expect("a new connection has its ping handle");
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            ended = accept(&mut connection, &start) => return ended,
            error = keep_alive(pings, timeouts, || turns.last_read()) => return Err(error),
        }
        connection.graceful_shutdown();
        timeout(timeouts.drain, accept(&mut connection, &start)).await.unwrap_or(Ok(()))
    };
    turns.of(pin!(serving)).await
}

fn settings() -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(Some(RESETS_MAX));
    builder
}

async fn accept(
    connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    start: &impl Fn(Request<RequestBody>, Responder),
) -> Result<(), Error> {
    while let Some(accepted) = connection.accept().await {
        let (request, stream) = accepted?;
        let length = stream::content_length(request.headers());
        let responder = Responder { stream, is_head: request.method() == Method::HEAD };
        start(request.map(|data| RequestBody { data, length }), responder);
    }
    Ok(())
}

/// Resolves when a silent client has not answered a ping.
async fn keep_alive(
    mut pings: PingPong,
    timeouts: Timeouts,
    last_read: impl Fn() -> Instant,
) -> Error {
    let mut silence = Duration::ZERO;
    loop {
        sleep(timeouts.silence - silence).await;
        silence = last_read().elapsed();
        if silence >= timeouts.silence {
            match timeout(timeouts.ping, pings.ping(Ping::opaque())).await {
                Ok(Ok(_)) => silence = Duration::ZERO,
                Ok(Err(error)) => return error.into(),
                Err(_) => return Error::Silent,
            }
        }
    }
}

#[cfg(test)]
mod tests;
