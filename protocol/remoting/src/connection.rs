//! The task of one connection: reads, decodes every complete frame, handles it, and writes all
//! responses at once.
//!
//! A response that has to wait for the disk, a message or another process is a future that the same task
//! polls; no task is spawned for a request. Either side may send requests: a broker calls its consumers over
//! the connections that they opened.
//!
//! A large frame from a client is read only with a reservation of the budget, and its buffer becomes resident
//! only as its bytes arrive. A connection is not read while it has `LATER_MAX` pending responses, or their
//! requests hold `HELD_BYTES_MAX` bytes. While its write is blocked, it handles no requests and polls no
//! pending responses, and its buffers count as unread.

mod intake;

use std::future::poll_fn;
use std::io::IoSlice;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::frame::{self, Command, FrameError};
use protocol::language::version;
use protocol::reply::{Refusal, ReplyCode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

use crate::budget::{Stalled, UNCOUNTED_BYTES_MAX};
use crate::busy_poll::BusyPoll;
use crate::clock;
use crate::handoff;
use crate::latency::{Latencies, Meter};
use crate::outbox::{Chunk, Later, Outbox, Pause, ReplyTo, RequestBytes};
use crate::oversized;
use crate::peer::Peer;
use crate::process::Shutdown;
use crate::rare_event::RareEvent;
use crate::unread::Held;
use intake::Intake;

/// A connection is closed after this time without traffic, unless it is paused or has pending
/// responses. Unit tests use a shorter time.
pub const IDLE_MAX: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 120 });
/// Limit (Connections): Unanswered requests on one remoting connection. The server then stops
/// reading from the connection.
pub const LATER_MAX: usize = 20_000;
/// Limit (Connections): Size of the unanswered requests on one remoting connection. The server then
/// stops reading from the connection.
pub const HELD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How long a connection waits for pending responses during shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 3 });
/// How long a closing connection keeps reading after its last response: in total, and while no data
/// arrives.
const LINGER_MAX: Duration = Duration::from_secs(1);
const LINGER_QUIET_MAX: Duration = Duration::from_millis(20);

/// When this many bytes of responses are buffered, they are written before more requests are
/// handled.
const WRITE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A peer that was silent for this long is not limited by the latency of its responses.
/// The consumers that its messages have woken are therefore answered first.
const SILENCE_BEFORE_YIELD: Duration = Duration::from_millis(1);

/// The id of the peer from which this process last read requests.
static SERVED_LAST: AtomicU64 = AtomicU64::new(0);

const READ_BYTES_MIN: usize = 4 * 1024;
const READ_BYTES_MAX: usize = 256 * 1024;
/// Without a reservation, the buffer for a large frame is at most this many times the bytes that have arrived.
const FRAME_GROWTH: usize = 16;
/// After this many bytes of requests, the connection writes its responses and lets other tasks of
/// the thread run.
const SERVED_BYTES_MAX: usize = 1024 * 1024;
/// The limit on the input that is buffered while a write is blocked. It is large enough for any
/// frame.
const BLOCKED_INPUT_BYTES_MAX: usize = frame::FRAME_BYTES_MAX + READ_BYTES_MAX;

/// Handles the requests of one connection.
///
/// `request` is called for each frame of a read, in order, and then `flush` is called once. A
/// session may collect work in `request` and do it as a batch in `flush`. Neither method may block
/// for longer than it takes to wake a thread.
pub trait Session: Send + 'static {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox);
    fn flush(&mut self, out: &mut Outbox);
    /// Called once, when the connection has ended.
    fn closed(&mut self);

    /// Called between the requests of a read and `flush`. If it returns true, the other ready
    /// connections of this thread run first, so that their work can join the same batch. This
    /// session gets no other call in between.
    fn joins_others(&mut self, _: &Outbox) -> bool {
        false
    }

    /// Frees the buffers that have grown with earlier requests.
    fn shrink(&mut self) {}

    /// The histograms that record request latencies, or `None` to record nothing.
    fn latencies(&self) -> Option<Arc<Latencies>> {
        None
    }

    /// Whether the peer may reconnect to this address at once after a shutdown.
    /// If not, its further requests get `GO_AWAY`.
    fn goes_on_here(&self) -> bool {
        false
    }

    /// Called at shutdown, after all requests in flight are answered. To pass the open connection
    /// to the next server on this address, return the requests that this server must handle first.
    fn hand_over(&mut self, _: &mut Outbox) -> Option<Vec<Command<'static>>> {
        None
    }
}

