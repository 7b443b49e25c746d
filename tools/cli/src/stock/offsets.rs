//! `mqadmin` commands that show the progress of consumer groups and set their offsets.

use std::collections::BTreeMap;

use admin::cluster::{Cluster, address_of};
use admin::offsets::{END, assigned_clients};
use admin::query::lag;
use admin::{Error, reset};
use protocol::body::{Connection, ConsumeType, MessageModel, MessageQueue, OffsetWrapper};
use protocol::header::offset::{ResetOffset, UpdateConsumerOffset};
use protocol::language::version;
use protocol::name;
use protocol::reply::ReplyCode;
use remoting::clock;

use super::call::{Call, plain};
use super::java::{self, front};
use crate::failure::Failure;

pub(super) async fn progress(call: &mut Call<'_>) -> Result<(), Failure> {
    match call.get("g") {
        Some(group) => of_group(call, &group).await,
        None => of_all(call).await,
    }
}

async fn of_group(call: &mut Call<'_>, group: &str) -> Result<(), Failure> {
    let stats = call.cluster.consume_stats(group, call.get("t").as_deref()).await?;
    let clients = match call.truth("s") {
        Some(true) => Some(assigned_clients(&call.cluster, group).await),
        _ => None,
    };
    write!(
        call.out,
        "{:<64}  {:<32}  {:<4}  {:<20}  {:<20}  ",
        "#Topic", "#Broker Name", "#QID", "#Broker Offset", "#Consumer Offset"
    )?;
    if clients.is_some() {
        write!(call.out, "{:<20} ", "#Client IP")?;
    }
    writeln!(call.out, "{:<20} {:<20}#LastTime", "#Diff", "#Inflight")?;
    let mut behind = 0;
    let mut inflight = 0;
    for (queue, offsets) in &stats.offset_table {
        let OffsetWrapper { broker_offset, consumer_offset, last_timestamp, pull_offset, .. } =
            *offsets;
        behind += lag(offsets);
        inflight += pull_offset - consumer_offset;
        let last =
            if last_timestamp == 0 { "N/A".to_owned() } else { java::time_s(last_timestamp) };
        let MessageQueue { topic, broker_name, queue_id } = queue;
        write!(
            call.out,
            "{:<64}  {:<32}  {queue_id:<4}  {broker_offset:<20}  {consumer_offset:<20}  ",
            front(topic, 64),
            front(broker_name, 32)
        )?;
        if let Some(clients) = &clients {
            write!(call.out, "{:<20} ", clients.get(queue).map_or("N/A", String::as_str))?;
        }
        writeln!(call.out, "{:<20} {:<20} {last}", lag(offsets), pull_offset - consumer_offset)?;
    }
    writeln!(call.out, "\nConsume TPS: {:.2}", stats.consume_tps)?;
    writeln!(call.out, "Consume Diff Total: {behind}\nConsume Inflight Total: {inflight}")?;
    Ok(())
}

async fn of_all(call: &mut Call<'_>) -> Result<(), Failure> {
    writeln!(
        call.out,
        "{:<64}  {:<6}  {:<24} {:<5}  {:<14}  {:<7}  #Diff Total",
        "#Group", "#Count", "#Version", "#Type", "#Model", "#TPS"
    )?;
    for topic in call.cluster.topic_names().await? {
        let Some(group) = name::retry_group(&topic) else { continue };
        // A per-topic retry topic is named `GROUP+TOPIC`.
        let group = group.split('+').next().unwrap_or(group);
        let stats = call.cluster.consume_stats(group, None).await.unwrap_or_default();
        let connection = call.cluster.consumer_connection(group, None).await.unwrap_or_default();
        let members = &connection.connection_set;
        let oldest = members.iter().map(|Connection { version, .. }| *version).min();
        let release = oldest.map_or_else(|| "OFFLINE".to_owned(), version::describe);
        let (kind, model) = match (connection.consume_type, connection.message_model) {
            _ if members.is_empty() => ("", ""),
            (ConsumeType::Actively, _) => ("PULL", ""),
            (ConsumeType::Passively, MessageModel::Broadcasting) => ("PUSH", "BROADCASTING"),
            (ConsumeType::Passively, MessageModel::Clustering) => ("PUSH", "CLUSTERING"),
            (ConsumeType::Passively, MessageModel::LiteSelective) => ("PUSH", "LITE_SELECTIVE"),
            (ConsumeType::Pop, _) => ("PUSH", ""),
        };
        #[expect(clippy::cast_possible_truncation, reason = "stock prints whole messages a second")]
        let rate = stats.consume_tps as i64;
        let behind: i64 = stats.offset_table.values().map(lag).sum();
        let group = front(group, 64);
        let count = members.len();
        writeln!(
            call.out,
            "{group:<64}  {count:<6}  {release:<24} {kind:<5}  {model:<14}  {rate:<7}  {behind}"
        )?;
    }
    Ok(())
}

