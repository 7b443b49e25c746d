//! The lag of each group, in messages and in time.

use std::collections::BTreeMap;

use broker_core::broker::Broker;
use broker_core::consume::filter::Tags;
use broker_state::metrics::names::{self, labels};
use broker_state::offsets;
use broker_state::pops::Kind;
use broker_state::stats::counted_as;
use protocol::body::MessageModel;
use protocol::name;
use remoting::clock;
use store::{Backlog, QueueRef};
use telemetry::Page;

use super::flag;
use super::times::{OfGroup, Times, Which};
use crate::figures::tag_lag::{GroupTags, TagLag};

/// How far a group is with one queue, or several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Standing {
    lag: i64,
    in_flight: i64,
    ready: i64,
    /// The oldest message that is not consumed, and the oldest that was not given to anybody.
    not_consumed: Oldest,
    not_given: Oldest,
}

/// When the oldest of some messages was stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Oldest {
    /// There are no such messages.
    #[default]
    None,
    At(i64),
    /// That of one queue was not looked up yet.
    Unknown,
}

impl Oldest {
    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::None, only) | (only, Self::None) => only,
            (Self::At(one), Self::At(other)) => Self::At(one.min(other)),
        }
    }

    /// How long ago, if that is known; nothing has no age.
    fn age(self, now_ms: i64) -> Option<i64> {
        match self {
            Self::None => Some(0),
            Self::At(since_ms) => Some((now_ms - since_ms).max(0)),
            Self::Unknown => None,
        }
    }
}

/// How far a group is with one queue: the messages behind what is acknowledged, and behind what was given.
#[derive(Debug, Clone, Copy)]
struct Reached {
    committed: Backlog,
    given: Backlog,
    /// Of those given, that somebody still works on; all of them where a group pulls.
    held: Option<i64>,
    /// Given before and to be given again.
    again: i64,
}

impl Reached {
    /// The counts, and the offsets of the oldest messages not consumed and not given, if there are any. What
    /// was deleted unread is nobody's lag any more.
    fn standing(self) -> (Standing, Option<i64>, Option<i64>) {
        let new = self.given.messages;
        let held = self.held.unwrap_or(self.committed.messages - new).max(0);
        let standing = Standing {
            lag: new + held,
            in_flight: (held - self.again).max(0),
            ready: new + self.again.clamp(0, held),
            ..Standing::default()
        };
        let not_given = (new > 0).then_some(self.given.first);
        let not_consumed = if held > 0 { Some(self.committed.first) } else { not_given };
        (standing, not_consumed, not_given)
    }
}

impl Standing {
    fn add(&mut self, other: Self) {
        self.lag += other.lag;
        self.in_flight += other.in_flight;
        self.ready += other.ready;
        self.not_consumed = self.not_consumed.or(other.not_consumed);
        self.not_given = self.not_given.or(other.not_given);
    }
}

/// Writes the five metrics of every group and topic.
pub(super) fn write(
    broker: &Broker,
    times: &mut Times,
    lag: &mut TagLag<'_>,
    page: &mut Page,
    now_ms: i64,
) {
    let mut groups = broker.state.groups.all();
    groups.sort_unstable_by(|one, other| one.group_name.cmp(&other.group_name));
    let mut reading = times.read();
    let mut table = page.table([
        &names::LAG,
        &names::LAG_TIME,
        &names::IN_FLIGHT,
        &names::QUEUEING_TIME,
        &names::READY,
    ]);
    for config in &groups {
        let group = config.group_name.as_str();
        let mut put = |topic: &str, is_retry: bool, standing: Standing| {
            let is_system = name::is_system_topic(topic) || name::is_system_group(group);
            let labels = [
                (labels::GROUP, group),
                (labels::TOPIC, topic),
                (labels::IS_RETRY, flag(is_retry)),
                (labels::IS_SYSTEM, flag(is_system)),
            ];
            let values = [
                Some(standing.lag),
                standing.not_consumed.age(now_ms),
                Some(standing.in_flight),
                standing.not_given.age(now_ms),
                Some(standing.ready),
            ];
            table.add(&labels, values);
        };
        let mut of_group = reading.of_group(group);
        let mut standings: BTreeMap<(String, bool), Standing> = BTreeMap::new();
        let mut add = |topic: &str, is_retry, standing| {
            standings.entry((counted_as(topic).to_owned(), is_retry)).or_default().add(standing);
        };
        let tags = GroupTags::new(broker, group);
        for (topic, queues) in pulled(broker, group) {
            let is_retry = name::retry_group(&topic).is_some();
            let tags = if is_retry { Tags::All } else { tags.of(&topic) };
            let standing = of_topic(broker, &mut of_group, lag, (group, &tags), &topic, &queues);
            add(&topic, is_retry, standing);
        }
        for (topic, kind, standing) in popped(broker, &mut of_group, lag, (group, &tags), now_ms) {
            add(&topic, kind == Kind::Retry, standing);
        }
        for ((topic, is_retry), standing) in standings {
            put(&topic, is_retry, standing);
        }
        of_group.finish();
    }
    page.one(&names::TIMES_MISSING, reading.finish());
}

