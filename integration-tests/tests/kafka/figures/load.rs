//! A producer and a reader that move the same batches to and from every server.

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::*;
use protocol::kafka::batch::{self, Batch, Record};
use protocol::kafka::codec::Codec;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{Client, answer, fetch_request, patched, produce_request, retry, text};

pub(super) const PARTITIONS: usize = 4;
/// The default of Java's `batch.size`. It applies before compression here.
const BATCH_BYTES: usize = 16 << 10;
const DISTINCT_BATCHES: usize = 256;
/// The most that an idempotent producer may have in flight.
const IN_FLIGHT: usize = 5;

/// The size of each transaction.
#[derive(Clone, Copy)]
pub(super) struct Transactions {
    pub(super) batches: usize,
    /// It must not exceed the batches, because a client adds only the partitions that it writes.
    pub(super) partitions: usize,
}

/// Batches of JSON orders with a key and two headers.
pub(super) struct Load {
    pub(super) name: String,
    /// Each has the number of its records.
    batches: Vec<(Bytes, i32)>,
}

impl Load {
    pub(super) fn new(value_bytes: usize, codec: Codec) -> Self {
        let mut random = StdRng::seed_from_u64(1);
        let count = BATCH_BYTES / (value_bytes + 66);
        let batch = |_| {
            let records = Vec::from_iter((0..count).map(|_| order(&mut random, value_bytes)));
            (batch::encode(&records, codec).unwrap(), count as i32)
        };
        let name = format!("{value_bytes} B, {}", Codec::NAMES[codec as usize]);
        Self { name, batches: (0..DISTINCT_BATCHES).map(batch).collect() }
    }

    /// Sends so many batches as a new producer, and returns the number of their records.
    pub(super) fn produce(
        &self,
        client: &mut Client,
        topic: &str,
        count: usize,
        transactions: Option<Transactions>,
    ) -> usize {
        let mut producer = Producer::new(client, topic, transactions.is_some());
        let batches = Vec::from_iter(self.batches.iter().cycle().take(count));
        if let Some(Transactions { batches: size, partitions }) = transactions {
            for batches in batches.chunks(size) {
                producer.begin(partitions);
                producer.send(batches, partitions);
                producer.commit();
            }
        } else {
            producer.send(&batches, PARTITIONS);
        }
        batches.iter().map(|(_, records)| *records as usize).sum()
    }
}

fn order(random: &mut StdRng, bytes: usize) -> Record {
    const STATES: [&str; 4] = ["created", "paid", "shipped", "delivered"];
    const COLOURS: [&str; 6] = ["black", "white", "red", "green", "blue", "grey"];
    let customer = format!("customer-{:05}", random.random_range(0..20_000));
    let mut value = format!(
        r#"{{"id":{},"customer":"{customer}","state":"{}","currency":"EUR","items":["#,
        random.random_range(1_000_000..9_999_999),
        STATES[random.random_range(0..STATES.len())],
    );
    while value.len() + 35 < bytes {
        value += &format!(
            r#"{{"sku":"SKU-{:04}","colour":"{}","quantity":{},"price":{}.99}},"#,
            random.random_range(0..2000),
            COLOURS[random.random_range(0..COLOURS.len())],
            random.random_range(1..5),
            random.random_range(1..200),
        );
    }
    value.pop();
    value += "]}";

    let header = |name: &'static str, value: &'static str| (name.into(), Some(value.into()));
    Record {
        offset: 0,
        time_ms: remoting::clock::now_ms(),
        key: Some(customer.into()),
        value: Some(value.into()),
        headers: vec![header("content-type", "application/json"), header("source", "shop")],
    }
}

struct Producer<'a> {
    client: &'a mut Client,
    topic: &'a str,
    transactional_id: Option<TransactionalId>,
    id: ProducerId,
    epoch: i16,
    sequences: [i32; PARTITIONS],
}

impl<'a> Producer<'a> {
    fn new(client: &'a mut Client, topic: &'a str, in_transactions: bool) -> Self {
        let transactional_id = in_transactions.then(|| text(topic));
        let (id, epoch) = retry(|| {
            if in_transactions {
                // Kafka creates its topic for transactions only for this request.
                let request = FindCoordinatorRequest::default().with_key(text(topic));
                answer(client.call(3, &request.with_key_type(1)).error_code, ())?;
            }
            let request = InitProducerIdRequest::default().with_transaction_timeout_ms(60_000);
            let response = client.call(4, &request.with_transactional_id(transactional_id.clone()));
            answer(response.error_code, (response.producer_id, response.producer_epoch))
        });
        Self { client, topic, transactional_id, id, epoch, sequences: [0; PARTITIONS] }
    }

    /// Sends one request for each batch, to the first partitions in turn.
    fn send(&mut self, batches: &[&(Bytes, i32)], partitions: usize) {
        for index in 0..batches.len() + IN_FLIGHT {
            if index >= IN_FLIGHT {
                let response = self.client.receive::<ProduceRequest>(9);
                let part = &response.responses[0].partition_responses[0];
                assert_eq!(part.error_code, 0, "{:?}", part.error_message);
            }
            let Some((batch, records)) = batches.get(index) else { continue };

            let partition = index % partitions;
            let sequence = self.sequences[partition].to_be_bytes();
            self.sequences[partition] += records;
            let numbers = [&self.id.0.to_be_bytes()[..], &self.epoch.to_be_bytes(), &sequence];
            let mut batch = patched(batch, 43, &numbers.concat());
            if self.transactional_id.is_some() {
                batch = patched(&batch, 22, &[batch[22] | 0x10]);
            }
            let request = produce_request(self.topic, partition as i32, batch);
            self.client.send(9, &request.with_transactional_id(self.transactional_id.clone()));
        }
    }

    fn begin(&mut self, partitions: usize) {
        let topic = AddPartitionsToTxnTopic::default().with_name(text(self.topic));
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(self.topic))
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![
                topic.with_partitions((0..partitions as i32).collect()),
            ]);
        // The error is CONCURRENT_TRANSACTIONS until the previous commit is complete.
        integration_tests::cluster::wait_until("a new transaction", || {
            let topics = self.client.call(3, &request).results_by_topic_v3_and_below;
            topics[0].results_by_partition.iter().all(|part| part.partition_error_code == 0)
        });
    }

    fn commit(&mut self) {
        let request = EndTxnRequest::default()
            .with_transactional_id(text(self.topic))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        retry(|| answer(self.client.call(3, &request).error_code, ()));
    }
}

/// Reads a topic from its start until it has so many records, and returns the bytes of their batches.
pub(super) fn read(client: &mut Client, topic: &str, records: usize) -> usize {
    let mut positions = Vec::from_iter((0..PARTITIONS as i32).map(|partition| (partition, 0)));
    let mut missing = records;
    let mut bytes = 0;
    while missing > 0 {
        let request = fetch_request(topic, &positions).with_max_wait_ms(500);
        let mut response = client.call(12, &request.with_max_bytes(50 << 20));
        for part in response.responses.remove(0).partitions {
            assert_eq!(part.error_code, 0);
            let mut rest = part.records.unwrap_or_default();
            bytes += rest.len();
            while let Some(batch) = Batch::split(&mut rest).unwrap() {
                positions[part.partition_index as usize].1 = batch.next_offset;
                missing -= if batch.is_control() { 0 } else { batch.count as usize };
            }
        }
    }
    bytes
}
