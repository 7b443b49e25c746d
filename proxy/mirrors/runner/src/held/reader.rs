//! Follows one feed, and passes its records on. A slow link is filled with several pulls at once.

use std::sync::Arc;
use std::time::Duration;

use backend::Failed;
use bytes::Bytes;
use futures_util::future::try_join_all;
use mirror::held::{Position, TimerRecord};
use mirror::names;
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::name::SCHEDULE_TOPIC;
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::pool::successful;
use tokio::sync::mpsc::Sender;
use worker::{offsets, topics};

use super::feeds::{self, Feed};
use super::selection;
use crate::context::Context;
use crate::schemas;
use crate::site::{self, Site, TIMEOUT};

/// The length of a long poll. The notes of arrivals are kept for about twice this time.
const POLL: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(30);
/// The flag that turns a pull into a long poll.
const SUSPEND: i32 = 2;
const PULL_MESSAGES: i32 = 1024;
const PULL_BYTES: usize = 512 << 10;
/// The pulls of one round, and the bytes that they are expected to return.
const ROUND_PULLS_MAX: usize = 32;
const ROUND_BYTES: usize = 2 << 20;

/// A report of a reader.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) feed: Arc<Feed>,
    pub(super) read: Result<Batch, Failed>,
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    /// Concatenated records, and the first offset among them that no earlier page contained.
    pub(super) pages: Vec<(Bytes, i64)>,
    /// The delay of the queue, if it belongs to a level.
    pub(super) level_ms: Option<i64>,
    pub(super) position: Position,
    /// Set if all records that were stored before this time have now been reported.
    pub(super) complete_ms: Option<i64>,
}

#[derive(Debug)]
pub(super) struct Reader {
    pub(super) context: Arc<Context>,
    pub(super) feed: Arc<Feed>,
    pub(super) position: Position,
    /// Messages that were due before this time are not needed.
    pub(super) horizon_ms: i64,
    pub(super) events: Sender<Event>,
}

struct Page {
    records: Bytes,
    next: i64,
    end: i64,
}

impl Reader {
    /// Reads until the receiver of the events is dropped.
    pub(super) async fn run(mut self) {
        while let Err(failed) = self.follow().await {
            let is_refusal = !self.feed.has_arrivals && site::is_refusal(&failed);
            if self.events.send(Event { feed: self.feed.clone(), read: Err(failed) }).await.is_err()
            {
                return;
            }
            tokio::time::sleep(if is_refusal { PAUSE_AFTER_REFUSAL } else { PAUSE }).await;
        }
    }

