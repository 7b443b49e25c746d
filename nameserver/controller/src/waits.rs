//! The broker groups whose election waits for replicas: since when, and the explanation for operators. Pure, takes `now`.

use std::collections::{BTreeSet, HashMap};

use crate::groups::{BrokerId, Group};

/// The key that limits a wait.
pub(crate) const TIMEOUT_KEY: &str = "replicaRecoveryTimeoutMillis";
/// A wait is logged when it has lasted so long, and then once in each period.
const LOG_AFTER_MS: i64 = 1_000;
const LOG_PERIOD_MS: i64 = 30_000;

#[derive(Debug)]
struct Wait {
    epoch: i32,
    since: i64,
    next_log: i64,
}

/// The waits by group. They are not replicated, so a new leading controller begins each wait again.
#[derive(Debug, Default)]
pub(crate) struct Waits(HashMap<String, Wait>);

impl Waits {
    /// For how long the election of this epoch has waited.
    pub(crate) fn waited_ms(&self, name: &str, epoch: i32, now: i64) -> i64 {
        self.0.get(name).filter(|wait| wait.epoch == epoch).map_or(0, |wait| now - wait.since)
    }

    /// Records that the election waits. Returns whether a log line is due.
    pub(crate) fn note(&mut self, name: &str, epoch: i32, now: i64) -> bool {
        let new = || Wait { epoch, since: now, next_log: now + LOG_AFTER_MS };
        let wait = self.0.entry(name.to_owned()).or_insert_with(new);
        if wait.epoch != epoch {
            *wait = new();
        }
        let is_due = now >= wait.next_log;
        if is_due {
            wait.next_log = now + LOG_PERIOD_MS;
        }
        is_due
    }

    pub(crate) fn end(&mut self, name: &str) {
        self.0.remove(name);
    }
}

/// `replica 2 (host:port), replica 3 (host:port)`.
pub(crate) fn list(group: &Group, ids: &BTreeSet<BrokerId>) -> String {
    let known = ids.iter().filter_map(|id| Some((id, &group.replicas.get(id)?.address)));
    known.map(|(id, address)| format!("replica {id} ({address})")).collect::<Vec<_>>().join(", ")
}

/// Why the group has no master, and how an operator ends the wait. `best` is the replica that would be elected.
pub(crate) fn explanation(
    name: &str,
    group: &Group,
    awaited: &BTreeSet<BrokerId>,
    best: Option<BrokerId>,
    left_ms: Option<i64>,
) -> String {
    let awaited = list(group, awaited);
    let cluster = &group.cluster;
    let best = best.map_or_else(|| "ID".to_owned(), |id| id.to_string());
    let explanation = format!(
        "group {name} has no master: its running replicas have restarted and may have lost messages. The election \
         waits for {awaited}. The awaited replicas may have more messages. To discard the messages that exist only \
         on those replicas, run `ferromq tools admin electMaster -a CONTROLLER -c {cluster} -bn {name} -b {best}`"
    );

    let Some(left_ms) = left_ms else { return explanation };
    let seconds = left_ms.max(0) / 1000;
    format!(
        "{explanation}. The wait ends in {seconds} s ({TIMEOUT_KEY}), unless an awaited replica is starting"
    )
}

/// The same if a member has an intact log, so that no message is at risk.
pub(crate) fn brief_explanation(name: &str, group: &Group, awaited: &BTreeSet<BrokerId>) -> String {
    format!(
        "group {name} has no master yet. A running replica has all messages, and the election waits only briefly \
         for {}, or until an awaited replica has finished starting",
        list(group, awaited)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_epoch_has_its_own_wait_and_the_log_is_not_flooded() {
        let mut waits = Waits::default();
        let logged = [100, 1099, 1100, 31_099, 31_100].map(|now| waits.note("g", 4, now));
        assert_eq!(logged, [false, false, true, false, true]);
        assert_eq!((waits.waited_ms("g", 4, 40_100), waits.waited_ms("g", 6, 40_100)), (40_000, 0));
        waits.note("g", 6, 50_000);
        assert_eq!(waits.waited_ms("g", 6, 50_500), 500);
    }
}
