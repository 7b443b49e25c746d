//! The metrics of flows for Prometheus and collectors. Each proxy reports its own tasks.

use std::collections::HashMap;

use flow::api::Counts;
use flow_runner::Metrics;
use telemetry::{Metric, Page, Unit};

use crate::service::Flows;

const LAG: Metric = Metric::gauge(
    "ferromq_flow_lag_seconds",
    "Age of the oldest message that the flow's tasks in this proxy have not processed",
)
.in_unit(Unit::Seconds);
const TASKS: Metric = Metric::gauge("ferromq_flow_tasks", "Tasks of the flow in this proxy");
const WAITING: Metric = Metric::gauge(
    "ferromq_flow_waiting_tasks",
    "Tasks that cannot continue, for example because a target is unavailable",
);
const PAUSED: Metric = Metric::gauge("ferromq_flow_paused", "1 if the flow is paused");
const STATE: Metric =
    Metric::gauge("ferromq_flow_state_bytes", "Size of the flow's state in this proxy")
        .in_unit(Unit::Bytes);
const READ: Metric =
    Metric::counter("ferromq_flow_read_total", "Source messages that entered the steps");
const WRITTEN: Metric =
    Metric::counter("ferromq_flow_written_total", "Events that targets stored or accepted");
const DEAD: Metric = Metric::counter("ferromq_flow_dead_total", "Events that became dead letters");
const LATE: Metric =
    Metric::counter("ferromq_flow_late_total", "Dead letters of events that arrived too late");
const SKIPPED: Metric = Metric::counter(
    "ferromq_flow_skipped_total",
    "Messages that retention deleted before the flow read them",
);
const COMPACTED: Metric = Metric::counter(
    "ferromq_flow_compacted_total",
    "Replaced values that compaction removed before the flow read them",
);
const LOG: Metric = Metric::gauge(
    "ferromq_flow_source_log_bytes",
    "Size of the part of a database's log that the flow still needs",
)
.in_unit(Unit::Bytes);
const LOG_LEFT: Metric = Metric::gauge(
    "ferromq_flow_source_log_left_seconds",
    "Time until the database can delete a part of its log that the flow needs",
)
.in_unit(Unit::Seconds);
const LOG_AT_RISK: Metric = Metric::gauge(
    "ferromq_flow_source_log_at_risk",
    "1 if the log that the flow needs is large or will soon be deleted",
);

/// All metrics of flows.
pub const METRICS: &[Metric] = &[
    LAG,
    TASKS,
    WAITING,
    PAUSED,
    STATE,
    READ,
    WRITTEN,
    DEAD,
    LATE,
    SKIPPED,
    COMPACTED,
    LOG,
    LOG_LEFT,
    LOG_AT_RISK,
];

impl Flows {
    /// Adds the current values to `page`. A flow without tasks in this proxy reports zeros, because Prometheus cannot
    /// see an increase in a series that first appears with the value 1.
    pub fn write_metrics(&self, page: &mut Page) {
        let running = self.runner.metrics();
        let running: HashMap<&str, &Metrics> =
            running.iter().map(|metrics| (metrics.flow.as_str(), metrics)).collect();
        for (name, entry) in self.catalog.entries().iter() {
            let labels = [("flow", name.as_str())];
            let metrics = running.get(name.as_str());
            let Counts { read, written, dead, late, skipped, compacted } =
                metrics.map(|it| it.counts).unwrap_or_default();
            // A flow that cannot be compiled, or that a proxy has paused, needs attention as a waiting task does.
            let is_blocked =
                self.runs_tasks && (entry.compiled.is_err() || entry.record.pause_reason.is_some());
            page.metric(&LAG).add_float(&labels, metrics.map_or(0.0, |it| it.lag_seconds));
            for (metric, value) in [
                (&TASKS, metrics.map_or(0, |it| it.tasks as u64)),
                (&WAITING, metrics.map_or(0, |it| it.waiting_tasks as u64).max(is_blocked.into())),
                (&PAUSED, entry.record.paused.into()),
                (&STATE, metrics.map_or(0, |it| it.state_bytes)),
                (&READ, read),
                (&WRITTEN, written),
                (&DEAD, dead),
                (&LATE, late),
                (&SKIPPED, skipped),
                (&COMPACTED, compacted),
            ] {
                page.metric(metric).add(&labels, value.cast_signed());
            }
            let Some(log) = metrics.and_then(|it| it.source_log.as_ref()) else { continue };
            page.metric(&LOG).add(&labels, log.bytes.cast_signed());
            page.metric(&LOG_AT_RISK).add(&labels, log.warning.is_some().into());
            if let Some(seconds) = log.seconds_left {
                page.metric(&LOG_LEFT).add(&labels, seconds.cast_signed());
            }
        }
    }
}
