//! `mqadmin` commands that find messages and show their consumption status.

use std::path::Path;

use admin::Error;
use admin::cluster::{Cluster, address_of, body, queues};
use admin::message::Message;
use admin::pull::{Pull, Status};
use admin::query::MessageQuery;
use admin::search::{Track, tracks};
use protocol::body::{CMResult, ConsumeMessageDirectlyResult, QueryConsumeQueueResponseBody};
use protocol::header::client::ConsumeMessageDirectly;
use protocol::header::query::QueryConsumeQueue;
use protocol::json::{self, Dialect};
use protocol::name::TRACE_TOPIC;
use protocol::perm;
use remoting::clock;

use super::call::{Call, plain};
use super::clients::{is_push, write_new};
use super::java::{self, or_null};
use super::sending;
use crate::failure::Failure;
use crate::printable::one_line;

/// The folder for message bodies. Scripts rely on this path.
const BODIES: &str = "/tmp/rocketmq/msgbodys";

pub(super) async fn by_id(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let ids = call.need("i");
    for id in ids.split(',').map(str::trim).filter(|id| !id.is_empty()) {
        let done = match (call.get("g"), call.get("d")) {
            (Some(group), Some(client)) => hand_over(call, &group, &client, &topic, id).await,
            _ if call.has("s") => send_again(call, &topic, id).await,
            _ => {
                let message = call.cluster.message(&topic, id, clock::now_ms()).await?;
                show(call, &message, true, 0).await?;
                continue;
            }
        };
        if let Err(failure) = done {
            call.complain(failure)?;
        }
    }
    Ok(())
}

async fn send_again(call: &mut Call<'_>, topic: &str, id: &str) -> Result<(), Failure> {
    if call.truth("s") == Some(true) {
        let message = call.cluster.message(topic, id, clock::now_ms()).await?;
        write!(call.out, "prepare resend msg. originalMsgId={id}")?;
        let sent = sending::again(&call.cluster, &message).await?;
        write!(call.out, "{sent}")?;
    }
    Ok(())
}

/// Asks a consumer to process a message immediately.
async fn hand_over(
    call: &mut Call<'_>,
    group: &str,
    client: &str,
    topic: &str,
    id: &str,
) -> Result<(), Failure> {
    let info = call.cluster.running_info(group, client, false).await?;
    if !is_push(&info) {
        writeln!(call.out, "this {client} client is not push consumer ,not support direct push ")?;
        return Ok(());
    }
    let result = consume_directly(&call.cluster, group, client, topic, id).await?;
    write!(call.out, "{result}")?;
    Ok(())
}

async fn consume_directly(
    cluster: &Cluster,
    group: &str,
    client: &str,
    topic: &str,
    id: &str,
) -> Result<String, Failure> {
    let message = cluster.message(topic, id, clock::now_ms()).await?;
    let asked = ConsumeMessageDirectly {
        consumer_group: group.to_owned(),
        client_id: Some(client.to_owned()),
        msg_id: Some(message.offset_id()),
        broker_name: None,
        topic: Some(topic.to_owned()),
        topic_sys_flag: None,
        group_sys_flag: None,
    };
    let (_, reply) = cluster.ask(&message.store_host.to_string(), &asked).await?;
    let it: ConsumeMessageDirectlyResult = body(&reply)?;
    let verdict = it.consume_result.map(|it| match it {
        CMResult::Success => "CR_SUCCESS",
        CMResult::Later => "CR_LATER",
        CMResult::Rollback => "CR_ROLLBACK",
        CMResult::Commit => "CR_COMMIT",
        CMResult::ThrowException => "CR_THROW_EXCEPTION",
        CMResult::ReturnNull => "CR_RETURN_NULL",
    });
    Ok(format!(
        "ConsumeMessageDirectlyResult [order={}, autoCommit={}, consumeResult={}, remark={}, spentTimeMills={}]",
        it.order,
        it.auto_commit,
        or_null(verdict),
        or_null(it.remark),
        it.spent_time_mills
    ))
}

