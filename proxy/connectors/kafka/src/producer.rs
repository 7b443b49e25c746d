//! Writes records to their partitions, in order, and finds the records that a broker rejects.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use connector::SinkError;
use futures_util::future::join_all;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use remoting::blocking::spawn_blocking;

use crate::cluster::{Cluster, PAUSES, Topic, topic_name};
use crate::error::{Error, Result, malformed};
use crate::responses::Node;

/// The size of a record batch before compression. It is below Kafka's default `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// The size at which a request takes no further batches.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The time for which a leader waits for its replicas.
const REPLICATION_TIMEOUT_MS: i32 = 20_000;
const ALL_REPLICAS: i16 = -1;

/// The records for one partition.
#[derive(Debug)]
pub(crate) struct Queue {
    topic: Arc<Topic>,
    partition: i32,
    records: Vec<Record>,
    /// The index of each record's event in the batch of deliveries.
    indexes: Vec<usize>,
    /// The number of records that are written or have failed.
    done: usize,
    /// The maximum number of records in the next batch. It is halved until a rejected record is alone.
    count_max: usize,
    failures: Vec<(usize, SinkError)>,
    /// The error that calls for fresh metadata before the next try.
    stale: Option<Error>,
}

impl Queue {
    pub(crate) fn new(topic: Arc<Topic>, partition: i32) -> Self {
        let records = Vec::new();
        let indexes = Vec::new();
        let failures = Vec::new();
        Self {
            topic,
            partition,
            records,
            indexes,
            done: 0,
            count_max: usize::MAX,
            failures,
            stale: None,
        }
    }

    pub(crate) fn push(&mut self, index: usize, record: Record) {
        self.indexes.push(index);
        self.records.push(record);
    }

    fn is_ready(&self) -> bool {
        self.done < self.records.len() && self.stale.is_none()
    }

    fn next_batch(&self) -> &[Record] {
        let rest = &self.records[self.done..];
        let mut bytes = 0;
        let fitting = rest.iter().take(self.count_max).take_while(|record| {
            bytes += record.bytes();
            bytes <= BATCH_BYTES_MAX
        });
        &rest[..fitting.count().max(1)]
    }

    /// Applies the result of writing the next `count` records.
    fn settle(&mut self, count: usize, result: Result<()>) {
        match result {
            Ok(()) => {
                self.done += count;
                self.count_max = self.count_max.saturating_add(self.count_max.div_ceil(2));
            }
            Err(error) if error.is_bad_record() && count > 1 => self.count_max = count / 2,
            Err(error) if error.is_bad_record() => {
                self.failures.push((self.indexes[self.done], SinkError::refused(error)));
                self.done += 1;
            }
            Err(error) if error.is_stale_metadata() => self.stale = Some(error),
            Err(error) => self.fail(&error),
        }
    }

    /// Fails all remaining records, so that none overtakes an earlier one.
    fn fail(&mut self, error: &Error) {
        let rest = self.indexes[self.done..].iter();
        self.failures.extend(rest.map(|index| (*index, SinkError::retryable(error))));
        self.done = self.records.len();
    }
}

/// Returns the events that were not written, by their index.
pub(crate) async fn produce(
    cluster: &Cluster,
    mut queues: Vec<Queue>,
    codec: Codec,
) -> Vec<(usize, SinkError)> {
    let mut pauses = PAUSES.iter();
    loop {
        let mut by_leader: HashMap<Node, Vec<&mut Queue>> = HashMap::new();
        for queue in queues.iter_mut().filter(|queue| queue.is_ready()) {
            match queue.topic.leader(queue.partition).map(|(node, _)| node.clone()) {
                Ok(node) => by_leader.entry(node).or_default().push(queue),
                Err(error) => queue.stale = Some(error),
            }
        }
        join_all(by_leader.into_iter().map(|(node, queues)| drain(cluster, node, queues, codec)))
            .await;
        if queues.iter().all(|queue| queue.stale.is_none()) {
            return queues.into_iter().flat_map(|queue| queue.failures).collect();
        }
        // A leader that was replaced during the request may have written the batch, which is then repeated.
        let pause = pauses.next();
        tokio::time::sleep(pause.copied().unwrap_or_default()).await;
        for queue in &mut queues {
            let Some(error) = queue.stale.take() else { continue };
            cluster.forget(&queue.topic);
            let topic =
                if pause.is_some() { cluster.topic(&queue.topic.name).await } else { Err(error) };
            match topic {
                Ok(topic) => queue.topic = topic,
                Err(error) => queue.fail(&error),
            }
        }
    }
}

/// Writes the queues that have one leader. A request has at most one batch for each partition.
async fn drain(cluster: &Cluster, node: Node, mut queues: Vec<&mut Queue>, codec: Codec) {
    loop {
        queues.retain(|queue| queue.is_ready());
        let mut batches = Vec::new();
        let mut bytes = 0;
        for queue in &queues {
            let records = queue.next_batch();
            bytes += records.iter().map(Record::bytes).sum::<usize>();
            batches.push(records.to_vec());
            if bytes >= REQUEST_BYTES_MAX {
                break;
            }
        }
        if batches.is_empty() {
            return;
        }
        let counts: Vec<usize> = batches.iter().map(Vec::len).collect();
        let places = queues.iter().map(|queue| (queue.topic.clone(), queue.partition));
        let places: Vec<(Arc<Topic>, i32)> = places.take(counts.len()).collect();
        match send(cluster, &node, &places, batches, codec).await {
            Ok(results) => {
                for ((queue, count), result) in queues.iter_mut().zip(counts).zip(results) {
                    queue.settle(count, result);
                }
            }
            Err(error) => {
                for queue in &mut queues {
                    cluster.forget(&queue.topic);
                    queue.fail(&error);
                }
            }
        }
    }
}

/// Sends one request, and returns the result of each batch.
async fn send(
    cluster: &Cluster,
    node: &Node,
    places: &[(Arc<Topic>, i32)],
    batches: Vec<Vec<Record>>,
    codec: Codec,
) -> Result<Vec<Result<()>>> {
    let encode = move || {
        batches
            .iter()
            .map(|it| batch::encode(it, codec))
            .collect::<kafka_wire::Result<Vec<Bytes>>>()
    };
    let encoded = match codec {
        Codec::None => encode()?,
        _ => spawn_blocking(encode).await.map_err(Error::new)??,
    };
    let mut topics: HashMap<&str, Vec<PartitionProduceData>> = HashMap::new();
    for ((topic, partition), records) in places.iter().zip(encoded) {
        let data =
            PartitionProduceData::default().with_index(*partition).with_records(Some(records));
        topics.entry(&topic.name).or_default().push(data);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicProduceData::default().with_name(topic_name(name)).with_partition_data(partitions)
    });
    let request = ProduceRequest::default()
        .with_acks(ALL_REPLICAS)
        .with_timeout_ms(REPLICATION_TIMEOUT_MS)
        .with_topic_data(topics.collect());
    let answer = cluster.call(node, |_| request).await?;
    let result = |(topic, partition): &(Arc<Topic>, i32)| {
        let mut outcomes =
            answer.iter().filter(|(name, _)| *name == topic.name).flat_map(|(_, it)| it);
        let (_, outcome) = outcomes.find(|(index, _)| index == partition).ok_or_else(malformed)?;
        Error::check(outcome.code, || format!("write to the topic `{}`", topic.name)).map_err(
            |mut error| {
                if !outcome.message.is_empty() {
                    error.message.push_str(": ");
                    error.message.extend(outcome.message.chars().take(300));
                }
                error
            },
        )
    };
    Ok(places.iter().map(result).collect())
}
