//! Decides when a connection is told that another node leads a partition. It does no I/O.
//!
//! Every node forwards, so a client would keep a former leader until its metadata expires. One error makes it ask for
//! new metadata. A client that returns, as it may behind a load balancer, is served.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A detour is served for this time first. All nodes then know the new leader, whichever of them the client asks. A
/// client that reconnects after each error also makes progress.
const GRACE: Duration = Duration::from_secs(3);
/// A batch that follows a refused one within this time was sent before the client saw the error. Storing it would
/// change the order.
const FOLLOWER_GAP_MAX: Duration = Duration::from_millis(50);
/// The longest time for which such batches are refused.
const REFUSALS_MAX: Duration = Duration::from_secs(1);
const PARTITIONS_MAX: usize = 20_000;

/// The request that names a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Produce,
    Fetch,
}

/// The id of a topic, and the number of a partition.
pub type PartitionId = (u128, i32);

/// The partitions that a connection uses although another node leads them.
#[derive(Debug, Default)]
pub struct Detours(HashMap<PartitionId, Detour>);

#[derive(Debug)]
struct Detour {
    leader: i32,
    since: Instant,
    /// The times of the first and of the last refusal.
    refused: Option<(Instant, Instant)>,
}

impl Detours {
    /// Notes that this node is the right one for a partition.
    pub fn end(&mut self, partition: PartitionId) {
        if !self.0.is_empty() {
            self.0.remove(&partition);
        }
    }

    /// Whether a request for a partition that the node `leader` leads is refused.
    pub fn refuses(
        &mut self,
        partition: PartitionId,
        leader: i32,
        kind: Use,
        now: Instant,
    ) -> bool {
        let Some(detour) = self.0.get_mut(&partition).filter(|detour| detour.leader == leader)
        else {
            if self.0.len() < PARTITIONS_MAX {
                self.0.insert(partition, Detour { leader, since: now, refused: None });
            }
            return false;
        };

        let is_refused = match detour.refused {
            None => now.duration_since(detour.since) >= GRACE,
            Some((first, last)) => {
                kind == Use::Produce
                    && now.duration_since(last) < FOLLOWER_GAP_MAX
                    && now.duration_since(first) < REFUSALS_MAX
            }
        };
        if is_refused {
            detour.refused = Some((detour.refused.map_or(now, |(first, _)| first), now));
        }
        is_refused
    }
}

#[cfg(test)]
mod tests {
    use remoting::clock;

    use super::*;

    /// The times of the refused requests. Each request has a time in milliseconds and a leader.
    fn refused(kind: Use, requests: &[(u64, i32)]) -> Vec<u64> {
        let start = clock::instant();
        let mut detours = Detours::default();
        let mut times = Vec::new();
        for (ms, leader) in requests {
            if detours.refuses((1, 0), *leader, kind, start + Duration::from_millis(*ms)) {
                times.push(*ms);
            }
        }
        times
    }

    #[test]
    fn a_connection_is_told_once_of_each_leader() {
        let requests =
            [(0, 7), (2999, 7), (3000, 7), (3010, 7), (3100, 7), (9000, 7), (9100, 8), (12_100, 8)];
        assert_eq!(refused(Use::Fetch, &requests), [3000, 12_100]);
        assert_eq!(refused(Use::Produce, &requests), [3000, 3010, 12_100]);
    }

    #[test]
    fn a_producer_that_never_pauses_is_served_again_after_a_second() {
        let requests = Vec::from_iter((0..600).map(|step| (step * 10, 7)));
        assert_eq!(
            refused(Use::Produce, &requests),
            Vec::from_iter((300..400).map(|step| step * 10))
        );
    }

    #[test]
    fn a_leader_that_returns_is_told_again() {
        let start = clock::instant();
        let mut detours = Detours::default();
        for round in [0, 2] {
            assert!(!detours.refuses((1, 0), 7, Use::Fetch, start + GRACE * round));
            assert!(detours.refuses((1, 0), 7, Use::Fetch, start + GRACE * (round + 1)));
            detours.end((1, 0));
        }
    }
}