/// The error that ended a connection. A normal close by the peer is not an error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the peer has stopped reading from the connection")]
    Stalled,
    #[error("the unread responses of all connections exceed their limit")]
    Evicted,
    #[error(transparent)]
    Upload(#[from] Stalled),
}

/// The stream of a connection that its session has handed over, and the unprocessed input.
type LeftOpen<T> = Option<(T, Vec<u8>)>;

/// Serves `stream` until it ends or `shutdown` is cancelled. `input` holds the bytes that were
/// already read from it.
pub(crate) async fn run<S: Session, T: AsyncRead + AsyncWrite + Unpin>(
    stream: T,
    input: Vec<u8>,
    mut session: S,
    peer: Arc<Peer>,
    commands: mpsc::Receiver<Command<'static>>,
    shutdown: Shutdown,
) -> LeftOpen<T> {
    let now = clock::instant();
    let mut connection = Connection {
        stream,
        commands,
        out: Outbox::default(),
        later: FuturesUnordered::new(),
        held: RequestBytes::default(),
        input,
        intake: Intake::new(peer.input.get().copied()),
        written: 0,
        searched_to: 0,
        has_more_frames: false,
        handed_over: false,
        busy_poll: BusyPoll::new(now),
        arrived: now,
        meter: Meter::new(session.latencies()),
    };

    // A panic ends only this connection, and the peer and the session are still closed.
    let serving = AssertUnwindSafe(connection.serve_all(&mut session, &peer, &shutdown));
    let outcome = serving.catch_unwind().await;
    connection.measure(clock::instant(), !matches!(outcome, Ok(Ok(()))));
    peer.close();
    session.closed();

    let Ok(outcome) = outcome else {
        error!(peer = %peer.remote, "a connection handler panicked");
        return None;
    };
    match outcome {
        Ok(()) if connection.handed_over => return Some((connection.stream, connection.input)),
        Ok(()) => debug!(peer = %peer.remote, "connection closed"),
        Err(Failure::Frame(error)) => {
            warn!(peer = %peer.remote, %error, "closing a connection that sent an invalid frame");
        }
        Err(Failure::Upload(error)) => warn!(peer = %peer.remote, %error, "closing a connection"),
        Err(error) => debug!(peer = %peer.remote, %error, "connection lost"),
    }
    None
}

/// Waits for the end of the pause. Never completes if there is no pause.
async fn paused(pause: &mut Option<Pause>) {
    match pause {
        Some(pause) => pause.await,
        None => std::future::pending().await,
    }
}

/// A pending response, with the size and the arrival time of its request.
struct PendingResponse {
    request_bytes: RequestBytes,
    arrived: Instant,
    answer: Later,
}

/// The result of a [`PendingResponse`].
struct ReadyResponse {
    request_bytes: RequestBytes,
    arrived: Instant,
    chunk: Chunk,
}

impl Future for PendingResponse {
    type Output = ReadyResponse;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let request_bytes = self.request_bytes;
        let arrived = self.arrived;
        self.answer.as_mut().poll(cx).map(|chunk| ReadyResponse { request_bytes, arrived, chunk })
    }
}

/// The state of a write that the socket has not accepted at once.
struct Blocked {
    has_input_ended: bool,
    held: Held,
}

struct Connection<T> {
    stream: T,
    commands: mpsc::Receiver<Command<'static>>,
    out: Outbox,
    later: FuturesUnordered<PendingResponse>,
    /// The total size of the requests whose responses are in `later`.
    held: RequestBytes,
    /// Bytes that were read but not yet decoded. The capacity adapts to the traffic.
    input: Vec<u8>,
    intake: Intake,
    /// The frame boundary up to which `input` was searched for replies.
    searched_to: usize,
    /// The number of bytes of `out.now` that have been written.
    written: usize,
    /// Whether `input` may still hold complete frames, which are handled after the next write.
    has_more_frames: bool,
    /// Whether the connection stays open for the next server.
    handed_over: bool,
    busy_poll: BusyPoll,
    /// The time of the last read.
    arrived: Instant,
    meter: Meter,
}

