//! The first step of a promotion: it waits until the target has everything, and names what is still missing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mirror::report::{SwitchReport, SwitchStep};
use protocol::internal::EVENT_RETRY_TOPIC;
use remoting::clock;
use worker::Queue;

use super::journal::Journal;
use super::transactions;
use crate::context::Context;
use crate::flows::{Flows, Standby};
use crate::gauge::Gauge;
use crate::lag::Positions;
use crate::wording::{NAMES_MAX, list};
use crate::{discovery, followers, groups, held, removal};

/// The time that the tasks get to reach the ends that a round has read.
const CATCH_UP: Duration = Duration::from_millis(400);
/// A topic without a new copy for this long counts as having no producers.
const QUIET_MS: i64 = 3000;
/// A transaction or a delayed message can enter its queue between two questions of one round.
const CLEAR_ROUNDS: u32 = 2;
/// The number of warnings about single topics.
const WARNINGS_MAX: usize = 20;
/// The time limit of a dry run.
const PREVIEW_TIME: Duration = Duration::from_secs(5);
const UNCONFIRMED: &str = "the source did not confirm in time that nothing is missing";

struct Drain<'a> {
    context: &'a Arc<Context>,
    gauge: &'a Gauge,
    force: bool,
    /// The offsets that the queues must reach. With `force`, they stay as they were first read.
    goals: HashMap<Queue, i64>,
    /// The number of copies in each topic, and the time of its last change.
    copies: HashMap<String, (u64, i64)>,
    /// The store time of the newest held message, and the time of its last change.
    newest_held: Option<(i64, i64)>,
    stopper: followers::Stopper,
    warnings: Vec<String>,
}

/// Advances the journal to `Fencing`, or to `TimedOut`.
pub(super) async fn run(
    context: &Arc<Context>,
    gauge: &Gauge,
    flows: &dyn Flows,
    journal: &mut Journal<'_>,
) -> worker::Result<()> {
    let switch = context.mirror.switch.ok_or("the mirror has no request for a switch")?;
    let mut drain = Drain::new(context, gauge, switch.force);
    let mut clear_rounds = 0;
    while clear_rounds < CLEAR_ROUNDS {
        let left_ms = switch.requested_ms.saturating_add(switch.timeout_ms) - clock::now_ms();
        let left = u64::try_from(left_ms).ok().filter(|_| switch.timeout_ms > 0);
        let round = match left.map(Duration::from_millis) {
            Some(left) => tokio::time::timeout(left, Box::pin(drain.round(flows))).await.ok(),
            None => None,
        };
        let blockers = &mut journal.report.blockers;
        let Some(round) = round else {
            if switch.timeout_ms == 0 {
                blockers.insert(0, "the promotion was cancelled".to_owned());
            } else if blockers.is_empty() {
                blockers.push(UNCONFIRMED.to_owned());
            }
            return journal.advance(SwitchStep::TimedOut).await;
        };
        *blockers = round.unwrap_or_else(|reason| vec![reason.into()]);
        clear_rounds = if blockers.is_empty() { clear_rounds + 1 } else { 0 };
        journal.save().await?;
        if clear_rounds == 0 {
            tokio::time::sleep(CATCH_UP).await;
        }
    }
    journal.report.warnings = drain.warnings;
    journal.advance(SwitchStep::Fencing).await
}

