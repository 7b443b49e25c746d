//! Runs the readers of all feeds for a [`Holder`]: without end while the mirror runs, and a last time in a switch.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use mirror::held::Reading;
use mirror::names;
use mirror::report::ProblemKind;
use remoting::clock;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::{AbortHandle, JoinSet};
use worker::offsets;

use super::feeds::{self, DelayQueues, Feed};
use super::holder::{Holder, Interruption};
use super::reader::{Event, Reader};
use crate::context::Context;

/// The interval in which new brokers are found and entries are swept.
const ROUND: Duration = Duration::from_secs(10);
/// The pause after a commit when all readers are at their ends. It lets the next commit take several messages.
const GATHER: Duration = Duration::from_millis(50);
/// The reports that wait for the holder, in addition to one in each reader.
const EVENTS_MAX: usize = 2;
const WARNING: &str = "held/warning";
/// The key of the problem that has interrupted the previous holder.
pub(super) const STATE_PROBLEM: &str = "held/state";

/// The readers of one holder. They stop when this is dropped.
pub(super) struct Follower<'a> {
    holder: &'a mut Holder,
    tasks: JoinSet<()>,
    feeds: BTreeMap<String, Followed>,
    timers: (Sender<Event>, Receiver<Event>),
    arrivals: (Sender<Event>, Receiver<Event>),
    /// The last time at which the delay queues were listed.
    listed_ms: Option<i64>,
}

struct Followed {
    feed: Arc<Feed>,
    reader: AbortHandle,
    /// `None` until the reader has reached the end of the queue, and after a failure.
    reading: Option<Reading>,
}

/// The result of a search for feeds.
enum Found {
    Timers(worker::Result<DelayQueues>),
    Arrivals(worker::Result<Vec<Feed>>),
}

impl<'a> Follower<'a> {
    pub(super) fn new(holder: &'a mut Holder) -> Self {
        holder.adopt_selection();
        let timers = mpsc::channel(EVENTS_MAX);
        let arrivals = mpsc::channel(EVENTS_MAX);
        Self {
            holder,
            tasks: JoinSet::new(),
            feeds: BTreeMap::new(),
            timers,
            arrivals,
            listed_ms: None,
        }
    }

