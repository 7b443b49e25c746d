//! `mqadmin` commands for topics.

use std::collections::BTreeMap;

use admin::Error;
use admin::cluster::{Cluster, address_of, queues};
use admin::query::{broker_at, cluster_of};
use admin::update::{delete_route, put_topic, warning_of};
use protocol::body::{CreateTopicListRequestBody, MessageQueue, TopicConfig, TopicOffset};
use protocol::header::route::GetKvConfig;
use protocol::header::topic::DeleteTopic;
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::perm;
use protocol::request::RequestCode;

use super::call::{Call, plain};
use super::java::{self, front};
use super::nameservers::{ORDER_NAMESPACE, put_key};
use crate::failure::Failure;
use crate::terminal::{notice, report};

pub(super) async fn update(call: &mut Call<'_>) -> Result<(), Failure> {
    let mut config = TopicConfig { topic_name: call.need("t"), ..TopicConfig::default() };
    config.read_queue_nums = call.number("r")?.unwrap_or(8);
    config.write_queue_nums = call.number("w")?.unwrap_or(8);
    config.perm = call.number("p")?.unwrap_or(6);
    config.attributes = attributes(&call.get("a").unwrap_or_default())?;
    config.topic_sys_flag = i32::from(call.truth("u").unwrap_or(false))
        | i32::from(call.truth("s").unwrap_or(false)) << 1;
    config.order = call.truth("o").unwrap_or(false);
    if let Some(address) = call.get("b") {
        create(&call.cluster, &address, &config).await?;
        if config.order {
            let info = call.cluster.info().await?;
            let broker =
                broker_at(&info, &address).ok_or_else(|| plain(super::call::NO_CLUSTER))?;
            let order = format!("{}:{}", broker.broker_name, config.write_queue_nums);
            set_order(call, &config.topic_name, &order, false).await?;
            writeln!(call.out, "set broker orderConf. isOrder=true, orderConf=[{order}]")?;
        }
        writeln!(call.out, "create topic to {address} success.")?;
    } else if let Some(cluster) = call.get("c") {
        for address in call.masters(&cluster).await? {
            create(&call.cluster, &address, &config).await?;
            writeln!(call.out, "create topic to {address} success.")?;
        }
        if config.order {
            let info = call.cluster.info().await?;
            let names = info
                .cluster_addr_table
                .get(&cluster)
                .ok_or_else(|| plain(super::call::NO_CLUSTER))?;
            let order: Vec<_> =
                names.iter().map(|name| format!("{name}:{}", config.write_queue_nums)).collect();
            let order = order.join(";");
            set_order(call, &config.topic_name, &order, true).await?;
            writeln!(call.out, "set cluster orderConf. isOrder=true, orderConf=[{order}]")?;
        }
    } else {
        return call.usage();
    }
    writeln!(call.out, "{}", text(&config))?;
    Ok(())
}

/// Parses `+key=value,-key` into a map whose keys keep their signs.
pub(super) fn attributes(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    let mut attributes = BTreeMap::new();
    for change in text.split(',').filter(|it| !it.is_empty()) {
        let (key, value) = change.split_once('=').unwrap_or((change, ""));
        let (sign, kind) = if change.contains('=') { ('+', "add/alter") } else { ('-', "delete") };
        if !key.contains(sign) {
            return Err(Failure::Wrong(format!("{kind} attribute format is wrong: {key}")));
        }
        if attributes.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(Failure::Wrong(format!("key duplication: {key}")));
        }
    }
    Ok(attributes)
}

async fn create(cluster: &Cluster, address: &str, config: &TopicConfig) -> Result<(), Error> {
    put_topic(cluster, address, config).await.map(warn)
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        notice(&format!("warning: {warning}"));
    }
}

/// Stores the queues of an ordered topic on the nameservers. Unless `all` is set, the entries of other brokers are kept.
async fn set_order(
    call: &mut Call<'_>,
    topic: &str,
    order: &str,
    all: bool,
) -> Result<(), Failure> {
    let mut parts = Vec::new();
    if !all {
        let asked = GetKvConfig { namespace: ORDER_NAMESPACE.to_owned(), key: topic.to_owned() };
        let old = match call.cluster.ask_nameserver(&asked).await {
            Ok((reply, _)) => reply.value,
            Err(failure) => {
                call.complain(failure)?;
                None
            }
        };
        let broker = order.split(':').next().unwrap_or_default();
        let others = old.unwrap_or_default();
        parts.extend(
            others
                .split(';')
                .filter(|it| !it.is_empty() && it.split(':').next() != Some(broker))
                .map(str::to_owned),
        );
    }
    parts.push(order.to_owned());
    put_key(call, ORDER_NAMESPACE, topic, &parts.join(";")).await
}

pub(super) fn text(config: &TopicConfig) -> String {
    format!(
        "TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={}, topicFilterType={}, topicSysFlag={}, order={}, attributes={}]",
        config.topic_name,
        config.read_queue_nums,
        config.write_queue_nums,
        java::perm(config.perm),
        config.topic_filter_type.name(),
        config.topic_sys_flag,
        config.order,
        java::text_map(&config.attributes),
    )
}

