//! Limits the memory of responses that clients have not read.
//!
//! Each client connection has an [`Unread`] count, and a response that waits in memory has a [`Held`] guard. Two limits
//! apply, whatever the protocol is:
//!
//! - A connection at [`CONNECTION_BYTES_MAX`] gets no more messages until it has read some.
//! - Near the limit of the process, large responses wait for a [`Promise`] of room, and connections that have stopped
//!   reading are closed to make it. If the limit is exceeded anyway, connections are closed until the rest fits.
//!
//! The wait is bounded, so clients that read slowly or not at all cannot block the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use telemetry::{Metric, Page, Unit};
use tokio::sync::Notify;
use tracing::warn;

use crate::clock;
use crate::rare_event::RareEvent;

/// The key for the limit of the process. The default is a quarter of the memory.
pub const BYTES_MAX_KEY: &str = "listener.unreadBytesMax";
/// The lowest limit of a process. It leaves room for one connection that reads.
pub(crate) const LIMIT_BYTES_MIN: usize = 2 * CONNECTION_BYTES_MAX;
/// Limit (Connections): Unread responses of one connection to a proxy. The proxy then fetches no
/// more messages for the connection.
pub const CONNECTION_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A response up to this size is not counted. It needs about as much memory as its request did, and the number of
/// requests is limited.
const UNCOUNTED_BYTES_MAX: usize = 2048;
/// Limit (Memory): Wait of a large response until clients have read others. The connections with
/// the most unread responses are then closed.
const ROOM_WITHIN: Duration = Duration::from_secs(10);
/// A connection that has read nothing for this long is closed if a response waits for its room.
const STALLED_SECONDS: u64 = 2;
/// The first waiting response checks for room at this interval, so that a read need not wake it.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
const CHECKS_PER_EVICTION: usize = 50;

const BYTES: Metric =
    Metric::gauge("ferromq_unread_responses", "Responses in memory that clients have not read")
        .in_unit(Unit::Bytes);
const CLOSED: Metric = Metric::counter(
    "ferromq_unread_connections_closed_total",
    "Connections that were closed because unread responses exceeded `listener.unreadBytesMax`",
);

/// The metrics that [`write_metrics`] writes.
pub const METRICS: &[Metric] = &[BYTES, CLOSED];

static PROCESS: LazyLock<Budget> = LazyLock::new(|| {
    Budget::new(usize::try_from(machine::memory_bytes() / 4).unwrap_or(usize::MAX))
});

/// Sets the limit for all servers of this process.
pub(crate) fn set_limit(bytes_max: usize) {
    PROCESS.bytes_max.store(bytes_max, Ordering::Relaxed);
}

pub fn write_metrics(page: &mut Page) {
    page.one(&BYTES, i64::try_from(PROCESS.bytes.load(Ordering::Relaxed)).unwrap_or(i64::MAX));
    page.one(&CLOSED, PROCESS.closed.load(Ordering::Relaxed).cast_signed());
}

/// Room for a response that is being prepared. The default has none.
#[derive(Debug, Default)]
pub(crate) struct Promise(usize);

pub(crate) fn try_promise(bytes: usize) -> Option<Promise> {
    // A response of any size must fit when no other is unread.
    let promise = Promise(bytes.min(PROCESS.bytes_max.load(Ordering::Relaxed) / 2));
    PROCESS.promised.fetch_add(promise.0, Ordering::Relaxed);
    PROCESS.fits(0).then_some(promise)
}

