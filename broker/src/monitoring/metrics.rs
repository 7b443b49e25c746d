//! The broker's metrics for Prometheus and collectors, under the names of RocketMQ 5. They are read on demand from the
//! tables and counters that serving needs anyway.

mod groups;
mod replicas;
mod tiers;
mod times;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::broker::Broker;
use broker_state::config::Config;
use broker_state::metrics::names::{DURATIONS_US, labels};
use broker_state::stats::{NotTaken, kind};
use parking_lot::Mutex;
use protocol::language::version;
use protocol::name;
use remoting::clock;
use replication::Replica;
use store::Durations;
use telemetry::{Metric, Page};

use crate::figures::tag_lag::{Samples, TagLag};
use crate::process::current::CurrentBroker;
use times::Times;

/// The metrics of a broker over all its roles, with the state that is kept between scrapes.
#[derive(Debug)]
pub struct Metrics {
    broker: Arc<CurrentBroker>,
    replica: Option<Replica>,
    times: Mutex<Times>,
    samples: Mutex<Samples>,
}

/// The ends of the time ranges by which pending delayed messages are counted, in seconds.
const TIMER_BOUNDS_S: [i64; 8] = [5, 60, 300, 900, 3600, 14_400, 28_800, 86_400];

impl Metrics {
    /// `replica` is set if the broker's role can change.
    pub fn new(broker: Arc<CurrentBroker>, replica: Option<Replica>) -> Self {
        Self { broker, replica, times: Mutex::default(), samples: Mutex::default() }
    }

    /// The labels of every series of a broker: RocketMQ's three, and the labels from the key `metricsLabel`.
    pub fn labels(config: &Config) -> Vec<(String, String)> {
        let own = config.values.get("metricsLabel").map(String::as_str).unwrap_or_default();
        let mut all: BTreeMap<&str, &str> =
            own.split(',').filter_map(|pair| pair.trim().split_once(':')).collect();
        all.extend([
            (labels::CLUSTER, config.cluster.as_str()),
            (labels::NODE_TYPE, "broker"),
            (labels::NODE_ID, config.name.as_str()),
        ]);
        all.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// The configured limit on series per metric.
    pub fn series_max(config: &Config) -> Option<usize> {
        config.values.get("metricsOtelCardinalityLimit")?.trim().parse().ok()
    }

    /// Writes all metrics. This is slow with many series, so call it on a thread that may block.
    pub fn write(&self, page: &mut Page) {
        // Dashboards and alerts must also find the metrics that have no series yet.
        page.declare(broker_state::metrics::names::METRICS);
        let broker = self.broker.broker();
        let now_ms = clock::now_ms();
        replicas::write(self.replica.as_ref(), broker.as_deref(), page);
        let Some(broker) = broker.as_deref() else { return };
        page.one(&broker_state::metrics::names::PERMISSION, broker.config.load().permission.into());
        page.one(&broker_state::metrics::names::TOPICS, count(broker.state.topics.len()));
        page.one(&broker_state::metrics::names::GROUPS, count(broker.state.groups.len()));
        topics::write(broker, page);
        got(broker, page);
        connections(broker, page);
        if !broker.follows {
            // Only the master reports these, so that a sum over all replicas counts each value once.
            dead_letters(broker, page);
            deleted_unread(broker, page);
            idle_readers(broker, page);
            let mut samples = self.samples.lock();
            let mut lag = TagLag::start(broker, std::mem::take(&mut samples), now_ms);
            groups::write(broker, &mut self.times.lock(), &mut lag, page, now_ms);
            *samples = lag.finish();
            page.one(&broker_state::metrics::names::HALF, count(broker.transactions.waiting()));
            let discarded = broker_core::transaction::discarded::count(broker);
            page.one(&broker_state::metrics::names::DISCARDED_TRANSACTIONS, discarded);
            timers(broker, page, now_ms);
            kafka(broker, page, now_ms);
        }
        log(broker, page, now_ms);
        broker.stats.latencies.write(page);
        broker.unsigned.write(page);
        tiers::write(broker, &self.broker.counts, page, now_ms);
    }
}

fn kafka(broker: &Broker, page: &mut Page, now_ms: i64) {
    let table = broker.kafka_groups.lock();
    let pending = || table.iter().flat_map(|it| it.transactions.pending());
    let ages = || pending().filter(|it| it.state.is_open()).map(|it| now_ms - it.started_ms);
    page.one(
        &broker_state::metrics::names::KAFKA_REBALANCES,
        table.as_ref().map_or(0, |it| it.rebalances),
    );
    page.one(&broker_state::metrics::names::KAFKA_LOSSES, table.as_ref().map_or(0, |it| it.losses));
    page.one(&broker_state::metrics::names::KAFKA_TRANSACTIONS, count(ages().count()));
    page.one(&broker_state::metrics::names::KAFKA_TRANSACTION_AGE, ages().fold(0, i64::max));
    page.one(
        &broker_state::metrics::names::KAFKA_PROBLEMS,
        count(pending().filter(|it| it.problem.is_some() || it.loss.is_some()).count()),
    );
}

fn count(many: usize) -> i64 {
    i64::try_from(many).unwrap_or(i64::MAX)
}

const fn flag(is: bool) -> &'static str {
    if is { "true" } else { "false" }
}

