//! `mqadmin` commands for brokers: settings, statistics and cleanup.

use admin::cluster::Cluster;
use admin::query::{lag, members};
use protocol::body::{MessageQueue, OffsetWrapper};
use protocol::fields::Fields;
use protocol::header::replication::{AddBroker, RemoveBroker, ResetMasterFlushOffset};
use protocol::request::RequestCode;

use super::call::Call;
use super::java::{self, front};
use crate::failure::Failure;

pub(super) async fn set(call: &mut Call<'_>) -> Result<(), Failure> {
    let key = call.need("k");
    let value = call.need("v");
    let act = async |cluster: &Cluster, address: &str| {
        cluster.set(address, RequestCode::UpdateBrokerConfig, &key, &value).await
    };
    let said = |address: &str| format!("update broker config success, {address}");
    let Some(cluster) = call.get("c").filter(|_| !call.has("b")) else {
        return call.each_master(act, said).await;
    };

    // RocketMQ's tool only prints an error here, so a script would take a partial change for a success.
    let absent = call.cluster.groups_without_master(&cluster).await?;
    let mut errors = Vec::from_iter(absent.into_iter().map(admin::Error::from));
    let addresses =
        if call.has("a") { call.members(&cluster).await? } else { call.masters(&cluster).await? };
    for address in addresses {
        match act(&call.cluster, &address).await {
            Ok(()) => writeln!(call.out, "{}", said(&address))?,
            Err(error) => errors.push(error),
        }
    }
    let Some(last) = errors.pop() else { return Ok(()) };
    errors.into_iter().try_for_each(|error| call.complain(error))?;
    Err(last.into())
}

pub(super) async fn settings(call: &mut Call<'_>) -> Result<(), Failure> {
    for (head, address) in headed(call).await? {
        writeln!(call.out, "{head}")?;
        let Some(address) = address else { continue };
        for (key, value) in call.cluster.settings(&address, RequestCode::GetBrokerConfig).await? {
            writeln!(call.out, "{key:<50}=  {value}")?;
        }
        writeln!(call.out)?;
    }
    Ok(())
}

/// The broker given with `-b`, or all brokers of the cluster given with `-c`, each with the heading for its output.
pub(super) async fn headed(call: &mut Call<'_>) -> Result<Vec<(String, Option<String>)>, Failure> {
    if let Some(address) = call.get("b") {
        return Ok(vec![(format!("============{address}============"), Some(address))]);
    }
    let mut all = Vec::new();
    let Some(cluster) = call.get("c") else { return Ok(all) };
    for (master, replicas) in call.groups_of_brokers(&cluster).await? {
        let name = master.clone().unwrap_or_else(|| "NO_MASTER".to_owned());
        all.push((format!("============Master: {name}============"), master));
        let under = |it: String| {
            (format!("============My Master: {name}=====Slave: {it}============"), Some(it))
        };
        all.extend(replicas.into_iter().map(under));
    }
    Ok(all)
}

pub(super) async fn status(call: &mut Call<'_>) -> Result<(), Failure> {
    if let Some(address) = call.get("b") {
        for (key, value) in call.cluster.runtime(&address).await? {
            writeln!(call.out, "{key:<32}: {value}")?;
        }
    } else if let Some(cluster) = call.get("c") {
        for address in call.members(&cluster).await? {
            match call.cluster.runtime(&address).await {
                Ok(table) => {
                    for (key, value) in table {
                        writeln!(call.out, "{address:<24} {key:<32}: {value}")?;
                    }
                }
                Err(failure) => call.complain(failure)?,
            }
        }
    }
    Ok(())
}

pub(super) async fn consume_stats(call: &mut Call<'_>) -> Result<(), Failure> {
    let is_order = call.truth("o").unwrap_or(false);
    let patience = std::time::Duration::from_millis(call.number("t")?.unwrap_or(50_000));
    let level: i64 = call.number("l")?.unwrap_or(0);
    let list =
        call.cluster.with_timeout(patience).all_consume_stats(&call.need("b"), is_order).await?;
    writeln!(
        call.out,
        "{:<64}  {:<64}  {:<32}  {:<4}  {:<20}  {:<20}  {:<20}  #LastTime",
        "#Topic", "#Group", "#Broker Name", "#QID", "#Broker Offset", "#Consumer Offset", "#Diff"
    )?;
    let groups = list.consume_stats_list.iter().flatten();
    let entries = groups.flat_map(|(group, stats)| {
        stats.iter().flat_map(move |it| it.offset_table.iter().map(move |entry| (group, entry)))
    });
    for (group, (queue, offsets)) in
        entries.filter(|(_, (_, it))| lag(it) >= level && it.last_timestamp > 0)
    {
        let MessageQueue { topic, broker_name, queue_id } = queue;
        let OffsetWrapper { broker_offset, consumer_offset, last_timestamp, .. } = offsets;
        writeln!(
            call.out,
            "{:<64}  {group:<64}  {:<32}  {queue_id:<4}  {broker_offset:<20}  {consumer_offset:<20}  {:<20}  {}",
            front(topic, 64),
            front(broker_name, 32),
            lag(offsets),
            java::time_s(*last_timestamp)
        )?;
    }
    writeln!(call.out, "\nDiff Total: {}", list.total_diff)?;
    Ok(())
}