/// Waits for room. After [`ROOM_WITHIN`], it returns a promise without room.
pub(crate) async fn promise(bytes: usize) -> Promise {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    let waiting = async {
        let _turn = TURN.lock().await;
        let mut checks = 0_usize;
        loop {
            if let Some(promise) = try_promise(bytes) {
                return promise;
            }
            if checks.is_multiple_of(CHECKS_PER_EVICTION) {
                PROCESS.evict_stalled(bytes);
            }
            checks += 1;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::time::timeout(ROOM_WITHIN, waiting).await.unwrap_or_default()
}

impl Drop for Promise {
    #[inline]
    fn drop(&mut self) {
        if self.0 > 0 {
            PROCESS.promised.fetch_sub(self.0, Ordering::Relaxed);
        }
    }
}

/// The count of one connection's unread responses. The default counts nothing, for peers that are not clients.
#[derive(Debug, Clone, Default)]
pub struct Unread(Option<Arc<Account>>);

/// A guard that counts the bytes of a response until it is dropped.
#[derive(Debug, Default)]
pub struct Held(Option<(Arc<Account>, usize)>);

impl Unread {
    /// Starts the count for a connection from `remote`.
    pub fn new(remote: SocketAddr) -> Self {
        PROCESS.open(remote)
    }

    /// Counts a response. This may evict any connection, including this one.
    #[inline]
    pub fn hold(&self, bytes: usize) -> Held {
        match &self.0 {
            Some(account) if bytes > UNCOUNTED_BYTES_MAX => account.hold(bytes),
            _ => Held(None),
        }
    }

    /// Raises a guard of this connection to `bytes`. Unlike a new guard in its place, this is no sign of progress.
    pub(crate) fn grow(&self, held: &mut Held, bytes: usize) {
        match &mut held.0 {
            Some((account, before)) if bytes > *before => {
                account.add(bytes - std::mem::replace(before, bytes));
            }
            Some(_) => {}
            None => *held = self.hold(bytes),
        }
    }

    /// Counts a buffer until its last slice is dropped, for writers that have their own queue.
    #[inline]
    pub fn attach<B: AsRef<[u8]> + Into<Bytes> + Send + 'static>(&self, buffer: B) -> Bytes {
        match self.hold(buffer.as_ref().len()) {
            Held(None) => buffer.into(),
            held => Bytes::from_owner(Attached { buffer, _held: held }),
        }
    }

    /// Notes that the client has read a part of a response.
    pub fn progressed(&self) {
        if let Some(account) = &self.0 {
            account.progressed();
        }
    }

    /// Whether the connection is below [`CONNECTION_BYTES_MAX`], so that it may get a response of any size.
    #[inline]
    pub fn has_room(&self) -> bool {
        self.0.as_ref().is_none_or(|account| account.bytes() < CONNECTION_BYTES_MAX)
    }

    /// Whether the responses are counted, because the peer is a client.
    pub fn is_counted(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the process has room for a further response to this connection.
    #[inline]
    pub fn fits(&self, bytes: usize) -> bool {
        self.0.as_ref().is_none_or(|account| account.budget.fits(bytes))
    }

    /// Waits until [`Self::has_room`].
    pub async fn room(self) {
        let Some(account) = &self.0 else { return };
        loop {
            let freed = account.freed.notified();
            if self.has_room() {
                return;
            }
            freed.await;
        }
    }

    /// Resolves when the connection has to be closed, and reports that to the operator.
    pub fn evicted(&self) -> impl Future<Output = ()> + Unpin + use<> {
        let account = self.0.clone();
        RareEvent::new(Box::pin(async move {
            match account {
                Some(account) => account.evicted().await,
                None => std::future::pending().await,
            }
        }))
    }
}

impl Drop for Held {
    #[inline]
    fn drop(&mut self) {
        if let Some((account, bytes)) = &self.0 {
            account.release(*bytes);
        }
    }
}

struct Attached<B> {
    buffer: B,
    _held: Held,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for Attached<B> {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

/// The unread responses of a process.
#[derive(Debug)]
struct Budget {
    bytes: AtomicUsize,
    /// The room for responses that are being prepared.
    promised: AtomicUsize,
    bytes_max: AtomicUsize,
    /// The open connections that have ever had a counted response, by their id.
    accounts: Mutex<BTreeMap<u64, Weak<Account>>>,
    next_id: AtomicU64,
    closed: AtomicU64,
    started: Instant,
}

impl Budget {
    fn new(bytes_max: usize) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            promised: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(bytes_max),
            accounts: Mutex::default(),
            next_id: AtomicU64::new(0),
            closed: AtomicU64::new(0),
            started: clock::instant(),
        }
    }

    fn open(&'static self, remote: SocketAddr) -> Unread {
        Unread(Some(Arc::new(Account {
            budget: self,
            remote,
            id: OnceLock::new(),
            bytes: AtomicUsize::new(0),
            largest: AtomicUsize::new(0),
            progress_ms: AtomicU64::new(0),
            is_evicted: AtomicBool::new(false),
            eviction: Notify::new(),
            freed: Notify::new(),
        })))
    }

    fn now_ms(&self) -> u64 {
        clock::instant().duration_since(self.started).as_millis() as u64
    }

    fn fits(&self, bytes: usize) -> bool {
        let used = self.bytes.load(Ordering::Relaxed) + self.promised.load(Ordering::Relaxed);
        used + bytes <= self.admitted_bytes_max()
    }

    /// Responses begin to wait before the limit. The rest is for those that cannot wait or that are larger than
    /// expected, which would otherwise close the connections of reading clients.
    fn admitted_bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed) / 4 * 3
    }

    /// Evicts connections until the others fit.
    #[cold]
    fn make_room(&self) {
        self.evict(self.bytes_max.load(Ordering::Relaxed), 0);
    }

    /// Evicts connections that have stopped reading, until a response of `bytes` fits.
    fn evict_stalled(&self, bytes: usize) {
        let needed = bytes + self.promised.load(Ordering::Relaxed);
        self.evict(self.admitted_bytes_max().saturating_sub(needed), STALLED_SECONDS);
    }

    /// Connections that are already closing do not count.
    fn evict(&self, bytes_max: usize, stalled_seconds_min: u64) {
        // The lock is freed first, because dropping an account takes it.
        let accounts: Vec<_> = self.accounts.lock().values().filter_map(Weak::upgrade).collect();

        let now_ms = self.now_ms();
        let holders = accounts.iter().filter_map(|account| account.holder(now_ms)).collect();
        for account in victims(holders, bytes_max) {
            if account.stalled_seconds(now_ms) >= stalled_seconds_min {
                account.is_evicted.store(true, Ordering::Release);
                account.eviction.notify_waiters();
            }
        }
    }
}

