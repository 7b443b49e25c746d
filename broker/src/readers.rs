//! The master's watch over readers with unread messages: it warns about the idle ones, and then abandons them.
//!
//! `broker_core::readers` says which messages a reader holds, and [`idleness`] has the states.

mod idleness;
mod marks;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use broker_core::access::permit::takes_super;
use broker_core::answer::{Context, Outcome, done};
use broker_core::broker::Broker;
use broker_core::deleted_unread::stored_here;
use broker_core::readers::{self, Position};
use broker_state::error::invalid;
use broker_state::events::Event;
use broker_state::readers::{Activity, IdleReader, Idleness};
use protocol::reply::Refusal;
use protocol::{duration, light, name};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::QueueRef;
use tracing::{error, warn};

use self::idleness::{Observation, Verdict};
use self::marks::Marks;
pub(crate) use self::marks::record_popped;

/// A field of FerroMQ in request 300. With it, the body lists the groups through which rules read the topic.
pub(crate) const OF_RULES: &str = "readersOfRules";
/// The number of rounds within the timeout, unless that makes a pause too short or too long.
const ROUNDS: u32 = 56;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// After a round, the next one waits this many times as long as it took. That bounds the load with many queues and groups.
const REST_FACTOR: u32 = 50;
const REST_MAX: Duration = Duration::from_secs(60);

/// A reader in those queues of a topic in which it has an offset, or in the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Key {
    reader: String,
    topic: String,
    is_started: bool,
}

/// The sums over the queues of a [`Key`].
#[derive(Debug, Default)]
struct Backlog {
    mark: i64,
    messages: i64,
    /// The first unread offset of each queue that has one.
    heads: Vec<(QueueRef, i64)>,
}

#[derive(Debug, Default)]
struct Watch {
    /// The readers that had unread messages in the last round.
    seen: HashMap<Key, Observation>,
    /// The end of the log and the generation of the offsets in the last round.
    version: Option<(u64, u64)>,
    marks: Marks,
}

/// Watches the readers until the role of this master ends.
pub(crate) async fn run(broker: Arc<Broker>) {
    let mut watch = Watch::default();
    loop {
        let started = clock::instant();
        let version = Some((broker.store.appended_position(), broker.state.offsets.generation()));
        if version != watch.version || !watch.seen.is_empty() {
            let for_round = broker.clone();
            let round = spawn_blocking(move || {
                watch.round(&for_round, clock::now_ms());
                Watch { version, ..watch }
            });
            watch = round.await.unwrap_or_else(|defect| {
                error!(%defect, "the task that watches idle readers has panicked");
                Watch::default()
            });
        }

        let pause = readers::idle_timeout(&broker).map_or(PAUSE_MAX, |timeout| timeout / ROUNDS);
        let rest = (started.elapsed() * REST_FACTOR).min(REST_MAX);
        let pause = tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX).max(rest));
        if broker.shutdown.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}

impl Watch {
    /// Reads the disk.
    fn round(&mut self, broker: &Broker, now_ms: i64) {
        let topics = broker.store.topics();
        let settled = topics.iter().try_for_each(|topic| self.marks.settle_bus(broker, topic));
        let told = self.marks.tell_replicas(broker);
        if let Err(error) = settled.and(told) {
            warn!(%error, "cannot record the progress of readers, so their messages stay longer");
        }

        let mut earlier = std::mem::take(&mut self.seen);
        let mut idle = Vec::new();
        let timeout_ms =
            readers::idle_timeout(broker).map_or(0, |timeout| timeout.as_millis() as i64);
        for (key, backlog) in backlogs(broker, &topics) {
            let activity = broker.state.readers.get(&key.reader, &key.topic);
            let old =
                activity.map(|activity| activity.idleness(key.is_started)).unwrap_or_default();
            if backlog.messages == 0 {
                // An abandoned reader whose messages have all expired stays abandoned.
                if old.warned_ms > 0
                    && (old.mark != backlog.mark
                        || readers::is_connected(broker, &key.reader, &key.topic))
                {
                    record(broker, &key, Idleness::default());
                }
                continue;
            }

            let is_connected = readers::is_connected(broker, &key.reader, &key.topic);
            let mut seen = self.observe(broker, earlier.remove(&key), old, &backlog, now_ms);
            if is_connected && key.is_started {
                seen.active_ms = Some(now_ms);
            }

            let verdict = idleness::judge(old, seen, timeout_ms, now_ms);
            if let Some(new) = verdict.record {
                record(broker, &key, new);
            }
            // Connected members that leave a queue alone read other queues, or keep their own offsets.
            if !is_connected {
                idle.extend(report(broker, &key, backlog.messages, old, verdict));
            }
            self.seen.insert(key, seen);
        }

        idle.sort_by_key(|reader| (reader.remaining_ms == 0, reader.remaining_ms));
        *broker.state.readers.idle.lock() = idle;
    }

    /// Continues the observation of the last round, or begins one.
    fn observe(
        &self,
        broker: &Broker,
        earlier: Option<Observation>,
        old: Idleness,
        backlog: &Backlog,
        now_ms: i64,
    ) -> Observation {
        let mark = backlog.mark;
        if let Some(earlier) = earlier.filter(|earlier| earlier.mark <= mark) {
            let active_ms = if earlier.mark == mark { earlier.active_ms } else { Some(now_ms) };
            return Observation { mark, active_ms: active_ms.map(|ms| ms.min(now_ms)), ..earlier };
        }

        // The backlog of a reader without a warning is new, unless this master has just begun.
        let is_new = self.version.is_some() && old.warned_ms == 0;
        let has_moved = earlier.is_some() || old.since_ms > 0 && old.mark != mark;
        let time = |(queue, offset): &(QueueRef, i64)| {
            broker.store.store_time_near(*queue, *offset).ok().flatten()
        };
        let oldest_ms = backlog.heads.iter().filter_map(time).fold(now_ms, i64::min);
        Observation { mark, oldest_ms, active_ms: (is_new || has_moved).then_some(now_ms) }
    }
}

