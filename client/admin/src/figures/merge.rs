//! Adds up the figures of several brokers, and derives the state of each group.

use std::collections::BTreeMap;

use protocol::body::{
    ClusterInfo, GroupFigures, Progress, STUCK_MS, SubscriptionFigures, TopicFigures,
};
use protocol::{internal, name};

use super::rows::{
    GroupRow, GroupState, KafkaGroupType, Lag, SubscriptionRow, TopicKind, TopicRow,
};
use crate::query::{is_internal, known_time};
use crate::retention::TopicRetention;
use crate::topics::Access;

/// A topic without new messages for this long, and without active groups, is unused.
const UNUSED_MS: i64 = 24 * 3_600_000;
/// Rates that differ by less than this factor count as equal.
const TREND_FACTOR: f64 = 1.05;

/// The context of one broker's figures.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Source {
    /// The broker's time. Ages are computed with it, so that they do not depend on our clock.
    pub now_ms: i64,
    pub retention_ms: Option<i64>,
    /// Absent if topics cannot have limits on this broker.
    pub default_retention_ms: Option<i64>,
    /// The broker does not support the requests for figures.
    pub is_limited: bool,
    /// The rows contain only settings.
    pub is_bare: bool,
}

/// Whether a topic belongs to the brokers, the event bridge, a flow or a mirror, or holds retries or dead letters.
pub fn is_system_topic(info: &ClusterInfo, topic: &str) -> bool {
    is_internal(info, topic) || internal::contents(topic).is_some()
}

fn per_second(per_minute: i64) -> f64 {
    (per_minute as f64 * 1000.0 / 60.0).round() / 1000.0
}

/// Merges the parts of one topic, of which there is at least one. [`add_group`] then adds each of its groups.
pub(super) fn topic(info: &ClusterInfo, parts: &[(&Source, &TopicFigures)]) -> TopicRow {
    let (source, first) = parts[0];
    let is_known = parts.iter().all(|(source, _)| !source.is_bare);
    let sum =
        |of: fn(&TopicFigures) -> i64| is_known.then(|| parts.iter().map(|it| of(it.1)).sum());
    let has_bytes = parts.iter().all(|(source, _)| !source.is_limited);
    let is_old = |(_, it): &(_, &TopicFigures)| {
        it.messages == 0 || (1..source.now_ms - UNUSED_MS).contains(&it.last_stored_ms)
    };
    let system = is_system_topic(info, &first.name);
    let delayed = parts.iter().filter_map(|it| it.1.delayed.as_deref());
    let last_delayed_ms = delayed.clone().map(|it| it.last_sent_ms).max();
    let awaits_messages = last_delayed_ms.is_some_and(|it| it >= source.now_ms - UNUSED_MS);
    TopicRow {
        name: first.name.clone(),
        kafka_name: None,
        kind: TopicKind::of(first.kind.as_deref()),
        compacted: first.compacted,
        system,
        access: Access::of(parts.iter().fold(0, |perm, it| perm | it.1.perm)),
        queues: parts.iter().map(|it| it.1.queues).sum(),
        messages: sum(|it| it.messages),
        bytes: parts.iter().map(|it| it.1.bytes).sum(),
        bytes_estimated: parts.iter().any(|it| it.1.bytes_estimated),
        rate: sum(|it| it.per_minute).map(per_second),
        bytes_rate: sum(|it| it.bytes_per_minute).filter(|_| has_bytes).map(per_second),
        last_stored_ms: parts.iter().map(|it| it.1.last_stored_ms).max().and_then(known_time),
        delayed_rate: last_delayed_ms.map(|_| per_second(delayed.map(|it| it.per_minute).sum())),
        last_delayed_ms,
        retention: retention(parts),
        groups: is_known.then_some(0),
        stuck_groups: 0,
        wait_ms: None,
        unused: is_known && !system && !awaits_messages && parts.iter().all(is_old),
    }
}

/// The shortest retention of a topic on these brokers, if all of them report it.
pub(super) fn retention(parts: &[(&Source, &TopicFigures)]) -> Option<TopicRetention> {
    let on_brokers = parts.iter().map(|(source, figures)| {
        let default_ms = source.default_retention_ms.filter(|_| !figures.compacted)?;
        let own = figures.retention.as_deref().copied().unwrap_or_default();
        Some(TopicRetention::of(own, default_ms))
    });
    on_brokers.reduce(|all, one| Some(all?.shortest(one?)))?
}

