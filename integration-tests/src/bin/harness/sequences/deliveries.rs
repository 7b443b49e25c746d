//! Compares the recorded deliveries of a topic with the pops of its group.

use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use protocol::body::{DeliveryOutcome, RecordedDelivery};
use protocol::header::pop::GetDeliveries;

use crate::sequences::client::{Client, READABLE, READER_GROUP};
use crate::sequences::model::Topic;

/// A delivery that a consumer has received.
#[derive(Debug, Clone)]
pub(crate) struct Delivery {
    pub(crate) number: u64,
    /// From the request to the response.
    pub(crate) during_ms: RangeInclusive<i64>,
    /// `None` if the consumer has not answered, or its acknowledgement has failed.
    pub(crate) outcome: Option<DeliveryOutcome>,
    /// A check has found its record, so a crash may not lose that.
    pub(crate) is_checked: bool,
}

/// Each delivery of a readable message must have one record, with its client and its outcome.
pub(crate) fn check(client: &mut Client, topic: &mut Topic) -> Result<()> {
    if !topic.kind.records_deliveries() {
        return Ok(());
    }

    let name = topic.kind.name;
    let path = &mut topic.paths[0];
    for queue in client.queues(name, READABLE)? {
        for message in client.pull(READER_GROUP, name, &queue, 0)?.0 {
            let request = GetDeliveries {
                topic: name.to_owned(),
                queue_id: queue.id,
                offset: message.offset,
                stored_ms: message.stored_ms,
            };
            let reply = client.ask(queue.address, &request)?;
            let mut records: Vec<RecordedDelivery> = serde_json::from_slice(&reply.body)?;
            records.retain(|record| record.group == path.name);

            for delivery in path.received.iter_mut().filter(|it| it.number == message.body.number) {
                let is_its_record = |record: &&RecordedDelivery| {
                    record.client == path.client
                        && delivery.during_ms.contains(&record.at_ms)
                        && delivery.outcome.is_none_or(|outcome| outcome == record.outcome)
                };
                ensure!(
                    records.iter().filter(is_its_record).count() == 1,
                    "{name} has the records {records:?} on {queue:?} for {delivery:?}"
                );
                delivery.is_checked = true;
            }
        }
    }
    Ok(())
}
