//! An idempotent or transactional Kafka producer. It sends a round of requests, and then reads their responses.

use anyhow::{Result, bail, ensure};
use bytes::{BufMut as _, Bytes};
use clap::builder::PossibleValuesParser;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, CreateTopicsRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, ProducerId,
};
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use remoting::clock;

use super::connection::{Connection, FRAME_BYTES_MAX, TIMEOUT_MS, first_error, text};
use super::{Tally, Target};
use crate::bench::figures::{self, Figures};

const PRODUCE_VERSION: i16 = 9;
const ROUNDS_PER_TRANSACTION: usize = 4;
/// Positions in the header of a batch. The checksum covers the bytes from the attributes on.
const CHECKSUM_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
const TRANSACTIONAL: u8 = 0x10;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Requests that are sent before their responses are read
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=5))]
    depth: u8,
    /// Records for each partition in a request
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u16).range(1..))]
    batch: u16,
    /// Size of a record's value in bytes
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..))]
    size: u32,
    /// Compression codec of the batches
    #[arg(long, default_value = "none", value_parser = PossibleValuesParser::new(Codec::NAMES))]
    compression: String,
    /// Send in transactions with this id, each with four times --depth requests
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
}

pub(in crate::bench) fn run(args: &Args) -> Result<Figures> {
    let Args { target, depth, batch, size, compression, transactional_id } = args;
    let partitions = target.partitions;
    ensure!(
        partitions as u64 * u64::from(*batch) * u64::from(*size) <= FRAME_BYTES_MAX as u64,
        "the product of --partitions, --batch and --size must be at most {FRAME_BYTES_MAX}"
    );
    let mut producer = Producer::start(args)?;
    let workload = format!(
        "Kafka produce: {depth} in flight, {size} B × {batch} × {partitions} partitions, compression {compression}{}",
        if transactional_id.is_some() { ", in transactions" } else { "" }
    );
    target.measure(workload, "produce", |tally| match transactional_id {
        Some(name) => producer.transaction(name, tally),
        None => producer.round(tally),
    })
}

struct Producer<'a> {
    args: &'a Args,
    connection: Connection,
    id: ProducerId,
    epoch: i16,
    /// Each request gives the same batch to all partitions, so their sequence numbers are equal.
    sequence: i32,
    batch: Bytes,
}

impl<'a> Producer<'a> {
    fn start(args: &'a Args) -> Result<Self> {
        let Target { proxy, topic, partitions, .. } = &args.target;
        let mut connection = Connection::open(proxy)?;
        let new = CreatableTopic::default().with_name(text(topic)).with_replication_factor(-1);
        let topics = vec![new.with_num_partitions(*partitions)];
        connection.call(5, &CreateTopicsRequest::default().with_topics(topics), |it| {
            let codes = it.topics.iter().map(|it| it.error_code);
            first_error(codes.filter(|it| *it != ResponseError::TopicAlreadyExists.code()))
        })?;
        connection.find_partitions(topic, *partitions)?;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(args.transactional_id.as_deref().map(text))
            .with_transaction_timeout_ms(TIMEOUT_MS);
        let response = connection.call(4, &request, |it| it.error_code)?;
        let records: Vec<_> = (0..args.batch).map(|number| record(number, args.size)).collect();
        let batch = batch::encode(&records, Codec::named(Some(&args.compression)))?;
        let id = response.producer_id;
        let epoch = response.producer_epoch;
        Ok(Self { args, connection, id, epoch, sequence: 0, batch })
    }

    fn transaction(&mut self, name: &str, tally: &mut Tally) -> Result<()> {
        let Target { topic, partitions, .. } = &self.args.target;
        let topic = AddPartitionsToTxnTopic::default().with_name(text(topic));
        let begin = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(name))
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic.with_partitions((0..*partitions).collect())]);
        self.connection.call(3, &begin, |it| {
            let topics = it.results_by_topic_v3_and_below.iter();
            let partitions = topics.flat_map(|it| &it.results_by_partition);
            first_error(partitions.map(|it| it.partition_error_code))
        })?;
        (0..ROUNDS_PER_TRANSACTION).try_for_each(|_| self.round(tally))?;
        let commit = EndTxnRequest::default()
            .with_transactional_id(text(name))
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        self.connection.call(3, &commit, |it| it.error_code).map(drop)
    }

    fn round(&mut self, tally: &mut Tally) -> Result<()> {
        let mut starts = Vec::new();
        for _ in 0..self.args.depth {
            let request = self.next_request();
            starts.push(clock::instant());
            self.connection.send(PRODUCE_VERSION, &request)?;
        }
        for start in starts {
            let response = self.connection.receive::<ProduceRequest>(PRODUCE_VERSION)?;
            figures::record(&mut tally.latency, start.elapsed().as_nanos() as u64);
            for partition in response.responses.iter().flat_map(|it| &it.partition_responses) {
                if let Some(error) = ResponseError::try_from_code(partition.error_code) {
                    let reason = partition.error_message.as_deref().unwrap_or("no reason given");
                    bail!("the server refused a batch with {error}: {reason}");
                }
                tally.records += u64::from(self.args.batch);
                tally.bytes += u64::from(self.args.batch) * u64::from(self.args.size);
            }
        }
        Ok(())
    }

    fn next_request(&mut self) -> ProduceRequest {
        let Args { target, transactional_id, .. } = self.args;
        let mut batch = self.batch.to_vec();
        if transactional_id.is_some() {
            batch[ATTRIBUTES_AT + 1] |= TRANSACTIONAL;
        }
        let mut producer = &mut batch[PRODUCER_AT..];
        producer.put_i64(self.id.0);
        producer.put_i16(self.epoch);
        producer.put_i32(self.sequence);
        self.sequence = self.sequence.wrapping_add(self.args.batch.into()) & i32::MAX;
        let checksum = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
        batch[CHECKSUM_AT..ATTRIBUTES_AT].copy_from_slice(&checksum.to_be_bytes());
        let data = PartitionProduceData::default().with_records(Some(batch.into()));
        let partitions = (0..target.partitions).map(|it| data.clone().with_index(it)).collect();
        let topic = TopicProduceData::default().with_name(text(&target.topic));
        ProduceRequest::default()
            .with_transactional_id(transactional_id.as_deref().map(text))
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_data(vec![topic.with_partition_data(partitions)])
    }
}

/// Every second record has a key. The value mixes repeated and varying text, so that a codec has work to do.
fn record(number: u16, size: u32) -> Record {
    let numbers = (u64::from(number) << 20..).map(|it| it.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let text = numbers.flat_map(|it| format!(r#"{{"status":"paid","id":{it}}},"#).into_bytes());
    Record {
        time_ms: clock::now_ms(),
        key: (number % 2 == 1).then(|| format!("key-{number}").into()),
        value: Some(text.take(size as usize).collect()),
        ..Record::default()
    }
}
