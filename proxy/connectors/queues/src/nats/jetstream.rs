//! Reads a JetStream stream by sequence number, through a temporary consumer that needs no acknowledgements.

use std::convert::Infallible;
use std::time::Duration;

use connector::{CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Outlet, Reading, SinkError};
use events::event::Event;
use remoting::clock;
use serde_json::{Value, json};

use super::client::{self, Client, Incoming, Received};
use super::position::{Position, StreamInfo};
use crate::message::Message;
use crate::server::{gap, skip_gap};
use crate::subscription::PING_INTERVAL;
use crate::wire::{Wire, malformed};

/// The server deletes a consumer that gets no request for this long, unless the stream has a lower limit.
const CONSUMER_IDLE_MAX: Duration = Duration::from_secs(45);
/// The longest wait for a new message, after which the stream is examined again.
const WAIT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Reader<'s> {
    pub(super) client: Client,
    pub(super) stream: &'s str,
    pub(super) subject: Option<&'s str>,
    pub(super) uri: String,
    /// The time at which the flow was created or reset.
    pub(super) started_ms: i64,
    /// The last sequence number that the stream may have had at `started_ms`, or 0 if that is unknown.
    pub(super) old_end: u64,
}

struct Consumer {
    name: String,
    /// The number of messages that it has delivered.
    delivered: u64,
}

struct Stored {
    sequence: u64,
    stored_ms: i64,
    pending: u64,
    message: Message,
}

