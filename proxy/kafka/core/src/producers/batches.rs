//! Appends batches whose sequence numbers the broker judges, and supplies the states that the
//! broker lacks because their partitions have moved.

use std::collections::HashMap;
use std::net::SocketAddr;

use backend::append::{AppendError, BatchEntry, BatchOutcome, History, classify};
use backend::local::failed;
use protocol::kafka::producer_state::{self, EXPIRY_MS};
use protocol::kafka::stored_batch::Prepared;
use remoting::clock;
use worker::topics::unavailable;

use super::{COUNTER_BITS, Loaded, Producers, Verdict, unconfirmed};
use crate::topics::Target;

/// The allowance for differences between the clocks of servers.
const SKEW_MS: i64 = 600_000;

/// A validated batch outside a transaction, with its destination.
#[derive(Debug, Clone, Copy)]
pub struct Produced<'a> {
    pub target: Target<'a>,
    pub born_host: SocketAddr,
    pub prepared: &'a Prepared,
}

/// A producer with this id has written nothing before this time.
pub fn earliest_start_ms(producer: i64) -> i64 {
    (producer >> COUNTER_BITS) * 60_000 - SKEW_MS
}

impl<'a> Produced<'a> {
    fn entry(&self, history: History) -> BatchEntry<'a> {
        let Target { topic, partition, queue } = self.target;
        BatchEntry {
            topic: &queue.topic,
            queue_id: queue.id,
            partition,
            topic_id: topic.id as u64,
            born_host: self.born_host,
            largest_value: self.prepared.largest_value as u32,
            has_labels: self.prepared.has_labels,
            history,
            body: &self.prepared.body,
        }
    }

    fn history(&self, now_ms: i64) -> History {
        let start_ms = earliest_start_ms(self.prepared.head.producer);
        if self.target.topic.former.iter().any(|(_, at_ms)| *at_ms > start_ms) {
            History::Moved
        } else if now_ms - start_ms > EXPIRY_MS {
            History::Expired
        } else {
            History::Here
        }
    }

    fn key(&self) -> String {
        let Target { topic, partition, .. } = self.target;
        producer_state::key(self.prepared.head.producer, &topic.name, partition)
    }
}

impl Producers {
    /// Stores batches on one broker group in their order, and returns one result for each. They
    /// must fit into one request. Concurrent calls have no order.
    pub async fn append_batches(
        &self,
        broker: &str,
        batches: &[Produced<'_>],
    ) -> Vec<Result<Verdict, AppendError>> {
        let now_ms = clock::now_ms();
        let entries = Vec::from_iter(batches.iter().map(|it| it.entry(it.history(now_ms))));
        let outcomes = match self.backend.append_batches(broker, &entries).await {
            Ok(outcomes) => outcomes,
            Err(error) => return vec![Err(error); batches.len()],
        };

        let is_elsewhere = |index: &usize| outcomes[*index] == BatchOutcome::StateElsewhere;
        let repeated = Vec::from_iter((0..outcomes.len()).filter(is_elsewhere));
        let mut results = Vec::from_iter(outcomes.into_iter().map(result_of));
        if !repeated.is_empty() {
            Box::pin(self.repeat_with_states(broker, batches, &repeated, &mut results)).await;
        }
        results
    }

    /// Repeats the batches with these indexes, and replaces their results.
    async fn repeat_with_states(
        &self,
        broker: &str,
        batches: &[Produced<'_>],
        indexes: &[usize],
        results: &mut [Result<Verdict, AppendError>],
    ) {
        // The batches of one state share its lookup, so none can overtake one that has failed.
        let mut histories = HashMap::<String, Result<History, AppendError>>::new();
        let mut entries = Vec::new();
        let mut sent = Vec::new();
        for &index in indexes {
            let batch = &batches[index];
            let key = batch.key();
            let history = match histories.get(&key) {
                Some(history) => history.clone(),
                None => self.find(batch, &key).await,
            };
            match &history {
                Ok(history) => {
                    entries.push(batch.entry(history.clone()));
                    sent.push(index);
                }
                Err(error) => results[index] = Err(error.clone()),
            }
            histories.insert(key, history);
        }
        if entries.is_empty() {
            return;
        }

        match self.backend.append_batches(broker, &entries).await {
            Ok(outcomes) => {
                for (index, outcome) in sent.into_iter().zip(outcomes) {
                    results[index] = result_of(outcome);
                }
            }
            Err(error) => sent.into_iter().for_each(|index| results[index] = Err(error.clone())),
        }
    }

    async fn find(&self, batch: &Produced<'_>, key: &str) -> Result<History, AppendError> {
        let Target { topic, queue, .. } = batch.target;
        let producer = batch.prepared.head.producer;
        let Loaded { row, is_complete } = self.source.load(topic, queue, producer, key).await?;
        Ok(History::Found { state: Box::new(row.state), is_complete })
    }
}

fn result_of(outcome: BatchOutcome) -> Result<Verdict, AppendError> {
    match outcome {
        BatchOutcome::Stored { offset } => Ok(Verdict::Stored(offset)),
        BatchOutcome::OldEpoch => Ok(Verdict::OldEpoch),
        BatchOutcome::OutOfOrder => Ok(Verdict::OutOfOrder),
        BatchOutcome::InTransaction => Ok(Verdict::in_transaction()),
        BatchOutcome::StateElsewhere => {
            Err(unavailable("another broker group has the producer's state").into())
        }
        BatchOutcome::Unconfirmed => Err(unconfirmed()),
        BatchOutcome::Refused(refusal) => Err(classify(failed(refusal))),
    }
}
