//! Coalesces the writes of a gRPC connection: one per turn of its task.
//!
//! `h2` flushes behind every frame with more than a few bytes of data, so that the end of an answer would be a write,
//! and a wake-up of the client, of its own.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use parking_lot::Mutex;
use remoting::clock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes that wait for the end of a turn.
const HELD_BYTES_MAX: usize = 64 * 1024;
/// What is larger is written as it is; to copy it would cost as much as a write.
const COPIED_BYTES_MAX: usize = 16 * 1024;

/// A stream whose flushes wait for the end of a turn, and a function that sees the bytes that are read.
#[derive(Debug)]
pub(crate) struct Gathered<S, O>(Arc<Mutex<Inner<S>>>, O);

/// The end of each turn of whoever uses the stream.
#[derive(Debug)]
pub(crate) struct Turns<S>(Arc<Mutex<Inner<S>>>);

#[derive(Debug)]
struct Inner<S> {
    stream: S,
    held: Vec<u8>,
    /// How much of it the stream has taken.
    written: usize,
    last_read: Instant,
}

pub(crate) fn gather<S, O: FnMut(&[u8])>(stream: S, observe: O) -> (Gathered<S, O>, Turns<S>) {
    let inner = Arc::new(Mutex::new(Inner {
        stream,
        held: Vec::new(),
        written: 0,
        last_read: clock::instant(),
    }));
    (Gathered(inner.clone(), observe), Turns(inner))
}

impl<S: AsyncWrite + Unpin> Turns<S> {
    /// When the client last sent something.
    pub(crate) fn last_read(&self) -> Instant {
        self.0.lock().last_read
    }

    /// Polls `user`, and writes what it has said each time. Whoever ends has to shut the stream down before.
    pub(crate) fn of<F: Future>(&self, mut user: Pin<&mut F>) -> impl Future<Output = F::Output> {
        std::future::poll_fn(move |cx| {
            let turn = user.as_mut().poll(cx);
            // Whoever reads or writes next hears of an error.
            let _ = self.0.lock().poll_flush(cx);
            turn
        })
    }
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.held.len() {
            let held = &self.held[self.written..];
            match ready!(Pin::new(&mut self.stream).poll_write(cx, held))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        // Most connections wait most of the time, and need no buffer meanwhile.
        self.held = Vec::new();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        // An encrypting stream may hold back what its socket did not take, large writes included.
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin, O: FnMut(&[u8]) + Unpin> AsyncRead for Gathered<S, O> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self(inner, observe) = self.get_mut();
        let mut inner = inner.lock();
        let before = buffer.filled().len();
        ready!(Pin::new(&mut inner.stream).poll_read(cx, buffer))?;
        inner.last_read = clock::instant();
        observe(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, O> AsyncWrite for Gathered<S, O> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.lock();
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if inner.held.len() + bytes > HELD_BYTES_MAX || bytes > COPIED_BYTES_MAX {
            ready!(inner.poll_drain(cx))?;
        }
        if bytes > COPIED_BYTES_MAX {
            return Pin::new(&mut inner.stream).poll_write_vectored(cx, slices);
        }
        inner.held.reserve(bytes);
        slices.iter().for_each(|slice| inner.held.extend_from_slice(slice));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_drain(cx))?;
        Pin::new(&mut inner.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Counts what it is asked to write.
    struct Writes(Vec<usize>);

    impl AsyncWrite for Writes {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.push(bytes.len());
            Poll::Ready(Ok(bytes.len()))
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn small_writes_of_one_turn_are_one_and_large_ones_stay_alone() {
        let (mut stream, turns) = gather(Writes(Vec::new()), |_| {});
        let say = async {
            for bytes in [100, 1000, 10] {
                stream.write_all(&vec![0; bytes]).await.unwrap();
                stream.flush().await.unwrap();
            }
            tokio::task::yield_now().await;
            stream.write_all(&[0; 5]).await.unwrap();
            stream.write_all(&[0; COPIED_BYTES_MAX + 1]).await.unwrap();
            stream.write_all(&[0; 7]).await.unwrap();
        };
        turns.of(std::pin::pin!(say)).await;
        assert_eq!(turns.0.lock().stream.0, [1110, 5, COPIED_BYTES_MAX + 1, 7]);
    }

    /// Takes everything, and passes it on at the second flush only, as an encrypting stream may do.
    #[derive(Default)]
    struct Reluctant {
        taken: bool,
        flushes: usize,
    }

    impl AsyncWrite for Reluctant {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.taken = true;
            Poll::Ready(Ok(bytes.len()))
        }
        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            if !self.taken {
                return Poll::Ready(Ok(()));
            }
            self.flushes += 1;
            if self.flushes < 2 {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.taken = false;
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn what_a_stream_holds_back_is_flushed_until_it_is_gone() {
        for bytes in [10, COPIED_BYTES_MAX + 1] {
            let (mut stream, turns) = gather(Reluctant::default(), |_| {});
            let say = std::pin::pin!(async {
                stream.write_all(&vec![0; bytes]).await.unwrap();
                std::future::pending::<()>().await;
            });
            let mut turn = std::pin::pin!(turns.of(say));
            let flushed = std::future::poll_fn(|cx| {
                assert!(turn.as_mut().poll(cx).is_pending());
                if turns.0.lock().stream.taken { Poll::Pending } else { Poll::Ready(()) }
            });
            tokio::time::timeout(std::time::Duration::from_secs(5), flushed).await.unwrap();
        }
    }

    #[tokio::test]
    async fn what_the_other_side_takes_slowly_comes_whole_and_in_order() {
        let (ours, mut theirs) = tokio::io::duplex(1000);
        let (mut stream, turns) = gather(ours, |_| {});
        let said: Vec<u8> = (0..200_000_u32).map(|n| (n % 251) as u8).collect();
        let say = async {
            for part in said.chunks(777) {
                stream.write_all(part).await.unwrap();
            }
            stream.shutdown().await.unwrap();
        };
        let mut heard = Vec::new();
        let say = std::pin::pin!(say);
        let (heard_bytes, ()) = tokio::join!(theirs.read_to_end(&mut heard), turns.of(say));
        assert_eq!((heard_bytes.unwrap(), heard == said), (said.len(), true));
    }
}