impl Reader<'_> {
    pub(super) async fn info(&mut self) -> Result<StreamInfo, SinkError> {
        let info = self.client.request(&format!("STREAM.INFO.{}", self.stream), &json!({})).await?;
        if info["config"]["retention"] != "limits" {
            return Err(SinkError::retryable(format!(
                "the stream `{}` must have the retention policy `limits`, because the flow acknowledges nothing",
                self.stream
            )));
        }
        StreamInfo::parse(&info, clock::now_ms()).ok_or_else(malformed)
    }

    /// With `is_latest`, a flow without a position begins at the time of its start instead of the first message.
    pub(super) async fn follow(
        mut self,
        reading: Reading,
        is_latest: bool,
        mut outlet: Outlet,
    ) -> Result<Infallible, SinkError> {
        let mut info = self.info().await?;
        if reading.position.is_none() || info.last_ms < self.started_ms {
            self.old_end = info.last;
        }
        let (mut position, mut consumer, mut pulled) = if is_latest && reading.position.is_none() {
            let started_ms = self.started_ms;
            self.start_at(started_ms, &info).await?
        } else {
            let position = self.start(&reading, &info)?;
            let consumer = self.consumer_after(position.sequence, &info).await?;
            (position, consumer, Vec::new())
        };
        let mut count = 16;
        let mut waits = false;
        loop {
            let before = info;
            let asked = if waits { 1 } else { count };
            let messages = if pulled.is_empty() {
                self.pull(&mut consumer, asked, waits).await?
            } else {
                std::mem::take(&mut pulled)
            };
            // The server skips removed messages silently, so the stream is examined after each request.
            info = self.info().await?;
            if info.created != before.created {
                return Err(SinkError::retryable(format!(
                    "the stream `{}` was recreated",
                    self.stream
                )));
            }
            let mut chunk = Chunk::default();
            let mut bytes = 1;
            let received = messages.len();
            for Stored { sequence, stored_ms, pending, message } in messages {
                self.check_jump(&reading, &info, &position, sequence, stored_ms)?;
                position.advance(sequence, stored_ms);
                (chunk.stored_ms, chunk.backlog) = (Some(stored_ms), Some(pending));
                bytes += message.bytes();
                message.add_to(&mut chunk);
            }
            if received == 0
                && waits
                && before.last > position.sequence
                && self.is_drained(&consumer).await?
            {
                let next = before.last.saturating_add(1);
                self.check_jump(&reading, &info, &position, next, before.last_ms)?;
                position.advance(before.last, before.last_ms);
            }
            waits = chunk.backlog.unwrap_or(0) == 0;
            count = (CHUNK_BYTES_MAX * received / bytes).clamp(1, CHUNK_EVENTS_MAX.min(4 * count));
            let paused = clock::instant();
            while tokio::time::timeout(PING_INTERVAL, outlet.ready()).await.is_err() {
                self.client.round_trip().await?;
            }
            outlet.send(Chunk { position: position.text(), is_at_end: waits, ..chunk }).await;
            if paused.elapsed() > idle_max(&info) / 2 {
                consumer = self.consumer_after(position.sequence, &info).await?;
            }
        }
    }

    pub(super) async fn sample(mut self, count: usize) -> Result<Vec<Event>, SinkError> {
        let info = self.info().await?;
        // The newest messages may all have other subjects, so a filtered sample begins at the first message.
        let after = if self.subject.is_some() { 0 } else { info.last.saturating_sub(count as u64) };
        let mut consumer = self.consumer_after(after, &info).await?;
        let messages = self.pull(&mut consumer, count.clamp(1, CHUNK_EVENTS_MAX), false).await?;
        Ok(messages.into_iter().take(count).map(|stored| stored.message.event).collect())
    }

    /// Fails if unread messages before the sequence number `next` are lost. None of them was stored after `stored_ms`.
    fn check_jump(
        &self,
        reading: &Reading,
        info: &StreamInfo,
        position: &Position,
        next: u64,
        stored_ms: i64,
    ) -> Result<(), SinkError> {
        // A filter omits numbers too, and messages that are older than the flow may have been deleted before it began.
        let is_old = stored_ms < self.started_ms
            || position.lacks_only_old(next, self.started_ms, self.old_end);
        let sees_deletions = self.subject.is_none() && !is_old;
        let deletion = position.deletion(next, info).filter(|_| sees_deletions);
        let missing = deletion.or_else(|| position.gap(next, info));
        missing.map_or(Ok(()), |what| skip_gap(reading, self.stream, &what))
    }

    fn start(&self, reading: &Reading, info: &StreamInfo) -> Result<Position, SinkError> {
        let position = match &reading.position {
            Some(text) => {
                Position::parse(text).ok_or_else(|| gap("the stored position is invalid"))?
            }
            None => Position::before_first(info),
        };
        match position.replacement(info).or_else(|| position.gap(u64::MAX, info)) {
            Some(what) => {
                skip_gap(reading, self.stream, &what).map(|()| Position::before_first(info))
            }
            None => Ok(position),
        }
    }

    /// Finds the position of a time by pulling one message. Reading continues with that message and the same
    /// consumer, because a stream may allow only one.
    async fn start_at(
        &mut self,
        at_ms: i64,
        info: &StreamInfo,
    ) -> Result<(Position, Consumer, Vec<Stored>), SinkError> {
        let config =
            json!({"deliver_policy": "by_start_time", "opt_start_time": clock::rfc3339(at_ms)});
        let mut consumer = self.consumer(config, info).await?;
        let pulled = self.pull(&mut consumer, 1, false).await?;
        let position = match pulled.first() {
            Some(next) => {
                Position { sequence: next.sequence.saturating_sub(1), stored_ms: next.stored_ms }
            }
            None => Position { sequence: info.last, stored_ms: info.last_ms },
        };
        Ok((position, consumer, pulled))
    }

    async fn consumer_after(
        &mut self,
        sequence: u64,
        info: &StreamInfo,
    ) -> Result<Consumer, SinkError> {
        let first = sequence.saturating_add(1);
        let config = json!({"deliver_policy": "by_start_sequence", "opt_start_seq": first});
        self.consumer(config, info).await
    }

    async fn consumer(
        &mut self,
        mut config: Value,
        info: &StreamInfo,
    ) -> Result<Consumer, SinkError> {
        config["ack_policy"] = "none".into();
        config["mem_storage"] = true.into();
        config["inactive_threshold"] = (idle_max(info).as_nanos() as u64).into();
        if let Some(subject) = self.subject {
            config["filter_subject"] = subject.into();
        }
        let request = json!({"stream_name": self.stream, "config": config});
        let created =
            self.client.request(&format!("CONSUMER.CREATE.{}", self.stream), &request).await?;
        Ok(Consumer {
            name: created["name"].as_str().ok_or_else(malformed)?.to_owned(),
            delivered: 0,
        })
    }

    /// Whether the consumer has no message left, and every message that it delivered has arrived.
    async fn is_drained(&mut self, consumer: &Consumer) -> Result<bool, SinkError> {
        let operation = format!("CONSUMER.INFO.{}.{}", self.stream, consumer.name);
        let info = self.client.request(&operation, &json!({})).await?;
        if info["delivered"]["consumer_seq"] != consumer.delivered {
            return Err(undelivered());
        }
        Ok(info["num_pending"] == 0)
    }

    async fn pull(
        &mut self,
        consumer: &mut Consumer,
        count: usize,
        waits: bool,
    ) -> Result<Vec<Stored>, SinkError> {
        // A request must have room for the largest message, or the server would never deliver that message.
        let mut request =
            json!({"batch": count, "max_bytes": 2 * self.client.payload_max.max(CHUNK_BYTES_MAX)});
        request["no_wait"] = (!waits).into();
        request["expires"] = (if waits { WAIT.as_nanos() as u64 } else { 0 }).into();
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{}", self.stream, consumer.name);
        self.client.publish(&subject, Some(1), "", request.to_string().as_bytes());
        let mut messages = Vec::new();
        while messages.len() < count {
            let received = self.client.message().await?;
            if !received.reply.is_empty() {
                messages.push(stored(received, consumer, &self.uri)?);
                continue;
            }
            let line = received.status_line();
            if matches!(received.status(), Some(404 | 408)) || line.contains("Exceeds MaxBytes") {
                break;
            }
            if !line.contains("Batch Completed") {
                return Err(SinkError::retryable(format!("JetStream ended the consumer: {line}")));
            }
        }
        Ok(messages)
    }
}

