//! Decides which lanes of a group have consumers, and so which messages a pop leaves to others.
//!
//! All lanes share the ledger of a queue. A pop passes the messages of other lanes, and they stay in
//! the ledger as due. The lane of a message is not stored: each pop derives it from the present
//! definitions. A change of them, or the end of a lane, can therefore neither lose nor repeat one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use protocol::broadcast::INSTANCES_MAX;
use protocol::lanes::{Index, Lanes, MAIN};
use protocol::record::Record;

use crate::consumer::Consumer;
use crate::filters::Selector;
use crate::pops::ledger::Ledger;

/// A connected consumer that has asked for no messages for this long does not count, so that one
/// that hangs does not stop the group.
const CONNECTED_IDLE_MS: i64 = 120_000;
/// The same for a consumer that no proxy reports, as over HTTP.
const UNREPORTED_IDLE_MS: i64 = 30_000;
/// The reports of proxies are looked up again after this time.
const REFRESH_MS: i64 = 250;

/// A set of lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneSet(u16);

/// The consumers of a group in one topic.
#[derive(Debug, Default)]
pub struct LaneMembers {
    lanes: Arc<Lanes>,
    /// The [generation](crate::pops::PopSubscription::generation) of `lanes`.
    generation: Option<u32>,
    members: HashMap<Consumer, Member>,
    refreshed_ms: i64,
    /// `None` after a change.
    presence: Option<Arc<Presence>>,
}

#[derive(Debug)]
struct Member {
    lane: Index,
    /// The end of its last request, or the time at which it was first reported.
    asked_until_ms: i64,
    is_reported: bool,
    selector: Option<Arc<Selector>>,
}

#[derive(Debug)]
struct Presence {
    lanes: Arc<Lanes>,
    generation: u32,
    /// The lanes that have consumers.
    served: LaneSet,
    /// The filters in each lane. It is empty while all consumers have the same one.
    filters: Vec<(Index, Arc<Selector>)>,
}

/// The lanes as one attempt of a pop sees them.
#[derive(Clone, Debug)]
pub struct LaneView {
    presence: Arc<Presence>,
    pub own: Index,
}

/// The lanes of the messages that unordered pops have passed in one queue, so that later pops need
/// not read them again.
#[derive(Debug, Default)]
pub struct Passed {
    generation: u32,
    lanes: BTreeMap<i64, Index>,
}

impl LaneSet {
    pub const ALL: Self = Self(u16::MAX);

    pub fn of(lanes: impl IntoIterator<Item = Index>) -> Self {
        Self(lanes.into_iter().fold(0, |bits, lane| bits | 1 << lane))
    }

    #[inline]
    pub fn contains(self, lane: Index) -> bool {
        self.0 >> lane & 1 == 1
    }
}

impl Default for LaneSet {
    fn default() -> Self {
        Self::ALL
    }
}

impl Member {
    fn is_live(&self, now_ms: i64) -> bool {
        let idle_ms = if self.is_reported { CONNECTED_IDLE_MS } else { UNREPORTED_IDLE_MS };
        now_ms < self.asked_until_ms + idle_ms
    }
}

impl LaneMembers {
    /// Takes the definitions of a generation, unless it has them.
    pub fn define(&mut self, generation: u32, lanes: impl FnOnce() -> Lanes) {
        if self.generation >= Some(generation) {
            return;
        }
        self.generation = Some(generation);
        self.lanes = Arc::new(lanes());
        for (consumer, member) in &mut self.members {
            member.lane = self.lanes.of_consumer(&consumer.client, &consumer.user);
        }
        self.refreshed_ms = 0;
        self.presence = None;
    }

    /// Notes a request that may wait until `until_ms`, and returns the lane of its consumer.
    pub fn record(
        &mut self,
        consumer: &Consumer,
        selector: Option<&Arc<Selector>>,
        until_ms: i64,
    ) -> Index {
        let is_full = self.members.len() >= INSTANCES_MAX;
        let member = match self.members.get_mut(consumer) {
            Some(member) => member,
            None if is_full => return self.lanes.of_consumer(&consumer.client, &consumer.user),
            None => {
                self.presence = None;
                Self::add(&mut self.members, &self.lanes, consumer, until_ms)
            }
        };

        if selector.is_some() && member.selector.as_ref() != selector || !member.is_live(until_ms) {
            member.selector = selector.cloned().or_else(|| member.selector.take());
            self.presence = None;
        }
        member.asked_until_ms = member.asked_until_ms.max(until_ms);
        member.lane
    }

