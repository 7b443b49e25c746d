//! `mqadmin` commands that export a cluster's configuration to files, and those for a stock broker's RocksDB.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use protocol::body::TopicConfig;
use protocol::header::stats::{CheckRocksdbCqWriteProgress, ExportRocksdbConfigToJson};
use protocol::json::{self, Dialect};
use protocol::language::version;
use protocol::name;
use protocol::request::RequestCode;
use remoting::clock;
use serde::Serialize;
use serde_json::{Value, json};

use super::call::{Call, plain};
use super::clients::write_new;
use super::clusters::day_sum;
use crate::failure::Failure;

const FOLDER: &str = "/tmp/rocketmq/export";
/// The broker settings that `exportConfigs` writes.
const SETTINGS: [&str; 16] = [
    "brokerClusterName",
    "brokerId",
    "brokerName",
    "brokerRole",
    "fileReservedTime",
    "filterServerNums",
    "flushDiskType",
    "maxMessageSize",
    "messageDelayLevel",
    "msgTraceTopicName",
    "slaveReadEnable",
    "traceOn",
    "traceTopicEnable",
    "useTLS",
    "autoCreateTopicEnable",
    "autoCreateSubscriptionGroup",
];

/// Writes a JSON file and prints a confirmation.
fn save(call: &mut Call<'_>, name: &str, content: &impl Serialize) -> Result<(), Failure> {
    let folder = call.get("f").unwrap_or_else(|| FOLDER.to_owned());
    write_new(Path::new(&folder), name, &json::write(content, Dialect::File))?;
    write!(call.out, "export {folder}/{name} success")?;
    Ok(())
}

pub(super) async fn metadata(call: &mut Call<'_>) -> Result<(), Failure> {
    let topics_only = call.has("t");
    let groups_only = call.has("g");
    let special = call.has("s");
    if let Some(address) = call.get("b") {
        if topics_only {
            let topics = call.cluster.user_topics(&address, special).await?;
            save(call, "topic.json", &topics)?;
        } else if groups_only {
            let groups = call.cluster.user_groups(&address).await?;
            save(call, "subscriptionGroup.json", &groups)?;
        }
        return Ok(());
    }
    let Some(cluster) = call.get("c") else { return call.usage() };
    let mut topics = BTreeMap::<String, TopicConfig>::new();
    let mut groups = BTreeMap::new();
    for address in call.masters(&cluster).await? {
        for (name, mut config) in
            call.cluster.user_topics(&address, special).await?.topic_config_table
        {
            // Sum the topic's queues over all brokers of the cluster.
            if let Some(other) = topics.get(&name) {
                config.read_queue_nums += other.read_queue_nums;
                config.write_queue_nums += other.write_queue_nums;
            }
            topics.insert(name, config);
        }
        for (name, mut config) in call.cluster.user_groups(&address).await?.subscription_group_table
        {
            if let Some(other) = groups.get(&name) {
                let other: &protocol::body::SubscriptionGroupConfig = other;
                config.retry_queue_nums += other.retry_queue_nums;
            }
            groups.insert(name, config);
        }
    }
    let mut all = BTreeMap::from([("exportTime", json!(clock::now_ms()))]);
    let file = match (topics_only, groups_only) {
        (true, _) => "topic.json",
        (false, true) => "subscriptionGroup.json",
        (false, false) => "metadata.json",
    };
    if !groups_only || topics_only {
        all.insert("topicConfigTable", json!(topics));
    }
    if !topics_only {
        all.insert("subscriptionGroupTable", json!(groups));
    }
    save(call, file, &all)?;
    writeln!(call.out)?;
    Ok(())
}

pub(super) async fn settings(call: &mut Call<'_>) -> Result<(), Failure> {
    let cluster = call.need("c");
    let groups = call.groups_of_brokers(&cluster).await?;
    let mut settings = BTreeMap::new();
    for master in groups.iter().filter_map(|(master, _)| master.as_ref()) {
        let mut all = call.cluster.settings(master, RequestCode::GetBrokerConfig).await?;
        all.retain(|key, _| SETTINGS.contains(&key.as_str()));
        settings.insert(all.get("brokerName").cloned().unwrap_or_default(), all);
    }
    let scale = json!({
        "namesrvSize": call.cluster.nameservers.len(),
        "masterBrokerSize": settings.len(),
        "slaveBrokerSize": groups.iter().map(|(_, replicas)| replicas.len()).sum::<usize>(),
    });
    save(call, "configs.json", &json!({ "brokerConfigs": settings, "clusterScale": scale }))
}

