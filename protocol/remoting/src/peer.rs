//! A handle on the remote side of a connection, for pushes and calls while it is connected.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::frame::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tracing::warn;

use crate::budget::Purpose;
use crate::clock;
use crate::socket::SILENCE_MAX;
use crate::unread::{Held, Unread};

/// Commands waiting to be written to one peer.
const OUTGOING_MAX: usize = 1024;
/// Caps the deadline of a call, so that adding a large timeout to an `Instant` cannot overflow.
const HUNG_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);

/// The remote side of a connection.
#[derive(Debug)]
pub struct Peer {
    /// Unique within this process. A client that reconnects gets a new id.
    pub id: u64,
    pub remote: SocketAddr,
    pub local: SocketAddr,
    /// Whether the peer is in this process. Such a peer has already authenticated the clients whose requests it sends.
    pub is_inside: bool,
    /// The user named in the peer's verified certificate.
    pub(crate) certified: Option<Arc<str>>,
    /// The responses that the peer has not read. They are counted only if the peer has opened the connection.
    pub unread: Unread,
    /// The count of the client for which this connection fetches responses.
    forwards_to: OnceLock<Unread>,
    /// Without it, the input does not count towards the memory budget.
    pub(crate) input: OnceLock<Input>,
    outgoing: mpsc::Sender<Command<'static>>,
    waiting: Mutex<HashMap<i32, oneshot::Sender<Reply>, BuildHasherDefault<IdHasher>>>,
    next_opaque: AtomicI32,
    closed: AtomicBool,
    /// Counts the reads that returned data.
    reads: AtomicU64,
    unanswered: Mutex<Option<Unanswered>>,
    /// The task of a connection that this process has opened.
    pub(crate) task: OnceLock<AbortHandle>,
}

/// The kind of large frames that a peer sends, which decides how they wait for memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    Requests(Purpose),
    /// Responses that are forwarded to a client.
    Responses,
    /// The same from a broker in this process. They already count as unread, so they must not wait
    /// for room among the unread responses.
    LocalResponses,
}

/// A response that its caller has not taken yet.
#[derive(Debug)]
struct Reply {
    command: Command<'static>,
    _held: Held,
}

/// Hashes the ids of calls. This process chooses them, so a peer cannot cause collisions.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().rfold(self.0, |id, byte| id << 8 | u64::from(*byte));
    }

    fn finish(&self) -> u64 {
        self.0.wrapping_mul(0x9E37_79B9_7F4A_7C15)
    }
}

/// A call that ended without an answer.
#[derive(Debug, Clone, Copy)]
struct Unanswered {
    /// The count of reads when the call began.
    reads: u64,
    /// The peer counts as hung if it has sent nothing by this time.
    due: Instant,
}

/// The reason why a call got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("cannot connect to {address}: {reason}")]
    Connect { address: String, reason: String },
    #[error("the connection to {0} is closed")]
    Closed(SocketAddr),
    #[error("{0} is reading too slowly: {OUTGOING_MAX} commands are waiting to be sent")]
    Full(SocketAddr),
    #[error("{address} did not answer within {timeout:?}")]
    Timeout { address: SocketAddr, timeout: Duration },
}

/// A guard for a call in progress. Dropping it unregisters the call, even a cancelled one, and
/// records a missing response.
struct Waiting<'p> {
    peer: &'p Peer,
    opaque: i32,
    unanswered: Unanswered,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let had_no_answer = self.peer.waiting.lock().remove(&self.opaque).is_some();
        let own = self.unanswered;
        if had_no_answer && own.reads == self.peer.reads.load(Ordering::Relaxed) {
            let mut first = self.peer.unanswered.lock();
            if first.is_none_or(|first| first.reads != own.reads || own.due < first.due) {
                *first = Some(own);
            }
        }
    }
}

