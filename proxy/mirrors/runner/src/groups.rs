//! Copies consumer groups and translates their offsets.
//!
//! One proxy runs the task. A round reads the offsets at the source (`offsets`), sets back those
//! that may have passed messages in flight (`setback`), waits until the retries behind them are at
//! the target (`barrier`), and moves the offsets at the target (`track`). The ledgers of groups
//! that pop from FerroMQ (`pop_state`) pass the same barrier. The task keeps no position: another
//! proxy continues from the target's offsets.

pub(crate) mod backfill;
mod barrier;
mod catalog;
mod caveats;
mod consumers;
mod dead_letters;
mod follower;
mod group;
pub(crate) mod leftovers;
mod moved;
mod notes;
mod offsets;
mod placed;
mod pop_copy;
mod pop_retries;
mod pop_state;
mod position;
mod reader;
mod reset;
mod round;
mod setback;
mod snapshot;
mod statuses;
mod target;
mod track;
mod untranslated;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mirror::report::{GroupState, GroupStatus, ProblemKind};
use remoting::clock;
use remoting::process::Shutdown;
use tokio::time::sleep;

use crate::context::{Context, Topics};
use crate::held;
use catalog::Catalog;
pub(crate) use catalog::{unlisted, unmatched};
use group::Group;
use offsets::Poller;
use placed::Placements;
pub(crate) use position::translate;
pub(crate) use reader::read_queue;
use round::{Mode, Round, concurrently};
use statuses::Statuses;
pub(crate) use statuses::{status, unread_warning};

/// The time from the start of one round to the start of the next, and the shortest pause between
/// them.
const PERIOD: Duration = Duration::from_millis(500);
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Limit (Mirror switches): Wait of a switch's last pass for retries that are not copied. After it,
/// the offsets stay where they are.
const FINAL_WAIT_MS: i64 = 3000;
/// Limit (Mirror switches): Time of a switch's last pass. A group that is then behind or fails
/// keeps its earlier offsets, and the report names it.
///
/// The pass translates, repeats failed requests, and waits for a short `popSafety` to end. No group
/// prevents the switch.
const FINAL_PASS_MS: i64 = 15_000;

/// Keeps the groups at the target up to date until `stop` is cancelled.
pub(crate) async fn run(context: Arc<Context>, stop: Shutdown) {
    let mut task = Task::new(&context, Mode::Running);
    let rounds = async {
        loop {
            let started = clock::instant();
            report(&context, "groups/source", ProblemKind::Source, task.read().await);
            report(&context, "groups/target", ProblemKind::Target, task.write().await);
            let rest = clock::until_tick(started, PERIOD).saturating_sub(started.elapsed());
            sleep(rest.max(PAUSE_MIN)).await;
        }
    };

    let both = async { tokio::join!(Box::pin(rounds), Box::pin(leftovers::run(&context))) };
    stop.run_until_cancelled(both).await;
}

/// Sets the groups for the last time, after the queues are fenced. Without the source, it completes
/// the offsets that the target already has. The call can be repeated.
pub(crate) async fn finish(
    context: &Arc<Context>,
    with_source: bool,
) -> worker::Result<Vec<GroupStatus>> {
    if !with_source {
        return last_pass(context, Mode::Failover).await;
    }
    // The barriers pass only while the delay queues are read, which other topics may keep busy.
    tokio::select! {
        outcome = Box::pin(last_pass(context, Mode::Promotion)) => outcome,
        () = Box::pin(held::run(context.clone(), Shutdown::new())) => unreachable!("nothing stops the task"),
    }
}

async fn last_pass(context: &Context, mode: Mode) -> worker::Result<Vec<GroupStatus>> {
    let mut task = Task::new(context, mode);
    Box::pin(task.read()).await?;

    let started_ms = clock::now_ms();
    let waits_for_setback = context.definition().pop_safety.ms < FINAL_PASS_MS;
    loop {
        Box::pin(task.write()).await?;

        let elapsed_ms = clock::now_ms() - started_ms;
        let is_busy = |group: &Group| {
            group.is_unfinished()
                || group.has_failed()
                || (group.is_set_back() && waits_for_setback)
                || (group.is_waiting() && elapsed_ms < FINAL_WAIT_MS)
        };
        if elapsed_ms >= FINAL_PASS_MS || !task.groups.values().any(is_busy) {
            return status(context).await;
        }
        sleep(PAUSE_MIN).await;
    }
}

/// Returns the groups that have consumers of mirrored topics at the source.
pub(crate) async fn active_at_source(context: &Arc<Context>) -> worker::Result<Vec<String>> {
    let groups = status(context).await?;
    let topics = context.topics();
    let mut checks = Vec::new();
    for group in &groups {
        checks.push(consumers::at_source(context, &topics, group));
    }

    let mut active = Vec::new();
    for (group, is_active) in groups.iter().zip(concurrently(checks).await) {
        if is_active.map_err(|failed| context.source.describe(&failed))? {
            active.push(group.group.clone());
        }
    }
    Ok(active)
}