pub(super) async fn update_list(call: &mut Call<'_>) -> Result<(), Failure> {
    let list = call.entries_of_file()?;
    if list.is_empty() {
        return Ok(());
    }
    let body =
        json::write(&CreateTopicListRequestBody { topic_config_list: list }, Dialect::Fastjson);
    let Some(addresses) = call.aimed().await? else { return call.usage() };
    for address in addresses {
        warn(warning_of(
            &call.cluster.plain(&address, RequestCode::UpdateTopicList, body.clone()).await?,
        ));
        writeln!(
            call.out,
            "submit batch of topic config to {address} success, please check the result later."
        )?;
    }
    Ok(())
}

pub(super) async fn delete(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let cluster = call.need("c");
    for address in call.masters(&cluster).await? {
        call.cluster.ask(&address, &DeleteTopic { topic: topic.clone() }).await?;
    }
    writeln!(call.out, "delete topic [{topic}] from cluster [{cluster}] success.")?;
    report(delete_route(&call.cluster, &topic, Some(&cluster)).await)?;
    writeln!(call.out, "delete topic [{topic}] from NameServer success.")?;
    Ok(())
}

pub(super) async fn set_perm(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let perm: i32 = call.number("p")?.unwrap_or_default();
    let route = call.cluster.route(&topic).await?;
    let queue = route.queue_datas.first().ok_or_else(|| plain("the topic has no queues"))?;
    let config = TopicConfig {
        topic_name: topic,
        write_queue_nums: queue.write_queue_nums,
        read_queue_nums: queue.read_queue_nums,
        topic_sys_flag: queue.topic_sys_flag,
        perm,
        ..TopicConfig::default()
    };
    if let Some(address) = call.get("b") {
        let broker = route.broker_datas.iter().find(|it| it.broker_addrs.get(&0) == Some(&address));
        let Some(broker) = broker else {
            writeln!(call.out, "updateTopicPerm error broker not exit or broker is not master!.")?;
            return Ok(());
        };
        let queue = route.queue_datas.iter().find(|it| it.broker_name == broker.broker_name);
        let old = queue.map_or(0, |queue| queue.perm);
        if old == perm {
            writeln!(call.out, "new perm equals to the old one!")?;
            return Ok(());
        }
        create(&call.cluster, &address, &config).await?;
        writeln!(
            call.out,
            "update topic perm from {old} to {perm} in {address} success.\n{}.",
            text(&config)
        )?;
    } else if let Some(cluster) = call.get("c") {
        for address in call.masters(&cluster).await? {
            create(&call.cluster, &address, &config).await?;
            writeln!(
                call.out,
                "update topic perm from {} to {perm} in {address} success.",
                queue.perm
            )?;
        }
    } else {
        return call.usage();
    }
    Ok(())
}

pub(super) async fn route(call: &mut Call<'_>) -> Result<(), Failure> {
    let mut route = call.cluster.route(&call.need("t")).await?;
    if !call.has("l") {
        let text = json::write(&route, Dialect::File);
        writeln!(call.out, "{}", String::from_utf8_lossy(&text))?;
        return Ok(());
    }
    let mut line = |cells: [&str; 6]| {
        let [a, b, c, d, e, f] = cells;
        writeln!(call.out, "{a:<45} {b:<32} {c:<50} {d:<10} {e:<11} {f:<5}")
    };
    line(["#ClusterName", "#BrokerName", "#BrokerAddrs", "#ReadQueue", "#WriteQueue", "#Perm"])?;
    route.broker_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
    let mut reads = 0;
    let mut writes = 0;
    for broker in &route.broker_datas {
        let Some(queue) = route.queue_datas.iter().find(|it| it.broker_name == broker.broker_name)
        else {
            continue;
        };
        reads += queue.read_queue_nums;
        writes += queue.write_queue_nums;
        let addresses: Vec<_> =
            broker.broker_addrs.iter().map(|(id, address)| format!("{id}={address}")).collect();
        let addresses = format!("{{{}}}", addresses.join(", "));
        let [read, write, perm] =
            [queue.read_queue_nums, queue.write_queue_nums, queue.perm].map(|it| it.to_string());
        line([&broker.cluster, &broker.broker_name, &addresses, &read, &write, &perm])?;
    }
    let [count, reads, writes] =
        [route.queue_datas.len().to_string(), reads.to_string(), writes.to_string()];
    writeln!(call.out, "{}", "-".repeat(158))?;
    writeln!(
        call.out,
        "{:<45} {count:<32} {:<50} {reads:<10} {writes:<11} {:<5}",
        "Total:", "", ""
    )?;
    Ok(())
}