/// Prints a message line by line, puts its body into a file, and says which groups have consumed it.
async fn show(
    call: &mut Call<'_>,
    it: &Message,
    with_id: bool,
    index: usize,
) -> Result<(), Failure> {
    let id = it.unique_id().map_or_else(|| it.offset_id(), str::to_owned);
    let file = if index > 0 { format!("{id}_{index}") } else { id };
    write_new(Path::new(BODIES), &file, &it.body)?;
    let mut lines = vec![
        ("Topic:", it.topic.clone()),
        ("Tags:", format!("[{}]", or_null(it.tags()))),
        ("Keys:", format!("[{}]", or_null(it.keys()))),
        ("Queue ID:", it.queue_id.to_string()),
        ("Queue Offset:", it.queue_offset.to_string()),
        ("CommitLog Offset:", it.physical_offset.to_string()),
        ("Reconsume Times:", it.reconsume_times.to_string()),
        ("Born Timestamp:", java::time_ms(it.born_timestamp)),
        ("Store Timestamp:", java::time_ms(it.store_timestamp)),
        ("Born Host:", it.born_host.to_string()),
        ("Store Host:", it.store_host.to_string()),
        ("System Flag:", it.sys_flag.to_string()),
        ("Properties:", java::properties(it)),
        ("Message Body Path:", format!("{BODIES}/{file}")),
    ];
    if with_id {
        lines.insert(0, ("OffsetID:", it.offset_id()));
        if call.has("f") {
            lines.push(("Message Body:", String::from_utf8_lossy(&it.body).into_owned()));
        }
    }
    for (name, value) in lines {
        writeln!(call.out, "{name:<20} {}", one_line(&value))?;
    }
    let tracks = tracks(&call.cluster, it).await?;
    if tracks.is_empty() {
        write!(call.out, "\n\nWARN: No Consumer")?;
        return Ok(());
    }
    write!(call.out, "\n\n")?;
    let end = if with_id { "\n" } else { "" };
    for Track { group, state, reason } in tracks {
        write!(
            call.out,
            "MessageTrack [consumerGroup={group}, trackType={state}, exceptionDesc={}]{end}",
            or_null(reason)
        )?;
    }
    Ok(())
}

pub(super) async fn by_key(call: &mut Call<'_>) -> Result<(), Failure> {
    const HOUR_MS: i64 = 3_600_000;
    let topic = call.need("t");
    let key = call.need("k");
    let cluster = call.get("c");
    let last = call.get("l");
    let kind = call.get("p").unwrap_or_else(|| "K".to_owned());
    if kind != "K" && kind != "T" {
        write!(call.out, "index type error, just support K for keys or T for tags")?;
        return Ok(());
    }
    let wanted = MessageQuery {
        begin: call.number("b")?.unwrap_or(0),
        end: call.number("e")?.unwrap_or(i64::MAX),
        max: call.number("m")?.unwrap_or(64),
        cluster: cluster.as_deref(),
        kind: Some(&kind),
        last: last.as_deref(),
        ..MessageQuery::new(&topic, &key)
    };
    let found = call.cluster.find(&wanted).await?;
    writeln!(
        call.out,
        "{:<50} {:>4} {:>40} {:<200}",
        "#Message ID", "#QID", "#Offset", "#IndexKey"
    )?;
    for it in found {
        let id = it.unique_id().map_or_else(|| it.offset_id(), str::to_owned);
        // Passing this key as `-l` continues the search after this message.
        let hour = it.store_timestamp / HOUR_MS * HOUR_MS;
        let index = format!("{hour}@{topic}@{kind}@{key}@{id}@{}", it.physical_offset);
        writeln!(call.out, "{id:<50} {:>4} {:>40} {index:<200}", it.queue_id, it.queue_offset)?;
    }
    Ok(())
}

