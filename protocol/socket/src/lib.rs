//! Opens TCP connections, and ends those whose peer has vanished.
//!
//! Keep-alive probes cover a connection without pending data. Linux sends none while data is pending, and retransmits that
//! data for 15 minutes. `TCP_USER_TIMEOUT` would shorten this time, but it also ends a connection whose peer answers every
//! probe and only keeps its window closed, as a paused consumer does. [`Watched`] tells these two cases apart.

mod tcp;
#[cfg(feature = "tls")]
pub mod tls;

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::Sleep;
use tracing::debug;

use tcp::Delivery;

/// Limit (Connections): Time without a TCP acknowledgement from the peer. The connection is then
/// closed.
///
/// The time counts while the peer has been asked for a sign of life and sends nothing.
pub const SILENCE_MAX: Duration = Duration::from_secs(8);
/// Probes of an idle connection that fit into the end of [`SILENCE_MAX`].
const PROBES: u32 = 4;
/// The time between two probes, and between two checks of pending data.
const PERIOD: Duration = Duration::from_secs(1);
/// How long one address of a name may take while there are others.
const ONE_OF_SEVERAL_MAX: Duration = Duration::from_secs(1);

/// Sets the options that every connection has: no delay for small writes, and keep-alive probes.
pub fn prepare(stream: &impl AsFd) {
    let socket = SockRef::from(stream);
    let idle = SILENCE_MAX - PERIOD * PROBES;
    let probes = TcpKeepalive::new().with_time(idle).with_interval(PERIOD).with_retries(PROBES);
    let set = socket.set_tcp_nodelay(true).and_then(|()| socket.set_tcp_keepalive(&probes));
    if let Err(error) = set {
        debug!(%error, "cannot set the options of a socket");
    }
}

/// Prepares a connection whose peer has to read without long pauses, such as a replica. It needs no [`Watched`]: the kernel
/// ends it when data stays pending for [`SILENCE_MAX`], also behind a closed window.
pub fn prepare_strictly(stream: &impl AsFd) {
    prepare(stream);
    #[cfg(target_os = "linux")]
    if let Err(error) = SockRef::from(stream).set_tcp_user_timeout(Some(SILENCE_MAX)) {
        debug!(%error, "cannot set the timeout of a socket");
    }
}

/// Resolves `address` and tries each result: `localhost` is often `::1` first, and a name may still list a lost machine.
/// The caller limits the total time.
pub async fn dial(address: impl ToSocketAddrs) -> io::Result<(TcpStream, SocketAddr)> {
    let found: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let mut failed = io::ErrorKind::AddrNotAvailable.into();
    for (at, one) in found.iter().enumerate() {
        let connecting = TcpStream::connect(one);
        let connected = if at + 1 == found.len() {
            connecting.await
        } else {
            let limited = tokio::time::timeout(ONE_OF_SEVERAL_MAX, connecting).await;
            limited.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        };
        match connected {
            Ok(stream) => {
                prepare(&stream);
                return Ok((stream, *one));
            }
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// A stream whose reads and writes fail once its peer has stopped acknowledging data. One task both reads and writes it.
#[derive(Debug)]
pub struct Watched<S> {
    pub stream: S,
    tcp: fn(&S) -> &TcpStream,
    /// The next check. There is none while no data is pending, so an idle connection never wakes its task.
    check: Option<Pin<Box<Sleep>>>,
}

impl<S> Watched<S> {
    /// `tcp` returns the socket below `stream`.
    pub fn new(stream: S, tcp: fn(&S) -> &TcpStream) -> Self {
        Self { stream, tcp, check: None }
    }

    /// Runs the check if it is due, and has the task woken for the next one.
    fn poll_check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.check.as_mut().is_some_and(|check| check.as_mut().poll(cx).is_ready()) {
            let socket = (self.tcp)(&self.stream);
            let pending = tcp::delivery(socket.as_fd()).filter(|delivery| delivery.is_pending);
            if pending.is_some_and(is_lost) {
                // Discards the pending data, which must not arrive long after its sender has given up.
                SockRef::from(socket).set_linger(Some(Duration::ZERO))?;
                let reason = format!("the peer has not acknowledged any data for {SILENCE_MAX:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
            self.check = pending.map(|_| Box::pin(tokio::time::sleep(PERIOD)));
        }
        Ok(())
    }

    fn after_write<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.check.is_none() {
            self.check = Some(Box::pin(tokio::time::sleep(PERIOD)));
        } else if written.is_ready() {
            return written;
        }
        self.poll_check(cx)?;
        written
    }
}

/// Whether the peer is gone. A peer with a closed window is silent too, between probes that become ever rarer, but it
/// answers each of them.
fn is_lost(delivery: Delivery) -> bool {
    let ignores_data =
        delivery.retransmissions >= 2 && delivery.since_sent < delivery.since_received;
    delivery.since_received >= SILENCE_MAX && (ignores_data || delivery.unanswered_probes >= 3)
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read.is_pending() {
            self.poll_check(cx)?;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.after_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_pending() { self.after_write(cx, flushed) } else { flushed }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_peer_is_lost_only_if_it_is_silent_and_was_asked_repeatedly() {
        for (case, received, sent, retransmissions, unanswered_probes, lost) in [
            ("data is ignored", 8, 2, 5, 0, true),
            ("a short outage", 7, 1, 5, 0, false),
            ("a closed window", 60, 100, 0, 0, false),
            ("a probe is on its way", 60, 100, 0, 1, false),
            ("probes are ignored", 9, 100, 0, 3, true),
            ("a full receiver drops data and answers", 10, 10, 6, 0, false),
        ] {
            let since_received = Duration::from_secs(received);
            let since_sent = Duration::from_secs(sent);
            let delivery = Delivery {
                is_pending: true,
                since_received,
                since_sent,
                retransmissions,
                unanswered_probes,
            };
            assert_eq!(is_lost(delivery), lost, "{case}");
        }
    }

    #[tokio::test]
    async fn a_paused_reader_with_a_full_window_stays_connected() {
        const BYTES: usize = 64 << 20;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (mut reader, _) = dial(listener.local_addr().unwrap()).await.unwrap();
        let (writer, _) = listener.accept().await.unwrap();
        prepare(&writer);
        let mut writer = Watched::new(writer, |stream| stream);
        let writing = tokio::spawn(async move { writer.write_all(&vec![7; BYTES]).await });
        // The probes of a closed window are more than `SILENCE_MAX` apart only after 13 s.
        tokio::time::sleep(SILENCE_MAX * 3).await;
        assert!(!writing.is_finished(), "{:?}", writing.await);
        let mut all = Vec::new();
        assert_eq!(reader.read_to_end(&mut all).await.unwrap(), BYTES);
        writing.await.unwrap().unwrap();
    }
}
