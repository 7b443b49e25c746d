//! `mqadmin` commands that print the messages of topics, queues and files.

use std::collections::BTreeMap;

use admin::cluster::{BrokerQueue, Cluster, queues};
use admin::message::{Message, decode_all};
use admin::pull::{MESSAGES, Pull, PullResult, Status};
use protocol::body::MessageQueue;
use protocol::header::offset::GetMinOffset;
use protocol::perm;

use super::call::{Call, plain};
use super::java;
use super::messages::with_positions;
use crate::failure::Failure;
use crate::printable::one_line;

/// The offsets to read: the whole queue, or the part between two times.
struct Reach {
    min: i64,
    max: i64,
    snapshot_end: Option<i64>,
}

async fn reach(
    cluster: &Cluster,
    broker_queue: &BrokerQueue,
    begin: Option<i64>,
    end: Option<i64>,
) -> Result<Reach, Failure> {
    let topic = broker_queue.queue.topic.clone();
    let queue_id = broker_queue.queue.queue_id;
    let min = match begin {
        Some(time) => cluster.offset_at(&broker_queue.address, &broker_queue.queue, time).await?,
        None => {
            cluster.ask(&broker_queue.address, &GetMinOffset { topic, queue_id }).await?.0.offset
        }
    };
    let snapshot_end = cluster.begin_snapshot(broker_queue).await?;
    let max = match end {
        Some(time) => cluster.offset_at(&broker_queue.address, &broker_queue.queue, time).await?,
        None => snapshot_end,
    };
    Ok(Reach { min, max, snapshot_end: Some(snapshot_end) })
}

fn time(call: &Call<'_>, name: &str) -> Result<Option<i64>, Failure> {
    let read = |text: String| {
        java::parse_time(&text).ok_or_else(|| Failure::Wrong(format!("`{text}` is not a valid time; use milliseconds since 1970, or yyyy-MM-dd#HH:mm:ss:SSS")))
    };
    call.get(name).map(read).transpose()
}

fn status(status: Status) -> &'static str {
    match status {
        Status::Found => "FOUND",
        Status::NoneMatched => "NO_MATCHED_MSG",
        Status::NoneNew => "NO_NEW_MSG",
        Status::NoSuchOffset => "OFFSET_ILLEGAL",
    }
}

/// The pulled messages, with the properties that Java clients add.
fn seen(pulled: PullResult) -> impl Iterator<Item = Message> {
    let min = pulled.min;
    let max = pulled.max;
    pulled.messages.into_iter().map(move |mut message| {
        with_positions(&mut message, min, max);
        message
    })
}

fn print_message(
    call: &mut Call<'_>,
    it: &Message,
    broker: &str,
    body: bool,
) -> Result<(), Failure> {
    let id = it.unique_id().map_or_else(|| it.offset_id(), str::to_owned);
    let body = if body { String::from_utf8_lossy(&it.body) } else { "NOT PRINT BODY".into() };
    let line = format!("MSGID: {id} {} BODY: {body}", java::message(it, Some(broker)));
    writeln!(call.out, "{}", one_line(&line))?;
    Ok(())
}