/// Messages and bytes delivered to consumers.
fn got(broker: &Broker, page: &mut Page) {
    for (metric, kind) in [
        (&broker_state::metrics::names::MESSAGES_OUT, kind::GROUP_GET_NUMS),
        (&broker_state::metrics::names::THROUGHPUT_OUT, kind::GROUP_GET_SIZE),
    ] {
        let mut series = page.metric(metric);
        for (key, sum) in broker.stats.sums(kind) {
            let Some((topic, group)) = key.split_once('@') else { continue };
            let is_retry = name::retry_group(topic).is_some();
            let is_system = name::is_system_topic(topic) || name::is_system_group(group);
            series.add(
                &[
                    (labels::TOPIC, topic),
                    (labels::GROUP, group),
                    (labels::IS_RETRY, flag(is_retry)),
                    (labels::IS_SYSTEM, flag(is_system)),
                ],
                sum.cast_signed(),
            );
        }
    }
}

/// Counts each group's dead letters by the end offsets of its dead-letter topic. A group without dead letters
/// reports 0, because Prometheus cannot see an increase in a series that first appears with the value 1.
fn dead_letters(broker: &Broker, page: &mut Page) {
    let mut groups = broker.state.groups.all();
    groups.sort_unstable_by(|one, other| one.group_name.cmp(&other.group_name));
    let mut series = page.metric(&broker_state::metrics::names::DEAD_LETTERS);
    for config in groups {
        let group = &config.group_name;
        let topic = name::dead_letter_topic(&config.group_name);
        let ends = broker.store.queues_of(&topic);
        let sum: i64 = ends.iter().map(|(_, queue)| broker.store.max_offset(*queue)).sum();
        let is_system = flag(name::is_system_group(group));
        series.add(
            &[(labels::TOPIC, &*topic), (labels::GROUP, group), (labels::IS_SYSTEM, is_system)],
            sum,
        );
    }
}

fn deleted_unread(broker: &Broker, page: &mut Page) {
    let totals = broker.deleted_unread.lock().totals.clone();
    let mut series = page.metric(&broker_state::metrics::names::DELETED_UNREAD);
    for ((group, topic), total) in &totals {
        let labels = [(labels::GROUP, group.as_str()), (labels::TOPIC, topic.as_str())];
        series.add(&labels, total.messages);
    }
}

fn idle_readers(broker: &Broker, page: &mut Page) {
    // A reader can have two entries in a topic, of which the first is more urgent.
    let mut remaining = BTreeMap::new();
    for idle in broker.state.readers.idle.lock().iter() {
        remaining.entry((idle.reader.clone(), idle.topic.clone())).or_insert(idle.remaining_ms);
    }

    let mut series = page.metric(&broker_state::metrics::names::ABANDONED_IN);
    for ((reader, topic), remaining_ms) in &remaining {
        let labels = [(labels::GROUP, reader.as_str()), (labels::TOPIC, topic.as_str())];
        series.add(&labels, *remaining_ms);
    }
}

