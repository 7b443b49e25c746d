//! Takes a broker group out of service. The progress is stored in the brokers, so every step can be repeated.

use std::time::Duration;

use protocol::body::scaling::{Dependents, GroupStatus, Phase, Retirement, ScalingChange};
use protocol::kafka::CONFIG_TOPIC;
use remoting::clock;

use super::copy::Mover;
use super::group::{Group, TIMEOUT};
use super::mirror_readers::{self, Readers};
use super::owner::{Owners, Round, Stage};
use super::report::{DependentKind, Handling, RetireReport, Rows};
use super::spread::Spread;
use super::{
    Progress, absent, compacted, kafka, left_behind, partitions, retained, static_topics,
    topic_records,
};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::stored::Definitions;

const SILENT: Progress<'static> = &|_| ();
/// Clients refresh their routes every 30 seconds, and a proxy's copy can lag by 20 seconds more.
pub const DEFAULT_GRACE: Duration = Duration::from_secs(60);
/// A message can be between two lists of a report, so a second report after this pause must be empty too.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(1500);
/// A round looks this often, at this interval, whether the mirrors have given up the group.
const RELEASE_LOOKS: (usize, Duration) = (20, Duration::from_millis(200));

#[derive(Debug, Clone)]
pub struct RetireOptions {
    /// The group that receives the data. The default is the first group in service, or the target of an earlier run.
    pub target: Option<String>,
    /// How long the drained group accepts the messages of producers with an old route.
    pub grace: Duration,
    /// Leaves the messages that no consumer group reads behind.
    pub skip_unconsumed: bool,
    /// The plan is made for [`RetirePlan::cancel`].
    pub cancel: bool,
    pub owners: Owners,
}

/// A retirement that may have begun earlier.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is advanced"]
pub struct RetirePlan {
    pub broker: String,
    pub target: String,
    pub has_begun: bool,
    pub hazards: Vec<Hazard>,
    /// The result of [`Self::obstacles`], if the hazards have needed it.
    first_obstacles: Option<RetireReport>,
    options: RetireOptions,
    admin: Admin,
    cluster: Cluster,
}

impl Admin {
    /// Checks that a group can be retired, and chooses the group that receives its data.
    pub async fn plan_retire_broker(
        &self,
        broker: &str,
        options: RetireOptions,
    ) -> Result<RetirePlan, Error> {
        let cluster = Group::client(&self.cluster, broker).await?.with_timeout(TIMEOUT);
        let info = cluster.info().await?;
        let peers = Group::peers(&info, broker)?;
        let status = Group::of(&cluster, &info, broker)?.status().await?.ok_or_else(|| {
            Error::Invalid(format!(
                "{broker} runs RocketMQ; move it to FerroMQ before you retire it"
            ))
        })?;
        let mut open = Vec::new();
        for peer in peers.iter().filter_map(|it| Group::of(&cluster, &info, it).ok()) {
            let Some(GroupStatus { phase, retirement, .. }) = peer.status().await? else {
                continue;
            };
            match retirement {
                Some(it)
                    if it.target == broker
                        && phase != Phase::Retired
                        && status.retirement.is_none() =>
                {
                    let other = peer.name;
                    return Err(Error::Invalid(format!(
                        "{other} is being retired to {broker}; finish or cancel that first"
                    )));
                }
                None if phase == Phase::Open => open.push(peer.name),
                _ => {}
            }
        }
        let earlier = status.retirement.map(|it| it.target);
        let target = match (&earlier, &options.target) {
            (Some(earlier), Some(wanted)) if earlier != wanted => Err(format!(
                "{broker} is being retired to {earlier}; cancel the retirement to choose another target"
            )),
            (Some(earlier), _) => Ok(earlier),
            (None, wanted) => open.iter().find(|it| wanted.as_ref().is_none_or(|wanted| wanted == *it)).ok_or_else(|| {
                format!(
                    "the target must be another group of the same cluster that runs FerroMQ, has a master \
                     and is not drained; such groups: {}",
                    if open.is_empty() { "none".to_owned() } else { open.join(", ") }
                )
            }),
        };
        let broker = broker.to_owned();
        let target = target.map_err(Error::Invalid)?.clone();
        let mut hazards = Vec::new();
        if earlier.is_none() {
            let round = &mut read_round(&cluster, [&broker, &target], options.owners).await?;
            round.advance(Stage::Planned, SILENT).await?;

            hazards = Box::pin(kafka::hazards(&round.mover)).await?;
            hazards.extend(Box::pin(retained::hazard(&round.mover)).await?);
            hazards.extend(Box::pin(topic_records::hazard(&round.mover.source)).await?);
        }
        // The start of a retirement and its cancellation change the queues that producers use.
        if options.cancel == earlier.is_some() {
            hazards.extend(self.rerouted_keys(&broker, true).await);
        }
        let mut plan = RetirePlan {
            hazards,
            broker,
            target,
            has_begun: earlier.is_some(),
            first_obstacles: None,
            options,
            admin: self.clone(),
            cluster,
        };
        if !plan.has_begun && !plan.options.cancel {
            let obstacles = Box::pin(plan.obstacles()).await?;
            plan.hazards.extend(left_behind::hazard(&plan.broker, &obstacles.left_behind));
            plan.first_obstacles = Some(obstacles);
        }
        Ok(plan)
    }
}

