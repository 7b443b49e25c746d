//! `mqadmin` commands that list clusters and the message rates of their topics.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::query::lag;
use protocol::body::BrokerStatsData;
use protocol::name;
use remoting::clock;

use super::call::Call;
use super::java::front;
use crate::failure::Failure;

pub(super) async fn list(call: &mut Call<'_>) -> Result<(), Failure> {
    let again = call.number("i")?.map(Duration::from_secs);
    loop {
        once(call).await?;
        let Some(pause) = again else { return Ok(()) };
        call.out.flush()?;
        tokio::time::sleep(pause).await;
    }
}

async fn once(call: &mut Call<'_>) -> Result<(), Failure> {
    let info = call.cluster.info().await?;
    let more = call.has("m");
    if more {
        writeln!(
            call.out,
            "{:<16}  {:<32} {:>14} {:>14} {:>14} {:>14}",
            "#Cluster Name",
            "#Broker Name",
            "#InTotalYest",
            "#OutTotalYest",
            "#InTotalToday",
            "#OutTotalToday"
        )?;
    } else {
        writeln!(
            call.out,
            "{:<22}  {:<22}  {:<4}  {:<22} {:<16}  {:>16}  {:>30}  {:<22}  {:<11}  {:<12}  {:<8}  {:<10}",
            "#Cluster Name",
            "#Broker Name",
            "#BID",
            "#Addr",
            "#Version",
            "#InTPS(LOAD)",
            "#OutTPS(LOAD)",
            "#Timer(Progress)",
            "#PCWait(ms)",
            "#Hour",
            "#SPACE",
            "#ACTIVATED"
        )?;
    }
    let wanted = call.get("c").filter(|name| !name.is_empty());
    for (cluster, brokers) in info
        .cluster_addr_table
        .iter()
        .filter(|(name, _)| wanted.as_ref().is_none_or(|it| it == *name))
    {
        for broker in brokers.iter().filter_map(|name| info.broker_addr_table.get(name)) {
            for (id, address) in &broker.broker_addrs {
                let runtime = match call.cluster.runtime(address).await {
                    Ok(runtime) => runtime,
                    Err(failure) => {
                        call.complain(failure)?;
                        BTreeMap::new()
                    }
                };
                let line = if more {
                    totals(&runtime)
                } else {
                    format!("{id:<4}  {address:<22} {}", figures(&runtime))
                };
                let width = if more { (16, 32) } else { (22, 22) };
                let (left, right) = width;
                let gap = if more { " " } else { "  " };
                writeln!(call.out, "{cluster:<left$}  {:<right$}{gap}{line}", broker.broker_name)?;
            }
        }
    }
    Ok(())
}

fn number<N: std::str::FromStr + Default>(runtime: &BTreeMap<String, String>, name: &str) -> N {
    let text = runtime.get(name).map_or("", String::as_str);
    text.split(' ').next().and_then(|it| it.parse().ok()).unwrap_or_default()
}

fn totals(runtime: &BTreeMap<String, String>) -> String {
    let day = |of: &str| {
        let at = |when| number::<i64>(runtime, &format!("msg{of}Total{when}"));
        (at("TodayMorning") - at("YesterdayMorning"), at("TodayNow") - at("TodayMorning"))
    };
    let (in_before, in_today) = day("Put");
    let (out_before, out_today) = day("Get");
    format!("{in_before:>14} {out_before:>14} {in_today:>14} {out_today:>14}")
}

