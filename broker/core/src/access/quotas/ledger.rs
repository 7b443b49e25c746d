//! A broker's memory of quotas: the compiled rules, its own usage, and that of the other masters.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use auth::quota::{Quota, Report, Rules};
use parking_lot::Mutex;

use super::kafka_consumers::Reports;
use super::meters::Meters;

#[derive(Debug, Default)]
pub struct Quotas {
    pub(super) compiled: ArcSwap<Compiled>,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) queues: Mutex<QueueCounts>,
    pub kafka_consumers: Mutex<Reports>,
}

/// The rules, with the sources from which they were compiled.
#[derive(Debug, Default)]
pub(super) struct Compiled {
    pub(super) generation: u64,
    pub(super) of_key: Arc<Vec<Quota>>,
    pub(super) rules: Option<Arc<Rules>>,
}

/// The queues of each team on this broker, in the order of the rules.
#[derive(Debug, Default)]
pub(super) struct QueueCounts {
    /// That of the topic table.
    pub(super) generation: u64,
    pub(super) rules: Arc<Rules>,
    pub(super) counts: Vec<u64>,
}

/// Its tables have the names of the quotas as keys.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) meters: Meters,
    storage: HashMap<String, Storage>,
    /// The last report of each other broker group.
    reports: BTreeMap<String, Report>,
    elsewhere: HashMap<String, Holdings>,
}

/// The bytes of a team on this broker.
#[derive(Debug, Clone, Copy, Default)]
struct Storage {
    measured: u64,
    /// Written since the last measurement began.
    written: u64,
    /// Written before that, and not yet part of `measured`.
    measuring: u64,
}

/// What a team has on the other broker groups.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Holdings {
    pub(super) storage: u64,
    pub(super) queues: u64,
}

impl Quotas {
    /// The result of the measurement that begins now includes all messages so far.
    pub fn begin_measurement(&self) {
        for storage in self.ledger.lock().storage.values_mut() {
            storage.measuring += std::mem::take(&mut storage.written);
        }
    }

    /// Takes the bytes of all teams.
    pub fn end_measurement(&self, bytes: impl Iterator<Item = (String, u64)>) {
        let mut ledger = self.ledger.lock();
        let old = std::mem::take(&mut ledger.storage);
        for (team, measured) in bytes {
            let written = old.get(&team).map_or(0, |storage| storage.written);
            ledger.storage.insert(team, Storage { measured, written, measuring: 0 });
        }
    }
}

impl Ledger {
    pub(super) fn write(&mut self, team: &str, bytes: u64) {
        match self.storage.get_mut(team) {
            Some(storage) => storage.written += bytes,
            None => {
                let storage = Storage { written: bytes, ..Storage::default() };
                self.storage.insert(team.to_owned(), storage);
            }
        }
    }

    pub(super) fn stored_here(&self, team: &str) -> u64 {
        self.storage.get(team).map_or(0, |it| it.measured + it.measuring + it.written)
    }

    pub(super) fn elsewhere(&self, team: &str) -> Holdings {
        self.elsewhere.get(team).copied().unwrap_or_default()
    }

    /// Takes the answers of all other broker groups. A group without an answer uses no rate, but
    /// still has its messages and queues.
    pub(super) fn hear(&mut self, answers: Vec<(String, Option<Report>)>, now: Duration) {
        let mut old = std::mem::take(&mut self.reports);
        for (group, answer) in answers {
            let last = old.remove(&group).map(|last| Report { demands: Vec::new(), ..last });
            self.reports.insert(group, answer.or(last).unwrap_or_default());
        }

        self.meters.share_with(self.reports.values().flat_map(|report| &report.demands), now);
        self.elsewhere.clear();
        for usage in self.reports.values().flat_map(|report| &report.quotas) {
            let holdings = self.elsewhere.entry(usage.quota.name.clone()).or_default();
            holdings.storage = holdings.storage.saturating_add(usage.storage);
            holdings.queues = holdings.queues.saturating_add(usage.queues);
        }
    }
}

#[cfg(test)]
mod tests {
    use auth::quota::Usage;

    use super::*;

    #[test]
    fn messages_count_once_before_during_and_after_a_measurement() {
        let quotas = Quotas::default();
        let stored = || quotas.ledger.lock().stored_here("Team:a");
        quotas.ledger.lock().write("Team:a", 100);
        quotas.begin_measurement();
        quotas.ledger.lock().write("Team:a", 20);
        assert_eq!(stored(), 120);

        quotas.end_measurement([("Team:a".to_owned(), 70)].into_iter());
        assert_eq!(stored(), 90);
    }

    #[test]
    fn a_silent_broker_group_keeps_its_storage_until_it_is_no_longer_listed() {
        let quota = Quota { name: "Team:a".to_owned(), ..Quota::default() };
        let usage = Usage { quota, storage: 7, ..Usage::default() };
        let report = Report { quotas: vec![usage], demands: Vec::new() };

        let mut ledger = Ledger::default();
        for (answers, expected) in [
            (vec![("b".to_owned(), Some(report))], 7),
            (vec![("b".to_owned(), None)], 7),
            (Vec::new(), 0),
        ] {
            ledger.hear(answers, Duration::ZERO);
            assert_eq!(ledger.elsewhere("Team:a").storage, expected);
        }
    }
}
