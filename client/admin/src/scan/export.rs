//! Reads the messages of a topic from the oldest to the newest, one queue after another.

use std::collections::VecDeque;

use super::range::{QueueRange, Scope, ranges};
use super::reader::{Direction, Messages, Reader};
use crate::error::Error;
use crate::handle::Admin;
use crate::message::Message;

/// A batch ends at this number of messages, or at this size of their bodies.
const BATCH_MESSAGES_MAX: usize = 1024;
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The messages that a topic had when the export began.
#[derive(Debug)]
pub struct Export {
    scope: Scope,
    /// The unfinished queues, with the names of their brokers.
    queues: VecDeque<(String, Messages)>,
}

impl Admin {
    /// Begins an export at `first_offset` or at the start of each queue. It fails unless all brokers of the topic answer.
    pub async fn export_messages(
        &self,
        scope: Scope,
        first_offset: Option<i64>,
    ) -> Result<Export, Error> {
        let (queues, missing) = ranges(&self.cluster, &scope, self.cluster.timeout, true).await?;
        if let Some((_, error)) = missing.into_iter().next() {
            return Err(error);
        }
        let open = |queue: QueueRange| {
            let offsets = queue.offsets.start.max(first_offset.unwrap_or(0))..queue.offsets.end;
            let reader =
                Reader::new(queue.source(&self.cluster), offsets, Direction::Forward.into());
            (queue.broker.to_string(), reader.messages())
        };
        Ok(Export { scope, queues: queues.into_iter().map(open).collect() })
    }
}

impl Export {
    /// Returns the next messages with the name of their broker, or `None` at the end. A batch can be empty.
    pub async fn next_batch(&mut self) -> Result<Option<(String, Vec<Message>)>, Error> {
        let Some((broker, messages)) = self.queues.front_mut() else { return Ok(None) };
        let broker = broker.clone();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_MESSAGES_MAX && bytes <= BATCH_BYTES_MAX {
            let next = match messages.next().await {
                // The position is unchanged, so the next batch reports the error.
                Err(error) if error.may_be_damage() && !batch.is_empty() => break,
                next => next?,
            };
            let Some(message) = next else {
                self.queues.pop_front();
                break;
            };
            bytes += message.body.len();
            batch.push(message);
        }
        batch.retain(|it| self.scope.stored_ms().contains(&it.store_timestamp));
        Ok(Some((broker, batch)))
    }
}
