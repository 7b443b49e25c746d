//! The last response with messages for each queue of a client, which is lost if the client repeats
//! its attempt id.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Weak};

use crate::http2::Arrival;

/// The hashes of a receive call's queue, including its client, and of its attempt id.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    queue: u64,
    id: u64,
}

impl Attempt {
    pub fn new(queue: impl Hash, id: &str) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Self { queue: hasher.hash_one(queue), id: hasher.hash_one(id) }
    }
}

#[derive(Debug, Default)]
pub struct Attempts {
    by_queue: HashMap<u64, Response>,
}

#[derive(Debug)]
struct Response {
    attempt_id: u64,
    arrival: Weak<Arrival>,
}

impl Attempts {
    /// Marks the last response for the queue as lost if it had the same attempt id.
    pub fn begin(&mut self, attempt: Attempt) {
        let repeated =
            self.by_queue.get(&attempt.queue).filter(|last| last.attempt_id == attempt.id);
        if let Some(arrival) = repeated.and_then(|last| last.arrival.upgrade()) {
            arrival.mark_lost();
        }
    }

    pub fn answered(&mut self, attempt: Attempt, arrival: &Arc<Arrival>) {
        let response = Response { attempt_id: attempt.id, arrival: Arc::downgrade(arrival) };
        self.by_queue.insert(attempt.queue, response);
    }

    /// Forgets the responses that have no receipts left.
    pub(super) fn expire(&mut self) {
        self.by_queue.retain(|_, last| last.arrival.strong_count() > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_id_for_the_same_queue_shows_a_loss() {
        for (queue, id, is_lost) in [(1, "a", true), (1, "b", false), (2, "a", false)] {
            let mut attempts = Attempts::default();
            let arrival = Arc::default();
            attempts.answered(Attempt::new(1, "a"), &arrival);
            attempts.begin(Attempt::new(queue, id));
            assert_eq!(arrival.is_lost(), is_lost, "{queue} {id}");

            drop(arrival);
            attempts.expire();
            assert!(attempts.by_queue.is_empty());
        }
    }
}