/// The readers of all topics that keep unread messages.
fn backlogs(broker: &Broker, topics: &[Box<str>]) -> BTreeMap<Key, Backlog> {
    let store = &broker.store;
    let mut all = BTreeMap::<Key, Backlog>::new();
    for topic in topics {
        let of_topic = readers::of_topic(broker, topic);
        if of_topic.is_empty() || !readers::keeps_unread(broker, topic) {
            continue;
        }

        let queues = store.queues_of(topic);
        for reader in of_topic {
            let mut parts = [Backlog::default(), Backlog::default()];
            for (queue_id, queue) in &queues {
                let Position { offset, is_started } =
                    readers::position(broker, &reader, topic, *queue_id);
                let first = offset.max(store.min_offset(*queue));
                let messages = stored_here(broker, *queue, first, store.max_offset(*queue));

                let part = &mut parts[usize::from(is_started)];
                part.mark = part.mark.wrapping_add(if is_started { offset } else { 0 });
                part.messages += messages;
                part.heads.extend((messages > 0).then_some((*queue, first)));
                // A first offset in one queue suggests that the others will follow. Lite topics are independent.
                parts[0].mark += i64::from(is_started && !light::is_light(topic));
            }

            for (is_started, part) in [false, true].into_iter().zip(parts) {
                let topic = readers::subject(topic).to_owned();
                let sum = all.entry(Key { reader: reader.clone(), topic, is_started }).or_default();
                sum.mark = sum.mark.wrapping_add(part.mark);
                sum.messages += part.messages;
                sum.heads.extend(part.heads);
            }
        }
    }
    all
}

/// Describes a reader about which the master warns, and logs each change of its state.
fn report(
    broker: &Broker,
    key: &Key,
    messages: i64,
    old: Idleness,
    verdict: Verdict,
) -> Option<IdleReader> {
    let remaining_ms = verdict.remaining_ms?;
    let reader = readers::label(broker, &key.reader);
    let topic = key.topic.clone();

    if remaining_ms == 0 && !old.is_abandoned {
        warn!(
            reader,
            topic,
            messages,
            "a reader has been idle for readerIdleTimeoutMs and is abandoned; its unread messages can expire now"
        );
    } else if old.warned_ms == 0 {
        let remaining = duration::text(remaining_ms / 1000 * 1000);
        warn!(
            reader,
            topic,
            messages,
            remaining,
            "an idle reader will be abandoned, and its unread messages can then expire; start it, or delete it"
        );
    }

    let description = readers::description(broker, &key.reader);
    Some(IdleReader {
        reader,
        description,
        topic,
        messages,
        idle_ms: verdict.idle_ms,
        remaining_ms,
    })
}

/// Changes one part of a reader's state. After a failure, the next round decides again.
fn record(broker: &Broker, key: &Key, idleness: Idleness) {
    let Key { reader, topic, is_started } = key;
    let _deciding = broker.deciding.lock();
    let known = broker.state.readers.get(reader, topic);
    // The reader may have left the topic during the round, and a record would bring it back.
    let is_lite = broker.state.topics.made(topic).is_some_and(|known| known.is_lite());
    if known.is_none() && !is_lite && !readers::of_topic(broker, topic).contains(reader) {
        return;
    }

    let mut activity = known.unwrap_or_else(|| Activity::new(reader, topic));
    *(if *is_started { &mut activity.started } else { &mut activity.unstarted }) = idleness;
    if let Err(error) = broker.record(&[Event::Reader(Box::new(activity))]) {
        warn!(reader, topic, %error, "cannot record the idle time of a reader");
    }
}

/// Code 300 with [`OF_RULES`]. The listed groups are readers even without an offset, and the other groups of rules have
/// ended. A list without news writes nothing.
pub(crate) fn declare(context: &Context<'_>, topic: &str) -> Outcome {
    let broker = context.broker;
    takes_super(context, "only a super user can declare the readers of rules")?;
    let wanted: BTreeSet<String> =
        serde_json::from_slice(&context.request.body).map_err(invalid)?;
    wanted.iter().try_for_each(|group| check_group_of_rules(group))?;
    if broker.follows {
        return Err(invalid("a slave cannot record the readers of rules; ask the master"));
    }

    let _deciding = broker.deciding.lock();
    broker.topic(topic)?;
    let state = &broker.state;
    let mut groups = wanted.clone();
    groups
        .extend(readers::of_topic(broker, topic).into_iter().filter(|it| readers::is_of_rules(it)));

    let change = |group: &String| {
        let has_ended = !wanted.contains(group);
        let is_known = match state.readers.get(group, topic) {
            Some(activity) => activity.has_ended == has_ended,
            None => !has_ended && state.subscriptions.since(group, topic).is_some(),
        };
        let activity = Activity { has_ended, ..Activity::new(group, topic) };
        (!is_known).then(|| Event::Reader(Box::new(activity)))
    };
    let events = Vec::from_iter(groups.iter().filter_map(change));
    if !events.is_empty() {
        broker.record(&events)?;
    }
    Ok(done())
}

fn check_group_of_rules(group: &str) -> Result<(), Refusal> {
    name::check_group(group).map_err(invalid)?;
    if readers::is_of_rules(group) {
        return Ok(());
    }
    Err(invalid(format_args!("`{group}` is not the group of a rule")))
}