fn figures(runtime: &BTreeMap<String, String>) -> String {
    let text = |name: &str, other: &'static str| runtime.get(name).map_or(other, String::as_str);
    let sends = text("sendThreadPoolQueueSize", "");
    let sends_ms = text("sendThreadPoolQueueHeadWaitTimeMills", "");
    let pulls = text("pullThreadPoolQueueSize", "");
    let pulls_ms = text("pullThreadPoolQueueHeadWaitTimeMills", "");
    let acks = text("ackThreadPoolQueueSize", "N");
    let acks_ms = text("ackThreadPoolQueueHeadWaitTimeMills", "N");
    let taken = format!("{:9.2}({sends},{sends_ms}ms)", number::<f64>(runtime, "putTps"));
    let given = format!(
        "{:9.2}({pulls},{pulls_ms}ms|{acks},{acks_ms}ms)",
        number::<f64>(runtime, "getTransferredTps")
    );
    let timer = format!(
        "{}-{}({:.1}w, {:.1}, {:.1})",
        number::<i64>(runtime, "timerReadBehind"),
        number::<i64>(runtime, "timerOffsetBehind"),
        number::<f64>(runtime, "timerCongestNum") / 10_000.0,
        number::<f64>(runtime, "timerEnqueueTps"),
        number::<f64>(runtime, "timerDequeueTps")
    );
    let earliest: i64 = number(runtime, "earliestMessageTimeStamp");
    #[expect(clippy::cast_precision_loss, reason = "hours with two digits")]
    let hours = if earliest == 0 { 0.0 } else { (clock::now_ms() - earliest) as f64 / 3_600_000.0 };
    format!(
        "{:<16}  {taken:>16}  {given:>30}  {timer:<22}  {:>11}  {:<12}  {:<8}  {:>10}",
        text("brokerVersionDesc", ""),
        text("pageCacheLockTimeMills", ""),
        format!("{hours:.2}"),
        format!("{:.4}", number::<f64>(runtime, "commitLogDiskRatio")),
        text("brokerActive", "false")
    )
}

/// The number of messages in the last day, or in the longest period that has data.
pub(super) fn day_sum(data: &BrokerStatsData) -> i64 {
    let spans = [&data.stats_day, &data.stats_hour, &data.stats_minute];
    spans.into_iter().flatten().map(|it| it.sum).find(|sum| *sum != 0).unwrap_or(0)
}

/// The rate and the daily total of a statistic, summed over all masters of a topic.
async fn rate(call: &Call<'_>, masters: &[String], figure: &str, key: &str) -> (f64, i64) {
    let mut rate = 0.0;
    let mut day = 0;
    for address in masters {
        let Ok(data) = call.cluster.broker_stats(address, figure, key).await else { continue };
        rate += data.stats_minute.as_ref().map_or(0.0, |it| it.tps);
        day += day_sum(&data);
    }
    (rate, day)
}

pub(super) async fn stats(call: &mut Call<'_>) -> Result<(), Failure> {
    writeln!(
        call.out,
        "{:<64}  {:<64} {:>12} {:>11} {:>11} {:>14} {:>14}",
        "#Topic",
        "#Consumer Group",
        "#Accumulation",
        "#InTPS",
        "#OutTPS",
        "#InMsg24Hour",
        "#OutMsg24Hour"
    )?;
    let active = call.has("a");
    let wanted = call.get("t").filter(|it| !it.is_empty());
    for topic in call.cluster.topic_names().await? {
        let of_group =
            topic.starts_with(name::RETRY_PREFIX) || topic.starts_with(name::DEAD_LETTER_PREFIX);
        if of_group || wanted.as_ref().is_some_and(|it| *it != topic) {
            continue;
        }
        let Ok(route) = call.cluster.route(&topic).await else { continue };
        let Ok(groups) = call.cluster.groups_of(&topic).await else { continue };
        let masters: Vec<_> =
            route.broker_datas.iter().filter_map(|it| it.broker_addrs.get(&0).cloned()).collect();
        let (taken, taken_day) = rate(call, &masters, "TOPIC_PUT_NUMS", &topic).await;
        let name = front(&topic, 64);
        if groups.is_empty() && (!active || taken_day > 0) {
            writeln!(
                call.out,
                "{name:<64}  {:<64} {:>12} {taken:>11.2} {:>11} {taken_day:>14} {:>14}",
                "", 0, "", "NO_CONSUMER"
            )?;
        }
        for group in groups {
            let (given, given_day) =
                rate(call, &masters, "GROUP_GET_NUMS", &format!("{topic}@{group}")).await;
            if active && taken_day == 0 && given_day == 0 {
                continue;
            }
            let behind = call.cluster.consume_stats(&group, Some(&topic)).await;
            let behind: i64 = behind.map_or(0, |it| it.offset_table.values().map(lag).sum());
            let group = front(&group, 64);
            let behind = behind.max(0);
            writeln!(
                call.out,
                "{name:<64}  {group:<64} {behind:>12} {taken:>11.2} {given:>11.2} {taken_day:>14} {given_day:>14}"
            )?;
        }
    }
    Ok(())
}