/// Sends a cleanup request to one broker, to the brokers of a cluster, or to all brokers.
async fn clean(call: &mut Call<'_>, code: RequestCode) -> Result<(), Failure> {
    let addresses = match call.get("b") {
        Some(address) => vec![address],
        None => {
            let info = call.cluster.info().await?;
            let names = info
                .cluster_addr_table
                .keys()
                .filter(|name| call.get("c").is_none_or(|it| it == **name));
            names.filter_map(|name| members(&info, name)).flatten().collect()
        }
    };
    for address in &addresses {
        call.cluster.plain(address, code, Vec::new()).await?;
    }
    write!(call.out, "{}", if addresses.is_empty() { "false" } else { "success" })?;
    Ok(())
}

pub(super) async fn clean_queues(call: &mut Call<'_>) -> Result<(), Failure> {
    clean(call, RequestCode::CleanExpiredConsumeQueue).await
}

pub(super) async fn clean_topics(call: &mut Call<'_>) -> Result<(), Failure> {
    clean(call, RequestCode::CleanUnusedTopic).await
}

pub(super) async fn delete_log(call: &mut Call<'_>) -> Result<(), Failure> {
    clean(call, RequestCode::DeleteExpiredCommitLog).await
}

pub(super) async fn add(call: &mut Call<'_>) -> Result<(), Failure> {
    let container = call.need("c");
    call.cluster.ask(&container, &AddBroker { config_path: Some(call.need("b")) }).await?;
    writeln!(call.out, "add broker to {container} success")?;
    Ok(())
}

pub(super) async fn remove(call: &mut Call<'_>) -> Result<(), Failure> {
    let container = call.need("c");
    let identity = call.need("b");
    let parts: Vec<&str> = identity.split(':').map(str::trim).collect();
    let id = parts.get(2).and_then(|id| id.parse::<i64>().ok());
    let ([cluster, broker, ..], Some(id)) = (parts.as_slice(), id) else {
        return Err(Failure::Wrong(format!(
            "the broker identity `{identity}` must have the form CLUSTER:BROKER:ID"
        )));
    };
    if id < 0 {
        writeln!(call.out, "brokerId can't be negative")?;
        return Ok(());
    }
    let request = RemoveBroker {
        broker_name: (*broker).to_owned(),
        broker_cluster_name: (*cluster).to_owned(),
        broker_id: id,
    };
    call.cluster.ask(&container, &request).await?;
    writeln!(call.out, "remove broker from {container} success")?;
    Ok(())
}

pub(super) async fn reset_flush(call: &mut Call<'_>) -> Result<(), Failure> {
    let offset: i64 = call.number("o")?.unwrap_or_default();
    call.cluster
        .ask(&call.need("b"), &ResetMasterFlushOffset { master_flush_offset: offset })
        .await?;
    writeln!(call.out, "reset master flush offset to {offset} success")?;
    Ok(())
}

pub(super) async fn timer_engine(call: &mut Call<'_>) -> Result<(), Failure> {
    let engine = call.need("e");
    let name = match engine.as_str() {
        "R" => "ROCKSDB_TIMELINE",
        "F" => "FILE_TIME_WHEEL",
        _ => {
            writeln!(call.out, "switchTimerEngine engineType must be R or F")?;
            return Ok(());
        }
    };
    call.each_master(
        async |cluster, address| {
            let fields =
                Fields::default().with(protocol::properties::name::TIMER_ENGINE_TYPE, &engine);
            cluster
                .with_fields(address, RequestCode::SwitchTimerEngine, fields, Vec::new())
                .await
                .map(drop)
        },
        |address| format!("switchTimerEngine to {name} success, {address}"),
    )
    .await
}
