//! Reads the counters and the lag of a broker for a sample.

use std::time::{Duration, Instant};

use broker_core::broker::Broker;
use broker_state::history::sample::{self, Backlog, Figures, Rows};
use broker_state::stats::kind;
use broker_state::topics;
use protocol::body::history::{SeriesKey, SeriesKind};
use protocol::internal::is_of_proxies;
use protocol::name;
use remoting::clock;
use store::Appended;

/// After measuring the lag, the broker waits this many times as long as that took, which limits it to 1 % of a core.
const REST_FACTOR: u32 = 100;
/// A measurement that was delayed by a slow disk or a busy machine does not suspend the next ones for longer.
const REST_MAX: Duration = Duration::from_secs(60);

/// The result of the last measurement of the lag.
#[derive(Debug)]
pub(super) struct Observer {
    backlogs: Vec<(SeriesKey, Backlog)>,
    /// The range of the log at that time, unless the lag could change without a write.
    log: Option<(u64, u64)>,
    next: Instant,
}

impl Observer {
    pub(super) fn new(broker: &Broker) -> Self {
        // These are the reads that the broker served as a slave.
        for kind in [kind::GROUP_GET_NUMS, kind::GROUP_GET_SIZE] {
            broker.stats.take_increases(kind);
        }
        Self { backlogs: Vec::new(), log: None, next: clock::instant() }
    }

    /// Adds the backlog of each subscription. It is measured again only if it can have changed.
    pub(super) fn add_lags(&mut self, broker: &Broker, rows: &mut Rows) {
        let started = clock::instant();
        let store = &broker.store;
        let log = Some((store.min_position(), store.appended_position()));
        if (log != self.log || !rows.is_empty()) && started >= self.next {
            self.log = log;
            self.measure(broker);
            self.next = started + REST_MAX.min(started.elapsed() * REST_FACTOR);
        }
        for (key, backlog) in &self.backlogs {
            add(rows, key.clone(), Figures { counts: [0; 3], backlog: *backlog });
        }
    }

    fn measure(&mut self, broker: &Broker) {
        self.backlogs.clear();
        for group in crate::figures::groups(broker, clock::now_ms()) {
            if group.broadcasting || !is_recorded_group(&group.name) {
                continue;
            }
            for subscription in group.subscriptions.iter().filter(|it| it.progress.lag > 0) {
                let progress = subscription.progress;
                if progress.in_flight > 0 || progress.oldest_ms.is_none() {
                    self.log = None;
                }
                let kind = SeriesKind::Subscription;
                let topic = &subscription.topic;
                let oldest_ms = progress.oldest_ms.unwrap_or(0);
                let key = SeriesKey::new(kind, &group.name, topic, "");
                self.backlogs.push((key, Backlog { lag: progress.lag, oldest_ms }));
            }
        }
    }

    /// The history's own records change no lag.
    pub(super) fn ignore_write(&mut self, appended: Appended) {
        if let Some((_, end)) = self.log.as_mut().filter(|(_, end)| *end == appended.start) {
            *end = appended.end;
        }
    }
}

/// The messages and bytes of each topic and subscription since the last call.
pub(super) fn counts(broker: &Broker) -> Rows {
    let mut rows = Rows::new();
    let config = broker.config.load();
    let figures = |index: usize, count| {
        let mut figures = Figures::default();
        figures.counts[index] = count;
        figures
    };
    for (index, kind) in [kind::TOPIC_PUT_NUMS, kind::TOPIC_PUT_SIZE].into_iter().enumerate() {
        for (topic, count) in broker.stats.take_increases(kind) {
            if !topics::is_system(&config, &topic) && !is_of_proxies(&topic) {
                add(
                    &mut rows,
                    SeriesKey::new(SeriesKind::Topic, &topic, "", ""),
                    figures(index, count),
                );
            }
        }
    }
    for (index, kind) in [kind::GROUP_GET_NUMS, kind::GROUP_GET_SIZE].into_iter().enumerate() {
        for (key, count) in broker.stats.take_increases(kind) {
            if let Some((topic, group)) = key.split_once('@').filter(|it| is_recorded_group(it.1)) {
                let key = SeriesKey::new(SeriesKind::Subscription, group, topic, "");
                add(&mut rows, key, figures(index, count));
            }
        }
    }
    rows
}

/// Adds figures to their series, and to the total if the series belongs to a user's topic or group.
fn add(rows: &mut Rows, key: SeriesKey, figures: Figures) {
    let is_of_group =
        [name::RETRY_PREFIX, name::DEAD_LETTER_PREFIX].iter().any(|it| key.name.starts_with(it));
    if !is_of_group && !is_of_proxies(&key.name) {
        rows.entry(sample::total(key.kind)).or_default().add(&figures);
    }
    if sample::is_storable(&key) {
        rows.entry(key).or_default().add(&figures);
    }
}

/// Of the groups that proxies manage, only those that show the position of a rule or flow are recorded.
fn is_recorded_group(group: &str) -> bool {
    let is_reader = group.starts_with("FLOW_GROUP_")
        || group.strip_prefix("EVENTBRIDGE%").is_some_and(|bus| !bus.starts_with('%'));
    is_reader || !name::is_system_group(group) && !is_of_proxies(group)
}

pub(super) fn disk_permille(broker: &Broker) -> u16 {
    broker.store.stats().room.map_or(0, |room| (room.used_ratio() * 1000.0).ceil() as u16)
}