impl RetirePlan {
    /// Lists what depends on the group before the plan is advanced. It changes nothing.
    pub async fn report(&self) -> Result<RetireReport, Error> {
        let mut report = match &self.first_obstacles {
            Some(report) => report.clone(),
            None => self.obstacles().await?,
        };
        let mut rows = Rows::default();
        let mover = self.round().await?.mover;
        for topic in Box::pin(retained::topics(&mover)).await?.into_keys() {
            let ranges = retained::ranges(&mover.source, &topic).await?;
            if let count @ 1.. = ranges.iter().map(|it| it.end - it.start).sum::<i64>() {
                let how = (
                    Handling::Move,
                    "it has its own retention, so its messages move last, with their offsets and store times",
                );
                rows.add(DependentKind::UnlimitedTopic, &topic, Some(count), how);
                report.ready = false;
            }
        }
        report.dependents.extend(rows.0);
        Ok(report)
    }

    /// The report without the messages that move when nothing else depends on the group.
    pub(super) async fn obstacles(&self) -> Result<RetireReport, Error> {
        let mut round = self.round().await?;
        let stored = list_dependents(&mut round).await?;
        Box::pin(absent::add_unread(&round.info, &round.mover.source, &mut round.dependents))
            .await?;

        let mut rows = Rows::default();
        for owner in self.options.owners {
            owner.report(&mut round, &stored, &mut rows).await?;
        }

        let Round { mover, info, dependents: mut all, .. } = round;
        let Mover { source, target, .. } = &mover;
        let phase = all.status.phase;
        if phase < Phase::Closed {
            let seconds = (self.grace_left_ms(&all) + 999) / 1000;
            let detail = format!("producers with an old route can send for {seconds} more seconds");
            rows.add(DependentKind::Producers, "", None, (Handling::Wait, &detail));
        }
        let mut spread = Spread::plan(&info, std::slice::from_ref(source), target).await?;
        let retained = Box::pin(retained::topics(&mover)).await?;
        all.stored.retain(|it| !retained.contains_key(&it.topic));
        all.unconsumed.retain(|it| !retained.contains_key(&it.topic));
        spread.static_topics.retain(|it| !retained.contains_key(it));
        let left_behind =
            left_behind::list(&info, mover.owners, &stored, &all, self.options.skip_unconsumed)?;
        all.unconsumed.retain(|_| !self.options.skip_unconsumed);
        Box::pin(kafka::add_rows(&mover, &mut all, &mut rows)).await?;
        rows.add_messages(&all);
        rows.add_configuration(&spread, &stored);
        let settled_ms = all.status.retirement.as_ref().map_or(0, |it| it.settled_ms);
        Box::pin(mirror_readers::add_rows(&info, source, settled_ms, &mut rows)).await?;
        static_topics::add_rows(&self.admin, &mover, &mut rows).await?;
        if !self.options.skip_unconsumed {
            static_topics::add_unconsumed(source, &spread.static_topics, &mut rows).await?;
        }

        rows.0.sort_by_key(|row| row.kind);
        Ok(RetireReport {
            broker: self.broker.clone(),
            target: self.target.clone(),
            phase,
            ready: phase == Phase::Retired && rows.0.is_empty(),
            dependents: rows.0,
            left_behind,
            warnings: spread.warnings,
        })
    }