pub(super) async fn by_unique_key(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let id = call.need("i");
    let cluster = call.get("c");
    if let (Some(group), Some(client)) = (call.get("g"), call.get("d")) {
        match call.cluster.running_info(&group, &client, false).await {
            Ok(info) if is_push(&info) => {
                let result = consume_directly(&call.cluster, &group, &client, &topic, &id).await?;
                write!(call.out, "{result}")?;
            }
            asked => {
                if asked.is_err() {
                    writeln!(call.out, "get consumer runtime info for {client} client failed ")?;
                }
                writeln!(
                    call.out,
                    "get consumer info failed or this {client} client is not push consumer, not support direct push "
                )?;
            }
        }
        return Ok(());
    }
    let wanted = MessageQuery {
        unique: true,
        cluster: cluster.as_deref(),
        ..MessageQuery::new(&topic, &id)
    };
    let mut found = call.cluster.find(&wanted).await?;
    found.sort_by_key(|it| it.store_timestamp);
    let count = if call.has("a") { found.len() } else { 1 };
    for (index, message) in found.iter().take(count).enumerate() {
        show(call, message, false, index).await?;
    }
    Ok(())
}

pub(super) async fn by_offset(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let broker = call.need("b");
    let queue_id: i32 = call.number("i")?.unwrap_or_default();
    let offset: i64 = call.number("o")?.unwrap_or_default();
    let route = call.cluster.route(&call.get("r").unwrap_or_else(|| topic.clone())).await?;
    let broker_queues = queues(&topic, &route, perm::READ);
    let broker_queue = broker_queues
        .into_iter()
        .find(|it| it.queue.broker_name == broker && it.queue.queue_id == queue_id);
    let broker_queue =
        broker_queue.ok_or_else(|| plain(format!("The broker[{broker}] not exist")))?;
    let pulled =
        call.cluster.pull(&broker_queue, offset, Pull { messages: 1, ..Pull::default() }).await?;
    match pulled.messages.into_iter().next().filter(|_| pulled.status == Status::Found) {
        Some(mut message) => {
            with_positions(&mut message, pulled.min, pulled.max);
            show(call, &message, true, 0).await
        }
        None => Ok(()),
    }
}

/// Adds the queue's minimum and maximum offset to the message's properties, as Java clients do.
pub(super) fn with_positions(message: &mut Message, min: i64, max: i64) {
    message.set_property("MIN_OFFSET", min.to_string());
    message.set_property("MAX_OFFSET", max.to_string());
}

pub(super) async fn trace(call: &mut Call<'_>) -> Result<(), Failure> {
    let id = call.need("i");
    let topic = call.get("t").unwrap_or_else(|| TRACE_TOPIC.to_owned());
    let wanted = MessageQuery {
        begin: call.number("b")?.unwrap_or(0),
        end: call.number("e")?.unwrap_or(i64::MAX),
        max: call.number("c")?.unwrap_or(64),
        ..MessageQuery::new(&topic, &id)
    };
    let mut consumed = Vec::new();
    let head = |out: &mut dyn std::io::Write, group, time| {
        writeln!(
            out,
            "{:<10} {group:<20} {:<20} {time:<20} {:<10} {:<10}",
            "#Type", "#ClientHost", "#CostTimes", "#Status"
        )
    };
    for message in call.cluster.find(&wanted).await? {
        let host = message.born_host.ip().to_string();
        for seen in traces(&String::from_utf8_lossy(&message.body), &id) {
            if !seen.sent {
                consumed.push((seen, host.clone()));
                continue;
            }
            head(call.out, "#ProducerGroup", "#SendTime")?;
            writeln!(call.out, "{}\n", seen.line("Pub", &host))?;
        }
    }
    consumed.sort_by(|a, b| a.0.group.cmp(&b.0.group));
    for seen in consumed.chunk_by(|a, b| a.0.group == b.0.group) {
        head(call.out, "#ConsumerGroup", "#ConsumerTime")?;
        for (seen, host) in seen {
            writeln!(call.out, "{}", seen.line("Sub", host))?;
        }
        writeln!(call.out)?;
    }
    Ok(())
}

/// One send or consumption of a message.
#[derive(Debug, PartialEq, Eq)]
struct Trace {
    sent: bool,
    group: String,
    time: i64,
    took_ms: String,
    success: bool,
}

