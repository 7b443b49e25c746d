//! `mqadmin` commands for lite topics: many small topics under a parent topic.

use std::collections::BTreeMap;
use std::fmt::Display;

use admin::cluster::{address_of, body};
use admin::query::lag;
use protocol::body::{
    ClientGroup, GetBrokerLiteInfoResponseBody, GetLiteClientInfoResponseBody,
    GetLiteGroupInfoResponseBody, GetLiteTopicInfoResponseBody, GetParentTopicInfoResponseBody,
    LiteLagInfo,
};
use protocol::fields::Header;
use protocol::header::Empty;
use protocol::header::lite::{
    GetLiteClientInfo, GetLiteGroupInfo, GetLiteTopicInfo, GetParentTopicInfo, TriggerLiteDispatch,
};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use remoting::clock;
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::call::Call;
use super::java::{front, list, time_ms};
use crate::failure::Failure;

/// The reply of each broker, by its name; see [`ask`].
type Answers<T> = Vec<(String, Option<(T, Value)>)>;

/// Sends a request, and reads the reply as its type and as a tree. Only the tree has the sets in the broker's order, in
/// which `mqadmin` prints them.
async fn ask<'h, T: DeserializeOwned>(
    call: &Call<'_>,
    address: &str,
    code: RequestCode,
    asked: &impl Header<'h>,
) -> Result<(T, Value), admin::Error> {
    let reply = call.cluster.with_header(address, code, asked, Vec::new()).await?;
    Ok((body(&reply)?, body(&reply)?))
}

/// Queries every broker of a topic. A broker that fails has no answer.
async fn each<'h, T: DeserializeOwned>(
    call: &mut Call<'_>,
    topic: &str,
    code: RequestCode,
    asked: &impl Header<'h>,
) -> Result<Answers<T>, Failure> {
    let mut answers = Vec::new();
    for broker in &call.cluster.route(topic).await?.broker_datas {
        let Some(address) = address_of(broker) else { continue };
        answers.push((broker.broker_name.clone(), ask(call, address, code, asked).await.ok()));
    }
    Ok(answers)
}

/// The elements of a set in the broker's order.
fn in_order<T: DeserializeOwned>(set: &Value) -> Vec<T> {
    Vec::deserialize(set).unwrap_or_default()
}

fn or_dash(ms: i64, other: &str) -> String {
    if ms > 0 { time_ms(ms) } else { other.to_owned() }
}

pub(super) async fn broker(call: &mut Call<'_>) -> Result<(), Failure> {
    const WIDTHS: [usize; 9] = [30, 17, 10, 14, 20, 17, 15, 18, 15];
    let line = |cells: [&dyn Display; 9]| {
        let padded = cells.iter().zip(WIDTHS).map(|(cell, width)| format!("{cell:<width$}"));
        padded.collect::<Vec<_>>().join(" ")
    };
    let head = line([
        &"#Broker",
        &"#Store Type",
        &"#Max LMQ",
        &"#Current LMQ",
        &"#SubscriptionCount",
        &"#OrderInfoCount",
        &"#CQTableSize",
        &"#OffsetTableSize",
        &"#eventMapSize",
    ]);
    writeln!(call.out, "{head}")?;
    let Some(addresses) = call.aimed().await? else { return call.usage() };
    for address in addresses {
        let answer = ask(call, &address, RequestCode::GetBrokerLiteInfo, &Empty {}).await;
        let (it, tree): (GetBrokerLiteInfoResponseBody, _) = match answer {
            Ok(answer) => answer,
            Err(failure) if call.has("b") => return Err(failure.into()),
            Err(_) => {
                writeln!(call.out, "[{address}] error.")?;
                continue;
            }
        };
        let row = line([
            &address,
            &it.store_type,
            &it.max_lmq_num,
            &it.current_lmq_num,
            &it.lite_subscription_count,
            &it.order_info_count,
            &it.cq_table_size,
            &it.offset_table_size,
            &it.event_map_size,
        ]);
        writeln!(call.out, "{row}")?;
        if call.has("d") {
            for (name, key) in [("Topic", "topicMeta"), ("Group", "groupMeta")] {
                let meta = json::write(&tree[key], Dialect::Fastjson);
                writeln!(call.out, "{name} Meta: {}", String::from_utf8_lossy(&meta))?;
            }
            writeln!(call.out)?;
        }
    }
    Ok(())
}

