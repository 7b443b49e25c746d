//! `mqadmin` commands that send messages and measure the send latency.

use std::time::Duration;

use admin::cluster::{BrokerQueue, Cluster, queues};
use admin::message::Message;
use admin::send::{self, Sent};
use protocol::perm;
use protocol::properties::{self, name};
use remoting::clock;

use super::call::Call;
use super::java;
use crate::failure::Failure;

/// Sends messages one at a time, round-robin over the queues of a topic.
struct Sender<'c> {
    cluster: &'c Cluster,
    broker_queues: Vec<BrokerQueue>,
    next: usize,
    ids: protocol::id::UniqueIds,
}

impl<'c> Sender<'c> {
    async fn new(cluster: &'c Cluster, topic: &str) -> Result<Self, Failure> {
        let route = cluster.route_for_sending(topic).await?;
        let broker_queues = queues(topic, &route.0, perm::WRITE);
        if broker_queues.is_empty() {
            return Err(super::call::plain(format!("No route info of this topic: {topic}")));
        }
        Ok(Self { cluster, broker_queues, next: 0, ids: send::ids(clock::now_ms()) })
    }

    async fn send(
        &mut self,
        own: &[(&str, &str)],
        body: &[u8],
    ) -> Result<(BrokerQueue, String, Sent), Failure> {
        let broker_queue = self.broker_queues[self.next % self.broker_queues.len()].clone();
        self.next += 1;
        let now = clock::now_ms();
        let id = self.ids.next(now).encode();
        let mut stored =
            properties::encode(own.iter().copied().filter(|(_, value)| !value.is_empty()));
        properties::append(&mut stored, name::UNIQ_KEY, id.as_bytes());
        properties::append(&mut stored, name::WAIT_STORE_MSG_OK, b"true");
        let stored = String::from_utf8_lossy(&stored);
        let sent = self.cluster.send(&broker_queue, &stored, body.to_vec(), false, now).await?;
        Ok((broker_queue, id, sent))
    }
}

fn text(broker_queue: &BrokerQueue, id: &str, sent: &Sent) -> String {
    format!(
        "SendResult [sendStatus={}, msgId={id}, offsetMsgId={}, messageQueue={}, queueOffset={}, recallHandle={}]",
        sent.status,
        sent.reply.msg_id,
        java::queue(&broker_queue.queue),
        sent.reply.queue_offset,
        java::or_null(sent.reply.recall_handle.as_ref()),
    )
}

pub(super) async fn one(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let body = call.need("p");
    if call.has("i") && !call.has("b") {
        write!(call.out, "Broker name must be set if the queue is chosen!")?;
        return Ok(());
    }
    let mut sender = Sender::new(&call.cluster, &topic).await?;
    if let (Some(broker), Some(queue_id)) = (call.get("b"), call.number::<i32>("i")?) {
        sender
            .broker_queues
            .retain(|it| it.queue.broker_name == broker && it.queue.queue_id == queue_id);
        if sender.broker_queues.is_empty() {
            return Err(super::call::plain(format!("The broker[{broker}] not exist")));
        }
    }
    let key = call.get("k").unwrap_or_default();
    let tag = call.get("c").unwrap_or_default();
    let (broker_queue, id, sent) =
        sender.send(&[(name::KEYS, &key), (name::TAGS, &tag)], body.as_bytes()).await?;
    writeln!(call.out, "{:<32}  {:<4}  {:<20}    #MsgId", "#Broker Name", "#QID", "#Send Result")?;
    writeln!(
        call.out,
        "{:<32}  {:<4}  {:<20}    {id}",
        broker_queue.queue.broker_name, sent.reply.queue_id, sent.status
    )?;
    Ok(())
}

/// Sends a copy of a message with a new id.
pub(super) async fn again(cluster: &Cluster, message: &Message) -> Result<String, Failure> {
    let own = message.properties.iter().filter(|(key, _)| {
        !properties::is_reserved(key) || matches!(key.as_str(), name::KEYS | name::TAGS)
    });
    let own: Vec<_> = own.map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let (broker_queue, id, sent) =
        Sender::new(cluster, &message.topic).await?.send(&own, &message.body).await?;
    Ok(text(&broker_queue, &id, &sent))
}