/// The unread responses of one connection.
#[derive(Debug)]
struct Account {
    budget: &'static Budget,
    remote: SocketAddr,
    /// The key in the budget's table.
    id: OnceLock<u64>,
    bytes: AtomicUsize,
    /// The largest response since the connection last had none.
    largest: AtomicUsize,
    /// When the client last read something, or had nothing to read.
    progress_ms: AtomicU64,
    is_evicted: AtomicBool,
    eviction: Notify,
    /// Notified when `bytes` falls below [`CONNECTION_BYTES_MAX`].
    freed: Notify,
}

impl Account {
    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Acquire)
    }

    fn hold(self: &Arc<Self>, bytes: usize) -> Held {
        self.add(bytes);
        Held(Some((self.clone(), bytes)))
    }

    fn add(self: &Arc<Self>, bytes: usize) {
        let budget = self.budget;
        self.id.get_or_init(|| {
            let id = budget.next_id.fetch_add(1, Ordering::Relaxed);
            budget.accounts.lock().insert(id, Arc::downgrade(self));
            id
        });

        if self.bytes() == 0 {
            // A client that has read everything before its connection was closed may stay.
            self.is_evicted.store(false, Ordering::Relaxed);
            self.largest.store(0, Ordering::Relaxed);
            self.progressed();
        }
        self.largest.fetch_max(bytes, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::AcqRel);

        let total = budget.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if total > budget.bytes_max.load(Ordering::Relaxed) {
            budget.make_room();
        }
    }

    fn release(&self, bytes: usize) {
        self.budget.bytes.fetch_sub(bytes, Ordering::Relaxed);
        let before = self.bytes.fetch_sub(bytes, Ordering::AcqRel);
        let left = before - bytes;
        if left > 0 {
            self.progressed();
        }
        if before >= CONNECTION_BYTES_MAX && left < CONNECTION_BYTES_MAX {
            self.freed.notify_waiters();
        }
    }

    fn progressed(&self) {
        self.progress_ms.store(self.budget.now_ms(), Ordering::Relaxed);
    }

    fn stalled_seconds(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.progress_ms.load(Ordering::Relaxed)) / 1000
    }

    /// Returns `None` if closing the connection would free nothing more.
    fn holder(&self, now_ms: u64) -> Option<Holder<&Self>> {
        let bytes = self.bytes();
        (bytes > 0 && !self.is_evicted.load(Ordering::Relaxed)).then(|| Holder {
            connection: self,
            stalled_seconds: self.stalled_seconds(now_ms),
            bytes,
            largest: self.largest.load(Ordering::Relaxed),
        })
    }

    async fn evicted(&self) {
        loop {
            let eviction = self.eviction.notified();
            if self.is_evicted.load(Ordering::Acquire) {
                break;
            }
            eviction.await;
        }

        self.budget.closed.fetch_add(1, Ordering::Relaxed);
        warn!(
            remote = %self.remote,
            unread_bytes = self.bytes(),
            stalled_seconds = self.stalled_seconds(self.budget.now_ms()),
            limit = self.budget.bytes_max.load(Ordering::Relaxed),
            "closing a connection because unread responses exceed {BYTES_MAX_KEY}"
        );
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        if let Some(id) = self.id.get() {
            self.budget.accounts.lock().remove(id);
        }
    }
}

