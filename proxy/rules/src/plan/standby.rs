//! The part of the plan that says whether this cluster or the other side of a mirror does the work
//! of a rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use definitions::keys::read;
use events::rule::{Bus, Rule, follower_group};
use events::standby::{Copies, HANDOVER, Handover, SOURCE, Source, TAKEOVER, Takeover, rule_path};
use json::Exact;
use mirror::held::SCHEDULED_QUEUE;
use mirror::mark::Mark;
use protocol::properties;
use protocol::record::Record;
use worker::Queue;

use crate::names::Reader;

/// The property of a retry with the highest number of all handovers at the time when it was stored.
const HANDOVERS: &str = "EB_HANDOVERS";

/// The sources of the mirrors that copy to this cluster, by the ids of the mirrors.
pub type Sources = BTreeMap<String, Arc<Source>>;

#[derive(Debug, Default)]
pub(crate) struct Standby {
    pub(crate) sources: Sources,
    /// By the keys of their records.
    takeovers: BTreeMap<String, Arc<Takeover>>,
    handovers: BTreeMap<String, Handover>,
}

impl Standby {
    /// Applies a changed record of one of the three kinds.
    pub(super) fn change(&mut self, key: &str, value: Option<Exact>) -> serde_json::Result<()> {
        fn set<T>(all: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
            match value {
                Some(value) => all.insert(key.to_owned(), value),
                None => all.remove(key),
            };
        }

        match key.split_once('/') {
            Some((SOURCE, id)) => set(&mut self.sources, id, read(value)?.map(Arc::new)),
            Some((TAKEOVER, _)) => set(&mut self.takeovers, key, read(value)?.map(Arc::new)),
            Some((HANDOVER, _)) => set(&mut self.handovers, key, read(value)?),
            _ => {}
        }
        Ok(())
    }

    /// Whether a rule leaves an event of its bus to another cluster. A switch may give a copy back
    /// as a [`Takeover`].
    pub(crate) fn skips_event(&self, rule: &Rule, queue: &Queue, record: &Record<'_>) -> bool {
        if rule.copies == Copies::Auto && self.sources.is_empty() && self.handovers.is_empty() {
            return false;
        }
        if let Some(mark) = Mark::of(record) {
            return rule.copies == Copies::Ignore || self.follows(rule, mark.from.site);
        }

        let mut spans = self.handovers_of(rule).flat_map(|handover| &handover.spans);
        spans.any(|span| {
            span.offsets.contains(&record.queue_offset)
                && record.store_timestamp <= span.last_ms
                && (&span.topic, &span.queue) == (&queue.topic, &queue.text())
        })
    }

    /// Whether a due retry is left to another cluster. Of the source's retries, a follower delivers
    /// those that a switch has scheduled. The copies of the others were due at the source. `rule` is
    /// `None` if this cluster has no rule with the path `path`.
    pub(crate) fn skips_retry(&self, path: &str, rule: Option<&Rule>, record: &Record<'_>) -> bool {
        if let Some(Mark { from, .. }) = Mark::of(record) {
            let follows = rule.is_some_and(|rule| self.follows(rule, from.site));
            return from.queue != SCHEDULED_QUEUE || !follows;
        }
        let stamp = properties::get_number(record.properties, HANDOVERS).unwrap_or(0);
        let mut handovers = self.handovers.values();
        handovers.any(|handover| stamp < handover.number && handover.rules.contains(path))
    }

    /// Adds the properties by which a mirror and [`Self::skips_retry`] tell which cluster delivers
    /// a new retry.
    pub(crate) fn stamp_retry(&self, bus: Option<&Bus>, stored: &mut Vec<u8>) {
        if let Some(bus) = bus.filter(|bus| bus.topic() != bus.name) {
            properties::append(stored, mirror::rewrite::BUS_TOPIC, bus.topic().as_bytes());
        }
        if let Some(number @ 1..) = self.handovers.values().map(|handover| handover.number).max() {
            properties::append(stored, HANDOVERS, number.to_string().as_bytes());
        }
    }