pub(super) async fn print(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let tags = call.get("s").unwrap_or_else(|| "*".to_owned());
    let body = call.truth("d").unwrap_or(true);
    // A light topic uses the route of its parent topic.
    let route = call.cluster.route(&call.get("l").unwrap_or_else(|| topic.clone())).await?;
    let begin = time(call, "b")?;
    let end = time(call, "e")?;
    for broker_queue in java::queue_set(queues(&topic, &route, perm::READ)) {
        let Reach { min, max, snapshot_end } =
            reach(&call.cluster, &broker_queue, begin, end).await?;
        let name = java::queue(&broker_queue.queue);
        writeln!(call.out, "minOffset={min}, maxOffset={max}, {name}")?;
        let mut offset = min;
        while offset < max {
            let pulled = match call
                .cluster
                .pull(&broker_queue, offset, Pull { tags: &tags, snapshot_end, ..Pull::default() })
                .await
            {
                Ok(pulled) => pulled,
                Err(failure) => {
                    call.complain(failure)?;
                    break;
                }
            };
            let stuck = pulled.next <= offset;
            offset = pulled.next;
            let said = status(pulled.status);
            match pulled.status {
                Status::Found => {
                    for message in seen(pulled) {
                        print_message(call, &message, &broker_queue.queue.broker_name, body)?;
                    }
                }
                Status::NoneMatched => {
                    writeln!(call.out, "{name} no matched msg. status={said}, offset={offset}")?
                }
                Status::NoneNew | Status::NoSuchOffset => {
                    writeln!(
                        call.out,
                        "{name} print msg finished. status={said}, offset={offset}"
                    )?;
                    break;
                }
            }
            if stuck {
                break;
            }
        }
        writeln!(call.out, "{}", "-".repeat(56))?;
    }
    Ok(())
}

/// One queue of a topic by the name of its broker.
async fn broker_queue(
    cluster: &Cluster,
    topic: &str,
    broker: &str,
    queue_id: i32,
) -> Result<BrokerQueue, Failure> {
    let route = cluster.route(topic).await?;
    let address = route.broker_datas.iter().find(|it| it.broker_name == broker);
    let address = address.and_then(admin::cluster::address_of);
    let address = address.ok_or_else(|| plain(format!("The broker[{broker}] not exist")))?;
    Ok(BrokerQueue {
        queue: MessageQueue::new(topic, broker, queue_id),
        address: address.to_owned(),
    })
}