pub(super) fn add_group(topic: &mut TopicRow, group: &GroupRow, subscription: &SubscriptionRow) {
    topic.groups = topic.groups.map(|count| count + 1);
    topic.stuck_groups += u32::from(subscription.lag.state == GroupState::Stuck);
    topic.wait_ms = topic.wait_ms.max(subscription.lag.wait_ms);
    // Rules and flows read without members, so their groups look inactive while the topic is quiet.
    topic.unused &= !subscription.active && !group.system;
}

/// Sums over subscriptions and brokers.
#[derive(Debug, Default)]
struct Totals {
    progress: Progress,
    wait_ms: Option<i64>,
    expires_in_ms: Option<i64>,
    in_per_minute: i64,
    out_per_minute: i64,
    queues: i32,
    has_advanced: bool,
    since_reset_ms: Option<i64>,
    /// The broker has not applied the group's filter, so `in_per_minute` is an upper bound.
    is_unfiltered: bool,
    is_unreadable: bool,
}

impl Totals {
    fn add(&mut self, source: &Source, figures: &SubscriptionFigures) {
        let age = |time_ms: i64| (source.now_ms - time_ms).max(0);
        let wait_ms = figures.progress.oldest_ms.map(age);
        let retention_ms = figures.retention_ms.or(source.retention_ms);
        let retention_ms = retention_ms.filter(|_| !figures.compacted && !figures.unlimited);
        let by_time_ms = wait_ms.zip(retention_ms).map(|(wait, kept)| kept - wait);
        let expires_in_ms =
            by_time_ms.into_iter().chain(figures.near_bytes_limit.then_some(0)).min();
        self.progress.add(&figures.progress);
        self.wait_ms = self.wait_ms.max(wait_ms);
        self.expires_in_ms = self.expires_in_ms.into_iter().chain(expires_in_ms).min();
        self.in_per_minute += figures.in_per_minute;
        self.out_per_minute += figures.out_per_minute;
        self.queues += figures.queue_count;
        self.is_unreadable |= figures.unreadable && figures.progress.lag > 0;
        let Progress { estimated, lag, offset_lag, reset_ms, .. } = figures.progress;
        self.since_reset_ms = self.since_reset_ms.max(reset_ms.map(age));
        // An estimate from a sample of the tags lies below the lag by offsets.
        self.is_unfiltered |=
            estimated && figures.filter.is_some() && lag as f64 * TREND_FACTOR >= offset_lag as f64;
        self.has_advanced |= figures.progress.advanced_ms.is_some_and(|it| age(it) < STUCK_MS);
    }

    /// A rule or flow reads under another group's name, so its own group advances without deliveries.
    fn has_rate_out(&self) -> bool {
        self.out_per_minute > 0 || !self.has_advanced
    }

    fn is_shrinking(&self) -> bool {
        // Repeated deliveries, and those before a reset, do not reduce the lag.
        let is_progress =
            self.since_reset_ms.is_none() && (self.has_advanced || self.progress.retrying == 0);
        is_progress && self.out_per_minute as f64 > self.in_per_minute as f64 * TREND_FACTOR
    }

    fn state(&self, is_active: bool, is_system: bool) -> GroupState {
        let Progress { lag, in_flight, retrying, stuck_queues, .. } = self.progress;
        let is_late = self.wait_ms.is_some_and(|it| it >= STUCK_MS);
        let is_growing = self.in_per_minute as f64 > self.out_per_minute as f64 * TREND_FACTOR;
        match lag {
            0 if !is_active => GroupState::Idle,
            _ if stuck_queues > 0 => GroupState::Stuck,
            _ if !is_active && lag > in_flight && (is_late || !is_system) => GroupState::NoMembers,
            _ if !is_late => GroupState::KeepsUp,
            _ if self.since_reset_ms.is_some() || self.is_unreadable => GroupState::Behind,
            _ if retrying > 0 && (lag - retrying) * 60_000 / STUCK_MS <= self.out_per_minute => {
                GroupState::Retrying
            }
            _ if self.is_shrinking() => GroupState::CatchingUp,
            _ if is_growing && self.has_rate_out() && !self.is_unfiltered => {
                GroupState::FallingBehind
            }
            _ => GroupState::Behind,
        }
    }