pub(super) async fn metrics(call: &mut Call<'_>) -> Result<(), Failure> {
    let cluster = call.need("c");
    let info = call.cluster.info().await?;
    let brokers =
        info.cluster_addr_table.get(&cluster).ok_or_else(|| plain(super::call::NO_CLUSTER))?;
    let mut report = BTreeMap::new();
    let mut rates = [0.0; 4];
    let mut days = [0_i64; 4];
    for broker in brokers {
        let Some(address) =
            info.broker_addr_table.get(broker).and_then(|it| it.broker_addrs.get(&0))
        else {
            continue;
        };
        let (figures, rate, day) = of_broker(call, address).await?;
        for at in 0..4 {
            rates[at] += rate[at];
            days[at] += day[at];
        }
        report.insert(broker.clone(), figures);
    }
    const RATES: [&str; 4] =
        ["totalNormalInTps", "totalNormalOutTps", "totalTransInTps", "totalScheduleInTps"];
    const DAYS: [&str; 4] =
        ["normalOneDayInNum", "normalOneDayOutNum", "transOneDayInNum", "scheduleOneDayInNum"];
    let total = json!({
        "totalTps": BTreeMap::from_iter(RATES.into_iter().zip(rates)),
        "totalOneDayNum": BTreeMap::from_iter(DAYS.into_iter().zip(days)),
    });
    save(call, "metrics.json", &json!({ "evaluateReport": report, "totalData": total }))
}

/// The exported metrics of one broker, with its rates and yesterday's totals of received, delivered, transactional and delayed messages.
async fn of_broker(call: &Call<'_>, address: &str) -> Result<(Value, [f64; 4], [i64; 4]), Failure> {
    let runtime = call.cluster.runtime(address).await?;
    let settings = call.cluster.settings(address, RequestCode::GetBrokerConfig).await?;
    let topics = call.cluster.user_topics(address, false).await?;
    let groups = call.cluster.user_groups(address).await?;
    let first = |name: &str| {
        runtime.get(name).and_then(|it| it.split(' ').next()?.parse::<f64>().ok()).unwrap_or(0.0)
    };
    let count = |name: &str| runtime.get(name).and_then(|it| it.parse::<i64>().ok()).unwrap_or(0);
    let mut rate = [first("putTps"), first("getTransferredTps"), 0.0, 0.0];
    let mut day = [
        count("msgPutTotalTodayMorning") - count("msgPutTotalYesterdayMorning"),
        count("msgGetTotalTodayMorning") - count("msgGetTotalYesterdayMorning"),
        0,
        0,
    ];
    for (at, topic) in [(2, name::TRANSACTION_HALF_TOPIC), (3, name::SCHEDULE_TOPIC)] {
        if let Ok(data) = call.cluster.broker_stats(address, "TOPIC_PUT_NUMS", topic).await {
            rate[at] = data.stats_minute.as_ref().map_or(0.0, |it| it.tps);
            day[at] = day_sum(&data);
        }
    }
    let mut clients = BTreeSet::new();
    for group in groups.subscription_group_table.keys() {
        let connection = call.cluster.consumer_connection(group, None).await.unwrap_or_default();
        clients.extend(
            connection
                .connection_set
                .iter()
                .map(|it| format!("{}%{}", it.language, version::describe(it.version))),
        );
    }
    let figures = json!({
        "runtimeEnv": { "cpuNum": settings.get("clientCallbackExecutorThreads"), "totalMemKBytes": runtime.get("totalMemKBytes") },
        "runtimeQuota": {
            "diskRatio": {
                "commitLogDiskRatio": runtime.get("commitLogDiskRatio"),
                "consumeQueueDiskRatio": runtime.get("consumeQueueDiskRatio"),
            },
            "tps": { "normalInTps": rate[0], "normalOutTps": rate[1], "transInTps": rate[2], "scheduleInTps": rate[3] },
            "oneDayNum": {
                "normalOneDayInNum": day[0], "normalOneDayOutNum": day[1],
                "transOneDayInNum": day[2], "scheduleOneDayInNum": day[3],
            },
            "messageAverageSize": runtime.get("putMessageAverageSize"),
            "topicSize": topics.topic_config_table.len(),
            "groupSize": groups.subscription_group_table.len(),
        },
        "runtimeVersion": { "rocketmqVersion": version::describe(version::OURS), "clientInfo": clients },
    });
    Ok((figures, rate, day))
}

/// The error for a local RocksDB folder. This program does not include RocksDB, so a running broker must export the data.
pub(super) async fn rocksdb(call: &mut Call<'_>) -> Result<(), Failure> {
    let path = call.need("p");
    if !Path::new(&path).exists() {
        writeln!(call.out, "RocksDB path is invalid.")?;
        return Ok(());
    }
    Err(no_rocksdb(&path))
}