pub(super) async fn parent(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("p");
    let asked = GetParentTopicInfo { topic: topic.clone() };
    let answers = each(call, &topic, RequestCode::GetParentTopicInfo, &asked).await?;
    writeln!(call.out, "Parent Topic Info: [{topic}]")?;
    writeln!(
        call.out,
        "{:<50} {:<8} {:<14} {:<14} {:<100} ",
        "#Broker Name", "#TTL", "#Lite Count", "#LMQ NUM", "#GROUPS"
    )?;
    for (broker, info) in answers {
        let Some((info, tree)) = info else {
            writeln!(call.out, "[{broker}] error.")?;
            continue;
        };
        let GetParentTopicInfoResponseBody { ttl, lite_topic_count: lite, lmq_num: lmq, .. } = info;
        let broker = front(&broker, 40);
        let groups = list(in_order::<String>(&tree["groups"]));
        writeln!(call.out, "{broker:<50} {ttl:<8} {lite:<14} {lmq:<14} {groups:<100} ")?;
    }
    Ok(())
}

pub(super) async fn topic(call: &mut Call<'_>) -> Result<(), Failure> {
    let parent = call.need("p");
    let lite = call.need("l");
    let asked =
        GetLiteTopicInfo { parent_topic: Some(parent.clone()), lite_topic: Some(lite.clone()) };
    let answers = each(call, &parent, RequestCode::GetLiteTopicInfo, &asked).await?;
    writeln!(call.out, "Lite Topic Info: [{parent}] [{lite}] [%LMQ%${parent}${lite}]")?;
    writeln!(
        call.out,
        "{:<50} {:<14} {:<14} {:<30} {:<12} {:<18} ",
        "#Broker Name", "#MinOffset", "#MaxOffset", "#LastUpdate", "#Sharding", "#SubClientCount"
    )?;
    for (broker, info) in answers {
        let Some((info, tree)) = info else {
            writeln!(call.out, "[{broker}] error.")?;
            continue;
        };
        let GetLiteTopicInfoResponseBody {
            subscriber, topic_offset: at, sharding_to_broker, ..
        } = info;
        let updated = or_dash(at.last_update_timestamp, "-");
        let broker = front(&broker, 40);
        let count = subscriber.len();
        writeln!(
            call.out,
            "{broker:<50} {:<14} {:<14} {updated:<30} {sharding_to_broker:<12} {count:<18} ",
            at.min_offset, at.max_offset
        )?;
        if call.has("s") {
            let named = |it: ClientGroup| format!("{}@{}", it.client_id, it.group);
            writeln!(call.out, "{}", list(in_order(&tree["subscriber"]).into_iter().map(named)))?;
        }
    }
    Ok(())
}

pub(super) async fn client(call: &mut Call<'_>) -> Result<(), Failure> {
    let parent = call.need("p");
    let group = call.need("g");
    let client = call.need("c");
    let asked = GetLiteClientInfo {
        parent_topic: Some(parent.clone()),
        group: Some(group.clone()),
        client_id: Some(client.clone()),
        max_count: 1000,
    };
    let answers = each(call, &parent, RequestCode::GetLiteClientInfo, &asked).await?;
    writeln!(call.out, "Lite Client Info: [{parent}] [{group}] [{client}]")?;
    writeln!(
        call.out,
        "{:<30} {:<20} {:<30} {:<30} ",
        "#Broker", "#LiteTopicCount", "#LastAccessTime", "#LastConsumeTime"
    )?;
    for (broker, info) in answers {
        let Some((info, tree)): Option<(GetLiteClientInfoResponseBody, _)> = info else {
            writeln!(call.out, "[{broker}] error.")?;
            continue;
        };
        let count = if info.lite_topic_count > 0 {
            info.lite_topic_count.to_string()
        } else {
            "N/A".to_owned()
        };
        let accessed = or_dash(info.last_access_time, "N/A");
        let consumed = or_dash(info.last_consume_time, "N/A");
        writeln!(call.out, "{broker:<30} {count:<20} {accessed:<30} {consumed:<30} ")?;
        if info.lite_topic_set.is_some() && call.has("s") {
            let topics = in_order::<String>(&tree["liteTopicSet"]);
            writeln!(call.out, "Lite Topics: {}\n", list(topics))?;
        }
    }
    Ok(())
}

