//! The writes that this proxy has acknowledged in open transactions.

use std::collections::HashMap;

use coordinator::transactions::{IDS_MAX, Producer, Receipt};
use kafka_core::topics::Topic;
use parking_lot::Mutex;

/// The receipt for the last transaction of each producer id. The transactional id in a Produce
/// request is not checked.
#[derive(Debug, Default)]
pub(crate) struct Receipts(Mutex<HashMap<i64, Receipt>>);

impl Receipts {
    pub(crate) fn get(&self, producer: i64) -> Option<Receipt> {
        self.0.lock().get(&producer).cloned()
    }

    pub(crate) fn has(&self, producer: i64, topic: &Topic, partition: i32) -> bool {
        let all = self.0.lock();
        let counts = all
            .get(&producer)
            .and_then(|receipt| receipt.topics.get(&topic.kafka_name)?.get(&partition));
        counts.is_some_and(|counts| counts.contains_key(&(topic.id as u64)))
    }

    pub(crate) fn update(
        &self,
        id: &str,
        producer: Producer,
        number: u64,
        change: impl FnOnce(&mut Receipt),
    ) {
        let mut all = self.0.lock();
        if all.get(&producer.0).map_or(all.len() < IDS_MAX, |known| known.number < number) {
            all.insert(
                producer.0,
                Receipt { id: id.to_owned(), producer, number, ..Receipt::default() },
            );
        }

        if let Some(receipt) = all.get_mut(&producer.0).filter(|known| known.number == number) {
            change(receipt);
        }
    }

    pub(crate) fn all(&self) -> Vec<Receipt> {
        self.0.lock().values().cloned().collect()
    }

    /// Removes a receipt, unless it has changed.
    pub(crate) fn remove(&self, receipt: &Receipt) {
        let mut all = self.0.lock();
        if all.get(&receipt.producer.0) == Some(receipt) {
            all.remove(&receipt.producer.0);
        }
    }
}