/// Connected clients, by language and version.
fn connections(broker: &Broker, page: &mut Page) {
    const REMOTING: (&str, &str) = (labels::PROTOCOL, "remoting");
    let mut producers: BTreeMap<(String, String), i64> = BTreeMap::new();
    for (_, members) in broker.clients.producer_groups() {
        for member in members {
            *producers.entry(client(member.language.name(), member.version)).or_default() += 1;
        }
    }
    let mut series = page.metric(&broker_state::metrics::names::PRODUCERS);
    for ((language, version), count) in &producers {
        series.add(&[(labels::LANGUAGE, language), (labels::VERSION, version), REMOTING], *count);
    }
    let mut consumers = broker.clients.consumer_groups();
    consumers.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let mut series = page.metric(&broker_state::metrics::names::CONSUMERS);
    for (name, group) in &consumers {
        let mode = match group.consume_type {
            protocol::body::ConsumeType::Actively => "pull",
            protocol::body::ConsumeType::Passively => "push",
            protocol::body::ConsumeType::Pop => "pop",
        };
        let mut members: BTreeMap<(String, String), i64> = BTreeMap::new();
        for member in group.members.values() {
            *members.entry(client(member.language.name(), member.version)).or_default() += 1;
        }
        for ((language, version), count) in &members {
            let labels = [
                (labels::GROUP, name.as_str()),
                (labels::LANGUAGE, language),
                (labels::VERSION, version),
                (labels::CONSUME_MODE, mode),
                REMOTING,
                (labels::IS_SYSTEM, flag(name::is_system_group(name))),
            ];
            series.add(&labels, *count);
        }
    }
}

fn client(language: &str, version: i32) -> (String, String) {
    (language.to_lowercase(), version::describe(version).to_lowercase())
}

/// The log and its disk.
fn log(broker: &Broker, page: &mut Page, now_ms: i64) {
    let figures = broker.store.stats();
    let on_disk = [(labels::STORAGE_TYPE, "local"), (labels::STORAGE_MEDIUM, "disk")];
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let unflushed = figures.appended_position.saturating_sub(figures.durable_position);
    let kept = figures.appended_position.saturating_sub(figures.min_position);
    page.metric(&broker_state::metrics::names::STORAGE_SIZE)
        .add(&on_disk, bytes(kept + figures.kept_bytes + figures.queue_file_bytes));
    page.metric(&broker_state::metrics::names::FLUSH_BEHIND).add(&on_disk, bytes(unflushed));
    // An empty log, or one whose first record cannot be read now, has the age 0.
    let oldest_ms = broker.store.store_time_of(figures.min_position).ok().flatten();
    let reserved =
        oldest_ms.filter(|_| kept > 0).map_or(0, |oldest_ms| (now_ms - oldest_ms).max(0));
    page.metric(&broker_state::metrics::names::RESERVE_TIME).add(&on_disk, reserved);
    if let Some(room) = figures.room {
        page.one(&broker_state::metrics::names::DISK_SIZE, bytes(room.total_bytes));
        page.one(&broker_state::metrics::names::DISK_AVAILABLE, bytes(room.available_bytes));
    }
    page.one(&broker_state::metrics::names::DISK_FULL, i64::from(figures.disk_full));
    page.one(&broker_state::metrics::names::KEPT_FILES, bytes(figures.kept_files as u64));
    page.one(&broker_state::metrics::names::KEPT_SIZE, bytes(figures.kept_bytes));
    let repairs = broker.store.repairs();
    page.one(&broker_state::metrics::names::DAMAGE, bytes(repairs.unresolved().len() as u64));
    page.one(&broker_state::metrics::names::DAMAGE_FOUND, repairs.count().cast_signed());
    if let Ok(topics) = broker.store.promised_bytes() {
        let promised = topics.iter().map(|topic| topic.bytes).sum();
        page.one(&broker_state::metrics::names::PROMISED_SIZE, bytes(promised));
    }
    if let Some(limit) = crate::figures::promised::limit_bytes(broker, &figures) {
        page.one(&broker_state::metrics::names::PROMISED_LIMIT, bytes(limit));
    }
    page.one(&broker_state::metrics::names::QUEUES, figures.queues.into());
    durations(page, &broker_state::metrics::names::APPEND_TIME, &figures.appends);
    durations(page, &broker_state::metrics::names::FLUSH_TIME, &figures.flushes);
    let sums = broker.stats.flow.sums(now_ms);
    page.one(&broker_state::metrics::names::APPENDED, sums.put.cast_signed());
    let mut failures = page.metric(&broker_state::metrics::names::APPEND_FAILED);
    for why in NotTaken::ALL {
        let count = broker.stats.flow.not_taken(why).cast_signed();
        failures.add(&[("reason", why.name())], count);
    }
    let mut pulls = page.metric(&broker_state::metrics::names::PULLS);
    pulls.add(&[("found", "true")], sums.found.cast_signed());
    pulls.add(&[("found", "false")], sums.missed.cast_signed());
}