/// Where a group stands that pulls: it has offsets there, and has not left them for others.
fn pulled(broker: &Broker, group: &str) -> Vec<(String, Vec<offsets::Standing>)> {
    let mut topics = broker.state.offsets.of_group(group);
    let online = broker.clients.consumer_group(group);
    if let Some(online) = online.filter(|online| !online.subscriptions.is_empty()) {
        let commits = online.message_model != MessageModel::Broadcasting;
        topics.retain(|(topic, _)| commits && online.subscriptions.contains_key(topic));
    }
    topics.retain(|(topic, _)| broker.state.pops.find(group, topic).is_none());
    topics.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    topics
}

fn of_topic(
    broker: &Broker,
    times: &mut OfGroup<'_, '_>,
    lag: &mut TagLag<'_>,
    subscription: (&str, &Tags),
    topic: &str,
    queues: &[offsets::Standing],
) -> Standing {
    let mut all = Standing::default();
    let known = broker.store.queues_of(topic);
    for standing in queues {
        let Ok(at) = known.binary_search_by_key(&standing.queue_id, |(id, _)| *id) else {
            continue;
        };
        let queue = known[at].1;
        let committed = standing.committed;
        let given = standing.pulled.unwrap_or(committed).max(committed);
        let backlogs = broker.store.backlog(queue, [committed, given]);
        let [committed, given] = lag.matching(subscription, queue, backlogs);
        let reached = Reached { committed, given, held: None, again: 0 };
        all.add(with_times(broker, times, queue, reached));
    }
    all
}

/// What a group pops: from each topic, and what came back of it.
fn popped(
    broker: &Broker,
    times: &mut OfGroup<'_, '_>,
    lag: &mut TagLag<'_>,
    (group, tags): (&str, &GroupTags<'_>),
    now_ms: i64,
) -> Vec<(String, Kind, Standing)> {
    let mut found = Vec::new();
    for subscription in broker.state.pops.of_group(group) {
        for kind in [Kind::Topic, Kind::Retry] {
            let mut all = Standing::default();
            let mut any = kind == Kind::Topic;
            let tags = if kind == Kind::Topic { tags.of(&subscription.topic) } else { Tags::All };
            for pop_queue in subscription.pop_queues() {
                if pop_queue.kind != kind {
                    continue;
                }
                any = true;
                let (committed, given, held, again) = {
                    let ledger = pop_queue.ledger.lock();
                    (ledger.committed(), ledger.next(), ledger.in_flight(), ledger.ready(now_ms))
                };
                // The end last: what was committed before cannot be behind it.
                let [committed, given] = broker.store.backlog(pop_queue.queue, [committed, given]);
                // The ledger holds only messages that matched.
                let [given, _] = lag.matching((group, &tags), pop_queue.queue, [given, given]);
                let held = Some(super::count(held));
                let again = super::count(again);
                let reached = Reached { committed, given, held, again };
                all.add(with_times(broker, times, pop_queue.queue, reached));
            }
            if any {
                found.push((subscription.topic.to_string(), kind, all));
            }
        }
    }
    found.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    found
}

fn with_times(
    broker: &Broker,
    times: &mut OfGroup<'_, '_>,
    queue: QueueRef,
    reached: Reached,
) -> Standing {
    let (standing, not_consumed, not_given) = reached.standing();
    let mut oldest = |which, offset: i64| {
        // What cannot be read now is tried again for the next answer.
        let look_up = || broker.store.store_time_near(queue, offset).ok().flatten();
        let found = times.of((queue, which), offset, clock::instant, look_up);
        found.map_or(Oldest::Unknown, Oldest::At)
    };
    let at_consumed = not_consumed.map_or(Oldest::None, |at| oldest(Which::NotConsumed, at));
    let at_given = match not_given {
        None => Oldest::None,
        same if same == not_consumed => at_consumed,
        Some(at) => oldest(Which::NotGiven, at),
    };
    Standing { not_consumed: at_consumed, not_given: at_given, ..standing }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_figure_is_ever_negative_and_they_fit_together() {
        let backlog = |first| Backlog { first, messages: 10 - first };
        let pull = |committed, given| (backlog(committed), backlog(given), None, 0);
        for (what, (committed, given, held, again), counts, oldest) in [
            ("all consumed", pull(10, 10), [0, 0, 0], (None, None)),
            ("some given", pull(4, 7), [6, 3, 3], (Some(4), Some(7))),
            ("only committed", pull(4, 4), [6, 0, 6], (Some(4), Some(4))),
            (
                "popped, one due again",
                (backlog(4), backlog(8), Some(2), 1),
                [4, 1, 3],
                (Some(4), Some(8)),
            ),
            (
                "deleted while held",
                (backlog(8), backlog(8), Some(2), 9),
                [4, 0, 4],
                (Some(8), Some(8)),
            ),
        ] {
            let (standing, not_consumed, not_given) =
                Reached { committed, given, held, again }.standing();
            assert_eq!([standing.lag, standing.in_flight, standing.ready], counts, "{what}");
            assert_eq!((not_consumed, not_given), oldest, "{what}");
        }
    }

    #[test]
    fn an_age_that_is_not_known_is_not_made_up() {
        let all = |parts: &[Oldest]| parts.iter().fold(Oldest::None, |all, part| all.or(*part));
        assert_eq!(all(&[]).age(10), Some(0));
        assert_eq!(all(&[Oldest::At(7), Oldest::None, Oldest::At(4)]).age(10), Some(6));
        assert_eq!(all(&[Oldest::At(7), Oldest::Unknown]).age(10), None);
        assert_eq!(Oldest::At(12).age(10), Some(0), "a clock that was set back");
    }
}