fn no_rocksdb(path: &str) -> Failure {
    Failure::Wrong(format!(
        "cannot read {path}, because this program does not include RocksDB; ask the broker to export it: rocksDBConfigToJson -b BROKER"
    ))
}

pub(super) async fn rocksdb_json(call: &mut Call<'_>) -> Result<(), Failure> {
    const KINDS: [&str; 3] = ["topics", "subscriptionGroups", "consumerOffsets"];
    let kinds = call.get("t").unwrap_or_else(|| KINDS.join(";"));
    if kinds.split(';').any(|kind| !KINDS.iter().any(|it| it.eq_ignore_ascii_case(kind.trim()))) {
        writeln!(
            call.out,
            "Invalid configType: {kinds} please input topics/subscriptionGroups/consumerOffsets "
        )?;
        return Ok(());
    }
    let addresses = if call.has("n") {
        writeln!(call.out, "Use [rpc mode] call all brokers in cluster to export to json file ")?;
        let Some(cluster) = call.get("c") else {
            writeln!(call.out, "rpc mode Invalid args, please input cluster")?;
            return Err(plain("Invalid args"));
        };
        call.masters(&cluster).await?
    } else if let Some(address) = call.get("b") {
        writeln!(call.out, "Use [rpc mode] call broker to export to json file ")?;
        vec![address]
    } else if let Some(path) = call.get("p") {
        writeln!(call.out, "Use [local mode] load rocksdb to print or export file ")?;
        return Err(no_rocksdb(&path));
    } else {
        return call.usage();
    };
    for address in addresses {
        call.cluster
            .ask(&address, &ExportRocksdbConfigToJson { config_type: kinds.clone() })
            .await?;
    }
    write!(call.out, "broker export done.")?;
    Ok(())
}

pub(super) async fn check_rocksdb(call: &mut Call<'_>) -> Result<(), Failure> {
    const DAYS_30_MS: i64 = 30 * 24 * 3_600_000;
    let cluster = call.need("c");
    let info = call.cluster.info().await?;
    let Some(brokers) = info.cluster_addr_table.get(&cluster) else {
        write!(call.out, "clusterAddrTable is empty")?;
        return Ok(());
    };
    let since = call.number("cf")?.unwrap_or_else(|| clock::now_ms() - DAYS_30_MS);
    for broker in brokers {
        let Some(address) =
            info.broker_addr_table.get(broker).and_then(|it| it.broker_addrs.get(&0))
        else {
            continue;
        };
        let asked = CheckRocksdbCqWriteProgress { topic: call.need("t"), check_store_time: since };
        let (_, reply) = call.cluster.ask(address, &asked).await?;
        let result: Value = admin::cluster::body(&reply)?;
        const ERROR: i64 = 3;
        if result["checkStatus"].as_i64() == Some(ERROR) {
            let why = result["checkResult"].as_str().unwrap_or_default();
            write!(call.out, "{broker} check error, please check log... errInfo: {why}")?;
        } else {
            writeln!(
                call.out,
                "{broker} check doing, please wait and get the result from log... "
            )?;
        }
    }
    Ok(())
}

pub(super) async fn pop_records(call: &mut Call<'_>) -> Result<(), Failure> {
    // As in `mqadmin`, the flag is inverted: `-d false` selects a dry run.
    let dry = call.get("d").is_some_and(|it| it.eq_ignore_ascii_case("false"));
    let info = call.cluster.info().await?;
    let mut asked = Vec::new();
    if let Some(address) = call.get("b") {
        let settings = call.cluster.settings(&address, RequestCode::GetBrokerConfig).await?;
        asked.push((settings.get("brokerName").cloned().unwrap_or_default(), address));
    } else if let Some(brokers) =
        call.get("c").and_then(|cluster| info.cluster_addr_table.get(&cluster))
    {
        for broker in brokers {
            let members = info
                .broker_addr_table
                .get(broker)
                .into_iter()
                .flat_map(|it| it.broker_addrs.values());
            asked.extend(members.map(|address| (broker.clone(), address.clone())));
        }
    }
    for (broker, address) in asked {
        let done = if dry {
            Ok(())
        } else {
            call.cluster.plain(&address, RequestCode::PopRollback, Vec::new()).await.map(drop)
        };
        let (error, why) = match done {
            Ok(()) => ("", String::new()),
            Err(failure) => (" error", Failure::from(failure).to_string()),
        };
        writeln!(
            call.out,
            "Export broker records{error}, brokerName={broker}, brokerAddr={address}, dryRun={dry}\n{why}"
        )?;
    }
    Ok(())
}
