//! Finds out whether the responses on a connection have arrived.
//!
//! A response is *unconfirmed* until the peer answers a ping that was sent after it. It is *lost* if the peer resets its
//! stream before that, or if the connection breaks. The peer may have received a lost response all the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A peer that closes a connection because of a ping does so within this time.
const REACTION_MAX: Duration = Duration::from_millis(300);

const PREFACE_BYTES: usize = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len();
const HEAD_BYTES: usize = 9;
/// The head of a frame that resets a stream, and its error code.
const RESET_BYTES: usize = HEAD_BYTES + 4;
const RST_STREAM: u8 = 3;

/// The outcome of one response. It is watched only as long as its creator keeps a reference.
#[derive(Debug, Default)]
pub struct Arrival {
    is_lost: AtomicBool,
}

impl Arrival {
    pub fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    pub fn mark_lost(&self) {
        self.is_lost.store(true, Ordering::Relaxed);
    }
}

/// The unconfirmed responses of one connection.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    state: Mutex<State>,
    /// Notified when a response begins to wait for a ping.
    pub(super) waiting: Notify,
}

/// Responses by the id of their stream.
type Responses = BTreeMap<u32, Arc<Arrival>>;

#[derive(Debug, Default)]
struct State {
    /// The responses that the next ping confirms.
    round: Responses,
    later: Responses,
    /// The time of the ping that has not been answered yet.
    pinged: Option<Instant>,
}

impl Arrivals {
    pub(super) fn watch(&self, stream: u32, arrival: Arc<Arrival>) {
        let mut state = self.state.lock();
        state.later.insert(stream, arrival);
        if state.later.len() == 1 {
            self.waiting.notify_one();
        }
    }

    /// Assigns the responses so far to the next ping.
    pub(super) fn begin_round(&self) {
        let mut state = self.state.lock();
        state.round = std::mem::take(&mut state.later);
    }

    /// Whether the round needs a ping. It does not if the consumers have already acknowledged all its messages.
    pub(super) fn needs_ping(&self) -> bool {
        let mut state = self.state.lock();
        state.round.retain(|_, arrival| Arc::strong_count(arrival) > 1);
        !state.round.is_empty()
    }

    pub(super) fn pinged(&self, now: Instant) {
        self.state.lock().pinged = Some(now);
    }

    pub(super) fn confirm_round(&self) {
        let mut state = self.state.lock();
        state.round.clear();
        state.pinged = None;
    }

    /// The peer has cancelled a call, and discards its response.
    pub(super) fn reset(&self, stream: u32) {
        let state = self.state.lock();
        if let Some(arrival) = state.round.get(&stream).or_else(|| state.later.get(&stream)) {
            arrival.mark_lost();
        }
    }

    /// The connection has ended.
    ///
    /// nginx uses a connection for one call at a time. It closes the connection after a response, or when a ping arrives
    /// between two calls, and loses nothing by that. The connection of a client always has an open call: its telemetry stream.
    pub(super) fn end(&self, has_open_calls: bool, now: Instant) {
        let State { round, later, pinged } = std::mem::take(&mut *self.state.lock());
        let has_ignored_ping = pinged.is_some_and(|pinged| now - pinged > REACTION_MAX);
        if has_open_calls || has_ignored_ping {
            round.values().chain(later.values()).for_each(|arrival| arrival.mark_lost());
        }
    }
}

/// Finds the resets among the frames of a client, because `h2` ignores the reset of a stream whose response is complete.
#[derive(Debug)]
pub(super) struct Resets {
    /// The number of bytes before the next frame.
    skip: usize,
    frame: [u8; RESET_BYTES],
    filled: usize,
}

impl Resets {
    pub(super) fn new() -> Self {
        Self { skip: PREFACE_BYTES, frame: [0; RESET_BYTES], filled: 0 }
    }

    /// Reads the next bytes of the connection, and calls `reset` for each stream that is reset with an error.
    pub(super) fn read(&mut self, mut bytes: &[u8], mut reset: impl FnMut(u32)) {
        while self.skip < bytes.len() {
            bytes = &bytes[std::mem::take(&mut self.skip)..];
            let wanted = if self.filled < HEAD_BYTES { HEAD_BYTES } else { RESET_BYTES };
            let (part, rest) = bytes.split_at(bytes.len().min(wanted - self.filled));
            self.frame[self.filled..][..part.len()].copy_from_slice(part);
            self.filled += part.len();
            bytes = rest;

            let [l0, l1, l2, kind, _, s0, s1, s2, s3, code @ ..] = self.frame;
            if self.filled == HEAD_BYTES && kind != RST_STREAM {
                self.skip = u32::from_be_bytes([0, l0, l1, l2]) as usize;
                self.filled = 0;
            } else if self.filled == RESET_BYTES {
                if code != [0; 4] {
                    reset(u32::from_be_bytes([s0, s1, s2, s3]));
                }
                self.filled = 0;
            }
        }
        self.skip -= bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_lost_if_its_stream_or_its_connection_breaks_before_the_confirmation() {
        #[derive(Debug)]
        enum Step {
            Ping,
            Pong,
            Reset(u32),
            /// Whether other calls are open, and the milliseconds since the ping.
            End(bool, u64),
        }
        use Step::*;

        for (steps, is_lost) in [
            (&[Ping][..], false),
            (&[Ping, Pong, End(true, 5000)], false),
            (&[Ping, Reset(3), Pong], false),
            (&[End(false, 0)], false),
            (&[Ping, End(false, 10)], false),
            (&[End(true, 0)], true),
            (&[Ping, End(true, 10)], true),
            (&[Ping, End(false, 1000)], true),
            (&[Reset(1)], true),
            (&[Ping, Reset(1), Pong], true),
        ] {
            let now = remoting::clock::instant();
            let arrivals = Arrivals::default();
            let arrival = Arc::new(Arrival::default());
            arrivals.watch(1, arrival.clone());
            for step in steps {
                match *step {
                    Ping => {
                        arrivals.begin_round();
                        arrivals.pinged(now);
                    }
                    Pong => arrivals.confirm_round(),
                    Reset(stream) => arrivals.reset(stream),
                    End(is_open, ms) => arrivals.end(is_open, now + Duration::from_millis(ms)),
                }
            }
            assert_eq!(arrival.is_lost(), is_lost, "{steps:?}");
        }
    }

    #[test]
    fn a_ping_is_only_for_earlier_responses_that_are_still_of_interest() {
        let arrivals = Arrivals::default();
        let later = Arc::new(Arrival::default());
        arrivals.watch(1, Arc::default());
        arrivals.begin_round();
        arrivals.watch(3, later.clone());
        assert!(!arrivals.needs_ping());

        arrivals.confirm_round();
        arrivals.end(true, remoting::clock::instant());
        assert!(later.is_lost());
    }

    #[test]
    fn resets_are_found_however_the_bytes_are_divided() {
        let reset = |stream, code| vec![0, 0, 4, RST_STREAM, 0, 0, 0, 0, stream, 0, 0, 0, code];
        let empty = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
        let data = [vec![0, 0, 13, 0, 0, 0, 0, 0, 1], reset(9, 8)].concat();
        let preface = vec![RST_STREAM; PREFACE_BYTES];
        let bytes = [preface, empty, reset(1, 8), data, reset(3, 0), reset(5, 2)].concat();

        for size in 1..=bytes.len() {
            let mut resets = Resets::new();
            let mut found = Vec::new();
            bytes.chunks(size).for_each(|part| resets.read(part, |stream| found.push(stream)));
            assert_eq!(found, [1, 5], "{size}");
        }
    }
}
