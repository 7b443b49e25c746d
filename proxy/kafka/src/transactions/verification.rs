//! Checks that a partition still has the batches that proxies have acknowledged. It writes nothing.

use kafka_core::error::Refusal;
use kafka_core::producers::State;
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;

use super::closing::Closing;

/// The highest condition of its partitions is that of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    Whole,
    Lacking,
    /// The commit may have copied records, so it cannot become an abort.
    Begun,
}

impl Closing<'_> {
    pub(super) async fn verify(&self, topic: Option<&Topic>) -> Result<Condition, Refusal> {
        // The records of a deleted topic are dropped with it.
        let Some(topic) = topic else { return Ok(Condition::Whole) };
        let server = self.server;
        let id = topic.id as u64;
        let group = match topic.queue(self.partition) {
            Ok(queue) => Some(&queue.broker),
            Err(refusal) if refusal.code == ResponseError::LeaderNotAvailable => {
                return Err(refusal);
            }
            Err(_) if self.decision.has_written(id) => None,
            Err(_) => return Ok(Condition::Whole),
        };

        let mut state = match group {
            Some(group) => {
                server.outages.watch(group, Box::pin(self.row_on(group)).as_mut()).await??.state
            }
            None => State::default(),
        };
        if self.decision.lacks(&state, id) {
            // The partition may have moved.
            self.find_newest(&mut state).await?;
        }

        if self.decision.has_begun(&state) {
            return Ok(Condition::Begun);
        }

        let Some(group) = group else { return Ok(Condition::Lacking) };
        let mut lacks = self.decision.lacks(&state, id);
        if let Some(staging) = self.decision.staging(&state).filter(|_| state.topic == id) {
            // The state proves the pieces on its own group. Another group loses its last piece
            // first.
            for at in 1..staging.sources.len() {
                let key = self.slot(group).key;
                let last = staging.sources[at].1 - 1;
                lacks |= !Box::pin(self.has_piece(&key, staging, last)).await?;
            }
        }
        Ok(if lacks { Condition::Lacking } else { Condition::Whole })
    }
}