impl<T: AsyncRead + AsyncWrite + Unpin> Connection<T> {
    /// Serves the connection, and continues after each oversized request.
    async fn serve_all<S: Session>(
        &mut self,
        session: &mut S,
        peer: &Peer,
        shutdown: &Shutdown,
    ) -> Result<(), Failure> {
        loop {
            let outcome = self.serve(session, peer, shutdown).await;
            let Err(Failure::Frame(FrameError::TooLong(bytes))) = outcome else { return outcome };
            let refusing = Box::pin(self.refuse_oversized(bytes, peer, shutdown));
            if shutdown.run_until_cancelled(refusing).await != Some(true) {
                return outcome;
            }
        }
    }

    /// Refuses and discards the oversized request at the start of `input`. Returns whether the next
    /// frame can be read.
    async fn refuse_oversized(&mut self, bytes: u64, peer: &Peer, shutdown: &Shutdown) -> bool {
        if frame::frame_len(&self.input).is_ok() {
            return false;
        }
        let Some(to) = oversized::request(&mut self.stream, &mut self.input).await else {
            return false;
        };

        let limit = frame::FRAME_BYTES_MAX;
        warn!(peer = %peer.remote, bytes, limit, "refusing a request that exceeds the frame limit");
        self.out.now.refuse(to, &oversized::refusal(bytes));
        if self.write_all(peer, shutdown).await.is_err() {
            return false;
        }

        let read = (4 + bytes).min(self.input.len() as u64);
        self.input.drain(..read as usize);
        oversized::discard(&mut self.stream, 4 + bytes - read).await
    }

    /// Waits for the next event, handles it and writes the responses, until the connection ends.
    async fn serve<S: Session>(
        &mut self,
        session: &mut S,
        peer: &Peer,
        shutdown: &Shutdown,
    ) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(IDLE_MAX / 4);
        let mut idle = RareEvent::new(poll_fn(|cx| ticks.poll_tick(cx)));
        self.has_more_frames = !self.input.is_empty();
        self.serve_buffered(session, peer, shutdown).await?;
        self.measure(clock::instant(), false);

        let shutting_down = std::pin::pin!(shutdown.cancelled());
        let mut shutting_down = RareEvent::new(shutting_down);

