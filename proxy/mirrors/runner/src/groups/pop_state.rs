//! Reads the pop state of one group at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use backend::Failed;
use protocol::body::{ConsumeStats, PopLedger, PopState};
use protocol::header::pop::GetPopState;
use protocol::header::stats::GetConsumeStats;
use protocol::name::{RETRY_PREFIX, retry_topic};
use remoting::clock;
use worker::Queue;

use super::offsets::Offsets;
use super::round::concurrently;
use crate::site::{self, Site, unless_denied};

/// Limit (Mirror offsets): Pause between two reads of a topic's pop state that does not change.
///
/// A topic is read again after a tenth of the time for which its state has not changed.
const IDLE_PAUSE_MAX_MS: i64 = 5000;
/// The shortest pause for a topic that the group does not pop.
const UNPOPPED_PAUSE_MS: i64 = 2000;
const FAILURE_PAUSE_MS: i64 = 1000;
/// A large state is read less often, so that it takes no more than about 500 bytes of the link in a millisecond.
const MESSAGES_PER_MS: usize = 16;

/// The ledgers of a group, by the source queue and the full name of the popped topic. A retry queue has one for each topic.
pub(super) type Ledgers = BTreeMap<Queue, BTreeMap<String, Arc<Ledger>>>;

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) state: PopLedger,
    pub(super) is_redriven: bool,
    /// The time from which the waits in `state` count.
    pub(super) read_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct PopReader {
    /// By the full name of the topic, and the broker.
    places: BTreeMap<(String, String), Place>,
}

#[derive(Debug, Default)]
struct Place {
    version: Option<i64>,
    ledgers: Vec<Arc<Ledger>>,
    /// The messages that were delivered after the committed offsets, where no ledger describes them.
    uncopied: i64,
    changed_ms: i64,
    /// The earliest time of the next read, and its time if the offsets do not change.
    free_ms: i64,
    due_ms: i64,
}

impl PartialEq for Ledger {
    fn eq(&self, other: &Self) -> bool {
        (self.state.version, self.is_redriven) == (other.state.version, other.is_redriven)
    }
}

impl Ledger {
    /// Whether every acknowledgement of `earlier` still holds.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let known = &earlier.state.unacknowledged;
        let next = earlier.state.next;
        let mut old = self.state.unacknowledged.iter().take_while(|it| it.offset < next);
        self.state.next >= next
            && old.all(|it| known.binary_search_by_key(&it.offset, |it| it.offset).is_ok())
    }
}

impl PopReader {
    /// Follows the topics in which the group has offsets, and reads soon those whose offsets have changed.
    pub(super) fn set_offsets(&mut self, site: &Site, before: &Offsets, offsets: &Offsets) {
        let mut keys = BTreeSet::new();
        for (queue, offset) in offsets.iter().filter(|it| !it.0.topic.starts_with(RETRY_PREFIX)) {
            let key = (queue.topic.clone(), site.current_broker(queue));
            let place = self.places.entry(key.clone()).or_default();
            if before.get(queue) != Some(offset) {
                place.due_ms = place.free_ms;
            }
            keys.insert(key);
        }
        self.places.retain(|key, _| keys.contains(key));
    }

    pub(super) fn is_due(&self, now_ms: i64) -> bool {
        self.places.values().any(|place| place.due_ms <= now_ms)
    }

    /// Reads the topics that are due. Returns whether a ledger has changed, and the last failure.
    pub(super) async fn read(&mut self, site: &Site, group: &str) -> (bool, Option<Failed>) {
        let now_ms = clock::now_ms();
        let mut reads = Vec::new();
        for ((topic, broker), place) in self.places.iter_mut().filter(|it| it.1.due_ms <= now_ms) {
            reads.push(Box::pin(place.read(site, group, topic, broker)));
        }
        let outcomes = concurrently(reads).await;
        let is_changed = outcomes.iter().any(|it| matches!(it, Ok(true)));
        (is_changed, outcomes.into_iter().find_map(Result::err))
    }

    pub(super) fn ledgers(&self, site: &Site, group: &str, offsets: &Offsets) -> Ledgers {
        // A queue of a static topic keeps the name of the broker on which it was mapped.
        let mut mapped = BTreeMap::new();
        for queue in offsets.keys() {
            let broker = site.current_broker(queue);
            if broker != queue.broker {
                mapped.insert(Queue { broker, ..queue.clone() }, queue);
            }
        }
        let retries = site.full_name(&retry_topic(group));
        let mut all = Ledgers::new();
        for ((popped, broker), place) in &self.places {
            for ledger in &place.ledgers {
                let topic = if ledger.state.is_retry { &retries } else { popped }.clone();
                let queue = Queue { topic, broker: broker.clone(), id: ledger.state.queue_id };
                if site.current_broker(&queue) != *broker {
                    continue;
                }
                let queue = mapped.get(&queue).map_or(queue, |it| (*it).clone());
                all.entry(queue).or_default().insert(popped.clone(), ledger.clone());
            }
        }
        all
    }

