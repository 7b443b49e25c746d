//! Joins the sends of connections that are ready on one thread at the same time into one write to
//! the log: a round.
//!
//! A producer that waits for each answer sends one message at a time, and a write for each is a
//! system call under the log's lock.

use std::sync::Arc;

use parking_lot::Mutex;
use store::{Batch, Store};

/// A larger batch is worth a write of its own.
const MEMBER_BYTES_MAX: usize = 16 << 10;
const ROUND_BYTES_MAX: usize = 128 << 10;
/// While every round has only one member, one batch in this many still tries to begin a round.
const SKIPS_MAX: u32 = 1024;

/// The rounds of the connections of one thread. Another thread may run such a connection
/// (`remoting::handoff`).
#[derive(Debug, Default)]
pub struct Rounds(Mutex<Current>);

#[derive(Debug, Default)]
struct Current {
    round: Arc<Mutex<Round>>,
    /// Batches that are appended alone before the next one joins.
    skips: u32,
    /// The skips after the next round with one member.
    backoff: u32,
}

#[derive(Debug, Default)]
struct Round {
    joint: Batch,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Appended {
        end: u64,
    },
    Refused,
}

/// A batch whose copy waits in a round. It must not change until [`Member::append`].
#[derive(Debug)]
pub(super) struct Member {
    round: Arc<Mutex<Round>>,
    first: usize,
}

impl Rounds {
    /// Adds a batch to the current round, unless it is large or recent rounds had only one member.
    /// Joining delays its answer.
    pub(super) fn join(&self, store: &Store, batch: &Batch) -> Option<Member> {
        if batch.bytes() > MEMBER_BYTES_MAX {
            return None;
        }

        let mut current = self.0.lock();
        if current.is_over() {
            current.begin_round();
        }
        if current.skips > 0 {
            current.skips -= 1;
            return None;
        }

        let first = current.round.lock().add(store, batch)?;
        Some(Member { first, round: current.round.clone() })
    }
}

impl Current {
    /// Whether the round is appended, full, or left by all of its members.
    fn is_over(&self) -> bool {
        let round = self.round.lock();
        let is_left = !round.joint.is_empty() && Arc::strong_count(&self.round) == 1;
        is_left || round.state != State::Open || round.joint.bytes() >= ROUND_BYTES_MAX
    }

    fn begin_round(&mut self) {
        let was_shared = self.round.lock().joint.joined() > 1;
        self.skips = if was_shared { 0 } else { self.backoff };
        self.backoff = if was_shared { 0 } else { (2 * self.backoff).clamp(1, SKIPS_MAX) };

        // Reuse the buffer, unless members still refer to the old round.
        let joint =
            Arc::get_mut(&mut self.round).map(|round| std::mem::take(&mut round.get_mut().joint));
        let mut joint = joint.unwrap_or_default();
        joint.clear();
        self.round = Arc::new(Mutex::new(Round { joint, ..Round::default() }));
    }
}

impl Round {
    fn add(&mut self, store: &Store, batch: &Batch) -> Option<usize> {
        // A member on another thread may have appended it just now.
        if self.state != State::Open {
            return None;
        }
        store.join(&mut self.joint, batch)
    }
}

impl Member {
    /// Appends the round, unless another member has done so, and returns its end in the log.
    /// `batch` gets its offsets and positions. Returns `None` if the round was refused: nothing is
    /// written, and each batch must be appended alone.
    pub(super) fn append(self, store: &Store, batch: &mut Batch, now_ms: i64) -> Option<u64> {
        let Round { joint, state, .. } = &mut *self.round.lock();
        if *state == State::Open {
            // Set first, so that the round is never appended twice, even after a panic.
            *state = State::Refused;
            *state = State::Appended { end: store.append(joint, now_ms).ok()?.end };
        }
        let State::Appended { end } = *state else { return None };
        batch.appended_with(joint, self.first);
        Some(end)
    }
}

#[cfg(test)]
mod tests {
    use protocol::record::Record;
    use store::{Clock, Config, NewMessage};

    use super::*;

    fn open(dir: &tempfile::TempDir) -> Arc<Store> {
        let config = Config::new(dir.path(), Clock::new(|| 0, || 0));
        Store::open(Config { segment_bytes: 1 << 16, maintenance: false, ..config }).unwrap()
    }

    fn batch(store: &Store, body: &[u8]) -> Batch {
        let mut batch = Batch::new();
        let host = ([127, 0, 0, 1], 1).into();
        let queue = store.queue("t", 0).unwrap();
        store.push(&mut batch, queue, &NewMessage::plain(host, 0, body)).unwrap();
        batch
    }

    /// Lets batches with these bodies join, and then append, last first; the offset of each that
    /// was.
    fn round(rounds: &Rounds, store: &Store, bodies: &[&[u8]]) -> Vec<Option<i64>> {
        let batches: Vec<_> = bodies.iter().map(|body| batch(store, body)).collect();
        let members: Vec<_> = batches.iter().map(|batch| rounds.join(store, batch)).collect();
        let append = |((mut batch, member), body): ((Batch, Option<Member>), &&[u8])| {
            assert_eq!(member?.append(store, &mut batch, 0)?, store.appended_position());
            let stored = batch.entries().next().unwrap();
            let record = store.message_at(stored.position, store::Access::Blocking).unwrap();
            assert_eq!(Record::decode(&record.unwrap()).unwrap().0.body, *body);
            Some(stored.queue_offset)
        };
        let mut offsets: Vec<_> =
            batches.into_iter().zip(members).zip(bodies).rev().map(append).collect();
        offsets.reverse();
        offsets
    }

    #[test]
    fn small_batches_share_one_write_and_each_learns_its_own_place() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        let rounds = Rounds::default();
        let large = [0; MEMBER_BYTES_MAX];
        assert_eq!(round(&rounds, &store, &[b"a", &large, b"b"]), [Some(0), None, Some(1)]);
        assert_eq!(round(&rounds, &store, &[b"c", b"d"]), [Some(2), Some(3)]);
        drop(rounds.join(&store, &batch(&store, b"of a connection that has ended")));
        assert_eq!(round(&rounds, &store, &[b"e", b"f"]), [Some(4), Some(5)]);
        store.follow();
        assert_eq!(round(&rounds, &store, &[b"g", b"h"]), [None, None]);
    }

    #[test]
    fn a_round_that_is_appended_takes_no_more() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        let rounds = Rounds::default();
        let mut first = batch(&store, b"a");
        rounds.join(&store, &first).unwrap().append(&store, &mut first, 0).unwrap();
        assert_eq!(rounds.0.lock().round.lock().add(&store, &batch(&store, b"b")), None);
    }

    #[test]
    fn a_round_is_no_larger_than_a_log_file() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        let body = [0; MEMBER_BYTES_MAX - 100];
        let offsets = round(&Rounds::default(), &store, &[&body[..]; 5]);
        assert_eq!(offsets, [Some(0), Some(1), Some(2), Some(3), None]);
    }

    #[test]
    fn a_single_producer_hardly_ever_waits_for_others() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir);
        let rounds = Rounds::default();
        let joined = |count, bodies: &[&[u8]]| {
            (0..count).flat_map(|_| round(&rounds, &store, bodies)).flatten().count()
        };
        assert_eq!(joined(3 * SKIPS_MAX, &[b"a"]), 13);
        joined(SKIPS_MAX / 4, &[&b"a"[..]; 5]);
        assert_eq!(joined(10, &[b"a", b"b"]), 20);
    }
}