    /// The site that fires the schedule of a rule in place of this cluster.
    pub(crate) fn firing_site(&self, rule: &Rule) -> Option<&str> {
        let path = rule_path(&rule.bus, &rule.name);
        let mut sources =
            self.sources.values().filter(|source| source.is_following && !source.leads);
        let source =
            sources.find(|source| source.rules.contains_key(&path)).map(|source| &*source.site);
        let target = || {
            self.handovers_of(rule)
                .find(|handover| handover.is_away)
                .map(|handover| &*handover.site)
        };
        source.or_else(target).filter(|_| rule.copies == Copies::Auto)
    }

    /// Whether a promotion has stopped a reader in order to take its position.
    pub(crate) fn stops(&self, reader: &Reader) -> bool {
        let mut stopping =
            self.handovers.values().filter(|handover| !handover.stopped_buses.is_empty());
        match reader {
            Reader::Bus(bus) | Reader::Rule { bus, .. } | Reader::Target { bus, .. } => {
                stopping.any(|handover| handover.stopped_buses.contains(bus))
            }
            Reader::Retries | Reader::Schedules => stopping.next().is_some(),
            Reader::Replay { .. } | Reader::Archive { .. } => false,
        }
    }

    /// The keys of the handovers that stop readers.
    pub(crate) fn stopping(&self) -> BTreeSet<String> {
        let stopping =
            self.handovers.iter().filter(|(_, handover)| !handover.stopped_buses.is_empty());
        stopping.map(|(key, _)| key.clone()).collect()
    }

    /// The groups that hold copies in `topic` for a rule: while it follows, and until it has finished its takeovers.
    pub(crate) fn follower_groups(&self, rule: &Rule, topic: &str) -> Vec<String> {
        let path = rule_path(&rule.bus, &rule.name);
        let follows = |source: &Source| {
            let theirs = source.rules.get(&path);
            source.is_following
                && rule.copies == Copies::Auto
                && theirs.is_some_and(|theirs| theirs.topic == topic && !theirs.readers.is_empty())
        };
        let is_unfinished = |takeover: &&Arc<Takeover>| {
            let mut targets = rule.targets.iter().map(|target| format!("{path}/{}", target.name));
            takeover.span.topic == topic && targets.any(|target| takeover.targets.contains(&target))
        };

        let followed = self.sources.iter().filter(|(_, source)| follows(source)).map(|(id, _)| id);
        let switched = self.takeovers.values().filter(is_unfinished);
        let ids = followed.chain(switched.map(|takeover| &takeover.mirror_id));
        ids.map(|id| follower_group(&path, id)).collect()
    }

    pub(crate) fn has_takeovers(&self) -> bool {
        !self.takeovers.is_empty()
    }

    /// The unfinished takeovers of completed switches in a queue, each with its key and the site of
    /// its copies.
    pub(crate) fn takeovers<'a>(
        &'a self,
        queue: &'a Queue,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<Takeover>, &'a str)> {
        let here = self.takeovers.iter().filter(|(_, takeover)| takeover.span.topic == queue.topic);
        here.filter(|(_, takeover)| takeover.queue == queue.text()).filter_map(|(key, takeover)| {
            let source = self.sources.get(&takeover.mirror_id)?;
            (source.switches >= takeover.switch).then_some((key, takeover, &*source.site))
        })
    }

    fn follows(&self, rule: &Rule, site: &str) -> bool {
        let path = rule_path(&rule.bus, &rule.name);
        rule.copies == Copies::Auto
            && self
                .sources
                .values()
                .any(|source| source.site == site && source.rules.contains_key(&path))
    }

    fn handovers_of(&self, rule: &Rule) -> impl Iterator<Item = &Handover> {
        self.handovers
            .values()
            .filter(|handover| handover.rules.contains(&rule_path(&rule.bus, &rule.name)))
    }
}
