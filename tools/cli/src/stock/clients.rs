//! `mqadmin` commands for clients: their connections, and the status they report.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use admin::cluster::{address_of, body};
use admin::query::lag;
use protocol::body::{
    ConsumeStatus, ConsumerRunningInfo, MessageQueue, ProcessQueueInfo, ProducerConnection,
    ProducerTableInfo,
};
use protocol::header::client::GetProducerConnectionList;
use protocol::language::version;
use protocol::name;
use protocol::request::RequestCode;
use remoting::clock;

use super::call::{Call, plain};
use super::java;
use crate::failure::Failure;
use crate::printable::one_line;

pub(super) async fn producer_connection(call: &mut Call<'_>) -> Result<(), Failure> {
    let route = call.cluster.route(&call.need("t")).await?;
    let asked = GetProducerConnectionList { producer_group: call.need("g") };
    let address = route.broker_datas.iter().find_map(address_of).unwrap_or_default();
    let connection: ProducerConnection = body(&call.cluster.ask(address, &asked).await?.1)?;
    if connection.connection_set.is_empty() {
        return Err(plain("Not found the producer group connection"));
    }
    for (at, it) in (1..).zip(&connection.connection_set) {
        let release = version::describe(it.version);
        writeln!(
            call.out,
            "{at:04}  {:<32} {:<22} {:<8} {release}",
            one_line(&it.client_id),
            it.client_addr,
            it.language
        )?;
    }
    Ok(())
}

pub(super) async fn consumer_connection(call: &mut Call<'_>) -> Result<(), Failure> {
    let connection =
        call.cluster.consumer_connection(&call.need("g"), call.get("b").as_deref()).await?;
    writeln!(call.out, "{:<36} {:<22} {:<10} #Version", "#ClientId", "#ClientAddr", "#Language")?;
    for it in &connection.connection_set {
        let release = version::describe(it.version);
        writeln!(
            call.out,
            "{:<36} {:<22} {:<10} {release}",
            one_line(&it.client_id),
            it.client_addr,
            it.language
        )?;
    }
    writeln!(call.out, "\nBelow is subscription:\n{:<20} #SubExpression", "#Topic")?;
    for it in connection.subscription_table.values() {
        writeln!(call.out, "{:<20} {}", one_line(&it.topic), one_line(&it.sub_string))?;
    }
    let named = |value: serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let kind = named(serde_json::json!(connection.consume_type));
    let model = named(serde_json::json!(connection.message_model));
    let from = named(serde_json::json!(connection.consume_from_where));
    writeln!(call.out, "\nConsumeType: {kind}\nMessageModel: {model}\nConsumeFromWhere: {from}")?;
    Ok(())
}

pub(super) async fn producers(call: &mut Call<'_>) -> Result<(), Failure> {
    let reply =
        call.cluster.plain(&call.need("b"), RequestCode::GetAllProducerInfo, Vec::new()).await?;
    for (group, producers) in body::<ProducerTableInfo>(&reply)?.data {
        let group = one_line(&group);
        if producers.is_empty() {
            writeln!(call.out, "producer group ({group}) instances are empty")?;
        }
        for it in producers {
            writeln!(
                call.out,
                "producer group ({group}) instance : clientId={},remoteIP={}, language={}, version={}, lastUpdateTimestamp={}",
                one_line(&it.client_id),
                it.remote_ip,
                it.language,
                it.version,
                it.last_update_timestamp
            )?;
        }
    }
    Ok(())
}

