//! Takes a broker group out of service. The progress is stored in the brokers, so every step can be repeated.

use std::time::Duration;

use protocol::body::ClusterInfo;
use protocol::body::scaling::{
    Dependents, GroupStatus, Phase, Retirement, ScalingChange, StoredRange,
};
use protocol::flows::{self, KEY_QUEUES};
use protocol::kafka::CONFIG_TOPIC;
use remoting::clock;

use super::copy::Mover;
use super::flow_tasks::{self, FlowMover};
use super::flows::Configuration;
use super::group::{Group, TIMEOUT, Values};
use super::mirror_readers::{self, Readers};
use super::mirrors::{self, Survey};
use super::report::{DependentKind, Handling, RetireReport, Rows};
use super::spread::Spread;
use super::{
    Progress, absent, archives, compacted, followers, kafka, left_behind, mirror_state, partitions,
    producers, relocations, retained, static_topics, topic_records,
};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::mirrors::has_state;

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
}

/// A retirement that may have begun earlier.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is advanced"]
pub struct RetirePlan {
    pub broker: String,
    pub target: String,
    pub has_begun: bool,
    pub hazards: Vec<Hazard>,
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
            let [from, to] = [&broker, &target].map(|it| Group::of(&cluster, &info, it));
            let from = from?;
            let to = to?;
            Box::pin(mirrors::refuse_users(&info, (&from, &to))).await?;
            hazards = Box::pin(kafka::hazards(&from, &to)).await?;
            hazards.extend(Box::pin(retained::hazard(&from, &to)).await?);
            hazards.extend(Box::pin(topic_records::hazard(&from)).await?);
        }
        // The start of a retirement and its cancellation change the queues that producers use.
        if options.cancel == earlier.is_some() {
            hazards.extend(self.rerouted_keys(&broker, true).await);
        }
        Ok(RetirePlan {
            hazards,
            broker,
            target,
            has_begun: earlier.is_some(),
            options,
            admin: self.clone(),
            cluster,
        })
    }
}