    fn add<'m>(
        members: &'m mut HashMap<Consumer, Member>,
        lanes: &Lanes,
        consumer: &Consumer,
        asked_until_ms: i64,
    ) -> &'m mut Member {
        members.entry(consumer.clone()).or_insert_with(|| Member {
            lane: lanes.of_consumer(&consumer.client, &consumer.user),
            asked_until_ms,
            is_reported: false,
            selector: None,
        })
    }

    /// The view of a consumer in the lane `own`. With `awaits_reports`, every lane counts as served.
    pub fn view(
        &mut self,
        own: Index,
        now_ms: i64,
        awaits_reports: bool,
        reported: impl FnOnce() -> HashSet<Consumer>,
    ) -> LaneView {
        if !(0..REFRESH_MS).contains(&(now_ms - self.refreshed_ms)) {
            self.refresh(&reported(), now_ms);
        }
        let presence = self.presence.take().unwrap_or_else(|| self.survey(now_ms, awaits_reports));
        self.presence = Some(presence.clone());
        LaneView { presence, own }
    }

    fn refresh(&mut self, reported: &HashSet<Consumer>, now_ms: i64) {
        self.members.retain(|consumer, member| {
            reported.contains(consumer) || !member.is_reported && member.is_live(now_ms)
        });
        for consumer in reported {
            Self::add(&mut self.members, &self.lanes, consumer, now_ms).is_reported = true;
        }
        self.refreshed_ms = now_ms;
        self.presence = None;
    }

    fn survey(&self, now_ms: i64, awaits_reports: bool) -> Arc<Presence> {
        let live = self.members.values().filter(|member| member.is_live(now_ms));
        let mut filters = Vec::new();
        for filter in
            live.clone().filter_map(|member| Some((member.lane, member.selector.clone()?)))
        {
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        if filters.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            filters.clear();
        }

        let served = LaneSet::of(live.map(|member| member.lane).chain([MAIN]));
        Arc::new(Presence {
            lanes: self.lanes.clone(),
            generation: self.generation.unwrap_or_default(),
            served: if awaits_reports { LaneSet::ALL } else { served },
            filters,
        })
    }
}

impl LaneView {
    /// It changes whenever a message may get another lane.
    pub fn generation(&self) -> u32 {
        self.presence.generation
    }

    pub fn filters_differ(&self) -> bool {
        !self.presence.filters.is_empty()
    }

    /// The lanes whose messages this pop takes: its own, and for the main lane those without consumers.
    #[inline]
    pub fn taken(&self) -> LaneSet {
        let unserved = if self.own == MAIN { !self.presence.served.0 } else { 0 };
        LaneSet(unserved | 1 << self.own)
    }

    #[inline]
    pub fn lane_of(&self, record: &[u8]) -> Index {
        let lane = |record: Record<'_>| {
            self.presence.lanes.of_message(record.properties, record.queue_offset)
        };
        Record::decode(record).map_or(MAIN, |(record, _)| lane(record))
    }

    /// Whether a message that this pop's filter selects is for another lane. It is not if no consumer of that
    /// lane selects it.
    #[inline]
    pub fn leaves(&self, record: &Record<'_>) -> bool {
        let Presence { lanes, served, filters, .. } = &*self.presence;
        let lane = lanes.of_message(record.properties, record.queue_offset);
        if self.taken().contains(lane) {
            return false;
        }

        let lane = if served.contains(lane) { lane } else { MAIN };
        let mut of_lane = filters.iter().filter(|(of, _)| *of == lane).peekable();
        of_lane.peek().is_none() || of_lane.any(|(_, filter)| filter.selects(record.properties))
    }
}

impl Passed {
    /// Forgets the lanes of earlier definitions, and those of messages that have left the ledger.
    pub fn update(&mut self, view: &LaneView, ledger: &Ledger) {
        if self.generation != view.generation() {
            *self = Self { generation: view.generation(), lanes: BTreeMap::new() };
        }
        if self.lanes.len() > 2 * ledger.in_flight() {
            self.lanes.retain(|offset, _| ledger.hold_of(*offset).is_some());
        }
    }

    /// Returns whether the lane of this message was unknown.
    #[inline]
    pub fn insert(&mut self, view: &LaneView, offset: i64, record: &[u8]) -> bool {
        self.generation == view.generation()
            && self.lanes.insert(offset, view.lane_of(record)).is_none()
    }

    /// Whether a message is known to be in none of these lanes.
    #[inline]
    pub fn is_outside(&self, offset: i64, lanes: LaneSet) -> bool {
        self.lanes.get(&offset).is_some_and(|lane| !lanes.contains(*lane))
    }
}

#[cfg(test)]
mod tests {
    use protocol::lanes::Lane;

    use super::*;

    fn members() -> LaneMembers {
        let users = vec!["new".to_owned()];
        let lane = Lane { name: "canary".to_owned(), share: Some(50), users, ..Lane::default() };
        let mut members = LaneMembers::default();
        members.define(0, || Lanes::new(vec![lane]).unwrap());
        members
    }

    #[test]
    fn the_main_lane_takes_over_when_the_consumers_of_a_lane_have_left_or_hang() {
        let canary = Consumer::new("pod-1", Some("new"));
        let falls_back = |members: &mut LaneMembers, now_ms, is_reported: bool| {
            let reported = || is_reported.then(|| canary.clone()).into_iter().collect();
            members.view(MAIN, now_ms, false, reported).taken().contains(1)
        };

        let mut members = members();
        assert!(falls_back(&mut members, 1000, false), "the lane has had no consumer");
        assert!(!falls_back(&mut members, 2000, true), "a consumer has connected");
        assert!(falls_back(&mut members, 2000 + CONNECTED_IDLE_MS, true), "it asks for nothing");

        assert_eq!(members.record(&canary, None, 200_000), 1);
        assert!(!falls_back(&mut members, 190_000, true), "it waits for messages");
        assert!(falls_back(&mut members, 191_000, false), "it has left");

        members.record(&canary, None, 300_000);
        assert!(!falls_back(&mut members, 299_000 + UNREPORTED_IDLE_MS, false), "it uses HTTP");
        assert!(falls_back(&mut members, 300_000 + UNREPORTED_IDLE_MS, false));
        assert!(!members.view(MAIN, 400_000, true, HashSet::new).taken().contains(1));
    }
}
