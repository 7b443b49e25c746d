//! The known ends of the source's queues. They are asked from the source, and stored for the time when it is down.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use backend::Failed;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use mirror::checkpoint::{self, Checkpoint};
use mirror::definition::Start;
use mirror::lag::Observation;
use parking_lot::Mutex;
use protocol::header::offset::{GetMaxOffset, GetMinOffset, SearchOffset};
use protocol::header::pull::PullMessage;
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::pool::successful;
use serde::{Deserialize, Serialize};
use worker::{Queue, topics};

use crate::context::{Context, Link};
use crate::site::{Site, TIMEOUT};

const KEY: &str = "ends";
const REQUESTS_MAX: usize = 128;
/// The number of messages that one survey pulls to learn their store times.
const PULLS_MAX: usize = 16;
/// A younger checkpoint gives the age of the backlog well enough.
const FRESH_MS: i64 = 2000;
/// The number of lagging queues in the stored form.
const STORED_MAX: usize = 4096;

/// The answers of the source. They are kept across the revisions of a mirror.
#[derive(Debug, Default)]
pub(crate) struct Gauge(Mutex<Known>);

#[derive(Debug, Default)]
pub(crate) struct Known {
    pub(crate) queues: HashMap<Queue, Observation>,
    /// The time of the last answer.
    pub(crate) seen_ms: Option<i64>,
    /// The last time at which the mirror ran without lag and without problems.
    pub(crate) calm_ms: Option<i64>,
}

/// The value of [`KEY`]. It has only the queues whose checkpoints do not show their ends.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Stored {
    queues: BTreeMap<String, Observation>,
    seen_ms: Option<i64>,
    calm_ms: Option<i64>,
}

/// A queue to ask about, and its checkpoint.
pub(crate) type Question<'a> = (&'a Link, Option<&'a Checkpoint>);

impl Gauge {
    /// Calls `read` while a lock is held.
    pub(crate) fn with<T>(&self, read: impl FnOnce(&mut Known) -> T) -> T {
        read(&mut self.0.lock())
    }