/// Returns the reasons why a promotion would wait now. It changes nothing.
pub(crate) async fn preview(
    context: &Arc<Context>,
    gauge: &Gauge,
    flows: &dyn Flows,
    force: bool,
) -> SwitchReport {
    let mut drain = Drain::new(context, gauge, force);
    let looking = async {
        drain.read_goals().await?;
        let mut blockers = drain.blockers().await?;
        blockers.extend(flows.blockers(Standby(context.clone()), force).await?);
        blockers.extend(drain.transactions().await?);
        drain.warnings.extend(removal::warnings(context, gauge).await);
        worker::Result::<_>::Ok(blockers)
    };
    let (outcome, leftovers) = tokio::join!(
        tokio::time::timeout(PREVIEW_TIME, Box::pin(looking)),
        Box::pin(groups::leftovers::preview(context, PREVIEW_TIME))
    );
    drain.warnings.extend(leftovers);
    let outcome = outcome.unwrap_or_else(|_| Err(UNCONFIRMED.into()));
    let blockers = outcome.unwrap_or_else(|reason| vec![reason.into()]);
    SwitchReport { blockers, warnings: drain.warnings, ..SwitchReport::default() }
}

impl<'a> Drain<'a> {
    fn new(context: &'a Arc<Context>, gauge: &'a Gauge, force: bool) -> Self {
        let (goals, copies, stopper, warnings) = Default::default();
        Self { context, gauge, force, goals, copies, newest_held: None, stopper, warnings }
    }

    /// Returns the reasons why the promotion cannot continue yet.
    async fn round(&mut self, flows: &dyn Flows) -> worker::Result<Vec<String>> {
        let context = self.context;
        // The survey comes first, because it fails soonest if the source is down.
        self.read_goals().await?;
        tokio::time::sleep(CATCH_UP).await;
        let mut blockers = self.blockers().await?;
        if blockers.is_empty() {
            blockers = self.transactions().await?;
        }
        if blockers.is_empty() {
            let mut left_out = discovery::once(context).await?;
            let more = left_out.len().saturating_sub(WARNINGS_MAX);
            left_out.truncate(WARNINGS_MAX);
            left_out.extend((more > 0).then(|| format!("{more} more topics have warnings")));
            self.warnings.extend(left_out);
            let topics = context.topics();
            let mut links = topics.values().flat_map(|it| &it.links);
            if links.any(|it| !self.goals.contains_key(&it.source)) {
                blockers.push("the mirror has just found new queues".to_owned());
            }
            let unread = held::lag(context).await?;
            if unread > 0 && !self.force {
                blockers.push(format!("{unread} records of delayed messages are not read yet"));
            }
        }
        if blockers.is_empty() {
            blockers = flows.blockers(Standby(context.clone()), self.force).await?;
        }
        if blockers.is_empty() {
            blockers.extend(Box::pin(self.stopper.round(context)).await?);
        }
        Ok(blockers)
    }

    /// Returns the open transactions. With `force`, they and the consumers at the source become warnings.
    async fn transactions(&mut self) -> worker::Result<Vec<String>> {
        let open = transactions::open(self.context, &mut self.warnings).await;
        if !self.force {
            return open;
        }
        let open = open.unwrap_or_else(|error| vec![format!("their number is unknown: {error}")]);
        let describe =
            |it| format!("Transactions that are committed after the switch are not copied: {it}.");
        self.warnings.extend(open.into_iter().map(describe));
        let consumers = match groups::active_at_source(self.context).await {
            Ok(groups) if groups.is_empty() => return Ok(Vec::new()),
            Ok(groups) => {
                format!("Consumers of {} are still connected to the source", list(&groups))
            }
            Err(error) => format!("Consumers may still be connected to the source ({error})"),
        };
        self.warnings.push(format!(
            "{consumers}. The messages that they consume there from now on are repeated at the target."
        ));
        Ok(Vec::new())
    }

    async fn read_goals(&mut self) -> worker::Result<()> {
        let positions = Positions::read(self.context).await?;
        positions.survey_all(self.context, self.gauge).await?;
        self.gauge.with(|known| {
            for link in positions.links() {
                let Some(observed) = known.queues.get(&link.source) else { continue };
                if !self.force || !self.goals.contains_key(&link.source) {
                    self.goals.insert(link.source.clone(), observed.end);
                }
            }
        });
        Ok(())
    }

