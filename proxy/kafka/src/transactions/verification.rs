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
            Err(it) if it.code == ResponseError::LeaderNotAvailable => return Err(it),
            Err(_) if self.has_written(id) => None,
            Err(_) => return Ok(Condition::Whole),
        };
        let mut state = match group {
            Some(it) => server.outages.watch(it, Box::pin(self.row_on(it)).as_mut()).await??.state,
            None => State::default(),
        };
        if self.lacks(&state, id) {
            // The partition may have moved.
            self.find_newest(&mut state).await?;
        }
        let own = state.transaction.as_ref().filter(|it| it.number == self.number);
        if state.number() > self.number
            || own.is_some_and(|it| it.is_closed && it.commits != Some(false))
        {
            return Ok(Condition::Begun);
        }
        let Some(group) = group else { return Ok(Condition::Lacking) };
        let mut lacks = self.lacks(&state, id);
        if let Some(staging) = own.filter(|_| state.topic == id) {
            // The state proves the pieces on its own group. Another group loses its last piece first.
            for at in 1..staging.sources.len() {
                lacks |= self
                    .piece(&self.slot(group).1, staging, staging.sources[at].1 - 1)
                    .await?
                    .is_none();
            }
        }
        Ok(if lacks { Condition::Lacking } else { Condition::Whole })
    }

    /// Whether a state cannot supply all batches for the topic with this id.
    pub(super) fn lacks(&self, state: &State, id: u64) -> bool {
        match state.transaction.as_ref().filter(|it| it.number == self.number) {
            None => self.has_written(id) || state.topic == id && state.is_in_transaction(),
            Some(it) if state.topic != id => it.is_lost || self.written == Some(id),
            Some(it) => it.is_lost || it.commits == Some(false) || it.count < self.count(id),
        }
    }

    fn has_written(&self, id: u64) -> bool {
        self.written == Some(id) || self.count(id) > 0
    }

    fn count(&self, id: u64) -> u32 {
        self.acknowledged.and_then(|it| it.get(&id)).copied().unwrap_or(0)
    }
}