impl Peer {
    pub(crate) fn new(
        remote: SocketAddr,
        local: SocketAddr,
    ) -> (Self, mpsc::Receiver<Command<'static>>) {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let (outgoing, commands) = mpsc::channel(OUTGOING_MAX);
        let peer = Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            remote,
            local,
            is_inside: false,
            certified: None,
            unread: Unread::default(),
            forwards_to: OnceLock::new(),
            input: OnceLock::new(),
            outgoing,
            waiting: Mutex::default(),
            next_opaque: AtomicI32::new(1),
            closed: AtomicBool::new(false),
            reads: AtomicU64::new(0),
            unanswered: Mutex::default(),
            task: OnceLock::new(),
        };
        (peer, commands)
    }

    /// The other side of a connection within this process.
    pub(crate) fn in_process(nowhere: SocketAddr) -> (Self, mpsc::Receiver<Command<'static>>) {
        let (mut peer, commands) = Self::new(nowhere, nowhere);
        peer.is_inside = true;
        (peer, commands)
    }

    /// The user named in the connection's certificate. Returns `None` for a signed request, whose signature
    /// identifies the user.
    pub fn certified_user(&self, request: &Command<'_>) -> Option<&str> {
        self.certified.as_deref().filter(|_| auth::signature::signer(request).is_none())
    }

    /// Counts the responses from this peer as unread by `client`, until their callers take them.
    /// `is_local` says whether the peer is a server in this process.
    pub fn forward_to(&self, client: &Self, is_local: bool) {
        self.input.get_or_init(|| if is_local { Input::LocalResponses } else { Input::Responses });
        self.forwards_to.get_or_init(|| client.unread.clone());
    }

    /// Queues a one-way request. Fails at once if the outgoing queue is full.
    pub fn push(&self, mut request: Command<'static>) -> Result<(), CallError> {
        request.set_oneway();
        request.opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        self.enqueue(request)
    }

    /// Queues a one-way request. Waits up to `timeout` for space in the outgoing queue.
    pub async fn tell(
        &self,
        mut request: Command<'static>,
        timeout: Duration,
    ) -> Result<(), CallError> {
        request.set_oneway();
        request.opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        let timed_out = CallError::Timeout { address: self.remote, timeout };
        let sent = tokio::time::timeout(timeout, self.outgoing.send(request)).await;
        sent.map_err(|_| timed_out)?.map_err(|_| CallError::Closed(self.remote))
    }

    /// Sends a request and waits for its response. `timeout` includes the wait for space in the outgoing queue.
    pub async fn call(
        &self,
        mut request: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, CallError> {
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        request.opaque = opaque;
        let (answer, answered) = oneshot::channel();
        self.waiting.lock().insert(opaque, answer);
        let now = clock::instant();
        let reads = self.reads.load(Ordering::Relaxed);
        let due = now + timeout.clamp(SILENCE_MAX, HUNG_AFTER_MAX);
        let _waiting = Waiting { peer: self, opaque, unanswered: Unanswered { reads, due } };
        if self.is_closed() {
            return Err(CallError::Closed(self.remote));
        }
        // The queue usually has space, so the send future, which holds the request, is created only if it is full.
        // Waiting senders are served in order.
        let room = match self.outgoing.try_send(request) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(request)) => {
                Some(Box::pin(self.outgoing.send(request)))
            }
            Err(mpsc::error::TrySendError::Closed(_)) => {
                return Err(CallError::Closed(self.remote));
            }
        };
        let exchange = async {
            if let Some(room) = room {
                room.await.ok()?;
            }
            answered.await.ok()
        };
        match tokio::time::timeout(timeout, exchange).await {
            Ok(Some(reply)) => Ok(reply.command),
            Ok(None) => Err(CallError::Closed(self.remote)),
            Err(_) => Err(CallError::Timeout { address: self.remote, timeout }),
        }
    }

    /// Like [`Self::call`], for a large response on a link that may be slow. The call times out only after a period of
    /// `silence` in which no data has arrived.
    pub async fn download(
        &self,
        request: Command<'static>,
        silence: Duration,
    ) -> Result<Command<'static>, CallError> {
        /// Other responses also count as data, so a lost request needs a limit of its own.
        const DOWNLOAD_MAX: Duration = Duration::from_secs(600);

        let mut call = Box::pin(self.call(request, DOWNLOAD_MAX));
        loop {
            let reads = self.reads.load(Ordering::Relaxed);
            if let Ok(outcome) = tokio::time::timeout(silence, &mut call).await {
                return outcome;
            }
            if self.reads.load(Ordering::Relaxed) == reads {
                return Err(CallError::Timeout { address: self.remote, timeout: silence });
            }
        }
    }

    /// The number of calls that are waiting for a response from this peer.
    pub fn outstanding(&self) -> usize {
        self.waiting.lock().len()
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Whether a connection that this process has opened can take another call. This closes the connection if the
    /// peer has sent nothing since an unanswered call began, for that call's timeout and at least [`SILENCE_MAX`].
    /// TCP does not detect this case: the kernel of a hung process, or a relay in front of an unreachable one,
    /// still acknowledges data.
    pub fn is_usable(&self) -> bool {
        let reads = self.reads.load(Ordering::Relaxed);
        let is_due = |call: &mut Unanswered| call.reads == reads && call.due <= clock::instant();
        let is_hung = self.unanswered.lock().take_if(is_due).is_some();
        if is_hung && !self.is_closed() {
            warn!(peer = %self.remote, "closing a connection because the peer is not responding");
            self.task.get().inspect(|task| task.abort());
            self.close();
        }
        !self.is_closed()
    }

    /// Notes that data has arrived. Only the task of the connection calls this.
    pub(crate) fn received(&self) {
        self.reads.store(self.reads.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    fn enqueue(&self, request: Command<'static>) -> Result<(), CallError> {
        if self.is_closed() {
            return Err(CallError::Closed(self.remote));
        }
        self.outgoing.try_send(request).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CallError::Full(self.remote),
            mpsc::error::TrySendError::Closed(_) => CallError::Closed(self.remote),
        })
    }

    /// Passes a reply to its caller. The reply is dropped if the caller has stopped waiting.
    pub(crate) fn answered(&self, reply: Command<'_>) {
        let waiting = self.waiting.lock().remove(&reply.opaque);
        if let Some(waiting) = waiting {
            let client = self.forwards_to.get();
            let held = client.map(|client| client.hold(reply.body.len())).unwrap_or_default();
            // The caller may have just stopped waiting.
            let _ = waiting.send(Reply { command: reply.into_owned(), _held: held });
        }
    }

    /// Marks the connection as closed, and fails all calls that are waiting for a response.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.waiting.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use protocol::header::Empty;

    use super::*;

    #[tokio::test]
    async fn a_call_that_is_given_up_leaves_nothing_behind() {
        let nobody = ([127, 0, 0, 1], 1).into();
        let (peer, mut commands) = Peer::new(nobody, nobody);
        let call = peer.call(Command::request(1, &Empty {}), Duration::from_secs(60));
        tokio::select! {
            biased;
            _ = call => unreachable!("nobody answers"),
            sent = commands.recv() => assert!(sent.is_some()),
        }
        assert!(peer.waiting.lock().is_empty());
    }

    #[tokio::test]
    async fn a_peer_is_hung_when_it_has_sent_nothing_since_a_call_that_is_overdue() {
        use futures_util::FutureExt as _;

        for (case, timeout, passed, has_sent, usable) in [
            ("a short pause", 1, 4, false, true),
            ("a long pause", 1, 9, false, false),
            ("another call was answered", 1, 9, true, true),
            ("a long poll that was given up", 30, 20, false, true),
            ("an overdue long poll", 30, 31, false, false),
        ] {
            let address = ([127, 0, 0, 1], 1).into();
            let (peer, _commands) = Peer::new(address, address);
            let call = peer.call(Command::request(1, &Empty {}), Duration::from_secs(timeout));
            assert!(call.now_or_never().is_none());
            peer.unanswered.lock().as_mut().unwrap().due -= Duration::from_secs(passed);
            if has_sent {
                peer.received();
            }
            assert_eq!((peer.is_usable(), peer.is_closed()), (usable, !usable), "{case}");
        }
    }
}