impl Trace {
    fn line(&self, kind: &str, host: &str) -> String {
        let time = java::time_s(self.time);
        let took = format!("{}ms", self.took_ms);
        let status = if self.success { "success" } else { "failed" };
        format!("{kind:<10} {:<20} {host:<20} {time:<20} {took:<10} {status:<10}", self.group)
    }
}

/// Parses the sends and consumptions of one message from a trace record.
fn traces(text: &str, id: &str) -> Vec<Trace> {
    let read = |line: &str| {
        let fields: Vec<&str> = line.split('\u{1}').collect();
        let at = |at: usize| fields.get(at).copied().unwrap_or_default();
        let (sent, group, time, took, success, of) = match at(0) {
            "Pub" => {
                let success = if fields.len() == 13 { at(12) } else { at(13) };
                (true, at(3), at(1), at(10), success, at(5))
            }
            "SubAfter" => (false, at(8), at(7), at(3), at(4), at(2)),
            _ => return None,
        };
        (of == id).then(|| Trace {
            sent,
            group: one_line(group),
            time: time.parse().unwrap_or_default(),
            took_ms: one_line(took),
            success: java::truth(success),
        })
    };
    text.split('\u{2}').filter_map(read).collect()
}

pub(super) async fn queue_entries(call: &mut Call<'_>) -> Result<(), Failure> {
    match entries(call).await {
        Err(failure @ Failure::Admin(Error::Refused { .. })) => call.complain(failure),
        done => done,
    }
}

async fn entries(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let index = call.number::<i64>("i")?.unwrap_or_default();
    let address = match call.get("b") {
        Some(address) => address,
        None => {
            let route = call.cluster.route(&topic).await?;
            let address = route.broker_datas.iter().find_map(address_of);
            address.ok_or_else(|| plain("No topic route data!"))?.to_owned()
        }
    };
    let asked = QueryConsumeQueue {
        topic: Some(topic),
        queue_id: call.number("q")?.unwrap_or_default(),
        index,
        count: call.number("c")?.unwrap_or(10),
        consumer_group: call.get("g"),
    };
    let found: QueryConsumeQueueResponseBody = body(&call.cluster.ask(&address, &asked).await?.1)?;
    let rule = "=".repeat(38);
    if let Some(subscription) = &found.subscription_data {
        let text = json::write(subscription, Dialect::File);
        writeln!(call.out, "Subscription data: \n{}\n{rule}", String::from_utf8_lossy(&text))?;
    }
    if let Some(filter) = &found.filter_data {
        writeln!(call.out, "Filter data: \n{filter}\n{rule}")?;
    }
    writeln!(
        call.out,
        "Queue data: \nmax: {}, min: {}\n{rule}",
        found.max_queue_index, found.min_queue_index
    )?;
    for (index, it) in (index..).zip(found.queue_data.iter().flatten()) {
        writeln!(
            call.out,
            "idx: {index}\nConsumeQueueData{{physicOffset={}, physicSize={}, tagsCode={}, extendDataJson='{}', bitMap='{}', eval={}, msg='{}'}}\n{rule}",
            it.physic_offset,
            it.physic_size,
            it.tags_code,
            or_null(it.extend_data_json.as_ref()),
            or_null(it.bit_map.as_ref()),
            it.eval,
            or_null(it.msg.as_ref()),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_record_tells_who_sent_and_who_consumed() {
        let sent =
            ["Pub", "1000", "R", "P", "T", "ID", "", "", "h", "5", "3", "0", "OFF", "true", "c"]
                .join("\u{1}");
        let before = ["SubBefore", "1000", "R", "G", "q", "ID", "0", "k"].join("\u{1}");
        let after = ["SubAfter", "q", "ID", "7", "false", "k", "0", "2000", "G"].join("\u{1}");
        let text = [sent, before, after].join("\u{2}");
        let seen = traces(&text, "ID");
        assert_eq!(seen.len(), 2);
        assert_eq!((seen[0].sent, seen[0].group.as_str(), seen[0].success), (true, "P", true));
        assert_eq!((seen[1].sent, seen[1].group.as_str(), seen[1].success), (false, "G", false));
        assert!(traces(&text, "OTHER").is_empty());
    }
}
