//! Finds offsets in the topic of an archive by the store times of the original events.

use std::ops::Range;

use archive::{Search, copy};
use protocol::record::Record;

use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;
use crate::pull::Pull;

impl Cluster {
    /// The first of `offsets` whose message was stored at or after `at_ms`, or else their end. In the topic of an archive,
    /// the store time of the original counts.
    pub async fn original_offset_at(
        &self,
        queue: &BrokerQueue,
        offsets: Range<i64>,
        at_ms: i64,
    ) -> Result<i64, Error> {
        let found = self.offset_at(&queue.address, &queue.queue, at_ms.max(0)).await?;
        let start = found.max(offsets.start).min(offsets.end);
        if !copy::has_copies(&queue.queue.topic) {
            return Ok(start);
        }
        let mut search = Search::new(at_ms, start..offsets.end);
        while let Some(offset) = search.probe() {
            let options = Pull { messages: 1, ..Pull::default() };
            let (pulled, reply) = self.pull_records(queue, offset, options).await?;
            match Record::decode(&reply.body) {
                Ok((record, _)) => search.observe(Some(copy::stored_ms(&record))),
                Err(_) if pulled.next > offset => search.observe(None),
                Err(_) => {
                    let reason =
                        format!("the archived event at offset {offset} is not readable yet");
                    return Err(Error::unreadable(&queue.address, reason));
                }
            }
        }
        Ok(search.offset())
    }
}
