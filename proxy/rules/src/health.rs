//! The statistics of rules for the history and the findings of the cluster.

use std::sync::atomic::Ordering;

use protocol::body::history::{FailingTarget, SeriesKey, SeriesKind};
use remoting::clock;

use crate::bridge::Bridge;
use crate::delivery::backlog;

impl Bridge {
    /// The names of all rules, as `BUS/RULE`.
    pub fn rule_names(&self) -> Vec<String> {
        let plan = self.configuration.plan();
        let rules = self.definitions.buses().into_iter().flat_map(|bus| plan.rules(&bus.name));
        rules.map(|it| format!("{}/{}", it.rule.bus, it.rule.name)).collect()
    }

    /// The delivered, failed and dead events of each target, since this proxy first delivered to it.
    pub fn target_counts(&self) -> Vec<(SeriesKey, [u64; 3])> {
        let mut all = Vec::new();
        for queue in self.deliveries.queues.all() {
            let it = &queue.target_state().target;
            let counts = &queue.counts;
            let key = SeriesKey::new(SeriesKind::Target, &it.bus, &it.rule, &it.target.name);
            let counts = [&counts.delivered, &counts.failed, &counts.dead];
            all.push((key, counts.map(|count| count.load(Ordering::Relaxed))));
        }
        all
    }

    /// The targets whose latest attempts in this proxy have all failed, sorted by name.
    pub fn failing_targets(&self) -> Vec<FailingTarget> {
        let mut failing = Vec::new();
        let now_ms = clock::now_ms();
        for state in self.deliveries.queues.all().iter().map(|queue| queue.target_state()) {
            let it = &state.target;
            let error = state.failures.lock().lasting_error(now_ms);
            failing.extend(error.map(|error| {
                let is_full = self.deliveries.backlog.is_full();
                let error = if is_full { format!("{error}; {}", backlog::FULL) } else { error };
                let bus = it.bus.clone();
                let rule = it.rule.clone();
                let target = it.target.name.clone();
                FailingTarget { bus, rule, target, error }
            }));
        }
        failing.sort();
        failing
    }
}