/// The store counts by powers of two of nanoseconds; each of its classes is added to the bucket of its upper end.
fn durations(page: &mut Page, metric: &Metric, durations: &Durations) {
    let mut counts = [0; DURATIONS_US.len() + 1];
    for (class, count) in durations.counts.iter().enumerate() {
        let ends_us = (1u64 << class) / 1000;
        let at = DURATIONS_US.iter().position(|bound| ends_us <= *bound);
        counts[at.unwrap_or(DURATIONS_US.len())] += count;
    }
    page.metric(metric).add_counts(&[], &counts, durations.sum_ns / 1000);
}

/// Pending delayed messages.
fn timers(broker: &Broker, page: &mut Page, now_ms: i64) {
    let timers = &broker.timers;
    page.one(
        &broker_state::metrics::names::TIMING,
        i64::try_from(timers.count(&broker.state.timers)).unwrap_or(i64::MAX),
    );
    let due_ms = timers.now_ms();
    let late_ms = timers.next_ms().map_or(0, |next_ms| due_ms.saturating_sub(next_ms));
    let on_disk = [(labels::STORAGE_TYPE, "local"), (labels::STORAGE_MEDIUM, "disk")];
    page.metric(&broker_state::metrics::names::TIMER_LATENCY).add(&on_disk, late_ms.max(0));
    let followed = timers.followed();
    let new = (broker.store.max_offset(timers.queue) - followed).max(0);
    page.metric(&broker_state::metrics::names::TIMER_NEW).add(&on_disk, new);
    // Usually all messages are scheduled, and no read is needed.
    let oldest = (new > 0).then(|| broker.store.store_time_near(timers.queue, followed));
    let oldest_ms = oldest.and_then(|read| read.ok().flatten()).unwrap_or(now_ms);
    page.metric(&broker_state::metrics::names::TIMER_NEW_TIME)
        .add(&on_disk, (now_ms - oldest_ms).max(0));
    let bounds = TIMER_BOUNDS_S.map(|seconds| due_ms.saturating_add(seconds * 1000));
    let times: Vec<i64> = [due_ms].into_iter().chain(bounds).collect();
    // If the index cannot be read now, the next scrape reports these values.
    let Ok(counts) = timers.count_before(&times, &broker.state.timers) else { return };
    let number = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    page.metric(&broker_state::metrics::names::TIMER_LAG).add(&on_disk, number(counts[0]));
    let mut series = page.metric(&broker_state::metrics::names::TIMER_SNAPSHOT);
    for (seconds, pair) in TIMER_BOUNDS_S.iter().zip(counts.windows(2)) {
        let [storage, medium] = on_disk;
        let labels = [("timer_bound_s", &*seconds.to_string()), storage, medium];
        series.add(&labels, number(pair[1].saturating_sub(pair[0])));
    }
}