        loop {
            let reads = self.prepare_read(session, peer);
            let arrived = self.input.len();
            let is_incomplete = self.intake.is_incomplete();
            let polls = self.busy_poll.is_on() && self.keeps_polling(peer);
            tokio::select! {
                biased;
                () = &mut shutting_down => return self.drain(session).await,
                Some(answer) = self.later.next(), if !self.later.is_empty() => {
                    self.take_response(answer);
                }
                Some(command) = self.commands.recv() => {
                    self.out.now.command(command);
                }
                () = paused(&mut self.out.pause), if self.out.pause.is_some() => {
                    self.out.pause = None;
                    session.flush(&mut self.out);
                    self.decode(session, peer)?;
                }
                read = self.stream.read_buf(&mut self.input), if reads => {
                    if read? == 0 {
                        return Ok(());
                    }
                    peer.received();
                    self.out.alone = SERVED_LAST.swap(peer.id, Ordering::Relaxed) == peer.id;

                    self.arrived = clock::instant();
                    self.busy_poll.arrived(self.out.alone, self.arrived);
                    let mut woken = handoff::woken();
                    self.take_requests(session, peer)?;
                    if !self.out.is_paused() && session.joins_others(&self.out) {
                        handoff::yield_to_ready().await;
                        woken = handoff::woken();
                    }

                    self.flush(session);
                    let has_woken_tasks = handoff::woken() != woken;
                    if has_woken_tasks
                        && self.busy_poll.silence(self.arrived) >= SILENCE_BEFORE_YIELD
                    {
                        handoff::yield_to_ready().await;
                    }
                }
                granted = poll_fn(|cx| self.intake.poll(cx, arrived)), if is_incomplete => {
                    granted?;
                    continue;
                }
                _ = &mut idle => {
                    if self.check_idle(session, reads) {
                        return Ok(());
                    }
                    continue;
                }
                // Busy polling yields, so that other ready tasks still run.
                () = tokio::task::yield_now(), if polls => continue,
            }

            self.take_ready();
            self.write_all(peer, shutdown).await?;
            self.serve_buffered(session, peer, shutdown).await?;

            let now = clock::instant();
            self.busy_poll.answered(now);
            self.measure(now, false);
        }
    }

    /// Frees the buffers of a quiet connection. Returns whether the connection is to be closed.
    fn check_idle(&mut self, session: &mut impl Session, reads: bool) -> bool {
        let silence = self.busy_poll.silence(clock::instant());
        if silence >= IDLE_MAX / 4 && self.input.is_empty() && self.intake.release_buffers() {
            self.input = Vec::new();
            session.shrink();
        }
        silence >= IDLE_MAX && reads && self.later.is_empty()
    }

    /// Records the latencies of the responses that were just written, or that were `lost` with the
    /// connection.
    fn measure(&mut self, now: Instant, lost: bool) {
        self.meter.ended(&mut self.out.now.answered, self.arrived, now, lost);
    }

    fn keeps_polling(&mut self, peer: &Peer) -> bool {
        let alone = self.later.is_empty() && SERVED_LAST.load(Ordering::Relaxed) == peer.id;
        self.busy_poll.goes_on(alone, clock::instant())
    }

    /// Handles the complete frames that remain in `input`, and writes their responses.
    async fn serve_buffered<S: Session>(
        &mut self,
        session: &mut S,
        peer: &Peer,
        shutdown: &Shutdown,
    ) -> Result<(), Failure> {
        while self.has_more_frames && self.out.pause.is_none() && self.has_room() {
            self.decode(session, peer)?;
            self.take_ready();
            self.write_all(peer, shutdown).await?;
        }
        Ok(())
    }

    /// Whether the pending responses are below their limits, so that more requests may be handled.
    fn has_room(&self) -> bool {
        self.later.len() < LATER_MAX && self.held.frame < HELD_BYTES_MAX
    }

    /// Updates the reservations and the buffer of the input. Returns whether it may be read.
    fn prepare_read(&mut self, session: &mut impl Session, peer: &Peer) -> bool {
        self.intake.set_forwarded(self.held.forwarded);
        if self.out.pause.is_some() {
            if self.intake.is_incomplete() {
                self.intake.suspend();
            }
            return false;
        }

        let was_large = self.intake.release();
        if was_large && !self.intake.claim_buffers() {
            session.shrink();
        }

        let mut reads = self.has_room() && self.intake.may_read();
        let mut frame_bytes = 0;
        if reads
            && !self.intake.is_incomplete()
            && let Ok(Some(bytes)) = frame::frame_len(&self.input)
            && bytes > UNCOUNTED_BYTES_MAX.max(self.input.len())
            && let Some(input) = peer.input.get()
        {
            self.intake.begin(*input, bytes);
            reads = self.intake.is_arriving();
            frame_bytes = if reads { bytes } else { 0 };
        }

        if was_large {
            let kept = if self.intake.has_buffers() { READ_BYTES_MAX } else { READ_BYTES_MIN };
            if self.input.capacity() > 2 * (frame_bytes + kept) {
                self.input = self.input.clone();
            }
        }
        if reads {
            self.reserve();
        }
        reads
    }

    /// Reserves buffer space for the next read. A busy connection gets more space, and so does the
    /// rest of a large frame. Without a reservation, that space is at most `FRAME_GROWTH` times the
    /// bytes received, so that a peer cannot cause a large allocation with a length field alone.
    fn reserve(&mut self) {
        if self.input.is_empty() && self.input.capacity() > READ_BYTES_MAX {
            self.input = Vec::new();
        }

        let arrived = self.input.len();
        let wanted = arrived.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        if self.input.capacity() - arrived >= wanted {
            return;
        }

        // Growing in small steps would copy a large frame several times.
        let frame_bytes = frame::frame_len(&self.input).ok().flatten().unwrap_or(0);
        let missing = frame_bytes.saturating_sub(arrived);
        if self.intake.is_arriving() {
            // The start of the next frame is read before that frame has a reservation.
            let reads_ahead = frame_bytes > READ_BYTES_MAX && self.intake.has_buffers();
            let ahead = if reads_ahead { READ_BYTES_MAX } else { READ_BYTES_MIN };
            if self.input.capacity() <= frame_bytes {
                self.input.reserve_exact(missing + ahead);
            }
            return;
        }

        let additional = if frame_bytes > READ_BYTES_MAX {
            (missing + READ_BYTES_MAX).min(arrived * FRAME_GROWTH).max(wanted)
        } else {
            wanted
        };
        self.input.reserve(additional);
    }

    fn decode<S: Session>(&mut self, session: &mut S, peer: &Peer) -> Result<(), Failure> {
        self.take_requests(session, peer)?;
        self.flush(session);
        Ok(())
    }

    /// Passes the complete requests in `input` to the session, and the replies to their callers.
    /// Stops early at a pause or at a batch limit.
    fn take_requests<S: Session>(&mut self, session: &mut S, peer: &Peer) -> Result<(), Failure> {
        let filled = self.input.len() == self.input.capacity();
        let mut at = 0;
        self.has_more_frames = false;

        while self.out.pause.is_none() && !self.has_more_frames {
            let len = match frame::frame_len(&self.input[at..]) {
                Ok(Some(len)) => len,
                Ok(None) => break,
                Err(error) if at == 0 => return Err(error.into()),
                // The requests before an oversized one are answered first.
                Err(_) => {
                    self.has_more_frames = true;
                    break;
                }
            };
            let Some(frame) = self.input.get_mut(at..at + len) else { break };

            at += len;
            let command = Command::decode(frame)?;
            if command.is_reply() {
                peer.answered(command);
            } else {
                self.out.serving_bytes = len;
                session.request(command, &mut self.out);
            }

            // End the batch at a limit, so that its responses are written and other connections can
            // run.
            self.has_more_frames = self.out.now.len() >= WRITE_BYTES_MAX
                || at >= SERVED_BYTES_MAX
                || self.later.len() + self.out.later.len() >= LATER_MAX;
        }

        self.input.drain(..at);
        self.searched_to = self.searched_to.saturating_sub(at);
        self.out.serving_bytes = 0;
        if at == 0 {
            return Ok(());
        }
        self.intake.taken();

        // A read that filled the buffer suggests that more data is waiting, so enlarge the buffer.
        let capacity = self.input.capacity();
        if filled
            && capacity < READ_BYTES_MAX
            && (capacity < UNCOUNTED_BYTES_MAX / 2
                || peer.input.get().is_none()
                || self.intake.claim_buffers())
        {
            self.input.reserve(capacity * 2);
        }
        Ok(())
    }

    /// Lets the session finish its batch, and starts polling the responses that it has deferred.
    fn flush(&mut self, session: &mut impl Session) {
        if self.out.pause.is_none() {
            session.flush(&mut self.out);
        }
        for (request_bytes, answer) in self.out.later.drain(..) {
            self.held.frame += request_bytes.frame;
            self.held.forwarded += request_bytes.forwarded;
            self.later.push(PendingResponse { request_bytes, arrived: self.arrived, answer });
        }
    }

    fn take_response(&mut self, mut response: ReadyResponse) {
        self.held.frame -= response.request_bytes.frame;
        self.held.forwarded -= response.request_bytes.forwarded;
        self.meter.later(response.arrived, std::mem::take(&mut response.chunk.answered));
        self.out.now.append(response.chunk);
    }

    /// Collects the responses and commands that are ready, so that they share one write.
    fn take_ready(&mut self) {
        while self.out.now.len() < WRITE_BYTES_MAX
            && !self.later.is_empty()
            && let Some(Some(answer)) = self.later.next().now_or_never()
        {
            self.take_response(answer);
        }
        while self.out.now.len() < WRITE_BYTES_MAX
            && let Ok(command) = self.commands.try_recv()
        {
            self.out.now.command(command);
        }
    }

    /// Writes the buffered output. Fails if the peer accepts no data for `IDLE_MAX`, or for
    /// `DRAIN_MAX` during shutdown, or if the process needs the memory of the output.
    async fn write_all(&mut self, peer: &Peer, shutdown: &Shutdown) -> Result<(), Failure> {
        // Most of the time the socket takes everything at once, and no timer is needed.
        if let Some(outcome) = self.write().now_or_never() {
            return outcome;
        }

        // The input counts as unread from here on. Other connections must not wait for this peer.
        self.intake.suspend();
        self.intake.set_forwarded(0);
        let mut blocked = Blocked { has_input_ended: false, held: Held::default() };
        self.count_unread(peer, &mut blocked);
        let mut evicted = peer.unread.evicted();
        self.dispatch_replies(peer)?;

        loop {
            let before = self.written;
            let limit = async {
                tokio::select! {
                    () = tokio::time::sleep(IDLE_MAX) => {}
                    () = shutdown.cancelled() => tokio::time::sleep(DRAIN_MAX).await,
                }
            };
            tokio::select! {
                outcome = poll_fn(|cx| self.poll_exchange(cx, peer, &mut blocked)) => return outcome,
                () = &mut evicted => return Err(Failure::Evicted),
                () = limit => {}
            }
            if self.written == before || shutdown.is_cancelled() {
                return Err(Failure::Stalled);
            }
        }
    }

    /// Counts the output, and the requests that wait behind it.
    fn count_unread(&self, peer: &Peer, blocked: &mut Blocked) {
        let bytes = self.out.now.len() + self.input.len() + self.held.forwarded;
        peer.unread.grow(&mut blocked.held, bytes);
    }

    /// Writes the output and, while the write is blocked, buffers input until the peer's stream has
    /// ended. Without this, two peers that both write before they read would deadlock.
    fn poll_exchange(
        &mut self,
        cx: &mut Context<'_>,
        peer: &Peer,
        blocked: &mut Blocked,
    ) -> Poll<Result<(), Failure>> {
        let before = self.written;
        if let Poll::Ready(outcome) = self.poll_write(cx) {
            return Poll::Ready(outcome);
        }
        if self.written > before {
            peer.unread.progressed();
        }

        while !blocked.has_input_ended && self.input.len() < BLOCKED_INPUT_BYTES_MAX {
            self.reserve();
            let read = std::pin::pin!(self.stream.read_buf(&mut self.input)).poll(cx);
            let Poll::Ready(read) = read else { break };
            blocked.has_input_ended = read? == 0;
            peer.received();
            self.has_more_frames = true;
            self.out.alone = false;
            self.dispatch_replies(peer)?;
        }
        self.count_unread(peer, blocked);
        Poll::Pending
    }

    /// Removes the replies from `input` and passes them to their callers. Requests stay in `input`.
    fn dispatch_replies(&mut self, peer: &Peer) -> Result<(), Failure> {
        while let Ok(Some(len)) = frame::frame_len(&self.input[self.searched_to..]) {
            let end = self.searched_to + len;
            let Some(frame) = self.input.get_mut(self.searched_to..end) else { break };
            if !frame::is_reply(frame)? {
                self.searched_to = end;
                continue;
            }
            peer.answered(Command::decode(frame)?);
            self.input.drain(self.searched_to..end);
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<(), Failure> {
        poll_fn(|cx| self.poll_write(cx)).await
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        while self.written < self.out.now.len() {
            let stream = Pin::new(&mut self.stream);
            let mut must_yield = false;
            let count = if let Some(bytes) = self.out.now.in_one_piece() {
                ready!(stream.poll_write(cx, &bytes[self.written..]))?
            } else {
                let mut slices: Vec<IoSlice<'_>> = Vec::new();
                must_yield = self.out.now.slices(self.written, &mut slices);
                ready!(stream.poll_write_vectored(cx, &slices))?
            };
            if count == 0 {
                let error = std::io::Error::from(std::io::ErrorKind::WriteZero);
                return Poll::Ready(Err(error.into()));
            }

            self.written += count;
            if must_yield {
                // This wakes the task after the runtime has polled for I/O.
                ready!(std::pin::pin!(tokio::task::yield_now()).poll(cx));
            }
        }

        // A TLS stream may buffer data that the socket has not accepted.
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.written = 0;
        self.out.now.clear();
        Poll::Ready(Ok(()))
    }

    /// Stops handling requests, writes the pending responses, and then hands the connection over or
    /// closes it.
    async fn drain(&mut self, session: &mut impl Session) -> Result<(), Failure> {
        self.intake.suspend();
        let wait = async {
            while let Some(answer) = self.later.next().await {
                self.take_response(answer);
            }
        };
        // Clients retry on another server if a request is still unanswered after this time.
        let _ = tokio::time::timeout(DRAIN_MAX, wait).await;

        while let Ok(command) = self.commands.try_recv() {
            self.out.now.command(command);
        }

        let unserved = if self.later.is_empty() { session.hand_over(&mut self.out) } else { None };
        tokio::time::timeout(DRAIN_MAX, self.write()).await.unwrap_or(Err(Failure::Stalled))?;

        if let Some(unserved) = unserved {
            let unread = std::mem::take(&mut self.input);
            for request in &unserved {
                request.encode(&mut self.input);
            }
            self.input.extend(unread);
            self.handed_over = true;
            return Ok(());
        }

        if !session.goes_on_here() {
            // A peer that keeps sending beyond this limit finds the connection closed.
            let _ = tokio::time::timeout(LINGER_MAX, self.send_go_away()).await;
        }
        self.linger().await
    }

    /// Answers further requests with `GO_AWAY`, if the client's version supports it.
    async fn send_go_away(&mut self) -> Result<(), Failure> {
        let refusal = Refusal::new(
            ReplyCode::GoAway,
            "the process is shutting down; send the request to another server",
        );

        loop {
            let mut at = 0;
            while let Some(len) = frame::frame_len(&self.input[at..])? {
                let Some(frame) = self.input.get_mut(at..at + len) else { break };
                at += len;
                let request = Command::decode(frame)?;
                if !request.is_reply() && request.version > version::V5_3_1 {
                    self.out.now.refuse(ReplyTo::new(&request), &refusal);
                }
            }

            self.input.drain(..at);
            self.write().await?;

            self.reserve();
            let read = self.stream.read_buf(&mut self.input);
            match tokio::time::timeout(LINGER_QUIET_MAX, read).await {
                Ok(Ok(1..)) => {}
                Ok(Ok(0) | Err(_)) | Err(_) => return Ok(()),
            }
        }
    }

    /// Shuts down the write side and briefly discards input. Closing a socket with unread bytes
    /// resets the connection, and the peer would lose the responses that it has not read yet.
    async fn linger(&mut self) -> Result<(), Failure> {
        // A TLS stream writes `close_notify` here, which blocks if the peer does not read.
        let Ok(ended) = tokio::time::timeout(LINGER_MAX, self.stream.shutdown()).await else {
            return Err(Failure::Stalled);
        };
        ended?;

        self.input = vec![0; READ_BYTES_MIN];
        let discard = async {
            loop {
                let read = self.stream.read(&mut self.input);
                match tokio::time::timeout(LINGER_QUIET_MAX, read).await {
                    Ok(Ok(1..)) => {}
                    Ok(Ok(0) | Err(_)) | Err(_) => return,
                }
            }
        };
        // A peer that keeps sending beyond this limit is not reading, and has missed the end of the
        // stream.
        let _ = tokio::time::timeout(LINGER_MAX, discard).await;
        Ok(())
    }
}

impl Chunk {
    pub fn refusal(to: ReplyTo, refusal: &Refusal) -> Self {
        let mut chunk = Self::default();
        chunk.refuse(to, refusal);
        chunk
    }
}

#[cfg(test)]
mod tests;