/// A connection with unread responses, at one time.
struct Holder<C> {
    connection: C,
    stalled_seconds: u64,
    bytes: usize,
    largest: usize,
}

/// Chooses the connections to close: first those that have read nothing for the longest time, and then the largest.
/// Closing the oldest of the reading clients instead could discard every response shortly before its end.
///
/// One response may exceed the limit if its client is reading or alone, so that a response of any size can be delivered.
fn victims<C>(mut holders: Vec<Holder<C>>, bytes_max: usize) -> Vec<C> {
    holders.sort_by_key(|holder| (holder.stalled_seconds, holder.bytes));
    let mut total: usize = holders.iter().map(|holder| holder.bytes).sum();

    let mut victims = Vec::new();
    while let Some(holder) = holders.pop() {
        let may_exceed = holder.stalled_seconds == 0 || holders.is_empty();
        let excess = if may_exceed { holder.largest.min(holder.bytes) } else { 0 };
        if total - excess <= bytes_max {
            break;
        }
        total -= holder.bytes;
        victims.push(holder.connection);
    }
    victims
}

#[cfg(test)]
pub(crate) mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    /// The counts of connections that share a limit of their own.
    pub(crate) fn connections<const N: usize>(bytes_max: usize) -> [Unread; N] {
        let budget: &Budget = Box::leak(Box::new(Budget::new(bytes_max)));
        std::array::from_fn(|_| budget.open(([127, 0, 0, 1], 1).into()))
    }

    #[test]
    fn stalled_connections_are_closed_first_and_one_response_may_exceed_the_limit() {
        // Each connection has its seconds without progress, its bytes, and its largest response.
        for (case, connections, closed) in [
            ("all fit", &[(9, 50, 50), (0, 50, 50)][..], &[][..]),
            ("the longest stall", &[(1, 60, 60), (9, 30, 30), (0, 20, 20)], &[1]),
            ("several stalls", &[(1, 60, 60), (9, 30, 30), (0, 50, 50)], &[1, 0]),
            ("the largest reader", &[(0, 50, 10), (0, 70, 10), (0, 5, 5)], &[1]),
            ("the newest of equals", &[(0, 60, 60), (0, 60, 60), (0, 60, 60)], &[2]),
            ("a huge response beside others", &[(0, 500, 500), (0, 90, 90)], &[]),
            ("a huge response alone", &[(9, 500, 500)], &[]),
            ("a huge response that is not read", &[(9, 500, 500), (0, 1, 1)], &[0]),
            ("many responses alone", &[(0, 500, 10)], &[0]),
        ] {
            let holder = |(connection, &(stalled_seconds, bytes, largest))| Holder {
                connection,
                stalled_seconds,
                bytes,
                largest,
            };
            let holders: Vec<Holder<usize>> = connections.iter().enumerate().map(holder).collect();
            assert_eq!(victims(holders, 100), closed, "{case}");
        }
    }

    #[test]
    fn a_closing_connection_causes_no_further_evictions_and_leaves_nothing_behind() {
        let [large, small] = connections(10 * MIB);
        let budget = large.0.as_ref().unwrap().budget;
        let mut evicted = large.evicted();
        assert!((&mut evicted).now_or_never().is_none());

        let held = [6, 6, 6].map(|mebibytes| large.hold(mebibytes * MIB));
        let other = small.hold(MIB);
        assert!(evicted.now_or_never().is_some());
        assert!(small.evicted().now_or_never().is_none());
        assert_eq!(budget.closed.load(Ordering::Relaxed), 1);

        drop((held, other, large, small));
        assert_eq!(budget.bytes.load(Ordering::Relaxed), 0);
        assert!(budget.accounts.lock().is_empty());
    }

    #[test]
    fn a_full_connection_has_room_again_when_the_last_slice_of_its_response_is_dropped() {
        let [unread, other] = connections(usize::MAX);
        let slice = unread.attach(vec![0; CONNECTION_BYTES_MAX]).slice(..1);
        let mut room = Box::pin(unread.room());
        assert!((&mut room).now_or_never().is_none());
        assert!(other.has_room());

        drop(slice);
        assert!(room.now_or_never().is_some());
    }
}
