//! Remembers what this proxy has acknowledged in open transactions, and repeats it to the coordinator. A commit can
//! then notice that a broker group has lost writes, even if that group is the coordinator's.

use std::collections::HashMap;
use std::time::Duration;

use coordinator::transactions::{
    BYTES_MAX, Call, IDS_MAX, Producer, RECEIPT_PERIOD_MS, Receipt, Reply,
};
use parking_lot::Mutex;

use super::client::ask;
use crate::server::Server;
use crate::topics::Topic;

/// The receipt for the last transaction of each producer id. The transactional id in a Produce request is not checked.
#[derive(Debug, Default)]
pub(crate) struct Receipts(Mutex<HashMap<i64, Receipt>>);

impl Receipts {
    pub(super) fn get(&self, producer: i64) -> Option<Receipt> {
        self.0.lock().get(&producer).cloned()
    }

    pub(super) fn has(&self, producer: i64, topic: &Topic, partition: i32) -> bool {
        let all = self.0.lock();
        let counts =
            all.get(&producer).and_then(|it| it.topics.get(&topic.kafka_name)?.get(&partition));
        counts.is_some_and(|it| it.contains_key(&(topic.id as u64)))
    }

    pub(super) fn update(
        &self,
        id: &str,
        producer: Producer,
        number: u64,
        change: impl FnOnce(&mut Receipt),
    ) {
        let mut all = self.0.lock();
        if all.get(&producer.0).map_or(all.len() < IDS_MAX, |it| it.number < number) {
            all.insert(
                producer.0,
                Receipt { id: id.to_owned(), producer, number, ..Receipt::default() },
            );
        }
        if let Some(receipt) = all.get_mut(&producer.0).filter(|it| it.number == number) {
            change(receipt);
        }
    }
}

/// Sends each receipt until its transaction is complete. It never returns.
pub(super) async fn repeat(server: &Server) {
    loop {
        tokio::time::sleep(Duration::from_millis(RECEIPT_PERIOD_MS.unsigned_abs())).await;
        let mut rest = Vec::from_iter(server.receipts.0.lock().values().cloned());
        while !rest.is_empty() {
            let (mut page, mut bytes) = (Vec::new(), 0);
            while let Some(it) = rest.pop_if(|_| bytes < BYTES_MAX) {
                bytes += coordinator::encode(&it).len();
                page.push(it);
            }
            let Ok(Reply::Open(open)) = ask(server, Call::Receipts(page.clone())).await else {
                break;
            };
            let mut all = server.receipts.0.lock();
            for (sent, is_open) in page.iter().zip(open) {
                if !is_open && all.get(&sent.producer.0) == Some(sent) {
                    all.remove(&sent.producer.0);
                }
            }
        }
    }
}
