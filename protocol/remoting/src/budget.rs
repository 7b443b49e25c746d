//! The memory budget of the process, for requests that are being read, for decompression, and for
//! responses that are being prepared.
//!
//! The budget is half of the memory. One half of it is for [unread responses](crate::unread), and
//! the other is divided among the [`Purpose`]s. Work of more than [`UNCOUNTED_BYTES_MAX`] takes a
//! [`Reservation`] before it allocates, and waits if there is no room. Smaller work takes no lock.
//!
//! These rules prevent deadlocks:
//!
//! - The holder of a reservation waits only for a later purpose, so the last holder never waits.
//! - A reservation covers its whole work. It may grow, but it never waits for that.
//! - Work that is larger than its share is admitted when no work of its size is running.
//! - A long poll has no reservation while it waits for messages.
//! - An [`Upload`] that stalls while others wait is ended.
//!
//! A future that waits here can be given memory at any time, so its task must keep polling it. A
//! remoting connection does not poll its deferred responses during a blocked write; they use
//! [`run_blocking`].

mod ledger;
mod share;
mod streams;
mod upload;

use std::sync::LazyLock;

use telemetry::{Metric, Page, Unit};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use crate::blocking::spawn_blocking;
use crate::unread;
use share::Share;
pub use share::{Charge, Reservation};
pub use streams::{Busy, STREAM_WINDOW, Streams};
pub use upload::{Stalled, Upload};

/// Limit (Memory): Size of a request or a response that never waits for memory.
pub const UNCOUNTED_BYTES_MAX: usize = 32 * 1024;
/// The reservation for decompressing stored messages, whose size is not known before.
const DECOMPRESSION_BYTES: usize = 8 << 20;

const LIMIT: Metric = Metric::gauge(
    "ferromq_memory_budget_limit",
    "The share of the memory budget for each `purpose`",
)
.in_unit(Unit::Bytes);
const USED: Metric =
    Metric::gauge("ferromq_memory_budget_used", "The reserved memory, by `purpose`")
        .in_unit(Unit::Bytes);
const WAITING: Metric = Metric::gauge(
    "ferromq_memory_budget_waiting",
    "Requests that are waiting for memory, by `purpose`",
);
const WAITS: Metric = Metric::counter(
    "ferromq_memory_budget_waits_total",
    "Requests that had to wait for memory, by `purpose`",
);
const STALLED: Metric = Metric::counter(
    "ferromq_memory_budget_stalled_uploads_total",
    "Uploads that were ended because they stalled while others waited for memory, by `purpose`",
);

/// The metrics that [`write_metrics`] writes.
pub const METRICS: &[Metric] = &[LIMIT, USED, WAITING, WAITS, STALLED];

/// A share of the budget. The order is that in which one request may wait for several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Requests to a proxy in any protocol, and HTTP requests to any server.
    ProxyRequests,
    /// The decompressed requests of a proxy, and the responses that it prepares.
    ProxyWork,
    BrokerRequests,
    /// The responses that a broker's threads read from a disk or convert.
    BrokerReads,
    /// Requests to a nameserver or a controller. Uploads of messages must not delay them.
    NameserverRequests,
    /// Threads that decompress stored messages.
    Decompression,
    /// Messages that were read before a client asked for them. Nothing waits for this share.
    ReadAhead,
    /// The enlarged buffers of busy connections. Nothing waits for this share.
    Buffers,
}

/// The label of each [`Purpose`], and its share in 64ths of the memory.
const PARTS: [(&str, u64); 8] = [
    ("proxy_requests", 3),
    ("proxy_work", 3),
    ("broker_requests", 3),
    ("broker_reads", 2),
    ("nameserver_requests", 1),
    ("decompression", 1),
    ("read_ahead", 2),
    ("buffers", 1),
];

static SHARES: LazyLock<[Share; PARTS.len()]> = LazyLock::new(|| {
    let part = machine::memory_bytes() / 64;
    PARTS.map(|(_, parts)| Share::new(usize::try_from(part * parts).unwrap_or(usize::MAX / 2)))
});