    /// Does everything that is possible now, and reports the rest. Call it again until the report is `ready`.
    pub async fn advance(&self, progress: Progress<'_>) -> Result<RetireReport, Error> {
        let mut round = self.round().await?;
        let source = &round.mover.source.clone();
        if round.status.retirement.is_none() {
            let id = clock::now_ms();
            let target = self.target.clone();
            round.mover.retirement = id;
            round.status.retirement = Some(Retirement { id, target, ..Retirement::default() });
            round.status = source.set_status(round.status).await?;
        }

        Box::pin(self.move_topics(&mut round, progress)).await?;
        if round.status.phase == Phase::Open {
            set_phase(&mut round, Phase::Drained).await?;
        }
        let are_queues_free = round.advance(Stage::Drained, progress).await?;

        list_dependents(&mut round).await?;
        let has_grace_ended = self.grace_left_ms(&round.dependents) == 0;
        if round.status.phase >= Phase::Closed || has_grace_ended {
            Box::pin(partitions::move_all(&round.mover, &mut round.status, &|_| true)).await?;
        }
        if round.status.phase == Phase::Drained && has_grace_ended {
            set_phase(&mut round, Phase::Closed).await?;
            list_dependents(&mut round).await?;
        }

        let continued = partitions::topics(&round.mover).await?;
        let all = &mut round.dependents;
        all.unconsumed
            .retain(|it| !self.options.skip_unconsumed && !continued.contains_key(&it.topic));
        if all.timers > 0 || all.released_timers.start < all.released_timers.end {
            progress("moving delayed messages");
            round.mover.timers().await?;
        }

        // Until then, the messages may be copies, which must keep their order, and which a flow may need after a switch.
        if are_queues_free {
            round.advance(Stage::Moving, progress).await?;

            progress("moving dead letters and unconsumed messages");
            let all = &round.dependents;
            let mut ranges = all.dead_letters.clone();
            ranges.retain(|range| all.unread.iter().all(|unread| unread.topic != range.topic));
            ranges.extend_from_slice(&all.unconsumed);
            Box::pin(round.mover.ranges(&mut round.status, &ranges)).await?;
        }

        progress("checking the rest");
        Box::pin(self.finish(&mut round)).await
    }

    /// Gives every topic writable queues elsewhere, which it needs before the drain.
    async fn move_topics(&self, round: &mut Round, progress: Progress<'_>) -> Result<(), Error> {
        let Round { mover, info, status, .. } = round;
        Box::pin(topic_records::copy_windows(mover)).await?;
        let from = std::slice::from_ref(&mover.source);
        let mut spread = Spread::plan(info, from, &mover.target).await?;
        let mut early = partitions::topics(mover).await?;
        // Plain queues on the target would be additional partitions, so these topics cannot wait for the grace period.
        early.retain(|topic, _| {
            status.closed_topics.get(topic).is_none_or(|it| it.first.is_none())
                && spread.topics.remove(topic).is_some()
        });
        spread.apply(from, &mover.target, progress).await?;
        progress("moving partitions, and static and compacted topics");
        if !status.retirement.as_ref().is_some_and(|it| it.moving.contains_key(CONFIG_TOPIC)) {
            partitions::move_all(mover, status, &|it| early.contains_key(it)).await?;
        }
        Box::pin(topic_records::close_windows(mover)).await?;
        static_topics::move_all(&self.admin, mover).await?;
        Box::pin(compacted::move_all(mover, status, &spread.compacted)).await
    }

    /// Retires the group if nothing depends on it.
    async fn finish(&self, round: &mut Round) -> Result<RetireReport, Error> {
        let source = &round.mover.source.clone();
        let mut report = self.obstacles().await?;
        if settle(source, &mut round.status, &report).await? {
            report = self.obstacles().await?;
        }
        if report.dependents.is_empty() && !report.ready {
            tokio::time::sleep(CONFIRMATION_PAUSE).await;
            report = self.obstacles().await?;
        }
        let mut moved = Vec::new();
        if report.dependents.is_empty() {
            // An instance must open the new queues before they adopt the messages that it has had.
            Box::pin(topic_records::copy_instances(&round.mover)).await?;
            moved = Box::pin(retained::move_all(&round.mover, &round.info, &round.status)).await?;
            round.advance(Stage::Empty, SILENT).await?;
        }
        if report.dependents.is_empty() && round.status.phase != Phase::Retired {
            // A rule can store a retry until the group is retired.
            set_phase(round, Phase::Retired).await?;
            report = self.obstacles().await?;
        }

        report.ready = report.dependents.is_empty();
        if report.ready {
            Box::pin(partitions::release(&round.mover)).await?;
            source.change(ScalingChange { moved, ..ScalingChange::default() }).await?;
            self.admin.forget_segments(&self.broker).await?;
            round.advance(Stage::Retired, SILENT).await?;
        }

        let phase = round.status.phase;
        report.phase = if report.ready { Phase::Retired } else { phase.min(Phase::Closed) };
        if report.phase != phase {
            set_phase(round, report.phase).await?;
        }
        if report.ready || phase == Phase::Retired {
            Box::pin(self.cluster.set_left(&self.broker, report.ready)).await?.into_result()?;
        }
        Ok(report)
    }

