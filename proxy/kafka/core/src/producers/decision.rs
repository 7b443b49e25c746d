//! Compares a decided transaction with the producer's state in one partition. It does no I/O.

use std::collections::BTreeMap;

use protocol::kafka::producer_state::{Staging, State};

/// The coordinator's view of one partition of a decided transaction.
///
/// The methods take `topic_id`, the id that the partition's topic has now. Batches for a deleted
/// topic with the same name are dropped with that topic, and do not count as lost.
#[derive(Debug, Clone, Copy, Default)]
pub struct Decision<'a> {
    /// The number of the transaction.
    pub number: u64,
    pub commits: bool,
    /// The id of the topic for which batches were staged, if the coordinator knows of any.
    pub written: Option<u64>,
    /// The number of pieces that proxies have acknowledged, by the id of the topic.
    pub acknowledged: Option<&'a BTreeMap<u64, u32>>,
}

impl Decision<'_> {
    /// The staged batches of a state, if they belong to this transaction.
    pub fn staging<'s>(&self, state: &'s State) -> Option<&'s Staging> {
        state.transaction.as_ref().filter(|staging| staging.number == self.number)
    }

    /// Whether a state cannot supply all batches.
    pub fn lacks(&self, state: &State, topic_id: u64) -> bool {
        let is_same_topic = state.topic == topic_id;
        match self.staging(state) {
            None => self.has_written(topic_id) || is_same_topic && state.is_in_transaction(),
            Some(staging) if !is_same_topic => staging.is_lost || self.written == Some(topic_id),
            Some(staging) => {
                staging.is_lost
                    || staging.commits == Some(false)
                    || staging.count < self.acknowledged_pieces(topic_id)
            }
        }
    }

    /// Whether the partition may have copied records, so that a commit cannot become an abort.
    pub fn has_begun(&self, state: &State) -> bool {
        let is_committing = |staging: &Staging| staging.is_closed && staging.commits != Some(false);
        state.number() > self.number || self.staging(state).is_some_and(is_committing)
    }

    /// Whether a partition that has closed the transaction differs from the decision.
    pub fn is_violated(&self, state: &State, topic_id: u64) -> bool {
        if self.commits {
            self.lacks(state, topic_id)
        } else {
            self.staging(state).is_some_and(|staging| staging.commits == Some(true))
        }
    }

    /// Whether the coordinator knows of batches in the partition.
    pub fn has_written(&self, topic_id: u64) -> bool {
        self.written == Some(topic_id) || self.acknowledged_pieces(topic_id) > 0
    }

    fn acknowledged_pieces(&self, topic_id: u64) -> u32 {
        self.acknowledged.and_then(|counts| counts.get(&topic_id)).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_needs_every_acknowledged_piece_and_cannot_turn_back_once_begun() {
        let three = BTreeMap::from([(1, 3)]);
        let unused = Decision { number: 5, commits: true, ..Decision::default() };
        let announced = Decision { written: Some(1), ..unused };
        let acknowledged = Decision { acknowledged: Some(&three), ..unused };

        let open = |number, count| Staging { number, count, ..Staging::default() };
        let closed = |number, commits| Staging { is_closed: true, commits, ..open(number, 3) };
        let lost = Staging { is_lost: true, ..closed(5, Some(true)) };

        // The topic now has the id 1. The last column is for an abort instead of the commit.
        for (decision, topic, transaction, lacks, has_begun, violates_abort) in [
            (unused, 1, None, false, false, false),
            (announced, 1, None, true, false, false),
            (acknowledged, 1, None, true, false, false),
            (acknowledged, 1, Some(open(5, 2)), true, false, false),
            (acknowledged, 1, Some(open(5, 3)), false, false, false),
            (acknowledged, 1, Some(open(5, 4)), false, false, false),
            (acknowledged, 1, Some(closed(5, Some(true))), false, true, true),
            (acknowledged, 1, Some(closed(5, Some(false))), true, false, false),
            (acknowledged, 1, Some(closed(5, None)), false, true, false),
            (acknowledged, 1, Some(lost), true, true, true),
            (acknowledged, 1, Some(open(6, 1)), true, true, false),
            (unused, 1, Some(closed(4, Some(true))), false, false, false),
            (unused, 1, Some(open(4, 1)), true, false, false),
            (unused, 2, Some(open(5, 1)), false, false, false),
            (announced, 2, Some(open(5, 1)), true, false, false),
        ] {
            let state = State { topic, transaction, ..State::default() };
            let abort = Decision { commits: false, ..decision };

            let case = format!("{decision:?} {state:?}");
            assert_eq!(decision.lacks(&state, 1), lacks, "{case}");
            assert_eq!(decision.is_violated(&state, 1), lacks, "{case}");
            assert_eq!(decision.has_begun(&state), has_begun, "{case}");
            assert_eq!(abort.is_violated(&state, 1), violates_abort, "{case}");
        }
    }
}