pub(super) async fn status(call: &mut Call<'_>) -> Result<(), Failure> {
    // Every broker has a topic of its own name.
    let broker = call.need("b");
    let size = call.number::<usize>("s")?.unwrap_or(128).min(4 << 20);
    let count: u32 = call.number("c")?.unwrap_or(50);
    let body = "hello jodie".repeat(size.div_ceil(11));
    let mut sender = Sender::new(&call.cluster, &broker).await?;
    sender.send(&[], b"hello jodiehello jodie").await?;
    for _ in 0..count {
        let started = clock::instant();
        let (broker_queue, id, sent) = sender.send(&[], body.as_bytes()).await?;
        writeln!(
            call.out,
            "rt={}ms, SendResult={}",
            started.elapsed().as_millis(),
            text(&broker_queue, &id, &sent)
        )?;
    }
    Ok(())
}

/// The mean latency without the first send, which may include the time to connect.
fn mean(times: &[Duration]) -> f64 {
    let counted = times.get(1..).unwrap_or_default();
    let all: u128 = counted.iter().map(Duration::as_millis).sum();
    #[expect(clippy::cast_precision_loss, reason = "some hundred milliseconds")]
    let mean = all as f64 / counted.len() as f64;
    mean
}

pub(super) async fn check(call: &mut Call<'_>) -> Result<(), Failure> {
    let amount: u32 = call.number("a")?.unwrap_or(100);
    let body = vec![b'a'; call.number::<usize>("s")?.unwrap_or(128).min(4 << 20)];
    let mut sender = Sender::new(&call.cluster, &call.need("t")).await?;
    writeln!(call.out, "{:<32}  {:<4}  {:<20}    #RT", "#Broker Name", "#QID", "#Send Result")?;
    let mut times = Vec::new();
    for _ in 0..amount {
        let queue = sender.broker_queues[sender.next % sender.broker_queues.len()].queue.clone();
        let started = clock::instant();
        let sent = sender.send(&[], &body).await.is_ok();
        times.push(started.elapsed());
        let took = started.elapsed().as_millis();
        writeln!(
            call.out,
            "{:<32}  {:<4}  {sent:<20}    {took}",
            queue.broker_name, queue.queue_id
        )?;
    }
    writeln!(call.out, "Avg RT: {:.2}", mean(&times))?;
    Ok(())
}

pub(super) async fn cluster(call: &mut Call<'_>) -> Result<(), Failure> {
    let amount: u32 = call.number("a")?.unwrap_or(100);
    let body = vec![b'a'; call.number::<usize>("s")?.unwrap_or(128).min(4 << 20)];
    let pause = Duration::from_secs(call.number("i")?.unwrap_or(10));
    let log = call.truth("p").unwrap_or(false);
    let room = call.get("m").unwrap_or_else(|| "noname".to_owned());
    let info = call.cluster.info().await?;
    let wanted = call.get("c");
    if !log {
        writeln!(
            call.out,
            "{:<24}  {:<24}  {:<4}  {:<8}  {:<8}",
            "#Cluster Name", "#Broker Name", "#RT", "#successCount", "#failCount"
        )?;
    }
    loop {
        for (cluster, brokers) in info
            .cluster_addr_table
            .iter()
            .filter(|(name, _)| wanted.as_ref().is_none_or(|it| it == *name))
        {
            for broker in brokers {
                let mut times = Vec::new();
                let mut failed = 0;
                let mut sender = Sender::new(&call.cluster, broker).await?;
                for _ in 0..amount {
                    let started = clock::instant();
                    failed += u32::from(sender.send(&[], &body).await.is_err());
                    times.push(started.elapsed());
                }
                let mean = mean(&times);
                if log {
                    let now = java::time_s(clock::now_ms());
                    writeln!(call.out, "{now}|{room}|{cluster}|{broker}|{mean:.0}")?;
                } else {
                    let took = format!("{mean:.2}");
                    writeln!(
                        call.out,
                        "{cluster:<24}  {broker:<24}  {took:<8}  {:<16}  {failed:<16}",
                        amount - failed
                    )?;
                }
            }
        }
        call.out.flush()?;
        tokio::time::sleep(pause).await;
    }
}