pub(super) async fn copy(call: &mut Call<'_>) -> Result<(), Failure> {
    let from = call.need("s");
    let to = call.need("d");
    let topic = call.need("t");
    let stats = call.cluster.consume_stats(&from, None).await?;
    let route = call.cluster.route(&topic).await?;
    for (queue, offsets) in stats.offset_table.iter().filter(|(_, it)| it.consumer_offset >= 0) {
        let broker = route.broker_datas.iter().find(|it| it.broker_name == queue.broker_name);
        let address = broker.and_then(address_of).ok_or_else(|| {
            plain(format!("the broker {} is not in the topic's route", queue.broker_name))
        })?;
        call.cluster.commit(address, &to, queue, offsets.consumer_offset).await?;
    }
    write!(
        call.out,
        "clone group offset success. srcGroup[{from}], destGroup=[{to}], topic[{topic}]"
    )?;
    Ok(())
}

pub(super) async fn reset(call: &mut Call<'_>) -> Result<(), Failure> {
    let group = call.need("g");
    let topic = call.need("t");
    let text = call.need("s");
    let time = if text == "now" { Some(clock::now_ms()) } else { java::parse_time(&text) };
    let time = time.ok_or_else(|| Failure::Wrong(format!("`{text}` is not a valid time; use now, milliseconds since 1970, or yyyy-MM-dd#HH:mm:ss:SSS")))?;
    let force = call.truth("f").unwrap_or(true);
    let queue_id = call.number::<i32>("q")?.unwrap_or(-1);
    if let (Some(address), 0..) = (call.get("b"), queue_id) {
        writeln!(
            call.out,
            "start reset consumer offset by specified, group[{group}], topic[{topic}], queueId[{queue_id}], broker[{address}], timestamp(string)[{text}], timestamp(long)[{time}]"
        )?;
        let queue = MessageQueue::new(topic, "", queue_id);
        let offset = match call.number("o")? {
            Some(offset) => offset,
            None => call.cluster.offset_at(&address, &queue, time).await?,
        };
        writeln!(call.out, "reset consumer offset to {offset}")?;
        return if offset > 0 {
            reset_queue(&call.cluster, &address, &group, &queue, offset).await
        } else {
            Ok(())
        };
    }
    let outcome = reset_all(&call.cluster, &group, &topic, time, force).await?;
    let intro = if matches!(outcome, Reset::Offline(_)) {
        "reset consumer offset by specified consumerGroup"
    } else {
        "start reset consumer offset by specified, group"
    };
    writeln!(
        call.out,
        "{intro}[{group}], topic[{topic}], force[{force}], timestamp(string)[{text}], timestamp(long)[{time}]"
    )?;
    print_reset(call, &outcome, "#resetOffset")
}

async fn reset_queue(
    cluster: &Cluster,
    address: &str,
    group: &str,
    queue: &MessageQueue,
    offset: i64,
) -> Result<(), Failure> {
    let commit = UpdateConsumerOffset {
        consumer_group: group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.queue_id,
        commit_offset: offset,
    };
    cluster.ask(address, &commit).await?;
    let header = ResetOffset {
        group: group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.queue_id,
        offset: Some(offset),
        timestamp: 0,
        is_force: false,
    };
    reset::request(cluster, address, &header).await?;
    Ok(())
}