    /// Keeps the held messages up to date. A feed that fails is shown as a problem, and does not stop the others.
    pub(super) async fn run(mut self) -> Result<Infallible, Interruption> {
        let context = self.holder.context.clone();
        let (sender, mut found) = mpsc::channel(1);
        self.tasks.spawn(find_timers(context.clone(), sender.clone()));
        self.tasks.spawn(find_arrivals(context.clone(), sender));
        let mut sweeps = tokio::time::interval(ROUND);
        sweeps.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let takes_arrivals = self.holder.ledger.takes_arrivals();
            let event = tokio::select! {
                Some(event) = self.timers.1.recv() => Some(event),
                Some(event) = self.arrivals.1.recv(), if takes_arrivals => Some(event),
                Some(found) = found.recv() => {
                    let (key, kind) = match found {
                        Found::Timers(_) => ("held/routes", ProblemKind::Source),
                        Found::Arrivals(_) => ("held/brokers", ProblemKind::Target),
                    };
                    show(&context, key, kind, self.start(found));
                    None
                }
                _ = sweeps.tick() => {
                    let readings = self.readings();
                    self.mark_arrivals();
                    self.holder.sweep(&readings).await?;
                    None
                }
            };
            let mut is_behind = false;
            let waiting = std::iter::from_fn(|| self.timers.1.try_recv().ok()).take(EVENTS_MAX);
            for event in event.into_iter().chain(waiting).collect::<Vec<_>>() {
                let key = feeds::refusal_key(&event.feed.queue);
                let has_arrivals = event.feed.has_arrivals;
                let kind = if has_arrivals { ProblemKind::Target } else { ProblemKind::Source };
                is_behind |= event.read.as_ref().is_ok_and(|batch| batch.complete_ms.is_none());
                show(&context, &format!("held/{key}"), kind, self.apply(event));
            }
            let warnings = self.holder.state.warnings();
            match warnings.is_empty() {
                true => context.problems.clear(WARNING),
                false => {
                    context.problems.set(WARNING, ProblemKind::Warning, None, warnings.join("; "))
                }
            }
            let has_written = self.holder.commit().await?;
            context.problems.clear(STATE_PROBLEM);
            if has_written && !is_behind {
                tokio::time::sleep(GATHER).await;
            }
        }
    }

    /// Tells the brokers which notes of arrivals are applied and stored. They keep the others, without which a switch
    /// would schedule delivered messages again. A broker that does not answer must not delay the holder.
    fn mark_arrivals(&mut self) {
        while self.tasks.try_join_next().is_some() {}

        for (key, Followed { feed, .. }) in self.feeds.iter().filter(|(_, it)| it.feed.has_arrivals)
        {
            let Some(position) = self.holder.state.positions.get(key) else { continue };
            self.tasks.spawn(mark(feed.clone(), position.next));
        }
    }

    /// Applies all notes of arrivals, and with `reads_source` all records of the delay queues.
    pub(super) async fn drain(mut self, reads_source: bool) -> Result<(), Interruption> {
        let context = self.holder.context.clone();
        self.start(Found::Arrivals(Feed::of_arrivals(&context).await))?;
        if reads_source {
            self.start(Found::Timers(list_timers(&context).await))?;
        }
        while self.feeds.values().any(|it| it.reading.is_none()) {
            let event = tokio::select! {
                Some(event) = self.timers.1.recv() => event,
                Some(event) = self.arrivals.1.recv() => event,
            };
            self.apply(event)?;
            if self.holder.ledger.has_writes() {
                self.holder.commit().await?;
            }
        }
        self.holder.commit().await.map(drop)
    }

    /// Starts a reader for each new feed.
    fn start(&mut self, found: Found) -> worker::Result<()> {
        let context = self.holder.context.clone();
        let feeds = match found {
            Found::Arrivals(feeds) => feeds?,
            Found::Timers(found) => {
                let DelayQueues { queues, hidden } = found?;
                let keys: BTreeSet<String> = queues.iter().map(feeds::refusal_key).collect();
                self.stop_unlisted(&keys);
                self.holder.state.unreadable.retain(|key, _| keys.contains(key));
                self.holder.state.unreadable.extend(hidden);
                self.listed_ms = Some(clock::now_ms());
                queues.into_iter().map(|queue| Feed::of_source(&context, queue)).collect()
            }
        };
        for feed in feeds {
            let key = feed.key();
            if self.feeds.contains_key(&key) {
                continue;
            }
            let events = if feed.has_arrivals { &self.arrivals.0 } else { &self.timers.0 }.clone();
            let feed = Arc::new(feed);
            let state = &self.holder.state;
            let position = state.positions.get(&key).copied().unwrap_or_default();
            let context = context.clone();
            let horizon_ms = state.horizon_ms;
            let reader = Reader { context, feed: feed.clone(), position, horizon_ms, events };
            let reader = self.tasks.spawn(reader.run());
            self.feeds.insert(key, Followed { feed, reader, reading: None });
        }
        Ok(())
    }

    /// Stops the failing readers of brokers that are down or retired. Their positions stay.
    fn stop_unlisted(&mut self, listed: &BTreeSet<String>) {
        self.feeds.retain(|_, Followed { feed, reader, reading }| {
            let key = feeds::refusal_key(&feed.queue);
            let stays = feed.has_arrivals || reading.is_some() || listed.contains(&key);
            if !stays {
                reader.abort();
                self.holder.context.problems.clear(&format!("held/{key}"));
            }
            stays
        });
        while self.tasks.try_join_next().is_some() {}
    }

    /// Fails with the reason why the reader has failed, unless the source refuses the topic.
    fn apply(&mut self, Event { feed, read }: Event) -> worker::Result<()> {
        let Some(followed) = self.feeds.get_mut(&feed.key()) else { return Ok(()) };
        let refusal_key = feeds::refusal_key(&feed.queue);
        let unreadable = &mut self.holder.state.unreadable;
        let complete_ms = match read {
            Ok(batch) => {
                unreadable.remove(&refusal_key);
                self.holder.apply(&feed, &batch);
                batch.complete_ms
            }
            Err(failed) if !feed.has_arrivals && crate::site::is_refusal(&failed) => {
                let warning = feeds::unreadable(&feed.queue.topic, &failed.to_string());
                unreadable.insert(refusal_key, warning);
                Some(clock::now_ms())
            }
            Err(failed) => {
                followed.reading = None;
                return Err(feed.site.describe(&failed));
            }
        };
        if let Some(complete_ms) = complete_ms {
            let since_ms = followed.reading.map_or(complete_ms, |it| it.since_ms);
            followed.reading = Some(Reading { since_ms, complete_ms });
        }
        Ok(())
    }

    /// Returns how far all delay queues of each source broker are read.
    fn readings(&self) -> BTreeMap<String, Reading> {
        let Some(listed_ms) = self.listed_ms else { return BTreeMap::new() };
        // A broker that has never shown its delay queues has no records to wait for.
        let all = Reading { since_ms: listed_ms, complete_ms: listed_ms };
        let topics = self.holder.context.topics();
        let mirrored =
            topics.values().flat_map(|topic| &topic.links).map(|it| it.source.broker.as_str());
        let mut brokers: BTreeMap<&str, Option<Reading>> =
            mirrored.map(|it| (it, Some(all))).collect();
        let mut followed_brokers = BTreeSet::new();
        for Followed { feed, reading, .. } in self.feeds.values().filter(|it| !it.feed.has_arrivals)
        {
            let broker = feed.queue.broker.as_str();
            let known = if followed_brokers.insert(broker) { *reading } else { brokers[broker] };
            let both = known.zip(*reading).map(|(a, b)| Reading {
                since_ms: a.since_ms.max(b.since_ms),
                complete_ms: a.complete_ms.min(b.complete_ms),
            });
            brokers.insert(broker, both);
        }
        // A queue with a position and no reader is on a broker that is down.
        let unread =
            self.holder.state.positions.keys().filter(|key| !self.feeds.contains_key(*key));
        for (topic, broker) in unread.filter_map(|key| feeds::parse_key(key)) {
            if !protocol::mirrors::is_of_mirrors(topic)
                && !self.holder.state.unreadable.contains_key(topic)
            {
                brokers.remove(broker);
            }
        }
        brokers.into_iter().filter_map(|(broker, it)| Some((broker.to_owned(), it?))).collect()
    }
}

