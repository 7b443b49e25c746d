//! Measures the lag of a mirror with a bounded number of requests to the source.
//!
//! A task that works writes the end of its source queue into each checkpoint. The source therefore needs to be asked
//! mainly about queues that lag or have problems, and about the others only in turn.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use mirror::checkpoint::{Block, Checkpoint};
use mirror::lag;
use mirror::report::{Phase, Problem, ProblemKind, QueueStatus, TopicStatus};
use remoting::clock;
use worker::Queue;

use crate::context::{Context, Link, Topics};
use crate::gauge::{Gauge, Question};
use crate::{checkpoints, discovery};

const SURVEY_TIME: Duration = Duration::from_secs(5);
const SURVEY_TIME_PER_QUEUE: Duration = Duration::from_millis(10);

/// The queue maps and the checkpoints at one moment. Reading them never involves the source.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    pub(crate) topics: Arc<Topics>,
    checkpoints: Arc<HashMap<Queue, Checkpoint>>,
}

/// The limits of one measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Effort {
    /// The number of queues to ask about that lag or have a problem.
    pub(crate) suspect: usize,
    /// The number of other queues.
    pub(crate) calm: usize,
    pub(crate) budget: Duration,
}

/// The figures of a whole mirror.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) lag_messages: u64,
    pub(crate) lag_seconds: u64,
    pub(crate) stopped_topics: u64,
}

impl Positions {
    pub(crate) async fn read(context: &Arc<Context>) -> worker::Result<Self> {
        discovery::load(context).await?;
        Ok(Self { topics: context.topics(), checkpoints: checkpoints::read_all(context).await? })
    }

    /// True only if neither the maps nor the checkpoints have changed between the two moments.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.topics, &other.topics)
            && Arc::ptr_eq(&self.checkpoints, &other.checkpoints)
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = &Link> {
        self.topics.values().flat_map(|topic| &topic.links)
    }

    pub(crate) fn checkpoint(&self, link: &Link) -> Option<&Checkpoint> {
        // A switch also fences a queue that was never copied. Such a checkpoint has no time and no position.
        self.checkpoints.get(&link.source).filter(|it| it.written_ms > 0)
    }

    /// Asks the source about all queues.
    pub(crate) async fn survey_all(&self, context: &Context, gauge: &Gauge) -> worker::Result<()> {
        let questions: Vec<_> = self.links().map(|link| (link, self.checkpoint(link))).collect();
        let budget = SURVEY_TIME + SURVEY_TIME_PER_QUEUE * questions.len() as u32;
        gauge.survey(context, &questions, budget).await
    }

    /// Asks the source about the queues that matter most. `problems` are those of the tasks.
    pub(crate) async fn survey(
        &self,
        context: &Context,
        gauge: &Gauge,
        problems: &[Problem],
        effort: Effort,
    ) -> worker::Result<()> {
        let failing = problems.iter().filter(|it| it.kind != ProblemKind::Warning);
        let failing: HashSet<Option<&str>> = failing.map(|it| it.topic.as_deref()).collect();
        let all_fail = context.mirror.phase == Phase::Paused || failing.contains(&None);
        let mut suspect = Vec::new();
        let mut calm = Vec::new();
        gauge.with(|known| {
            for topic in self.topics.values() {
                let fails = all_fail || failing.contains(&Some(&topic.name));
                for link in &topic.links {
                    let checkpoint = self.checkpoint(link);
                    let observed = known.queues.get(&link.source);
                    let lags = lag::of_queue(checkpoint, observed, 0).lag_messages > 0;
                    let list = if fails || lags { &mut suspect } else { &mut calm };
                    list.push((observed.map(|it| it.at_ms), (link, checkpoint)));
                }
            }
        });
        let mut questions: Vec<Question<'_>> = Vec::new();
        for (mut list, count) in [(suspect, effort.suspect), (calm, effort.calm)] {
            list.sort_by_key(|(asked_ms, _)| *asked_ms);
            questions.extend(list.into_iter().take(count).map(|(_, question)| question));
        }
        gauge.survey(context, &questions, effort.budget).await
    }