    /// The topics whose pop state the source does not show, with the most messages that the group repeats for that reason.
    pub(super) fn uncopied(&self) -> impl Iterator<Item = (&str, i64)> {
        self.places.iter().map(|((topic, _), place)| (topic.as_str(), place.uncopied))
    }
}

impl Place {
    async fn read(
        &mut self,
        site: &Site,
        group: &str,
        topic: &str,
        broker: &str,
    ) -> Result<bool, Failed> {
        self.free_ms = clock::now_ms() + FAILURE_PAUSE_MS;
        self.due_ms = self.free_ms;
        let state = read(site, group, topic, broker, self.version).await?;
        let version = state.as_ref().map(|it| it.version);
        let now_ms = clock::now_ms();
        let is_changed = version != self.version;
        match state {
            Some(PopState { ledgers, is_redriven, .. }) if is_changed => {
                let (partial, whole): (Vec<_>, Vec<_>) =
                    ledgers.into_iter().partition(|it| it.is_partial);
                let read_at = clock::instant();
                let ledger = |state| Arc::new(Ledger { state, is_redriven, read_at });
                self.ledgers = whole.into_iter().map(ledger).collect();
                self.uncopied = partial.iter().map(|it| it.next - it.committed()).sum();
            }
            Some(_) => {}
            None => {
                self.uncopied = delivered(site, group, topic, broker).await?;
                self.ledgers.clear();
            }
        }
        if is_changed {
            (self.version, self.changed_ms) = (version, now_ms);
        }
        let messages: usize = self.ledgers.iter().map(|it| it.state.unacknowledged.len()).sum();
        let pause_ms = match self.ledgers.is_empty() {
            true => UNPOPPED_PAUSE_MS,
            false => (messages / MESSAGES_PER_MS) as i64,
        };
        let idle_ms = ((now_ms - self.changed_ms) / 10).min(IDLE_PAUSE_MAX_MS);
        (self.free_ms, self.due_ms) = (now_ms + pause_ms, now_ms + pause_ms.max(idle_ms));
        Ok(is_changed)
    }
}

/// Returns all ledgers of a group and a topic on one broker, or `None` if the broker does not show them. There are no
/// ledgers in the result if `known_version` is current.
pub(super) async fn read(
    site: &Site,
    group: &str,
    topic: &str,
    broker: &str,
    known_version: Option<i64>,
) -> Result<Option<PopState>, Failed> {
    if !site.kind(broker).await?.stores_copies {
        return Ok(None);
    }
    let consumer_group = site.full_name(group);
    let topic = topic.to_owned();
    let mut request = GetPopState { consumer_group, topic, skip: 0, known_version };
    let mut all: Option<PopState> = None;
    loop {
        let Some((_, reply)) = unless_denied(site.ask(broker, &request).await)? else {
            return Ok(None);
        };
        let mut page: PopState = site::read(&reply)?;
        let is_last = !page.has_more || page.ledgers.is_empty();
        request.skip = request.skip.saturating_add(page.ledgers.len() as i32);
        request.known_version = None;
        // The version of the first page is kept, so that the next read finds a change between the pages.
        match &mut all {
            Some(all) => all.ledgers.append(&mut page.ledgers),
            None => all = Some(page),
        }
        if is_last {
            return Ok(all);
        }
    }
}

/// Counts the messages that FerroMQ has delivered after the committed offsets, for a mirror that may not read the
/// ledgers. RocketMQ commits the offset of a pop at once.
async fn delivered(site: &Site, group: &str, topic: &str, broker: &str) -> Result<i64, Failed> {
    if !site.kind(broker).await?.stores_copies {
        return Ok(0);
    }
    let consumer_group = site.full_name(group);
    let topic = Some(topic.to_owned());
    let request = GetConsumeStats { consumer_group, topic, topic_list: None };
    let reply = match site.ask(broker, &request).await {
        // A missing count must not prevent a switch.
        Err(Failed::Refused { .. }) => return Ok(0),
        outcome => outcome?.1,
    };
    let queues = site::read::<ConsumeStats>(&reply)?.offset_table.into_values();
    Ok(queues.map(|it| (it.pull_offset - it.consumer_offset).max(0)).sum())
}