impl Purpose {
    fn share(self) -> &'static Share {
        &SHARES[self as usize]
    }

    /// Reserves memory if that needs no wait.
    #[inline]
    pub fn try_reserve(self, bytes: usize) -> Option<Reservation> {
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Some(Reservation::default());
        }
        self.share().try_reserve(bytes)
    }

    pub async fn reserve(self, bytes: usize) -> Reservation {
        match self.try_reserve(bytes) {
            Some(reservation) => reservation,
            None => self.share().wait(bytes).await,
        }
    }

    /// Like [`Self::try_reserve`], for a response. It also needs room among the unread responses.
    #[inline]
    pub fn try_reserve_response(self, bytes: usize) -> Option<Reservation> {
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Some(Reservation::default());
        }
        let promise = unread::try_promise(bytes)?;
        Some(self.share().try_reserve(bytes)?.with(promise))
    }

    /// Like [`Self::reserve`], but also waits until clients have read enough of their responses.
    pub async fn reserve_response(self, bytes: usize) -> Reservation {
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Reservation::default();
        }

        let reservation = self.reserve(bytes).await;
        if let Some(promise) = unread::try_promise(bytes) {
            return reservation.with(promise);
        }
        let _waiting = self.share().begin_wait();
        reservation.with(Box::pin(unread::promise(bytes)).await)
    }

    /// Starts to count memory that is already allocated.
    pub fn charge(self) -> Charge {
        Charge::new(self.share())
    }

    /// Whether work is waiting for this share.
    pub fn has_waiters(self) -> bool {
        self.share().has_waiters()
    }

    /// Whether this share has the room. Unlike an attempt to reserve it, this takes no lock.
    pub fn has_room(self, bytes: usize) -> bool {
        self.share().has_room(bytes)
    }
}

/// The reservation for a response that is made as a copy of `bytes` of messages.
#[inline]
pub fn with_copy(bytes: usize) -> usize {
    if bytes <= UNCOUNTED_BYTES_MAX { 0 } else { 2 * bytes }
}

/// Runs `work` on a thread that may block, with a reservation until it ends. A response that
/// `is_for_client` also waits for room among the unread responses.
///
/// The caller need not keep polling this future.
pub async fn run_blocking<T: Send + 'static>(
    purpose: Purpose,
    bytes: usize,
    is_for_client: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let (done, result) = tokio::sync::oneshot::channel();
    let work = move || drop(done.send(work()));
    run_boxed(purpose, bytes, is_for_client, Box::new(work)).await?;
    Ok(result.await.expect("the work has ended without a panic"))
}

async fn run_boxed(
    purpose: Purpose,
    bytes: usize,
    is_for_client: bool,
    work: Box<dyn FnOnce() + Send>,
) -> Result<(), JoinError> {
    let run = move |reservation: Reservation| {
        spawn_blocking(move || {
            work();
            drop(reservation);
        })
    };

    let at_once = if is_for_client {
        purpose.try_reserve_response(bytes)
    } else {
        purpose.try_reserve(bytes)
    };
    if let Some(reservation) = at_once {
        return run(reservation).await;
    }

    let waiting = tokio::spawn(async move {
        let reservation = if is_for_client {
            purpose.reserve_response(bytes).await
        } else {
            purpose.reserve(bytes).await
        };
        run(reservation).await
    });
    AbortOnDropHandle::new(waiting).await?
}

/// Runs `work`, which may decompress stored messages, on a thread that may block.
pub async fn decompress<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    run_blocking(Purpose::Decompression, DECOMPRESSION_BYTES, false, work).await
}

pub fn write_metrics(page: &mut Page) {
    let mut table = page.table([&LIMIT, &USED, &WAITING, &WAITS, &STALLED]);
    for ((label, _), share) in PARTS.iter().zip(SHARES.iter()) {
        let figures = share.figures();
        let values = [figures.limit, figures.used, figures.waiting, figures.waits, figures.stalled];
        table.add(&[("purpose", label)], values.map(|value| i64::try_from(value).ok()));
    }
}