    /// Returns the group to service. Moved data stays on the target, and moves that have begun are completed.
    pub async fn cancel(&self) -> Result<(), Error> {
        let info = self.cluster.info().await?;
        let source = Group::of(&self.cluster, &info, &self.broker)?;
        let Dependents { mut status, released_timers, .. } = source.dependents().await?;
        let moving = status.retirement.as_ref().map(|it| it.moving.clone()).unwrap_or_default();
        if !moving.is_empty() || released_timers.start < released_timers.end {
            let mover = self.round().await?.mover;
            let mut topics = source.topics().await?.topic_config_table;
            topics.retain(|topic, _| moving.contains_key(topic));
            mover.timers().await?;
            Box::pin(compacted::move_all(&mover, &mut status, &topics)).await?;
        }
        if let Some(topic) = status.retirement.iter().flat_map(|it| it.moving.keys()).next() {
            let reason = format!(
                "the topic `{topic}` is being moved and has open transactions; try again when they have ended"
            );
            return Err(Error::Invalid(reason));
        }
        let mut begun = status.closed_topics.clone();
        begun.retain(|_, it| it.first.is_none());
        if !begun.is_empty() {
            let mover = self.round().await?.mover;
            Box::pin(partitions::move_all(&mover, &mut status, &|it| begun.contains_key(it)))
                .await?;
        }

        // A retirement can be cancelled while its target is down, unless an owner needs the target.
        let mut round = self.round().await;
        for owner in self.options.owners {
            owner.cancel(&source, &info, &mut round).await?;
            owner.readmit(&source, &info).await?;
        }
        if let Ok(round) = &round {
            let _unreachable = Box::pin(topic_records::close_windows(&round.mover)).await;
        }
        source.set_status(GroupStatus::default()).await?;
        if let Ok(round) = &mut round {
            let _unreachable = round.advance(Stage::Cancelled, SILENT).await;
        }
        Box::pin(self.cluster.set_left(&self.broker, false)).await?.into_result()
    }

    async fn round(&self) -> Result<Round, Error> {
        read_round(&self.cluster, [&self.broker, &self.target], self.options.owners).await
    }

    fn grace_left_ms(&self, all: &Dependents) -> i64 {
        let passed_ms =
            if all.status.phase == Phase::Open { 0 } else { all.now_ms - all.status.drained_ms };
        i64::try_from(self.options.grace.as_millis())
            .unwrap_or(i64::MAX / 2)
            .saturating_sub(passed_ms)
            .max(0)
    }
}

/// Finds the current masters of the source and the target.
async fn read_round(cluster: &Cluster, names: [&str; 2], owners: Owners) -> Result<Round, Error> {
    let info = cluster.known_info().await?;
    let [source, target] = names.map(|name| Group::of(cluster, &info, name));
    let (source, target) = (source?, target?);

    let status = source.status().await?.unwrap_or_default();
    let retirement = status.retirement.as_ref().map_or(0, |it| it.id);
    let mover = Mover { source, target, retirement, owners };
    Ok(Round { mover, info, status, dependents: Dependents::default() })
}

/// Fills [`Round::dependents`]. Returns the definitions with which the owners have corrected the list.
async fn list_dependents(round: &mut Round) -> Result<Definitions, Error> {
    let source = &round.mover.source;
    round.dependents = source.dependents().await?;

    let stored = Definitions::read(&source.cluster, &source.cluster.info().await?).await?;
    for owner in round.mover.owners {
        owner.correct(round, &stored).await?;
    }
    Ok(stored)
}

async fn set_phase(round: &mut Round, phase: Phase) -> Result<(), Error> {
    let status = GroupStatus { phase, ..round.status.clone() };
    round.status = round.mover.source.set_status(status).await?;
    Ok(())
}

/// Tells the mirrors that read the group whether only they still need it. Returns true if they have just given it up.
async fn settle(
    source: &Group,
    status: &mut GroupStatus,
    report: &RetireReport,
) -> Result<bool, Error> {
    let is_settled = report.dependents.iter().all(mirror_readers::is_reader);
    let Some(retirement) = &mut status.retirement else { return Ok(false) };
    if is_settled != (retirement.settled_ms != 0) {
        retirement.settled_ms = if is_settled { clock::now_ms() } else { 0 };
        *status = source.set_status(status.clone()).await?;
    }
    let settled_ms = status.retirement.as_ref().map_or(0, |it| it.settled_ms);
    for _ in (0..RELEASE_LOOKS.0).filter(|_| is_settled && !report.dependents.is_empty()) {
        tokio::time::sleep(RELEASE_LOOKS.1).await;
        if Readers::without_positions(source).await?.holding(settled_ms).is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