    async fn follow(&mut self) -> Result<(), Failed> {
        // The end that the broker has reported, and the time of that request.
        let mut goal: Option<(i64, i64)> = None;
        let mut end = 0;
        let mut step = 1;
        let mut pulls = 1;
        let mut waits = false;
        let mut level_ms = None;
        self.rewind().await?;
        loop {
            let asked_ms = clock::now_ms();
            let first = self.position.next;
            let starts = (0..pulls as i64)
                .map(|at| first + at * step)
                .filter(|it| *it == first || *it < end);
            let starts: Vec<i64> = starts.collect();
            let pages = try_join_all(starts.iter().map(|start| self.pull(*start, waits))).await?;
            end = pages[0].end;
            if end < first {
                self.position.next = end;
                self.rewind().await?;
                goal = None;
                continue;
            }
            if level_ms.is_none() && self.feed.queue.topic == SCHEDULE_TOPIC && end > first {
                level_ms = Some(self.enter_level().await?);
                if self.position.next != first {
                    continue;
                }
            }
            if !self.feed.has_arrivals {
                self.admit(&pages, level_ms).await?;
            }
            let mut batch = Batch { level_ms, ..Batch::default() };
            let full = pages.iter().zip(&starts).filter(|(page, _)| !page.records.is_empty());
            step = full.map(|(page, start)| page.next - start).min().unwrap_or(1).max(1);
            let page_bytes = pages.iter().map(|page| page.records.len()).max().unwrap_or(0);
            pulls =
                (self.round_bytes() / page_bytes.max(1)).clamp(1, ROUND_PULLS_MAX.min(pulls * 4));
            for (page, start) in pages.into_iter().zip(starts) {
                if start <= self.position.next && page.next > self.position.next {
                    self.take(page, &mut batch).await;
                }
            }
            let (wanted, since_ms) = *goal.get_or_insert((end, asked_ms));
            if self.position.next >= wanted {
                (batch.complete_ms, goal) = (Some(since_ms), None);
            }
            // An empty response at the end is followed by a long poll, and one before the end by a short pause.
            waits = self.position.next >= end;
            if !waits && self.position.next == first {
                tokio::time::sleep(PAUSE / 10).await;
            }
            batch.position = self.position;
            if self.events.send(Event { feed: self.feed.clone(), read: Ok(batch) }).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Copies the schemas of waiting messages, which a failover schedules without the source.
    async fn admit(&self, pages: &[Page], level_ms: Option<i64>) -> Result<(), Failed> {
        let mut waiting = Vec::new();
        for record in pages.iter().flat_map(|it| topics::decode(&it.records)) {
            if schemas::may_have_id(&self.context, &record)
                && let Some(TimerRecord::Waiting(it)) = TimerRecord::of(&record, level_ms)
                && it.out_ms >= self.horizon_ms
                && selection::has_message(&self.context, &it.record)
            {
                waiting.push(record);
            }
        }
        let reason = match schemas::admit(&self.context, &Vec::from_iter(&waiting)).await {
            Ok(None) => return Ok(()),
            Ok(Some((_, reason))) => reason,
            Err(error) => error.into(),
        };
        Err(topics::unavailable(&format!("a delayed message cannot be held: {reason}")))
    }

    async fn take(&mut self, page: Page, batch: &mut Batch) {
        let newest_ms = topics::decode(&page.records).map(|it| it.store_timestamp).max();
        let from = std::mem::replace(&mut self.position.next, page.next);
        self.position.newest_ms = self.position.newest_ms.max(newest_ms.unwrap_or(0));
        if !self.feed.has_arrivals && !page.records.is_empty() {
            self.context.bandwidth.pace(page.records.len()).await;
        }
        batch.pages.push((page.records, from));
    }

    /// Goes back to the first record that a truncation of the queue has replaced.
    async fn rewind(&mut self) -> Result<(), Failed> {
        let Position { next, newest_ms } = self.position;
        if next > 0 && newest_ms > 0 {
            let backend = self.feed.site.backend().map_err(|it| Failed::Unreadable(it.into()))?;
            let group = self.group();
            let queue = &self.feed.queue;
            let replaced = worker::first_replaced(&backend, &group, queue, next, newest_ms).await?;
            self.position.next = replaced.unwrap_or(next);
        }
        Ok(())
    }

    /// Returns the delay of the queue. A new reader skips the messages that were delivered before the horizon.
    async fn enter_level(&mut self) -> Result<i64, Failed> {
        let Feed { site, queue, .. } = &*self.feed;
        let level_ms = feeds::levels(site, &queue.broker).await?.of_queue(queue.id);
        if self.position.newest_ms == 0 {
            let backend = site.backend().map_err(|it| Failed::Unreadable(it.into()))?;
            // RocketMQ 4 returns the nearest offset. Without an answer, the whole queue is read.
            let found =
                offsets::at_time(&backend, queue, self.horizon_ms.saturating_sub(level_ms)).await;
            self.position.next = self.position.next.max(found.unwrap_or(0) - 1);
        }
        Ok(level_ms)
    }

    async fn pull(&self, from: i64, waits: bool) -> Result<Page, Failed> {
        let Feed { site, queue, has_arrivals, .. } = &*self.feed;
        let mut request =
            PullMessage::everything(&self.group(), &queue.topic, queue.id, from, PULL_MESSAGES);
        request.max_msg_bytes = Some(self.round_bytes().min(PULL_BYTES) as i32);
        if waits {
            request.sys_flag |= SUSPEND;
            request.suspend_timeout_millis = POLL.as_millis() as i64;
        }
        match pull(site, &queue.broker, &request).await {
            // The topic is created with its first note.
            Err(failed) if *has_arrivals && failed.has_code(ReplyCode::TopicNotExist) => {
                clock::tick(PAUSE * u32::from(waits)).await;
                Ok(Page { records: Bytes::new(), next: 0, end: 0 })
            }
            outcome => outcome,
        }
    }

    /// The bandwidth does not apply to the notes of arrivals, which do not come from the source.
    fn round_bytes(&self) -> usize {
        let rate = self.context.bandwidth.rate().filter(|_| !self.feed.has_arrivals);
        rate.map_or(ROUND_BYTES, |rate| (rate / 8).clamp(1024, ROUND_BYTES))
    }

    fn group(&self) -> String {
        if self.feed.has_arrivals { names::GROUP.to_owned() } else { self.feed.site.reader_group() }
    }
}

async fn pull(site: &Site, broker: &str, request: &PullMessage) -> Result<Page, Failed> {
    let reply = site.pull(broker, request, POLL + TIMEOUT).await?;
    let empty =
        [ReplyCode::PullNotFound, ReplyCode::PullRetryImmediately, ReplyCode::PullOffsetMoved];
    let is_empty = empty.iter().any(|code| code.to_wire() == reply.code);
    let reply = if is_empty { reply } else { successful(reply)? };
    let PullMessageReply { next_begin_offset: next, max_offset: end, .. } =
        reply.fields.read().map_err(|it| Failed::Unreadable(it.to_string()))?;
    Ok(match is_empty {
        true => Page { records: Bytes::new(), next, end },
        false => Page { records: reply.body.into_owned().into(), next, end: end.max(next) },
    })
}