    /// Checks the queues, the groups and the producers.
    async fn blockers(&mut self) -> worker::Result<Vec<String>> {
        let context = self.context;
        let positions = Positions::read(context).await?;
        let mut blockers: Vec<String> =
            positions.blocks().into_iter().take(NAMES_MAX).map(|it| it.message).collect();
        blockers.extend(self.lagging(&positions));
        self.warnings.clear();
        let unlisted = groups::unlisted(context).await?;
        if self.force {
            self.warnings.extend(unlisted);
            return Ok(blockers);
        }
        blockers.extend(unlisted);
        let consumers = groups::active_at_source(context).await?;
        blockers.extend(self.producers(&positions));
        blockers.extend(self.delayed_producers(held::newest_ms(context).await?));
        if !consumers.is_empty() {
            let names = list(&consumers);
            blockers
                .push(format!("consumers of {names} are still connected to the source; stop them"));
        }
        Ok(blockers)
    }

    /// A delayed message causes no copy until it is due. `stored_ms` is the store time of the newest held one.
    fn delayed_producers(&mut self, stored_ms: i64) -> Option<String> {
        let now_ms = clock::now_ms();
        let known = self.newest_held.get_or_insert_with(|| (stored_ms, stored_ms.min(now_ms)));
        if known.0 != stored_ms {
            *known = (stored_ms, now_ms);
        }
        let blocker = "delayed messages still arrive at the source; stop their producers there";
        (now_ms - known.1 < QUIET_MS).then(|| blocker.to_owned())
    }

    fn lagging(&self, positions: &Positions) -> Option<String> {
        let mut names = Vec::new();
        let mut total = 0;
        self.gauge.with(|known| {
            for topic in positions.topics.values() {
                let before = total;
                for link in &topic.links {
                    let start = || known.queues.get(&link.source)?.start;
                    let next = positions.checkpoint(link).map(|it| it.next).or_else(start);
                    let goal = self.goals.get(&link.source).copied().unwrap_or(0);
                    total += (goal - next.unwrap_or(0)).max(0);
                }
                names.extend((total > before).then(|| topic.name.clone()));
            }
        });
        (total > 0).then(|| format!("{total} messages of {} are not copied yet", list(&names)))
    }

    /// Counts copies instead of comparing ends, because a mirror in the other direction also writes to the source.
    /// The store times only choose the words, because the clock of the source may be wrong.
    fn producers(&mut self, positions: &Positions) -> Option<String> {
        let now_ms = clock::now_ms();
        let mut names = Vec::new();
        let mut backlogs = Vec::new();
        // The retries of rules end only when the rules are stopped, which comes last.
        for topic in positions.topics.values().filter(|it| it.name != EVENT_RETRY_TOPIC) {
            let checkpoints = || topic.links.iter().filter_map(|link| positions.checkpoint(link));
            let count = checkpoints().map(|it| it.sequence).sum();
            let written_ms =
                checkpoints().filter(|it| it.sequence > 0).map(|it| it.written_ms).max();
            let first = (count, written_ms.unwrap_or(0).min(now_ms));
            let known = self.copies.entry(topic.name.clone()).or_insert(first);
            if known.0 != count {
                *known = (count, now_ms);
            }
            let is_new =
                checkpoints().filter_map(|it| it.last).any(|it| now_ms - it.stored_ms < QUIET_MS);
            let busy = if is_new { &mut names } else { &mut backlogs };
            busy.extend((now_ms - known.1 < QUIET_MS).then(|| topic.name.clone()));
        }
        if names.is_empty() && !backlogs.is_empty() {
            let names = list(&backlogs);
            let seconds = QUIET_MS / 1000;
            return Some(format!(
                "the mirror has just copied older messages of {names}, and waits until none follows for {seconds} s"
            ));
        }
        (!names.is_empty()).then(|| {
            format!(
                "messages still arrive in {} at the source; stop the producers there",
                list(&names)
            )
        })
    }
}