fn report(context: &Context, key: &str, kind: ProblemKind, outcome: worker::Result<()>) {
    match outcome {
        Ok(()) => context.problems.clear(key),
        Err(reason) => context.problems.set(key, kind, None, reason),
    }
}

struct Task<'c> {
    context: &'c Context,
    mode: Mode,
    topics: Arc<Topics>,
    catalog: Catalog,
    poller: Poller,
    groups: BTreeMap<String, Group>,
    statuses: Statuses,
    placements: Placements,
    /// The groups at the source whose offsets at the target the mirror has set.
    placed: Vec<String>,
}

impl<'c> Task<'c> {
    fn new(context: &'c Context, mode: Mode) -> Self {
        Self {
            context,
            mode,
            topics: Arc::default(),
            catalog: Catalog::default(),
            poller: Poller::default(),
            groups: BTreeMap::new(),
            statuses: Statuses::default(),
            placements: Placements::default(),
            placed: Vec::new(),
        }
    }

    /// Reads the groups and their offsets. If a broker fails, the offsets of the other brokers are
    /// still used.
    async fn read(&mut self) -> worker::Result<()> {
        let context = self.context;
        let topics = self.context.topics();
        let has_new_queues = !Arc::ptr_eq(&topics, &self.topics);
        if has_new_queues {
            self.poller.set_topics(context, &topics, self.mode);
            self.topics = topics;
        }

        let listed = match self.mode {
            Mode::Failover => {
                let statuses = status(context).await?;
                self.catalog.assume(statuses.into_iter().map(|status| status.group));
                Ok(())
            }
            _ => self.catalog.read(context, &self.topics, has_new_queues).await,
        };
        let polled = self.poller.poll(context, self.catalog.names(context)).await;
        if self.mode != Mode::Failover {
            self.placements.load(context).await?;
        }

        self.update_groups(has_new_queues);

        let now_ms = clock::now_ms();
        let mut reads = Vec::new();
        for group in self.groups.values_mut().filter(|group| group.must_read(now_ms)) {
            reads.push(Box::pin(group.read_pops(context)));
        }
        let read: worker::Result<()> = concurrently(reads).await.into_iter().collect();
        polled.and(listed).and(read)
    }

    /// Gives the groups the offsets that were read, and adds and removes groups to match them.
    fn update_groups(&mut self, has_new_queues: bool) {
        // A group that was created again has no offsets at the source, but keeps those at the
        // target.
        let placed = self.placements.groups().chain(moved::groups(&self.topics));
        let placed = placed.filter(|name| self.catalog.config(name).is_some());
        let placed: Vec<String> = placed.cloned().collect();
        let is_new = placed != self.placed;
        self.placed = placed;

        let Some(mut all) = self.poller.take_changed(is_new) else { return };
        for name in &self.placed {
            all.entry(name.clone()).or_default();
        }
        all.retain(|name, _| !self.catalog.broadcasts(name));
        // The target may have groups of its own.
        all.retain(|name, _| self.mode != Mode::Failover || self.catalog.config(name).is_some());

        self.groups.retain(|name, _| all.contains_key(name));
        for (name, offsets) in all {
            let new = |name: &String| Group::new(name, self.placements.of(name));
            let group = self.groups.entry(name).or_insert_with_key(new);
            group.set_offsets(self.context, self.mode, &self.topics, offsets, has_new_queues);
        }
    }

    /// Creates the groups at the target, moves their offsets, and stores their states.
    async fn write(&mut self) -> worker::Result<()> {
        let context = self.context;
        let created = self.catalog.write(context, &self.topics).await;

        let round = Round::new(context, self.mode, &self.topics, &self.catalog);
        let mut steps = Vec::new();
        for group in self.groups.values_mut().filter(|group| group.has_work(&round)) {
            steps.push(Box::pin(group.step(&round)));
        }
        concurrently(steps).await;

        let current: Vec<_> = self.groups.values().map(|group| group.status(&round)).collect();
        let failed = current.iter().find(|status| status.state == GroupState::Failed);
        let failed = failed.map(|GroupStatus { group, note, .. }| {
            let reason = note.as_deref().unwrap_or_default();
            format!("cannot translate the offsets of the group `{group}`: {reason}").into()
        });
        report(context, "groups/offsets", ProblemKind::Warning, failed.map_or(Ok(()), Err));

        let stored = self.statuses.store(&round, current, self.poller.is_complete()).await;
        for (name, group) in &self.groups {
            self.placements.store(&round, name, &group.placed).await?;
        }
        created.and(stored)
    }
}