    fn lag(&self, state: GroupState) -> Lag {
        let progress = &self.progress;
        let known = |count| (state != GroupState::Broadcasting).then_some(count);
        let is_moving = matches!(state, GroupState::KeepsUp | GroupState::CatchingUp);
        let catch_up_ms = || progress.lag * 60_000 / (self.out_per_minute - self.in_per_minute);
        Lag {
            state,
            lag: known(progress.lag),
            lag_estimated: progress.estimated,
            offset_lag: known(progress.offset_lag),
            in_flight: known(progress.in_flight),
            retrying: progress.retrying,
            wait_ms: self.wait_ms,
            catch_up_ms: (is_moving && progress.lag > 0 && self.is_shrinking()).then(catch_up_ms),
            expires_in_ms: self.expires_in_ms,
            rate_in: Some(per_second(self.in_per_minute)),
            rate_out: self.has_rate_out().then(|| per_second(self.out_per_minute)),
            last_consumed_ms: progress.advanced_ms,
            queues: self.queues,
            stuck_queues: progress.stuck_queues,
            deleted_unread: progress.deleted_unread,
            since_reset_ms: self.since_reset_ms,
        }
    }
}

/// Merges the parts of one group, of which there is at least one.
pub(super) fn group(parts: &[(&Source, &GroupFigures)]) -> GroupRow {
    let any = |of: fn(&GroupFigures) -> bool| parts.iter().any(|it| of(it.1));
    let name = parts[0].1.name.clone();
    let system = internal::is_group(&name);
    let paused = any(|it| it.paused);
    let ordered = any(|it| it.ordered);
    let mut row = GroupRow { name, system, paused, ordered, ..GroupRow::default() };
    row.kafka_type =
        parts.iter().find_map(|part| KafkaGroupType::of(part.1.kafka_type.as_deref()?));
    let broadcasting = any(|it| it.broadcasting).then_some(GroupState::Broadcasting);
    let fixed_state = paused.then_some(GroupState::Paused).or(broadcasting);
    if parts.iter().any(|(source, _)| source.is_bare) {
        row.lag.state = fixed_state.unwrap_or(GroupState::Unknown);
        return row;
    }
    let mut all = Totals::default();
    let mut topics = BTreeMap::<&str, (SubscriptionRow, Totals)>::new();
    for (source, group) in parts {
        for figures in &group.subscriptions {
            let (subscription, totals) = topics.entry(&figures.topic).or_default();
            subscription.filter = subscription.filter.take().or_else(|| figures.filter.clone());
            subscription.pops |= figures.pops;
            subscription.active |= figures.active;
            subscription.unreadable |= figures.unreadable;
            totals.add(source, figures);
            all.add(source, figures);
        }
    }
    row.subscriptions_differ = any(|it| it.subscriptions_differ);
    row.mixes_protocols = any(|it| it.mixes_protocols);
    let checked = |state| match state {
        GroupState::KeepsUp if row.subscriptions_differ => GroupState::SubscriptionsDiffer,
        state => state,
    };
    let finish = |(topic, (subscription, totals)): (&str, (SubscriptionRow, Totals))| {
        let state = fixed_state.unwrap_or_else(|| {
            match checked(totals.state(subscription.active, system)) {
                // Members that have no position may never have asked for a message.
                GroupState::KeepsUp if totals.queues == 0 => GroupState::Unknown,
                state => state,
            }
        });
        let retry = name::retry_group(topic) == Some(&row.name);
        SubscriptionRow { topic: topic.to_owned(), retry, lag: totals.lag(state), ..subscription }
    };
    row.subscriptions = topics.into_iter().map(finish).collect();
    row.active = any(|it| it.active);
    let without_topics = checked(Totals::default().state(row.active, system));
    let states = row.subscriptions.iter().map(|it| it.lag.state);
    let state = match states.max() {
        Some(GroupState::Unknown) => GroupState::Unknown,
        worst => worst.unwrap_or_default().max(without_topics),
    };
    row.lag = all.lag(fixed_state.unwrap_or(state));
    row.members = parts.iter().map(|it| it.1.members).max();
    row.dead_letters = Some(parts.iter().map(|it| it.1.dead_letters).sum());
    row.last_dead_letter_ms = parts.iter().filter_map(|it| it.1.last_dead_letter_ms).max();
    row
}