pub(super) async fn skip(call: &mut Call<'_>) -> Result<(), Failure> {
    let group = call.need("g");
    let topic = call.need("t");
    let force = call.truth("f").unwrap_or(true);
    let outcome = reset_all(&call.cluster, &group, &topic, END, force).await?;
    print_reset(call, &outcome, "#rollbackOffset")
}

/// The result of a reset, which `mqadmin` prints differently for a group without members.
enum Reset {
    Online(BTreeMap<MessageQueue, i64>),
    /// For each queue: its end, and the previous, the requested and the new offset.
    Offline(Vec<(MessageQueue, [i64; 4])>),
}

/// Resets all queues with the requests of `mqadmin`. Without `is_force`, no offset moves forward.
async fn reset_all(
    cluster: &Cluster,
    group: &str,
    topic: &str,
    timestamp: i64,
    is_force: bool,
) -> Result<Reset, Error> {
    let route = cluster.route(topic).await?;
    let mut offsets = BTreeMap::new();
    let addresses = Vec::from_iter(route.broker_datas.iter().filter_map(address_of));
    let group = group.to_owned();
    let topic = topic.to_owned();
    let header = ResetOffset { group, topic, queue_id: -1, offset: None, timestamp, is_force };
    for address in &addresses {
        match reset::request(cluster, address, &header).await {
            Err(error) if error.is(ReplyCode::ConsumerNotOnline) => {
                return commit_all(cluster, &addresses, &header).await;
            }
            reply => offsets.extend(reply?),
        }
    }
    Ok(Reset::Online(offsets))
}

async fn commit_all(
    cluster: &Cluster,
    addresses: &[&str],
    ResetOffset { group, topic, timestamp, is_force, .. }: &ResetOffset,
) -> Result<Reset, Error> {
    let mut rows = Vec::new();
    for address in addresses {
        let progress = cluster.consume_stats_at(address, group, None).await?.offset_table;
        let own = progress.into_iter().filter(|(queue, _)| queue.topic == *topic);
        let mut queues =
            Vec::from_iter(own.map(|(queue, it)| (queue, it.consumer_offset, it.broker_offset)));
        if queues.is_empty() {
            let stored = cluster.topic_stats_at(address, topic).await?.offset_table;
            queues.extend(
                stored.into_iter().map(|(queue, it)| (queue, it.min_offset, it.max_offset)),
            );
        }
        for (queue, before, end) in queues {
            let requested = cluster.offset_at(address, &queue, *timestamp).await?;
            let is_moved = *is_force || requested <= before;
            if is_moved {
                cluster.commit(address, group, &queue, requested).await?;
            }
            rows.push((queue, [end, before, requested, if is_moved { requested } else { before }]));
        }
    }
    Ok(Reset::Offline(rows))
}

/// Prints the new offsets. An offline reset has more columns, of which `last` is the last heading.
fn print_reset(call: &mut Call<'_>, outcome: &Reset, last: &str) -> Result<(), Failure> {
    let rows = match outcome {
        Reset::Offline(rows) => rows,
        Reset::Online(offsets) => {
            writeln!(call.out, "{:<40}  {:<40}  {:<40}", "#brokerName", "#queueId", "#offset")?;
            for (MessageQueue { broker_name: broker, queue_id: queue, .. }, offset) in offsets {
                writeln!(call.out, "{:<40}  {queue:<40}  {offset:<40}", front(broker, 32))?;
            }
            return Ok(());
        }
    };
    writeln!(
        call.out,
        "{:<20}  {:<20}  {:<20}  {:<20}  {:<20}  {last:<20}",
        "#brokerName", "#queueId", "#brokerOffset", "#consumerOffset", "#timestampOffset"
    )?;
    for (queue, [end, before, requested, offset]) in rows {
        let MessageQueue { broker_name: broker, queue_id: queue, .. } = queue;
        writeln!(
            call.out,
            "{:<20}  {queue:<20}  {end:<20}  {before:<20}  {requested:<20}  {offset:<20}",
            front(broker, 32)
        )?;
    }
    Ok(())
}