pub(super) async fn status(call: &mut Call<'_>) -> Result<(), Failure> {
    let group = call.need("g");
    let stacks = call.has("s");
    let connection = call.cluster.consumer_connection(&group, call.get("b").as_deref()).await?;
    if let Some(client) = call.get("i") {
        let info = call.cluster.running_info(&group, &client, stacks).await?;
        write!(call.out, "{}", running_info(&info))?;
        return Ok(());
    }
    let now = clock::now_ms();
    writeln!(
        call.out,
        "{:<10} {:<40} {:<20} #ConsumerRunningInfoFile",
        "#Index", "#ClientId", "#Version"
    )?;
    let mut infos = BTreeMap::new();
    for it in &connection.connection_set {
        match call.cluster.running_info(&group, &it.client_id, stacks).await {
            Ok(info) => {
                let file = format!("{now}/{}", it.client_id);
                write_new(
                    Path::new(&now.to_string()),
                    &it.client_id,
                    running_info(&info).as_bytes(),
                )?;
                let release = version::describe(it.version);
                writeln!(
                    call.out,
                    "{:<10} {:<40} {release:<20} {file}",
                    infos.len() + 1,
                    it.client_id
                )?;
                infos.insert(it.client_id.clone(), info);
            }
            Err(failure) => call.complain(failure)?,
        }
    }
    let Some(first) = infos.values().next() else { return Ok(()) };
    if infos.values().any(|it| it.subscription_set != first.subscription_set) {
        write!(call.out, "\n\nWARN: Different subscription in the same group of consumer!!!")?;
        return Ok(());
    }
    writeln!(call.out, "\n\nSame subscription in the same group of consumer\n\nRebalance OK")?;
    for (client, info) in &infos {
        write!(call.out, "{}", stuck(client, info, now))?;
    }
    Ok(())
}

/// Writes a file into a folder, under a name that cannot escape the folder.
pub(super) fn write_new(folder: &Path, name: &str, content: &[u8]) -> Result<(), Failure> {
    let name: String =
        name.chars().map(|it| if it == '/' || it == '\0' { '_' } else { it }).collect();
    std::fs::create_dir_all(folder)?;
    Ok(std::fs::write(folder.join(name.trim_start_matches('.')), content)?)
}

fn property<'i>(info: &'i ConsumerRunningInfo, name: &str) -> &'i str {
    info.properties.get(name).map_or("", String::as_str)
}

pub(super) fn is_push(info: &ConsumerRunningInfo) -> bool {
    property(info, "PROP_CONSUME_TYPE") == "CONSUME_PASSIVELY"
}

/// Describes the queues in which a consumer makes no progress.
fn stuck(client: &str, info: &ConsumerRunningInfo, now: i64) -> String {
    const LONG_MS: i64 = 60_000;
    let mut said = String::new();
    if !is_push(info) {
        return said;
    }
    let ordered = java::truth(property(info, "PROP_CONSUMEORDERLY"));
    for (queue, it) in &info.mq_table {
        let queue = java::queue(queue);
        let idle = now - it.last_consume_timestamp;
        if ordered && !it.locked {
            said += &format!(
                "{client} {queue} can't lock for a while, {}ms\n",
                now - it.last_lock_timestamp
            );
        } else if ordered && it.droped && it.try_unlock_times > 0 {
            said +=
                &format!("{client} {queue} unlock {} times, still failed\n", it.try_unlock_times);
        } else if !ordered && idle > LONG_MS && it.cached_msg_count > 0 {
            said +=
                &format!("{client} {queue} can't consume for a while, maybe blocked, {idle}ms\n");
        }
    }
    said
}

fn process_queue(it: &ProcessQueueInfo) -> String {
    let time = |ms| crate::time::format(ms, "%Y%m%d%H%M%S%3f");
    format!(
        "ProcessQueueInfo [commitOffset={}, cachedMsgMinOffset={}, cachedMsgMaxOffset={}, cachedMsgCount={}, \
         cachedMsgSizeInMiB={}, transactionMsgMinOffset={}, transactionMsgMaxOffset={}, transactionMsgCount={}, \
         locked={}, tryUnlockTimes={}, lastLockTimestamp={}, droped={}, lastPullTimestamp={}, lastConsumeTimestamp={}]",
        it.commit_offset,
        it.cached_msg_min_offset,
        it.cached_msg_max_offset,
        it.cached_msg_count,
        it.cached_msg_size_in_mib,
        it.transaction_msg_min_offset,
        it.transaction_msg_max_offset,
        it.transaction_msg_count,
        it.locked,
        it.try_unlock_times,
        time(it.last_lock_timestamp),
        it.droped,
        time(it.last_pull_timestamp),
        time(it.last_consume_timestamp),
    )
}