pub(super) async fn print_queue(call: &mut Call<'_>) -> Result<(), Failure> {
    let broker_queue = broker_queue(
        &call.cluster,
        &call.need("t"),
        &call.need("a"),
        call.number("i")?.unwrap_or_default(),
    )
    .await?;
    let begin = time(call, "b")?;
    let end = time(call, "e")?;
    let Reach { min: mut offset, max, snapshot_end } =
        reach(&call.cluster, &broker_queue, begin, end).await?;
    let tags = call.get("s").unwrap_or_else(|| "*".to_owned());
    let [print, body, count] = ["p", "d", "f"].map(|name| call.truth(name).unwrap_or(false));
    let mut counts = BTreeMap::<String, u64>::new();
    while offset < max {
        let pulled = call
            .cluster
            .pull(&broker_queue, offset, Pull { tags: &tags, snapshot_end, ..Pull::default() })
            .await?;
        if !matches!(pulled.status, Status::Found | Status::NoneMatched) || pulled.next <= offset {
            break;
        }
        offset = pulled.next;
        for message in seen(pulled) {
            if let Some(tag) = message.tags() {
                *counts.entry(tag.to_owned()).or_default() += 1;
            }
            if print {
                print_message(call, &message, &broker_queue.queue.broker_name, body)?;
            }
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    for (tag, times) in counts.iter().filter(|_| count) {
        writeln!(call.out, "Tag: {tag:<30} Count: {times}")?;
    }
    Ok(())
}

pub(super) async fn consume(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let group = call.get("g").unwrap_or_else(|| admin::pull::GROUP.to_owned());
    let mut left: i64 = call.number("c")?.unwrap_or(128);
    if let Some(said) = misuse(call, left)? {
        write!(call.out, "{said}")?;
        return Ok(());
    }
    let begin = time(call, "s")?.filter(|it| *it > 0);
    let end = time(call, "e")?.filter(|it| *it > 0);
    if let (Some(broker), Some(queue_id)) = (call.get("b"), call.number("i")?) {
        let broker_queue = broker_queue(&call.cluster, &topic, &broker, queue_id).await?;
        let from: i64 = call.number("o")?.unwrap_or(0);
        let Reach { min, mut max, .. } = reach(&call.cluster, &broker_queue, begin, end).await?;
        if from > max {
            writeln!(
                call.out,
                "{} no matched msg, offset={from}",
                java::queue(&broker_queue.queue)
            )?;
            return Ok(());
        }
        let min = min.max(from);
        if max - min > left {
            writeln!(call.out, "The oldler {left} message will be provided")?;
            max = min + left - 1;
        }
        return consume_queue(call, &broker_queue, &group, min, max).await;
    }
    let route = call.cluster.route(&topic).await?;
    for broker_queue in java::queue_set(queues(&topic, &route, perm::READ)) {
        if left == 0 {
            return Ok(());
        }
        let Reach { min, mut max, .. } = reach(&call.cluster, &broker_queue, begin, end).await?;
        if max - min > left {
            writeln!(
                call.out,
                "The older {left} message of the {} queue will be provided",
                broker_queue.queue.queue_id
            )?;
            max = min + left - 1;
            left = 0;
        } else {
            left = left - (max - min) - 1;
        }
        consume_queue(call, &broker_queue, &group, min, max).await?;
    }
    Ok(())
}

/// The error message for an invalid combination of options.
fn misuse(call: &Call<'_>, count: i64) -> Result<Option<&'static str>, Failure> {
    let now = remoting::clock::now_ms();
    let begin = time(call, "s")?.unwrap_or(0);
    let end = time(call, "e")?.unwrap_or(0);
    let wrong = [
        (count <= 0, "Please input a positive messageNumber!"),
        (call.has("i") && !call.has("b"), "Please set the brokerName before queueId!"),
        (call.has("o") && !call.has("i"), "Please set queueId before offset!"),
        (begin > now, "Please set the beginTimestamp before now!"),
        (end > now, "Please set the endTimestamp before now!"),
        (
            call.has("e") && begin > end,
            "Please make sure that the beginTimestamp is less than or equal to the endTimestamp",
        ),
    ];
    Ok(wrong.into_iter().find(|(wrong, _)| *wrong).map(|(_, said)| said))
}

async fn consume_queue(
    call: &mut Call<'_>,
    broker_queue: &BrokerQueue,
    group: &str,
    min: i64,
    max: i64,
) -> Result<(), Failure> {
    let name = java::queue(&broker_queue.queue);
    let mut offset = min;
    while offset <= max {
        let messages = i32::try_from(max - offset + 1).unwrap_or(MESSAGES);
        let pulled = match call
            .cluster
            .pull(broker_queue, offset, Pull { group, messages, ..Pull::default() })
            .await
        {
            Ok(pulled) => pulled,
            Err(failure) => return call.complain(failure),
        };
        offset = pulled.next;
        let said = status(pulled.status);
        match pulled.status {
            Status::Found => {
                writeln!(call.out, "Consume ok")?;
                for message in seen(pulled) {
                    print_message(call, &message, &broker_queue.queue.broker_name, true)?;
                }
            }
            Status::NoneMatched => {
                writeln!(call.out, "{name} no matched msg. status={said}, offset={offset}")?
            }
            Status::NoneNew | Status::NoSuchOffset => {
                writeln!(call.out, "{name} print msg finished. status={said}, offset={offset}")?;
                break;
            }
        }
    }
    Ok(())
}

pub(super) async fn dump(call: &mut Call<'_>) -> Result<(), Failure> {
    let Some(file) = call.get("f") else {
        writeln!(call.out, "miss dump log file name")?;
        return Ok(());
    };
    let bytes =
        std::fs::read(&file).map_err(|error| Failure::Wrong(format!("file {file}: {error}")))?;
    let mut rest = &bytes[..];
    // The rest of the file after the last message is padding.
    while let Ok(length) = protocol::record::peek(rest) {
        for message in decode_all(&rest[..length]).map_err(|error| plain(format!("{error:#}")))? {
            writeln!(call.out, "{}", java::message(&message, None))?;
        }
        rest = &rest[length..];
    }
    Ok(())
}
