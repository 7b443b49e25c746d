//! Measures the lag for the metrics, and stores the ends that a failover needs for its report.

use std::sync::Arc;
use std::time::Duration;

use mirror::report::{Phase, ProblemKind};
use remoting::clock;
use tracing::debug;
use worker::{Queue, Seat};

use crate::context::Context;
use crate::gauge::Gauge;
use crate::lag::{Effort, Positions, Totals};
use crate::{bulletin, gaps, held};

pub(crate) const TASK: &str = "observer";
const PERIOD: Duration = Duration::from_secs(2);
/// The period grows by one [`PERIOD`] for this many queues, so that a large idle mirror stays cheap.
const QUEUES_PER_PERIOD: usize = 2000;
const EFFORT: Effort = Effort { suspect: 256, calm: 16, budget: Duration::from_secs(4) };

/// The facts whose change causes a write. An idle mirror writes nothing.
#[derive(Debug, PartialEq, Eq)]
struct Facts {
    unrecorded: Vec<(Queue, i64)>,
    is_answering: bool,
}

/// Sets the gauges to 0 when another proxy takes over, so that their sum over all proxies stays right.
struct Gauges<'c>(&'c Context);

/// Runs until it is dropped.
pub(crate) async fn run(context: &Arc<Context>, gauge: &Gauge, seat: &Seat) {
    let _gauges = Gauges(context);
    let mut stored = None;
    loop {
        if let Err(reason) = Box::pin(observe(context, gauge, seat, &mut stored)).await {
            debug!(
                mirror = context.definition().name,
                reason = reason.as_str(),
                "cannot measure the lag"
            );
        }
        let queues: usize = context.topics().values().map(|topic| topic.links.len()).sum();
        clock::tick(PERIOD * (1 + queues / QUEUES_PER_PERIOD) as u32).await;
    }
}

async fn observe(
    context: &Arc<Context>,
    gauge: &Gauge,
    seat: &Seat,
    stored: &mut Option<Facts>,
) -> worker::Result<()> {
    if stored.is_none() {
        gauge.load(context).await?;
    }
    if !context.gaps.borrow().is_empty() {
        gaps::release(context).await?;
    }
    // The task that holds messages sets this gauge, but does not run during a pause.
    if context.mirror.phase == Phase::Paused {
        context.counters.held_messages.set(held::status(context).await?.messages);
    }
    let members = seat.ids().1;
    let began_ms = clock::now_ms();
    let problems = bulletin::read(context, &members).await?;
    let positions = Positions::read(context).await?;
    let survey = positions.survey(context, gauge, &problems, EFFORT).await;
    let is_answering = survey.is_ok();
    // The long polls of idle queues notice a silent source much later.
    match survey.err().filter(|_| positions.source_seen_ms(gauge) < Some(began_ms)) {
        Some(reason) => context.problems.set(TASK, ProblemKind::Source, None, reason),
        None => context.problems.clear(TASK),
    }
    let Totals { lag_messages, lag_seconds, stopped_topics } = positions.totals(gauge);
    let counters = &context.counters;
    counters.lag_messages.set(lag_messages);
    counters.lag_seconds.set(lag_seconds);
    counters.stopped_topics.set(stopped_topics);
    let is_healthy = is_answering && problems.iter().all(|it| it.kind == ProblemKind::Warning);
    if is_healthy && lag_messages == 0 && context.mirror.phase == Phase::Running {
        gauge.with(|known| known.calm_ms = Some(began_ms));
    }
    let facts = Facts { unrecorded: positions.unrecorded(gauge), is_answering };
    if stored.as_ref() != Some(&facts) {
        gauge.store(context, &facts.unrecorded).await?;
        *stored = Some(facts);
    }
    bulletin::delete_others(context, &seat.ids().1).await
}

impl Drop for Gauges<'_> {
    fn drop(&mut self) {
        let it = &self.0.counters;
        for gauge in [&it.lag_messages, &it.lag_seconds, &it.stopped_topics, &it.held_messages] {
            gauge.set(0);
        }
    }
}