async fn list_timers(context: &Context) -> worker::Result<DelayQueues> {
    feeds::delay_queues(context).await.map_err(|it| context.source.describe(&it))
}

/// The next round repeats a failure.
async fn mark(feed: Arc<Feed>, offset: i64) {
    let Ok(backend) = feed.site.backend() else { return };
    let marked = offsets::committed(&backend, names::GROUP, &feed.queue).await;
    if !marked.is_ok_and(|marked| marked == Some(offset)) {
        let _ = offsets::commit(&backend, names::GROUP, &feed.queue, offset).await;
    }
}

async fn find_timers(context: Arc<Context>, found: Sender<Found>) {
    repeat(&context, &found, || async { Found::Timers(list_timers(&context).await) }).await;
}

async fn find_arrivals(context: Arc<Context>, found: Sender<Found>) {
    repeat(&context, &found, || async { Found::Arrivals(Feed::of_arrivals(&context).await) }).await;
}

/// Searches in every round, whenever the queue maps change, and soon after a failure.
async fn repeat<F: Future<Output = Found>>(
    context: &Context,
    found: &Sender<Found>,
    search: impl Fn() -> F,
) {
    let mut topics = context.topics.subscribe();
    loop {
        let result = search().await;
        let has_failed = matches!(result, Found::Timers(Err(_)) | Found::Arrivals(Err(_)));
        if found.send(result).await.is_err() {
            return;
        }
        let _ = tokio::time::timeout(if has_failed { ROUND / 10 } else { ROUND }, topics.changed())
            .await;
        tokio::time::sleep(GATHER).await;
    }
}

fn show(context: &Context, key: &str, kind: ProblemKind, outcome: worker::Result<()>) {
    match outcome {
        Ok(()) => context.problems.clear(key),
        Err(reason) => context.problems.set(key, kind, None, reason),
    }
}
