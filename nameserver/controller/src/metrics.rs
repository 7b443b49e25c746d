//! The controller's metrics for Prometheus and collectors: those of RocketMQ's controller, whose names have no prefix, and
//! the state of broker groups.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use protocol::reply::ReplyCode;
use protocol::request::RequestCode as Code;
use remoting::latency::Times;
use telemetry::{Counter, Metric, Page, Unit};

use crate::changes::{CHANGE_TIME, CHANGES, TIMES_US};
use crate::server::{Controller, Elected};

const ROLE: Metric =
    Metric::gauge("role", "3 for the leader, 2 for a follower, 1 during an election, otherwise 0");
const DISK: Metric = Metric::gauge("dledger_disk_usage", "Size of the controller's data folder")
    .in_unit(Unit::Bytes);
const BROKERS: Metric = Metric::gauge("active_broker_num", "Running brokers in a group");
const REQUESTS: Metric =
    Metric::counter("request_total", "Requests to the controller, by kind and outcome");
const REQUEST_TIME: Metric = Metric::histogram(
    "request_latency",
    TIMES_US,
    "Time from receiving a request to sending the response",
)
.in_unit(Unit::Microseconds);
const ELECTIONS: Metric = Metric::counter("election_total", "Master elections, by outcome");
const REPLICAS: Metric = Metric::gauge("ferromq_group_replicas", "Replicas in a group");
const IN_SYNC: Metric =
    Metric::gauge("ferromq_group_in_sync", "Replicas of a group that are in its in-sync set");
const HAS_MASTER: Metric =
    Metric::gauge("ferromq_group_has_master", "1 while a group has a running master");
const EPOCH: Metric =
    Metric::gauge("ferromq_group_epoch", "Master epoch of a group; increases with each new master");
const ABSENT: Metric = Metric::gauge(
    "ferromq_controllers_absent",
    "Controllers that are not responding to the leader",
);
const STOPPED: Metric = Metric::gauge(
    "ferromq_controller_stopped",
    "1 after the controller has stopped, for example because of a disk error",
);

/// All metrics of a controller.
pub const METRICS: &[Metric] = &[
    ROLE,
    DISK,
    BROKERS,
    REQUESTS,
    REQUEST_TIME,
    CHANGES,
    CHANGE_TIME,
    ELECTIONS,
    REPLICAS,
    IN_SYNC,
    HAS_MASTER,
    EPOCH,
    ABSENT,
    STOPPED,
];

/// How elections ended.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    new: Counter,
    kept: Counter,
    none: Counter,
}

impl Elections {
    pub(crate) fn ended(&self, elected: &Elected) {
        match (elected.is_new, elected.group.master) {
            (true, _) => self.new.add(1),
            (false, Some(_)) => self.kept.add(1),
            (false, None) => self.none.add(1),
        }
    }
}

/// The metrics of one controller.
#[derive(Clone, Debug)]
pub struct Metrics(pub(crate) Arc<Controller>);

