//! The event bridge's metrics for Prometheus and collectors, by bus and by target.

use std::collections::HashSet;

use telemetry::{Metric, Page};

use crate::bridge::Bridge;
use crate::bus::BusCounts;
use crate::delivery::queue::Counts;

const RECEIVED: Metric = Metric::counter(
    "ferromq_events_received_total",
    "Events published to a bus through this proxy",
);
const COMPARED: Metric = Metric::counter(
    "ferromq_events_compared_total",
    "Events that this proxy compared with the rules of a bus",
);
const INVALID: Metric = Metric::counter(
    "ferromq_events_unfit_total",
    "Messages on a bus that are not valid events or violate a schema, and so become dead letters",
);
const UNDECODABLE: Metric = Metric::counter(
    "ferromq_events_undecodable_total",
    "Events that rules have read and whose data cannot be decoded with a schema",
);
const MATCHED: Metric =
    Metric::counter("ferromq_events_matched_total", "Events that matched the rule of a target");
const ATTEMPTS: Metric =
    Metric::counter("ferromq_event_attempts_total", "Attempts to deliver events to a target");
const DELIVERED: Metric =
    Metric::counter("ferromq_events_delivered_total", "Events that a target accepted");
const FAILED: Metric =
    Metric::counter("ferromq_events_failed_total", "Events in failed delivery attempts");
const PARKED: Metric =
    Metric::counter("ferromq_events_parked_total", "Deliveries stored for a later retry");
const DEAD: Metric =
    Metric::counter("ferromq_events_dead_total", "Events moved to the dead-letter topic");
const OPEN: Metric = Metric::gauge(
    "ferromq_event_target_open",
    "1 if the target is available, 0 if its circuit breaker is open after repeated failures",
);
const WEBHOOKS: Metric = Metric::counter(
    "ferromq_webhook_requests_total",
    "Requests to a webhook source, by result: stored, handshake, rejected or failed",
);
const REJECTED: Metric = Metric::counter(
    "ferromq_schema_rejections_total",
    "Messages that this proxy refused because they violate the enforced schema of a topic",
);

/// All metrics of the event bridge.
pub const METRICS: &[Metric] = &[
    RECEIVED,
    COMPARED,
    INVALID,
    UNDECODABLE,
    MATCHED,
    ATTEMPTS,
    DELIVERED,
    FAILED,
    PARKED,
    DEAD,
    OPEN,
    WEBHOOKS,
    REJECTED,
];

impl Bridge {
    /// Adds the current values of all event metrics to `page`.
    pub fn write_metrics(&self, page: &mut Page) {
        for (bus, BusCounts { received, compared, invalid, undecodable }) in &self.buses.counts() {
            page.metric(&RECEIVED).add(&[("bus", bus)], received.cast_signed());
            page.metric(&COMPARED).add(&[("bus", bus)], compared.cast_signed());
            page.metric(&INVALID).add(&[("bus", bus)], invalid.cast_signed());
            page.metric(&UNDECODABLE).add(&[("bus", bus)], undecodable.cast_signed());
        }
        for (topic, count) in &self.subjects.rejections() {
            page.metric(&REJECTED).add(&[("topic", topic)], count.cast_signed());
        }
        let mut reported = HashSet::new();
        for queue in self.deliveries.queues.all() {
            let state = queue.target_state();
            let compiled_target = &state.target;
            reported.insert(compiled_target.path.clone());
            let of_target = [
                ("bus", compiled_target.bus.as_str()),
                ("rule", compiled_target.rule.as_str()),
                ("target", compiled_target.target.name.as_str()),
            ];
            let Counts { matched, attempts, delivered, failed, parked, dead } = &queue.counts;
            for (metric, count) in [
                (&MATCHED, matched),
                (&ATTEMPTS, attempts),
                (&DELIVERED, delivered),
                (&FAILED, failed),
                (&PARKED, parked),
                (&DEAD, dead),
            ] {
                let count = count.load(std::sync::atomic::Ordering::Relaxed);
                page.metric(metric).add(&of_target, count.cast_signed());
            }
            page.metric(&OPEN).add(&of_target, state.is_available().into());
        }
        self.write_idle_targets(&reported, page);
        let sources = self.control.all_webhooks();
        for (source, result, count) in self.webhook_counts.snapshot(&sources) {
            let labels = [("bus", &*source.bus), ("webhook", &*source.name), ("result", result)];
            page.metric(&WEBHOOKS).add(&labels, count.cast_signed());
        }
    }

    /// Reports 0 dead letters for each target that has had no event yet. Prometheus cannot see an increase in a
    /// series that first appears with the value 1, so the alert would miss the first dead letter.
    fn write_idle_targets(&self, reported: &HashSet<String>, page: &mut Page) {
        let rules: Vec<_> = {
            let plan = self.configuration.plan();
            plan.buses().iter().flat_map(|bus| plan.rules(&bus.name)).collect()
        };
        let mut series = page.metric(&DEAD);
        for idle in rules.iter().flat_map(|rule| &rule.targets) {
            if !reported.contains(&idle.path) {
                let bus = &idle.bus;
                let rule = &idle.rule;
                let target = &idle.target.name;
                series.add(&[("bus", bus), ("rule", rule), ("target", target)], 0);
            }
        }
    }
}