/// Calls `merge` with the parts of each name, in the order of the names.
pub(super) fn by_name<'a, T, R>(
    mut parts: Vec<(&'a Source, &'a T)>,
    name: fn(&T) -> &str,
    merge: impl Fn(&[(&'a Source, &'a T)]) -> R,
) -> Vec<R> {
    // The stable sort merges the sorted runs of the brokers in linear time.
    parts.sort_by(|one, other| name(one.1).cmp(name(other.1)));
    let chunks = parts.chunk_by(|one, other| name(one.1) == name(other.1));
    let mut rows = Vec::with_capacity(chunks.clone().count());
    rows.extend(chunks.map(merge));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn part(lag: i64, wait_ms: i64, [stored, delivered]: [i64; 2]) -> GroupFigures {
        let oldest_ms = (lag > 0).then_some(NOW_MS - wait_ms);
        let subscription = SubscriptionFigures {
            topic: "t".into(),
            active: true,
            progress: Progress { lag, oldest_ms, ..Progress::default() },
            in_per_minute: stored,
            queue_count: 1,
            out_per_minute: delivered,
            ..SubscriptionFigures::default()
        };
        let subscriptions = vec![subscription];
        GroupFigures { name: "g".into(), active: true, subscriptions, ..GroupFigures::default() }
    }

    fn source(now_ms: i64) -> Source {
        Source { now_ms, retention_ms: Some(100_000), ..Source::default() }
    }

    #[test]
    fn the_state_follows_from_the_wait_and_the_rates() {
        use GroupState::*;
        type Change = fn(&mut GroupFigures);
        let same: Change = |_| {};
        let by_sql: Change = |it| {
            it.subscriptions[0].filter = Some("a > 1".into());
            it.subscriptions[0].progress.estimated = true;
        };
        let absent: Change = |it| (it.active, it.subscriptions[0].active) = (false, false);
        let cases: [(GroupFigures, Change, GroupState); 14] = [
            (
                part(500, 30_000, [60, 600]),
                |it| it.subscriptions[0].progress.reset_ms = Some(1),
                Behind,
            ),
            (part(500, 30_000, [60, 600]), |it| it.subscriptions[0].progress.retrying = 99, Behind),
            (part(500, 30_000, [600, 60]), by_sql, Behind),
            (part(0, 0, [60, 60]), same, KeepsUp),
            (part(500, 19_000, [600, 60]), same, KeepsUp),
            (part(500, 30_000, [600, 60]), same, FallingBehind),
            (part(500, 30_000, [60, 600]), same, CatchingUp),
            (part(500, 30_000, [600, 610]), same, Behind),
            (part(0, 0, [0, 0]), absent, Idle),
            (part(1, 0, [1, 0]), absent, NoMembers),
            (part(9, 30_000, [60, 60]), |it| it.subscriptions[0].progress.retrying = 1, Retrying),
            (part(9, 500, [60, 60]), |it| it.subscriptions[0].progress.stuck_queues = 1, Stuck),
            (part(9, 30_000, [60, 0]), |it| it.paused = true, Paused),
            (part(0, 0, [60, 60]), |it| it.broadcasting = true, Broadcasting),
        ];
        for (mut figures, change, state) in cases {
            change(&mut figures);
            assert_eq!(group(&[(&source(NOW_MS), &figures)]).lag.state, state, "{figures:?}");
        }
    }

    #[test]
    fn ages_use_the_clock_of_each_broker() {
        let one = part(100, 30_000, [30, 90]);
        let mut other = part(200, 0, [30, 90]);
        other.subscriptions[0].progress.oldest_ms = Some(5);
        let lag = group(&[(&source(NOW_MS), &one), (&source(1005), &other)]).lag;
        assert_eq!(
            (lag.lag, lag.wait_ms, lag.expires_in_ms),
            (Some(300), Some(30_000), Some(70_000))
        );
        assert_eq!((lag.rate_out, lag.catch_up_ms), (Some(3.0), Some(150_000)));
    }

    #[test]
    fn figures_are_unknown_if_one_broker_has_not_reported_them() {
        let figures = part(5, 0, [0, 0]);
        let bare = Source { is_bare: true, ..source(0) };
        let row = group(&[(&source(NOW_MS), &figures), (&bare, &figures)]);
        assert_eq!((row.lag.state, row.lag.lag, row.members), (GroupState::Unknown, None, None));
    }
}
