//! A Kafka consumer that reads a topic repeatedly, with the Java client's default limits.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest};
use protocol::kafka::batch::Batch;
use remoting::clock;

use super::connection::{Connection, first_error, text};
use super::group::Member;
use super::{Tally, Target};
use crate::bench::figures::{self, Figures};

const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 50 << 20;
const WAIT_MS_MAX: i32 = 500;
/// The times that stand for the first offset and for the end of a partition.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Join this consumer group, which must have no other member, and commit the offsets after each fetch
    #[arg(short, long)]
    group: Option<String>,
}

pub(in crate::bench) fn run(args: &Args) -> Result<Figures> {
    let target = &args.target;
    let topic = &args.target.topic;
    let connection = &mut Connection::open(&target.proxy)?;
    connection.find_partitions(topic, target.partitions)?;
    let starts = offsets(connection, target, EARLIEST)?;
    let ends = offsets(connection, target, LATEST)?;
    ensure!(
        starts != ends,
        "the topic {topic} is empty; fill it with `ferromq tools bench kafka-send`"
    );
    let join = |group| Member::join(connection, group, topic, target.partitions);
    let member = args.group.as_deref().map(join).transpose()?;
    let mut positions = starts.clone();
    let workload = format!("Kafka fetch: {} partitions", target.partitions);
    let figures = target.measure(workload, "fetch", |tally| {
        if positions.iter().zip(&ends).all(|(position, end)| position >= end) {
            positions.clone_from(&starts);
        }
        fetch(connection, topic, &mut positions, tally)?;
        member.iter().try_for_each(|it| it.commit(connection, topic, &positions))
    })?;
    member.into_iter().try_for_each(|it| it.leave(connection))?;
    Ok(figures)
}

/// Fetches once from all partitions, verifies the checksums, and advances the positions.
fn fetch(
    connection: &mut Connection,
    topic: &str,
    positions: &mut [i64],
    tally: &mut Tally,
) -> Result<()> {
    let partitions = (0..).zip(positions.iter()).map(|(index, offset)| {
        let partition = FetchPartition::default().with_partition(index).with_fetch_offset(*offset);
        partition.with_partition_max_bytes(PARTITION_BYTES_MAX)
    });
    let topic = FetchTopic::default().with_topic(text(topic)).with_partitions(partitions.collect());
    let request = FetchRequest::default()
        .with_min_bytes(1)
        .with_max_bytes(RESPONSE_BYTES_MAX)
        .with_max_wait_ms(WAIT_MS_MAX)
        .with_topics(vec![topic]);
    let start = clock::instant();
    let response = connection.call(12, &request, |it| {
        let partitions = it.responses.iter().flat_map(|it| &it.partitions);
        first_error(partitions.map(|it| it.error_code).chain([it.error_code]))
    })?;
    figures::record(&mut tally.latency, start.elapsed().as_nanos() as u64);
    for partition in response.responses.into_iter().flat_map(|it| it.partitions) {
        let position = positions.get_mut(partition.partition_index as usize);
        let position = position.context("the server sent a partition that was not requested")?;
        let mut bytes = partition.records.unwrap_or_default();
        tally.bytes += bytes.len() as u64;
        while let Some(batch) = Batch::split(&mut bytes)? {
            ensure!(batch.next_offset > *position, "the server sent a batch twice");
            *position = batch.next_offset;
            tally.records += u64::try_from(batch.count)?;
        }
    }
    Ok(())
}

fn offsets(connection: &mut Connection, target: &Target, time: i64) -> Result<Vec<i64>> {
    let partition = ListOffsetsPartition::default().with_timestamp(time);
    let partitions = (0..target.partitions).map(|it| partition.clone().with_partition_index(it));
    let topic = ListOffsetsTopic::default().with_name(text(&target.topic));
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic.with_partitions(partitions.collect())]);
    let response = connection.call(6, &request, |it| {
        first_error(it.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
    })?;
    let mut partitions: Vec<_> = response.topics.iter().flat_map(|it| &it.partitions).collect();
    partitions.sort_by_key(|it| it.partition_index);
    Ok(partitions.iter().map(|it| it.offset).collect())
}
