//! The gaps that temporary failures leave in the sequence numbers of a connection.
//!
//! The batches that a client has already sent behind a failed one are out of order. After that
//! error, librdkafka aborts its transaction, or repeats stored batches under a new epoch. These
//! batches therefore get a temporary error too.

use std::collections::HashMap;

use kafka_protocol::error::ResponseError::OutOfOrderSequenceNumber;
use protocol::flows::hash;

use crate::error::Refusal;

/// A client has at most five unanswered batches for a partition.
const FOLLOWERS_MAX: u8 = 5;
const PARTITIONS_MAX: usize = 20_000;

/// The number of batches that can still follow a failed one, by the hash of their partition.
#[derive(Debug, Default)]
pub(crate) struct Gaps(HashMap<u64, u8>);

impl Gaps {
    /// Records the outcome of a batch, and returns the answer for the client.
    pub(crate) fn answer(
        &mut self,
        topic: &str,
        partition: i32,
        stored: Result<i64, Refusal>,
    ) -> Result<i64, Refusal> {
        if self.0.is_empty() && stored.is_ok() {
            return stored;
        }

        let key = partition_hash(topic, partition);
        let followers = self.0.remove(&key).unwrap_or(0);
        let Err(Refusal { code, .. }) = &stored else { return stored };

        if *code == OutOfOrderSequenceNumber && followers > 0 {
            self.0.insert(key, followers - 1);
            return Err(follows_failure());
        }
        if code.is_retriable() && self.0.len() < PARTITIONS_MAX {
            self.0.insert(key, FOLLOWERS_MAX);
        }
        stored
    }
}

/// The error for a batch that must not overtake a failed one.
pub(crate) fn follows_failure() -> Refusal {
    Refusal::unavailable("an earlier batch has failed; repeat it first")
}

fn partition_hash(topic: &str, partition: i32) -> u64 {
    hash(&[topic.as_bytes(), &partition.to_be_bytes()])
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError::{InvalidRecord, LeaderNotAvailable};

    use super::*;

    #[test]
    fn the_five_batches_behind_a_temporary_failure_fail_temporarily() {
        // Each letter is a batch: stored, temporary failure, out of order, or invalid.
        let outcome = |letter| match letter {
            's' => Ok(0),
            't' => Err(LeaderNotAvailable),
            'o' => Err(OutOfOrderSequenceNumber),
            _ => Err(InvalidRecord),
        };
        for (outcomes, answers) in [
            ("o", "o"),
            ("to", "tt"),
            ("toooooo", "tttttto"),
            ("toootooooo", "tttttttttt"),
            ("tso", "tso"),
            ("tio", "tio"),
            ("io", "io"),
        ] {
            let mut gaps = Gaps::default();
            for (letter, expected) in outcomes.chars().zip(answers.chars()) {
                let stored = outcome(letter).map_err(|code| Refusal::new(code, ""));
                let answer = gaps.answer("orders", 0, stored).map_err(|refusal| refusal.code);
                assert_eq!(answer, outcome(expected), "{outcomes}");
            }
        }
    }
}