impl RetirePlan {
    /// Lists what depends on the group now. It changes nothing.
    pub async fn report(&self) -> Result<RetireReport, Error> {
        let mut report = self.obstacles().await?;
        let mut rows = Rows::default();
        let source = self.connect().await?.1.source;
        for topic in Box::pin(retained::topics(&source)).await?.into_keys() {
            let ranges = retained::ranges(&source, &topic).await?;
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
        let (info, mover, _) = self.connect().await?;
        let Mover { source, target, .. } = &mover;
        let mut all = self.dependents(source).await?;
        let mut rows = Rows::default();
        Box::pin(absent::add_unread(&info, source, &mut all)).await?;
        let mut mirrors = Box::pin(Survey::read(&info, (source, target), &all)).await?;
        mirrors.check_topics((source, target)).await?;
        mirrors.claim(&mut all);
        let phase = all.status.phase;
        if phase < Phase::Closed {
            let seconds = (self.grace_left_ms(&all) + 999) / 1000;
            let detail = format!("producers with an old route can send for {seconds} more seconds");
            rows.add(DependentKind::Producers, "", None, (Handling::Wait, &detail));
        }
        let mut spread = Spread::plan(&info, std::slice::from_ref(source), target).await?;
        let retained = Box::pin(retained::topics(source)).await?;
        all.stored.retain(|it| !retained.contains_key(&it.topic));
        all.unconsumed.retain(|it| !retained.contains_key(&it.topic));
        spread.static_topics.retain(|it| !retained.contains_key(it));
        let stored = Configuration::read(&self.cluster, &info).await?;
        all.unread.retain(|it| mirrors.is_done() || !followers::is_following(&stored, &it.group));
        let left_behind = left_behind::list(&info, &stored, &all, self.options.skip_unconsumed)?;
        all.unconsumed.retain(|_| !self.options.skip_unconsumed);
        Box::pin(kafka::add_rows(source, &mut all, &mut rows)).await?;
        rows.add_messages(&all);
        Box::pin(archives::add_rows(&mover, &stored, all.now_ms, &mut rows)).await?;
        rows.add_configuration(&spread, &stored, &self.broker);
        mirrors.add_rows(&mut rows);
        let settled_ms = all.status.retirement.as_ref().map_or(0, |it| it.settled_ms);
        Box::pin(mirror_readers::add_rows(&info, source, settled_ms, &mut rows)).await?;
        static_topics::add_rows(&self.admin, &mover, &mut rows).await?;
        if !self.options.skip_unconsumed {
            static_topics::add_unconsumed(source, &spread.static_topics, &mut rows).await?;
        }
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
        let (info, mut mover, mut status) = self.connect().await?;
        if status.retirement.is_none() {
            mover.retirement = clock::now_ms();
            let id = mover.retirement;
            let target = self.target.clone();
            status.retirement = Some(Retirement { id, target, ..Retirement::default() });
            status = mover.source.set_status(status).await?;
        }
        Box::pin(self.move_topics(&mover, &info, &mut status, progress)).await?;
        if status.phase == Phase::Open {
            status =
                mover.source.set_status(GroupStatus { phase: Phase::Drained, ..status }).await?;
        }
        let mirrors = mirror_state::move_all(&mover, &info, &mut status, (false, progress));
        let have_mirrors_moved = Box::pin(mirrors).await?;
        if have_mirrors_moved {
            Box::pin(followers::pass_copies(&mover.source, &info)).await?;
        }
        let mut all = self.dependents(&mover.source).await?;
        if status.phase >= Phase::Closed || self.grace_left_ms(&all) == 0 {
            Box::pin(partitions::move_all(&mover, &mut status, &|_| true)).await?;
        }
        if status.phase == Phase::Drained && self.grace_left_ms(&all) == 0 {
            status =
                mover.source.set_status(GroupStatus { phase: Phase::Closed, ..status }).await?;
            all = self.dependents(&mover.source).await?;
        }
        let continued = partitions::topics(&mover.source).await?;
        all.unconsumed
            .retain(|it| !self.options.skip_unconsumed && !continued.contains_key(&it.topic));
        Box::pin(archives::remove_unused(&mover, &info, false)).await?;
        if all.timers > 0 || all.released_timers.start < all.released_timers.end {
            progress("moving delayed messages");
            mover.timers().await?;
        }
        // Until then, the messages may be copies, which must keep their order, and which a flow may need after a switch.
        if have_mirrors_moved {
            let ranges = Box::pin(move_work(&mover, &info, &all, progress)).await?;
            progress("moving dead letters and unconsumed messages");
            Box::pin(mover.ranges(&mut status, &ranges)).await?;
        }
        progress("checking the rest");
        Box::pin(self.finish(&mover, &info, status)).await
    }

    /// Gives every topic writable queues elsewhere, which it needs before the drain.
    async fn move_topics(
        &self,
        mover: &Mover,
        info: &ClusterInfo,
        status: &mut GroupStatus,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        Box::pin(topic_records::copy_windows(mover)).await?;
        let from = std::slice::from_ref(&mover.source);
        let mut spread = Spread::plan(info, from, &mover.target).await?;
        let mut early = partitions::topics(&mover.source).await?;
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
    async fn finish(
        &self,
        mover: &Mover,
        info: &ClusterInfo,
        mut status: GroupStatus,
    ) -> Result<RetireReport, Error> {
        let mut report = self.obstacles().await?;
        if settle(&mover.source, &mut status, &report).await? {
            report = self.obstacles().await?;
        }
        if report.dependents.is_empty() && !report.ready {
            tokio::time::sleep(CONFIRMATION_PAUSE).await;
            report = self.obstacles().await?;
        }
        let mut moved = Vec::new();
        if report.dependents.is_empty() {
            // An instance must open the new queues before they adopt the messages that it has had.
            Box::pin(topic_records::copy_instances(mover)).await?;
            moved = Box::pin(retained::move_all(mover, info, &status)).await?;
            Box::pin(producers::move_all(mover)).await?;
        }
        if report.dependents.is_empty() && status.phase != Phase::Retired {
            // A rule can store a retry until the group is retired.
            status =
                mover.source.set_status(GroupStatus { phase: Phase::Retired, ..status }).await?;
            report = self.obstacles().await?;
        }
        report.ready = report.dependents.is_empty();
        if report.ready {
            Box::pin(partitions::release(&mover.source)).await?;
            mover.source.change(ScalingChange { moved, ..ScalingChange::default() }).await?;
            self.admin.forget_segments(&self.broker).await?;
            Box::pin(archives::remove_unused(mover, info, false)).await?;
        }
        report.phase = if report.ready { Phase::Retired } else { status.phase.min(Phase::Closed) };
        if report.phase != status.phase {
            mover.source.set_status(GroupStatus { phase: report.phase, ..status }).await?;
        }
        if report.ready || status.phase == Phase::Retired {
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
            let (_, mover, _) = self.connect().await?;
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
            let (_, mover, _) = self.connect().await?;
            Box::pin(partitions::move_all(&mover, &mut status, &|it| begun.contains_key(it)))
                .await?;
        }
        // A target that is lost must not prevent the cancellation of a retirement without mirrors.
        let has_state = source.topics().await?.topic_config_table.keys().any(|it| has_state(it));
        if has_state || !Configuration::read(&self.cluster, &info).await?.mirrors.is_empty() {
            let (_, mover, _) = self.connect().await?;
            Box::pin(mirror_state::move_all(&mover, &info, &mut status, (true, &|_: &str| ())))
                .await?;
            Box::pin(relocations::require_mapped(&mover)).await?;
        }
        mirror_state::reopen(&source).await?;
        Configuration::read(&self.cluster, &info).await?.forget(&self.broker).await?;
        let mover = self.connect().await;
        if let Ok((_, mover, _)) = &mover {
            let _unreachable = Box::pin(topic_records::close_windows(mover)).await;
        }
        source.set_status(GroupStatus::default()).await?;
        // A retirement can be cancelled while its target is down. Readers ignore an unfinished copy, and it expires.
        if let Ok((_, mover, _)) = mover {
            let _ = Box::pin(archives::remove_unused(&mover, &info, true)).await;
        }
        Box::pin(self.cluster.set_left(&self.broker, false)).await?.into_result()
    }

    /// Finds the current masters.
    async fn connect(&self) -> Result<(ClusterInfo, Mover, GroupStatus), Error> {
        let info = self.cluster.known_info().await?;
        let source = Group::of(&self.cluster, &info, &self.broker)?;
        let target = Group::of(&self.cluster, &info, &self.target)?;
        let status = source.status().await?.unwrap_or_default();
        let retirement = status.retirement.as_ref().map_or(0, |it| it.id);
        Ok((info, Mover { source, target, retirement }, status))
    }

    async fn dependents(&self, source: &Group) -> Result<Dependents, Error> {
        let mut all = source.dependents().await?;
        let info = self.cluster.info().await?;
        let stored = Configuration::read(&self.cluster, &info).await?;
        archives::exclude(&stored, &mut all)?;
        Box::pin(followers::add_late_readers(&info, source, &stored, &mut all)).await?;
        all.unread.retain(|it| it.active || !stored.is_abandoned(&it.group));
        followers::add_unread(&stored, &source.name, &mut all);
        Ok(all)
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

/// Moves flows and archives. Returns the dead letters and the unconsumed messages that can move.
async fn move_work(
    mover: &Mover,
    info: &ClusterInfo,
    all: &Dependents,
    progress: Progress<'_>,
) -> Result<Vec<StoredRange>, Error> {
    let source = &mover.source;
    let mut ranges = Vec::new();
    progress("moving flows");
    let mut stored = Configuration::read(&source.cluster, info).await?;
    let is_quiet = all.status.phase >= Phase::Closed
        && all.unread.is_empty()
        && all.transactions + all.timers == 0;
    let topic = flows::checkpoint_topic(&source.name);
    let mut checkpoints = Values::new();
    if is_quiet && stored.flows.iter().any(|it| !it.has_left(&source.name)) {
        for queue_id in 0..KEY_QUEUES.cast_signed() {
            checkpoints.extend(source.values((&topic, queue_id)).await?);
        }
    }
    let mapped = source.topics().await?.topic_queue_mapping_detail_map;
    let static_topics = &std::collections::BTreeSet::from_iter(mapped.into_keys());
    let flow_mover = FlowMover { mover, info, checkpoints, static_topics };
    for flow in stored.flows.iter_mut().filter(|it| !it.has_left(&source.name)) {
        if !flow.is_leaving(&source.name) {
            // Proxies get until the next round to stop writing to the source's queues.
            flow.identity.retiring.push(source.name.clone());
            flow.save().await?;
        } else if is_quiet {
            Box::pin(flow_mover.run(flow)).await?;
        }
    }
    if is_quiet && stored.flows.iter().all(|it| it.has_left(&source.name)) {
        Box::pin(archives::move_all(mover, &stored, all.now_ms, progress)).await?;
    }
    let is_unread = |range: &&StoredRange| all.unread.iter().any(|it| it.topic == range.topic);
    for range in all.dead_letters.iter().filter(|it| !is_unread(it)).chain(&all.unconsumed) {
        let of_flow = |it: &&super::flows::Flow| flows::dead_letter_topic(&it.name) == range.topic;
        let mut start = range.start;
        if let Some(flow) = stored.flows.iter().find(of_flow) {
            if !flow.has_left(&source.name) {
                continue;
            }
            let key = format!("{}/redrive/{}", flow.identity.id, source.name);
            let queue = format!("{}/{}/0", range.topic, source.name);
            start = start.max(flow_tasks::position(source, &topic, &key, &queue).await?);
            for settled in flow_tasks::settled(source, &topic, &key).await?.ranges() {
                let end = settled.start.min(range.end);
                ranges.extend((start < end).then(|| StoredRange { start, end, ..range.clone() }));
                start = start.max(settled.end);
            }
        }
        ranges.push(StoredRange { start, ..range.clone() });
    }
    Ok(ranges)
}