    /// Returns the progress of each topic, as far as it is known.
    pub(crate) fn statuses(&self, gauge: &Gauge) -> Vec<TopicStatus> {
        let now_ms = clock::now_ms();
        gauge.with(|known| {
            let of_queue = |name: &str, link: &Link| {
                let figures =
                    lag::of_queue(self.checkpoint(link), known.queues.get(&link.source), now_ms);
                // An idle queue writes no checkpoints, but its task would have noticed a new message.
                let calm_ms = known.calm_ms.filter(|_| figures.source_end.is_some());
                QueueStatus {
                    topic: name.to_owned(),
                    broker: link.source.broker.clone(),
                    queue_id: link.source.id,
                    target_broker: link.target.broker.clone(),
                    target_queue_id: link.target.id,
                    source_end_ms: figures.source_end_ms.max(calm_ms),
                    ..figures
                }
            };
            let is_blocked = |link| self.checkpoint(link).is_some_and(|it| it.blocked.is_some());
            let topics = self.topics.values().map(|topic| {
                let queues = topic.links.iter().map(|link| of_queue(&topic.name, link)).collect();
                let is_stopped = topic.links.iter().any(is_blocked);
                TopicStatus { is_stopped, ..lag::of_topic(&topic.name, queues) }
            });
            topics.collect()
        })
    }

    /// Adds up the figures of [`Self::statuses`], without the cost of naming each queue.
    pub(crate) fn totals(&self, gauge: &Gauge) -> Totals {
        let now_ms = clock::now_ms();
        let mut totals = Totals::default();
        gauge.with(|known| {
            for topic in self.topics.values() {
                let mut is_stopped = false;
                for link in &topic.links {
                    let checkpoint = self.checkpoint(link);
                    let queue = lag::of_queue(checkpoint, known.queues.get(&link.source), now_ms);
                    totals.lag_messages += queue.lag_messages;
                    totals.lag_seconds = totals.lag_seconds.max(queue.lag_seconds);
                    is_stopped |= checkpoint.is_some_and(|it| it.blocked.is_some());
                }
                totals.stopped_topics += u64::from(is_stopped);
            }
        });
        totals
    }

    /// The last time at which the source is known to have answered.
    pub(crate) fn source_seen_ms(&self, gauge: &Gauge) -> Option<i64> {
        let written_ms =
            self.checkpoints.values().map(|it| it.written_ms).filter(|ms| *ms > 0).max();
        gauge.with(|known| known.seen_ms).max(written_ms)
    }

    /// Describes the queues that are stopped until an operator acts.
    pub(crate) fn blocks(&self) -> Vec<Problem> {
        let problem = |name: &str, link: &Link| {
            let checkpoint = self.checkpoint(link)?;
            let is_gap = matches!(checkpoint.blocked.as_ref()?, Block::Gap { .. });
            Some(Problem {
                kind: if is_gap { ProblemKind::Gap } else { ProblemKind::Stopped },
                topic: Some(name.to_owned()),
                message: checkpoint.problem(name, &link.source.broker, link.source.id)?,
                since_ms: checkpoint.written_ms,
            })
        };
        let topics = self.topics.values();
        topics.flat_map(|it| it.links.iter().filter_map(|link| problem(&it.name, link))).collect()
    }

    /// Returns the queues whose known ends are beyond those in their checkpoints, with these ends.
    pub(crate) fn unrecorded(&self, gauge: &Gauge) -> Vec<(Queue, i64)> {
        gauge.with(|known| {
            let unrecorded = |link: &Link| {
                let observed = known.queues.get(&link.source)?;
                let is_news = match self.checkpoint(link) {
                    Some(it) => it.written_ms < observed.at_ms && it.source_end < observed.end,
                    None => observed.start.is_some_and(|start| start < observed.end),
                };
                is_news.then(|| (link.source.clone(), observed.end))
            };
            self.links().filter_map(unrecorded).collect()
        })
    }
}
