//! The streams of an HTTP/2 connection that wait for memory.
//!
//! A client may send a window of data on a stream that the server does not read. The window is
//! therefore small where memory is, and the number of waiting streams is limited. Their data must
//! not use up the window of the connection, which small requests and granted uploads need.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Context;

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;

use super::{Purpose, Reservation};

/// The bytes that a client may send on a stream before the server reads them.
pub static STREAM_WINDOW: LazyLock<u32> =
    LazyLock::new(|| (machine::memory_bytes() / 4096).clamp(64 << 10, 1 << 20) as u32);
/// The windows of all waiting streams may take an eighth of the memory.
static WAITING_MAX: LazyLock<u64> =
    LazyLock::new(|| machine::memory_bytes() / 8 / u64::from(*STREAM_WINDOW));
static WAITING: AtomicU64 = AtomicU64::new(0);

/// HTTP/2 allows no window of 2 GiB.
const EXTRA_WINDOW_MAX: u32 = 1 << 30;

#[derive(Debug, thiserror::Error)]
#[error(
    "{} large HTTP/2 requests are already waiting for the server's memory; try again later",
    *WAITING_MAX
)]
pub struct Busy;

/// The waiting streams of one connection.
#[derive(Debug, Default)]
pub struct Streams {
    waiting: AtomicU32,
    /// The task that sets the window of the connection.
    connection: AtomicWaker,
}

impl Streams {
    /// Reserves the memory for the request of one stream.
    pub fn reserve(self: Arc<Self>, bytes: usize) -> BoxFuture<'static, Result<Reservation, Busy>> {
        Box::pin(async move {
            if let Some(reservation) = Purpose::ProxyRequests.try_reserve(bytes) {
                return Ok(reservation);
            }

            let _waiting = Waiting::begin(&self).ok_or(Busy)?;
            Ok(Purpose::ProxyRequests.reserve(bytes).await)
        })
    }

    /// The bytes to add to the window of the connection. The task is woken when they change.
    pub fn extra_window(&self, cx: &Context<'_>) -> u32 {
        self.connection.register(cx.waker());
        self.waiting.load(Ordering::Acquire).saturating_mul(*STREAM_WINDOW).min(EXTRA_WINDOW_MAX)
    }
}

struct Waiting<'s>(&'s Streams);

impl<'s> Waiting<'s> {
    fn begin(streams: &'s Streams) -> Option<Self> {
        let count = |waiting| (waiting < *WAITING_MAX).then_some(waiting + 1);
        WAITING.try_update(Ordering::Relaxed, Ordering::Relaxed, count).ok()?;

        streams.waiting.fetch_add(1, Ordering::Release);
        streams.connection.wake();
        Some(Self(streams))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        WAITING.fetch_sub(1, Ordering::Relaxed);
        self.0.waiting.fetch_sub(1, Ordering::Release);
        self.0.connection.wake();
    }
}