pub(super) async fn status(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let stats = match call.get("c") {
        // Every cluster has a topic of its own name.
        Some(cluster) => {
            let mut all = protocol::body::TopicStatsTable::default();
            for broker in &call.cluster.route(&cluster).await?.broker_datas {
                let Some(address) = address_of(broker) else { continue };
                all.offset_table
                    .extend(call.cluster.topic_stats_at(address, &topic).await?.offset_table);
            }
            all
        }
        None => protocol::body::TopicStatsTable {
            topic_put_tps: 0.0,
            ..call.cluster.topic_stats(&topic).await?
        },
    };
    writeln!(
        call.out,
        "{:<32}  {:<4}  {:<20}  {:<20}    #Last Updated",
        "#Broker Name", "#QID", "#Min Offset", "#Max Offset"
    )?;
    for (MessageQueue { broker_name, queue_id, .. }, offsets) in &stats.offset_table {
        let TopicOffset { last_update_timestamp: updated, min_offset, max_offset, .. } = *offsets;
        let updated = if updated > 0 { java::time_ms(updated) } else { String::new() };
        let broker = front(broker_name, 32);
        writeln!(
            call.out,
            "{broker:<32}  {queue_id:<4}  {min_offset:<20}  {max_offset:<20}    {updated}"
        )?;
    }
    writeln!(call.out, "\nTopic Put TPS: {:?}", stats.topic_put_tps)?;
    Ok(())
}

pub(super) async fn clusters(call: &mut Call<'_>) -> Result<(), Failure> {
    let info = call.cluster.info().await?;
    let route = call.cluster.route(&call.need("t")).await?;
    let broker = route.broker_datas.first().map(|it| it.broker_name.clone()).unwrap_or_default();
    for (cluster, _) in
        info.cluster_addr_table.iter().filter(|(_, brokers)| brokers.contains(&broker))
    {
        writeln!(call.out, "{cluster}")?;
    }
    Ok(())
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<(), Failure> {
    let topics = call.cluster.topic_names().await?;
    if !call.has("c") {
        for topic in topics {
            writeln!(call.out, "{topic}")?;
        }
        return Ok(());
    }
    let info = call.cluster.info().await?;
    writeln!(call.out, "{:<20}  {:<48}  {:<48}", "#Cluster Name", "#Topic", "#Consumer Group")?;
    let of_group = |topic: &str| {
        topic.starts_with(name::RETRY_PREFIX) || topic.starts_with(name::DEAD_LETTER_PREFIX)
    };
    for topic in topics.iter().filter(|topic| !of_group(topic)) {
        let route = call.cluster.route(topic).await.unwrap_or_default();
        let broker = route.broker_datas.first();
        let cluster = broker.and_then(|it| cluster_of(&info, &it.broker_name)).unwrap_or_default();
        let mut groups = call.cluster.groups_of(topic).await.unwrap_or_default();
        if groups.is_empty() {
            groups.insert(String::new());
        }
        for group in &groups {
            writeln!(
                call.out,
                "{:<20}  {:<64}  {:<64}",
                front(cluster, 20),
                front(topic, 64),
                front(group, 64)
            )?;
        }
    }
    Ok(())
}

pub(super) async fn allocate(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let route = call.cluster.route(&topic).await?;
    let queues: Vec<_> = java::queue_set(queues(&topic, &route, perm::READ))
        .into_iter()
        .map(|broker_queue| broker_queue.queue)
        .collect();
    let ips = call.need("i");
    let ips: Vec<&str> = ips.split(',').collect();
    let shares = ips.iter().enumerate().map(|(at, ip)| {
        let share = json::write(share(&queues, at, ips.len()), Dialect::Fastjson);
        (*ip, String::from_utf8_lossy(&share).into_owned())
    });
    let shares: Vec<_> = shares.collect();
    let shares =
        java::hash_order(shares.iter().map(|(ip, share)| (*ip, share.as_str())), java::BUCKETS);
    let shares: Vec<_> =
        shares.iter().map(|(ip, share)| format!("{}:{share}", serde_json::json!(ip))).collect();
    writeln!(call.out, "{{\"result\":{{{}}}}}", shares.join(","))?;
    Ok(())
}

/// The queues that clients assign to consumer number `at` of `count`: one contiguous range of nearly equal size.
fn share(queues: &[MessageQueue], at: usize, count: usize) -> &[MessageQueue] {
    let each = queues.len() / count;
    let more = queues.len() % count;
    let start = at * each + at.min(more);
    &queues[start..start + each + usize::from(at < more)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_shared_evenly_in_one_range() {
        let queues: Vec<_> = (0..5).map(|id| MessageQueue::new("T", "b", id)).collect();
        let of =
            |at, count| share(&queues, at, count).iter().map(|it| it.queue_id).collect::<Vec<_>>();
        assert_eq!([of(0, 2), of(1, 2)], [vec![0, 1, 2], vec![3, 4]]);
        assert_eq!(of(6, 7), Vec::<i32>::new());
    }

    #[test]
    fn attributes_say_what_is_added_and_what_goes() {
        let read = attributes("+message.type=FIFO,-queue.type").unwrap();
        assert_eq!(read["+message.type"], "FIFO");
        assert_eq!(read["-queue.type"], "");
        assert!(attributes("message.type=FIFO").is_err() && attributes("queue.type").is_err());
    }
}