    /// Asks the source about these queues, in their order, for at most `budget`. Fails unless all ends were answered.
    pub(crate) async fn survey(
        &self,
        context: &Context,
        questions: &[Question<'_>],
        budget: Duration,
    ) -> worker::Result<()> {
        let deadline = (clock::instant() + budget).into();
        let brokers: BTreeSet<&str> = questions.iter().map(|it| &*it.0.source.broker).collect();
        let masterless = tokio::time::timeout_at(deadline, context.source.masterless(brokers));
        let masterless = masterless.await.unwrap_or_default();
        let mut waiting = questions.iter();
        let mut asked = FuturesUnordered::new();
        let mut outcome = Ok(());
        loop {
            for question in waiting.by_ref().take(REQUESTS_MAX - asked.len()) {
                asked.push(self.ask_end(context, *question, &masterless));
            }
            match tokio::time::timeout_at(deadline, asked.next()).await {
                Ok(Some(answer)) => outcome = outcome.and(answer),
                Ok(None) => break,
                Err(_) => {
                    let site = context.source.name();
                    outcome?;
                    return Err(format!("the site `{site}` does not answer in time").into());
                }
            }
        }
        let mut pulls = FuturesUnordered::new();
        for (queue, offset) in self.unknown_ages(questions) {
            pulls.push(self.ask_age(&context.source, queue, offset));
        }
        while let Ok(Some(())) = tokio::time::timeout_at(deadline, pulls.next()).await {}
        outcome
    }

    /// Adds the stored answers, which another proxy may have received.
    pub(crate) async fn load(&self, context: &Context) -> worker::Result<()> {
        let Some(row) = context.home.read(KEY).await? else { return Ok(()) };
        let stored: Stored = serde_json::from_slice(&row.value).unwrap_or_default();
        let mut known = self.0.lock();
        known.seen_ms = known.seen_ms.max(stored.seen_ms);
        known.calm_ms = known.calm_ms.max(stored.calm_ms);
        for (key, observed) in stored.queues {
            let Some((topic, broker, id)) = checkpoint::parse_key(&key) else { continue };
            let queue = Queue { topic: topic.to_owned(), broker: broker.to_owned(), id };
            let own = known.queues.entry(queue).or_insert(observed);
            if own.at_ms < observed.at_ms {
                *own = observed;
            }
        }
        Ok(())
    }

    /// Stores the answers about these queues.
    pub(crate) async fn store(
        &self,
        context: &Context,
        queues: &[(Queue, i64)],
    ) -> worker::Result<()> {
        let stored = self.with(|known| {
            let entry = |(queue, _): &(Queue, i64)| {
                let key = checkpoint::key(&queue.topic, &queue.broker, queue.id);
                Some((key, *known.queues.get(queue)?))
            };
            let queues = queues.iter().filter_map(entry).take(STORED_MAX).collect();
            Stored { queues, seen_ms: known.seen_ms, calm_ms: known.calm_ms }
        });
        let value = serde_json::to_vec(&stored).expect("the keys are strings");
        context.home.put(KEY, &value).await
    }

    async fn ask_end(
        &self,
        context: &Context,
        (link, checkpoint): Question<'_>,
        masterless: &BTreeSet<String>,
    ) -> worker::Result<()> {
        let queue = &link.source;
        let at_ms = clock::now_ms();
        let describe = |failed: Failed| match failed.has_code(ReplyCode::BrokerNotExist) {
            true => mirror::map::missing_broker(&queue.broker).into(),
            false => context.source.describe(&failed),
        };
        let end = end(&context.source, queue).await.map_err(describe)?;
        // A slave does not know the end of its master's queue.
        if !masterless.is_empty() && masterless.contains(&context.source.current_broker(queue)) {
            return Err(mirror::map::missing_broker(&queue.broker).into());
        }
        let start = match checkpoint {
            None if end > 0 => Some(start(context, link).await.map_err(describe)?),
            _ => None,
        };
        let mut known = self.0.lock();
        known.seen_ms = known.seen_ms.max(Some(at_ms));
        let observed = known.queues.entry(queue.clone()).or_default();
        *observed = Observation { end, at_ms, start, oldest: observed.oldest };
        Ok(())
    }

    /// Selects the queues that stand still with a backlog of unknown age.
    fn unknown_ages<'q>(&self, questions: &[Question<'q>]) -> Vec<(&'q Queue, i64)> {
        let known = self.0.lock();
        let now_ms = clock::now_ms();
        let unknown = |(link, checkpoint): &Question<'q>| {
            let observed = known.queues.get(&link.source)?;
            let next = checkpoint.map(|it| it.next).or(observed.start)?;
            let is_fresh = checkpoint.is_some_and(|it| now_ms - it.written_ms < FRESH_MS);
            let is_known = observed.oldest.is_some_and(|(offset, _)| offset == next);
            (next < observed.end && !is_fresh && !is_known).then_some((&link.source, next))
        };
        questions.iter().filter_map(unknown).take(PULLS_MAX).collect()
    }

    async fn ask_age(&self, source: &Site, queue: &Queue, offset: i64) {
        let mut pulled = pull(source, queue, offset, 1).await;
        // After a gap, the oldest message that is left stands for the missing one.
        if let Some((_, next)) = pulled.as_ref().ok().filter(|it| it.0.is_empty() && it.1 > offset)
        {
            pulled = pull(source, queue, *next, 1).await;
        }
        if let Ok((records, _)) = pulled
            && let Some(record) = topics::decode(&records).next()
            && let Some(observed) = self.0.lock().queues.get_mut(queue)
        {
            observed.oldest = Some((offset, record.store_timestamp));
        }
    }
}

/// Pulls from a queue without waiting. Returns the records and the offset to continue from.
pub(crate) async fn pull(
    site: &Site,
    queue: &Queue,
    offset: i64,
    messages: i32,
) -> Result<(Vec<u8>, i64), Failed> {
    let group = site.reader_group();
    let request = PullMessage::everything(&group, &queue.topic, queue.id, offset, messages);
    let reply = site.pull(&queue.broker, &request, TIMEOUT).await?;
    match reply.fields.get("nextBeginOffset").and_then(|next| next.parse().ok()) {
        Some(next) => Ok((reply.body.into_owned(), next)),
        None => successful(reply).map(|_| (Vec::new(), offset)),
    }
}

/// Returns the offset after the newest message of a queue.
pub(crate) async fn end(site: &Site, queue: &Queue) -> Result<i64, Failed> {
    let request = GetMaxOffset { topic: queue.topic.clone(), queue_id: queue.id, committed: true };
    Ok(site.ask(&queue.broker, &request).await?.0.offset)
}

/// Returns the offset at which the copy of a queue will begin.
async fn start(context: &Context, link: &Link) -> Result<i64, Failed> {
    let source = &context.source;
    let Queue { topic, broker, id: queue_id } = link.source.clone();
    let timestamp = match context.definition().start {
        Start::Latest => context.mirror.identity.created_ms,
        Start::Time(time_ms) => time_ms,
        Start::Earliest => {
            return Ok(source.ask(&broker, &GetMinOffset { topic, queue_id }).await?.0.offset);
        }
    };
    let request =
        SearchOffset { topic, lite_topic: None, queue_id, timestamp, boundary_type: None };
    Ok(source.ask(&broker, &request).await?.0.offset)
}