fn idle_max(info: &StreamInfo) -> Duration {
    info.idle_max.map_or(CONSUMER_IDLE_MAX, |limit| limit.min(CONSUMER_IDLE_MAX))
}

/// The reply subject has the stream's and the consumer's sequence number, the time and the backlog.
fn stored(received: Received, consumer: &mut Consumer, uri: &str) -> Result<Stored, SinkError> {
    let tokens: Vec<&str> = received.reply.split('.').collect();
    let numbers = if tokens.len() == 9 { tokens.get(5..9) } else { tokens.get(7..11) };
    let numbers: Vec<u64> =
        numbers.into_iter().flatten().filter_map(|it| it.parse().ok()).collect();
    let [sequence, delivered, stored_ns, pending] = numbers[..] else {
        return Err(malformed());
    };
    consumer.delivered += 1;
    if delivered != consumer.delivered {
        return Err(undelivered());
    }
    let stored_ms = (stored_ns / 1_000_000) as i64;
    let mut message = received.into_message(format!("{sequence}-{stored_ns}"), uri);
    message.event.time = Some(clock::rfc3339(stored_ms));
    Ok(Stored { sequence, stored_ms, pending, message })
}

fn undelivered() -> SinkError {
    SinkError::retryable("a message of the consumer did not arrive; the flow reads it again")
}

/// The entry point of the fuzz target: reads a greeting, followed by descriptions of streams, statuses and stored
/// messages. Returns whether they were decoded.
pub fn fuzz(input: &[u8]) -> bool {
    let line = input.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let mut wire = Wire::recorded(input);
    let mut consumer = Consumer { name: String::new(), delivered: 0 };
    let mut is_decoded = client::greeting(line).is_some();
    while let Ok(Some(Incoming::Message(received))) = client::take(&mut wire) {
        is_decoded &= if !received.reply.is_empty() {
            stored(received, &mut consumer, "").is_ok()
        } else if received.status().is_some() {
            !received.status_line().is_empty()
        } else {
            let answer = serde_json::from_slice::<Value>(&received.body).unwrap_or_default();
            StreamInfo::parse(&answer, 0).is_some_and(|info| {
                let position = Position::before_first(&info);
                position.replacement(&info).or_else(|| position.gap(u64::MAX, &info)).is_none()
            })
        };
    }
    is_decoded && wire.input.is_empty()
}