impl Metrics {
    /// What every series has: RocketMQ's three labels.
    pub fn labels(&self) -> Vec<(String, String)> {
        let members = self.0.agreement.members();
        let address = members.all.get(&members.own).cloned().unwrap_or_default();
        let labels = [
            ("address", address),
            ("group", members.group.clone()),
            ("peer_id", members.own.clone()),
        ];
        labels.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Writes all there is. Looks at files: for a thread that may block.
    pub fn write(&self, page: &mut Page) {
        let controller = &*self.0;
        page.one(&ROLE, controller.agreement.role());
        page.one(&ABSENT, i64::try_from(controller.agreement.absent()).unwrap_or(i64::MAX));
        page.one(&STOPPED, controller.agreement.failure().is_some().into());
        let bytes = bytes_below(&controller.config.load().folder);
        page.one(&DISK, i64::try_from(bytes).unwrap_or(i64::MAX));
        requests(controller, page);
        controller.unsigned.write(page);
        controller.agreement.changes.write(page);
        let Elections { new, kept, none } = &controller.elections_ended;
        let mut series = page.metric(&ELECTIONS);
        for (result, count) in [
            ("new_master_elected", new),
            ("keep_current_master", kept),
            ("no_master_elected", none),
        ] {
            series.add(&[("election_result", result)], count.get().cast_signed());
        }
        groups(controller, page);
    }
}

/// By kind; RocketMQ tells the outcome beside counts alone.
fn requests(controller: &Controller, page: &mut Page) {
    let mut outcomes: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    let mut times: BTreeMap<&str, Times> = BTreeMap::new();
    for (answer, (counts, sum_us)) in controller.latencies.read() {
        // What is left are messages between controllers, and what nobody serves.
        let Some(kind) = Code::from_wire(answer.request).and_then(kind) else { continue };
        let refused = ReplyCode::from_wire(answer.reply).is_none_or(ReplyCode::is_refusal);
        let status = if refused { "failed" } else { "success" };
        *outcomes.entry((kind, status)).or_default() += counts.iter().sum::<u64>();
        let (all, all_us) = times.entry(kind).or_insert_with(|| (vec![0; counts.len()], 0));
        all.iter_mut().zip(counts).for_each(|(all, more)| *all += more);
        *all_us += sum_us;
    }
    for ((kind, status), count) in outcomes {
        let labels = [("request_type", kind), ("request_handle_status", status)];
        page.metric(&REQUESTS).add(&labels, count.cast_signed());
    }
    for (kind, (counts, sum_us)) in times {
        page.metric(&REQUEST_TIME).add_counts(&[("request_type", kind)], &counts, sum_us);
    }
}

/// What RocketMQ's controller calls a request.
const fn kind(code: Code) -> Option<&'static str> {
    Some(match code {
        Code::ControllerAlterSyncStateSet => "CONTROLLER_ALTER_SYNC_STATE_SET",
        Code::ControllerElectMaster => "CONTROLLER_ELECT_MASTER",
        Code::ControllerRegisterBroker => "CONTROLLER_REGISTER_BROKER",
        Code::ControllerGetReplicaInfo => "CONTROLLER_GET_REPLICA_INFO",
        Code::ControllerGetMetadataInfo => "CONTROLLER_GET_METADATA_INFO",
        Code::ControllerGetSyncStateData => "CONTROLLER_GET_SYNC_STATE_DATA",
        Code::BrokerHeartbeat => "CONTROLLER_BROKER_HEARTBEAT",
        Code::UpdateControllerConfig => "CONTROLLER_UPDATE_CONTROLLER_CONFIG",
        Code::GetControllerConfig => "CONTROLLER_GET_CONTROLLER_CONFIG",
        Code::CleanBrokerData => "CONTROLLER_CLEAN_BROKER_DATA",
        Code::ControllerGetNextBrokerId => "CONTROLLER_GET_NEXT_BROKER_ID",
        Code::ControllerApplyBrokerId => "CONTROLLER_APPLY_BROKER_ID",
        _ => return None,
    })
}

fn groups(controller: &Controller, page: &mut Page) {
    let living = controller.living.lock();
    let now = controller.agreement.now();
    controller.agreement.read(|groups| {
        for (name, group) in groups.iter() {
            let alive = |id: &i64| living.beats.alive(name, *id, now).is_some();
            let labels = [("cluster", group.cluster.as_str()), ("broker_set", name)];
            let count = |many: usize| i64::try_from(many).unwrap_or(i64::MAX);
            let active = group.replicas.keys().filter(|id| alive(id)).count();
            page.metric(&BROKERS).add(&labels, count(active));
            page.metric(&REPLICAS).add(&labels, count(group.replicas.len()));
            page.metric(&IN_SYNC).add(&labels, count(group.in_sync.len()));
            let has_master = group.master.is_some_and(|master| alive(&master));
            page.metric(&HAS_MASTER).add(&labels, has_master.into());
            page.metric(&EPOCH).add(&labels, group.epoch.into());
        }
    });
}

/// A folder that is changed meanwhile is as large as it was found.
fn bytes_below(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