/// Formats the complete status report of a consumer.
fn running_info(info: &ConsumerRunningInfo) -> String {
    let mut text = "#Consumer Properties#\n".to_owned();
    for (name, value) in &info.properties {
        text += &format!("{:<40}: {}\n", one_line(name), one_line(value));
    }
    text += "\n\n#Consumer Subscription#\n";
    for (at, it) in (1..).zip(&info.subscription_set) {
        text += &format!(
            "{at:03} Topic: {:<40} ClassFilter: {:<8} SubExpression: {}\n",
            one_line(&it.topic),
            it.class_filter_mode,
            one_line(&it.sub_string)
        );
    }
    let head = |last: &str| {
        format!("{:<64}  {:<32}  {:<4}  {last:<20}\n", "#Topic", "#Broker Name", "#QID")
    };
    text += &format!("\n\n#Consumer Offset#\n{}", head("#Consumer Offset"));
    for (MessageQueue { topic, broker_name, queue_id }, it) in &info.mq_table {
        text +=
            &format!("{topic:<32}  {broker_name:<32}  {queue_id:<4}  {:<20}\n", it.commit_offset);
    }
    text += &format!("\n\n#Consumer MQ Detail#\n{}", head("#ProcessQueueInfo"));
    for (MessageQueue { topic, broker_name, queue_id }, it) in &info.mq_table {
        text += &format!("{topic:<64}  {broker_name:<32}  {queue_id:<4}  {}\n", process_queue(it));
    }
    text += &format!("\n\n#Consumer Pop Detail#\n{}", head("#ProcessQueueInfo"));
    for (MessageQueue { topic, broker_name, queue_id }, it) in &info.mq_pop_table {
        text += &format!(
            "{topic:<32}  {broker_name:<32}  {queue_id:<4}  PopProcessQueueInfo [waitAckCount:{}, droped:{}, lastPopTimestamp:{}]\n",
            it.wait_ack_count, it.droped, it.last_pop_timestamp
        );
    }
    text += &format!(
        "\n\n#Consumer RT&TPS#\n{:<64}  {:>14} {:>14} {:>14} {:>14} {:>18} {:>25}\n",
        "#Topic",
        "#Pull RT",
        "#Pull TPS",
        "#Consume RT",
        "#ConsumeOK TPS",
        "#ConsumeFailed TPS",
        "#ConsumeFailedMsgsInHour"
    );
    for (topic, it) in &info.status_table {
        let ConsumeStatus {
            consume_failed_msgs,
            consume_failed_tps,
            consume_ok_tps,
            consume_rt,
            pull_rt,
            pull_tps,
        } = it;
        text += &format!(
            "{topic:<32}  {pull_rt:>14.2} {pull_tps:>14.2} {consume_rt:>14.2} {consume_ok_tps:>14.2} {consume_failed_tps:>18.2} {consume_failed_msgs:>25}\n"
        );
    }
    text += "\n\n#User Consume Info#\n";
    for (name, value) in &info.user_consumer_info {
        text += &format!("{:<40}: {}\n", one_line(name), one_line(value));
    }
    if let Some(stacks) = &info.jstack {
        text += &format!("\n\n#Consumer jstack#\n{stacks}");
    }
    text
}

/// Checks all groups once a minute and reports problems, as RocketMQ's monitor does.
pub(super) async fn monitor(call: &mut Call<'_>) -> Result<(), Failure> {
    const ROUND: Duration = Duration::from_secs(60);
    const BEHIND_MAX: i64 = 100_000;
    loop {
        for topic in call.cluster.topic_names().await? {
            let Some(group) = name::retry_group(&topic) else { continue };
            let stats = call.cluster.consume_stats(group, None).await.unwrap_or_default();
            let mut by_topic = BTreeMap::<&str, i64>::new();
            for (queue, offsets) in &stats.offset_table {
                *by_topic.entry(&queue.topic).or_default() += lag(offsets);
            }
            for (topic, behind) in by_topic.into_iter().filter(|(_, behind)| *behind > BEHIND_MAX) {
                writeln!(
                    call.out,
                    "{} [MONITOR] {group} is {behind} messages behind in {topic}",
                    java::time_s(clock::now_ms())
                )?;
            }
            let connection =
                call.cluster.consumer_connection(group, None).await.unwrap_or_default();
            for client in &connection.connection_set {
                let Ok(info) = call.cluster.running_info(group, &client.client_id, false).await
                else {
                    continue;
                };
                let said = stuck(&client.client_id, &info, clock::now_ms());
                write!(call.out, "{said}")?;
            }
        }
        call.out.flush()?;
        tokio::time::sleep(ROUND).await;
    }
}