pub(super) async fn group(call: &mut Call<'_>) -> Result<(), Failure> {
    let parent = call.need("p");
    let group = call.need("g");
    let lite = call.get("l").filter(|it| !it.is_empty());
    let asked = GetLiteGroupInfo {
        group: group.clone(),
        lite_topic: lite.clone(),
        top_k: call.number("k")?.unwrap_or(20),
    };
    let answers = each(call, &parent, RequestCode::GetLiteGroupInfo, &asked).await?;
    writeln!(call.out, "Lite Group Info: [{group}] [{parent}]")?;
    if lite.is_some() {
        writeln!(
            call.out,
            "{:<50} {:<16} {:<16} {:<16} {:<30}",
            "#Broker Name", "#BrokerOffset", "#ConsumeOffset", "#LagCount", "#LastUpdate"
        )?;
    }
    let now = clock::now_ms();
    let mut total = 0;
    let mut earliest = now;
    let mut by_count = Vec::new();
    let mut by_time = Vec::new();
    for (broker, info) in answers {
        let Some((info, _)): Option<(GetLiteGroupInfoResponseBody, _)> = info else {
            writeln!(call.out, "[{broker}] error.")?;
            continue;
        };
        total += info.total_lag_count.max(0);
        if info.earliest_unconsumed_timestamp > 0 {
            earliest = earliest.min(info.earliest_unconsumed_timestamp);
        }
        by_count.extend(info.lag_count_top_k.unwrap_or_default());
        by_time.extend(info.lag_timestamp_top_k.unwrap_or_default());
        if lite.is_some() {
            let cells = info.lite_topic_offset_wrapper.map(|it| {
                [
                    it.broker_offset.to_string(),
                    it.consumer_offset.to_string(),
                    lag(&it).to_string(),
                    or_dash(it.last_timestamp, "-"),
                ]
            });
            let [a, b, c, d] = cells.unwrap_or_else(|| ["-"; 4].map(str::to_owned));
            writeln!(call.out, "{broker:<50} {a:<16} {b:<16} {c:<16} {d:<30}")?;
        }
    }
    writeln!(call.out, "Total Lag Count: {total}")?;
    let ago = (now - earliest) / 1000;
    writeln!(call.out, "Min Unconsumed Timestamp: {earliest} ({ago} s ago)\n")?;
    if lite.is_some() {
        return Ok(());
    }
    by_count.sort_by_key(|it| std::cmp::Reverse(it.lag_count));
    writeln!(call.out, "------TopK by lag count-----")?;
    print_lags(call, &by_count)?;
    by_time.sort_by_key(|it| it.earliest_unconsumed_timestamp);
    writeln!(call.out, "\n------TopK by lag time------")?;
    print_lags(call, &by_time)
}

fn print_lags(call: &mut Call<'_>, lags: &[LiteLagInfo]) -> Result<(), Failure> {
    writeln!(
        call.out,
        "{:<6} {:<40} {:<12} {:<30}",
        "NO", "Lite Topic", "Lag Count", "UnconsumedTimestamp"
    )?;
    for (at, it) in (1..).zip(lags) {
        let since = or_dash(it.earliest_unconsumed_timestamp, "-");
        writeln!(call.out, "{at:<6} {:<40} {:<12} {since:<30}", it.lite_topic, it.lag_count)?;
    }
    Ok(())
}

pub(super) async fn dispatch(call: &mut Call<'_>) -> Result<(), Failure> {
    let parent = call.need("p");
    let group = call.need("g");
    let route = call.cluster.route(&parent).await?;
    writeln!(call.out, "Group And Topic Info: [{group}] [{parent}]\n")?;
    let wanted = call.get("b");
    let named = route
        .broker_datas
        .iter()
        .filter(|it| wanted.as_ref().is_none_or(|name| *name == it.broker_name));
    let brokers: BTreeMap<_, _> =
        named.filter_map(|it| Some((&it.broker_name, address_of(it)?))).collect();
    let asked = TriggerLiteDispatch { group, client_id: call.get("c") };
    for (broker, address) in brokers {
        let code = RequestCode::TriggerLiteDispatch;
        let done = call.cluster.with_header(address, code, &asked, Vec::new()).await;
        let result = if done.is_ok() { "dispatched" } else { "error" };
        writeln!(call.out, "{broker:<30} {result:<12}")?;
    }
    Ok(())
}
