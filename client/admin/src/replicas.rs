//! Broker groups with the state of each replica.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use protocol::body::{BrokerData, ReplicaIdentity, ReplicasInfo};
use protocol::perm;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::controllers::{controller_addresses, reported_sync_state, sync_states};
use crate::error::Error;
use crate::handle::Admin;
use crate::settings::{BrokerSettings, differing_keys};

/// The brokers that have the same name and store the same log.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerGroup {
    pub name: String,
    pub cluster: String,
    pub state: BrokerGroupState,
    /// Producers do not send to a drained group.
    pub drained: bool,
    /// The number of the current master's term. It is absent unless a controller manages the group.
    pub epoch: Option<i32>,
    /// The master comes first.
    pub replicas: Vec<Replica>,
    /// The keys of the settings in which a replica differs from most brokers of the cluster.
    pub differences: Vec<String>,
}

/// The most serious condition of a broker group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BrokerGroupState {
    /// The group has no master, or its master does not answer.
    NoMaster,
    /// The master refuses sends, or a replica does not answer, is out of sync, or reports a problem.
    Degraded,
    Drained,
    Ok,
}

/// One broker process. If it does not answer, `error` is set and its figures are absent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    pub address: String,
    pub master: bool,
    /// Whether the replica is in the controller's in-sync set. It is absent without a controller.
    pub in_sync: Option<bool>,
    /// Whether `elect` can make this replica the master.
    pub electable: bool,
    /// The bytes of the master's log that this replica lacks.
    pub behind_bytes: Option<i64>,
    /// What a master waits for before it confirms a send, such as `flush` or `3 replicas`.
    pub sends_wait_for: Option<String>,
    /// The RocketMQ release that the broker reports.
    pub version: Option<String>,
    /// When the broker started or last changed its role.
    pub started_ms: Option<i64>,
    pub in_per_second: Option<f64>,
    pub out_per_second: Option<f64>,
    /// The used share of the commit log's disk, from 0 to 1.
    pub disk_used: Option<f64>,
    /// Brokers round this figure and `diskFreeBytes` to a tenth of their unit, such as 0.1 GiB.
    pub disk_total_bytes: Option<i64>,
    pub disk_free_bytes: Option<i64>,
    /// The size of the commit log.
    pub log_bytes: Option<i64>,
    /// The position at which the commit log ends.
    pub log_end: Option<i64>,
    pub oldest_message_ms: Option<i64>,
    pub tiering: Option<Tiering>,
    /// The problem with its replication or its store that the broker reports.
    pub problem: Option<String>,
    /// Whether this master refuses every message.
    pub refusing: bool,
    /// Whether the broker runs, and waits for the controllers to name a master. `error` names the replicas that are needed.
    pub waiting: bool,
    pub error: Option<String>,
}

/// The log files of a broker in an object store. Sizes are rounded as `diskTotalBytes` is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tiering {
    pub location: String,
    pub objects: Option<i64>,
    pub bytes: Option<i64>,
    /// The closed log files that are not uploaded yet.
    pub waiting_files: Option<i64>,
    pub waiting_bytes: Option<i64>,
    pub problem: Option<String>,
}

impl Admin {
    /// Lists the broker groups. All brokers are asked at the same time, so one that hangs costs only one timeout.
    pub async fn broker_groups(&self) -> Result<Vec<BrokerGroup>, Error> {
        let (cluster, info) = &self.for_query().await?;
        let groups = join_all(info.broker_addr_table.values().map(|it| read_group(cluster, it)));
        let mut groups = groups.await;
        let settings = Vec::from_iter(groups.iter_mut().flat_map(|read| read.settings.drain(..)));
        let names: Vec<&str> = info.broker_addr_table.keys().map(String::as_str).collect();
        // Without a controller's answer, the groups are shown as their masters and the nameserver know them.
        let controllers = controller_addresses(&settings);
        let states = sync_states(cluster, &controllers, &names).await;
        let error = states.as_ref().err().filter(|_| !controllers.is_empty());
        let unknown = error.map(|it| format!("stopped replicas were not checked: {it}"));
        let states = states.unwrap_or_default();
        let mut differences = differing_keys(&settings);
        for GroupReading { group, sync_state, .. } in &mut groups {
            if let Some(state) = states.get(&group.name) {
                group.add_sync_state(state);
            } else if let Some(state) = sync_state.as_ref().filter(|_| unknown.is_some()) {
                group.add_sync_state(state);
                // An election needs the controllers.
                group.replicas.iter_mut().for_each(|replica| replica.electable = false);
            }
            group.differences = differences.remove(&group.name).unwrap_or_default();
            group.state = group.worst_state();
            if let Some(master) =
                group.replicas.iter_mut().find(|it| it.master && it.problem.is_none())
            {
                master.problem.clone_from(&unknown);
            }
        }
        Ok(groups.into_iter().map(|read| read.group).collect())
    }
}

/// The answers of the brokers of one group.
struct GroupReading {
    group: BrokerGroup,
    settings: Vec<BrokerSettings>,
    /// The controllers' view, as the master reports it.
    sync_state: Option<ReplicasInfo>,
}

async fn read_group(cluster: &Cluster, data: &BrokerData) -> GroupReading {
    let read = async |(id, address): (i64, String)| {
        let settings = cluster.settings(&address, RequestCode::GetBrokerConfig);
        let (runtime, values) = join(cluster.runtime(&address), settings).await;
        let settings = values.ok().map(|values| BrokerSettings::new(data, &address, values));
        let out_of_sync = runtime.as_ref().ok().and_then(|it| it.get("slavesOutOfSync").cloned());
        let sync_state = runtime.as_ref().ok().filter(|_| id == 0).and_then(reported_sync_state);
        ((Replica::new(address, id == 0, runtime), settings), (out_of_sync, sync_state))
    };
    let replicas = join_all(data.broker_addrs.clone().into_iter().map(read));
    // Every group has a topic with its own name, which is read-only while the group is drained.
    let (replicas, route) = join(replicas, cluster.route_if_any(&data.broker_name)).await;
    let ((mut replicas, settings), views): ((Vec<Replica>, Vec<_>), Vec<_>) =
        replicas.into_iter().unzip();
    for slaves in views.iter().flat_map(|(out_of_sync, _)| out_of_sync) {
        add_out_of_sync(&mut replicas, data, slaves);
    }
    let master = replicas.iter().find(|it| it.master);
    let has_master = master.is_some();
    let end = master.and_then(|it| it.log_end);
    for replica in replicas.iter_mut().filter(|it| !it.master) {
        replica.behind_bytes = end.zip(replica.log_end).map(|(end, own)| (end - own).max(0));
    }
    let is_read_only = route
        .ok()
        .flatten()
        .is_some_and(|it| it.queue_datas.iter().all(|queues| !perm::may_write(queues.perm)));
    let group = BrokerGroup {
        name: data.broker_name.clone(),
        cluster: data.cluster.clone(),
        state: BrokerGroupState::Ok,
        drained: has_master && is_read_only,
        epoch: None,
        replicas,
        differences: Vec::new(),
    };
    let sync_state = views.into_iter().find_map(|(_, sync_state)| sync_state);
    GroupReading { group, settings: settings.into_iter().flatten().collect(), sync_state }
}

/// Adds the view of a master with fixed roles, which includes the slaves that have left the nameservers.
fn add_out_of_sync(replicas: &mut Vec<Replica>, data: &BrokerData, slaves: &str) {
    for (id, address) in slaves.split(' ').filter_map(|slave| slave.split_once('=')) {
        let registered = id.parse().ok().and_then(|id: i64| data.broker_addrs.get(&id));
        if let Some(replica) = replicas.iter_mut().find(|it| Some(&it.address) == registered) {
            replica
                .problem
                .get_or_insert_with(|| "the slave is not in sync with its master".to_owned());
        } else if replicas.iter().all(|it| it.address != address) {
            replicas.push(Replica::unregistered(address));
        }
    }
}

impl BrokerGroup {
    /// Whether producers can send to this group.
    pub fn is_writable(&self) -> bool {
        self.state != BrokerGroupState::NoMaster
            && !self.drained
            && !self.replicas.iter().any(|it| it.refusing)
    }

    /// Adds the controller's view, which includes the replicas that have left the nameservers.
    fn add_sync_state(&mut self, state: &ReplicasInfo) {
        self.epoch = Some(state.master_epoch);
        state.in_sync_replicas.iter().for_each(|it| self.add_member(it, true));
        state.not_in_sync_replicas.iter().for_each(|it| self.add_member(it, false));
    }

    fn add_member(&mut self, member: &ReplicaIdentity, in_sync: bool) {
        let address = &member.broker_address;
        if self.replicas.iter().all(|it| it.address != *address) {
            self.replicas.push(Replica::unregistered(address));
        }
        for replica in self.replicas.iter_mut().filter(|it| it.address == *address) {
            replica.in_sync = Some(in_sync);
            replica.electable =
                in_sync && member.alive && !replica.master && replica.error.is_none();
        }
    }

    fn worst_state(&self) -> BrokerGroupState {
        let has_problem = |it: &Replica| {
            it.error.is_some()
                || it.problem.is_some()
                || it.refusing
                || it.in_sync == Some(false)
                || it.tiering.as_ref().is_some_and(|tiering| tiering.problem.is_some())
        };
        if !self.replicas.iter().any(|it| it.master && it.error.is_none()) {
            BrokerGroupState::NoMaster
        } else if self.replicas.iter().any(has_problem) {
            BrokerGroupState::Degraded
        } else if self.drained {
            BrokerGroupState::Drained
        } else {
            BrokerGroupState::Ok
        }
    }
}

impl Replica {
    fn unregistered(address: &str) -> Self {
        let error = Some("the broker is not registered with the nameserver".to_owned());
        Self { address: address.to_owned(), error, ..Self::default() }
    }

    fn new(address: String, master: bool, table: Result<BTreeMap<String, String>, Error>) -> Self {
        let replica = Self { address, master, ..Self::default() };
        let table = match table {
            Ok(table) => table,
            Err(error) => {
                let waiting = error.is(ReplyCode::ServiceNotAvailable);
                return Self { error: Some(error.to_string()), waiting, ..replica };
            }
        };
        let text = |name: &str| table.get(name).filter(|it| !it.is_empty()).cloned();
        let integer = |name: &str| table.get(name)?.parse::<i64>().ok();
        let bytes = |name: &str| parse_bytes(table.get(name)?);
        // A rate has three values, of which the first covers the last ten seconds.
        let number = |name: &str| table.get(name)?.split(' ').next()?.parse::<f64>().ok();
        // The form is `Total : 252.0 GiB, Free : 17.3 GiB.`
        let capacity = |at: usize| {
            let part = table.get("commitLogDirCapacity")?.split(',').nth(at)?;
            parse_bytes(part.split_once(':')?.1.trim_end_matches('.'))
        };
        let log_end = integer("commitLogMaxOffset");
        let log_start = integer("commitLogMinOffset");
        Self {
            sends_wait_for: text("sendsWaitFor"),
            version: text("brokerVersionDesc"),
            started_ms: integer("bootTimestamp"),
            in_per_second: number("putTps"),
            out_per_second: number("getTransferredTps"),
            disk_used: number("commitLogDiskRatio"),
            disk_total_bytes: capacity(0),
            disk_free_bytes: capacity(1),
            log_bytes: log_end.zip(log_start).map(|(end, start)| end - start.max(0)),
            log_end,
            oldest_message_ms: integer("earliestMessageTimeStamp").filter(|it| *it > 0),
            tiering: text("tieredStorePlace").map(|location| Tiering {
                location,
                objects: integer("tieredStoreObjects"),
                bytes: bytes("tieredStoreBytes"),
                waiting_files: integer("tieredStoreWaitingFiles"),
                waiting_bytes: bytes("tieredStoreWaitingBytes"),
                problem: text("tieredStoreTrouble"),
            }),
            problem: text("storeTrouble").or_else(|| text("replicationTrouble")),
            refusing: master && table.contains_key("refusesSends"),
            ..replica
        }
    }
}

/// Parses a size such as `1.5 KiB`.
fn parse_bytes(text: &str) -> Option<i64> {
    let (number, unit) = text.trim().split_once(' ')?;
    let power = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"].iter().position(|it| *it == unit)?;
    Some((number.parse::<f64>().ok()? * (1_u64 << (10 * power)) as f64) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_tiered_storage_are_read_from_the_runtime_table() {
        let table = [
            ("commitLogDirCapacity", "Total : 2.0 GiB, Free : 1.5 KiB."),
            ("earliestMessageTimeStamp", "-1"),
            ("putTps", "2.5 1.0 0.1"),
            ("tieredStorePlace", "s3://logs"),
            ("tieredStoreBytes", "17 B"),
            ("tieredStoreTrouble", ""),
        ];
        let table = table.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let it = Replica::new(String::new(), true, Ok(table.into()));
        assert_eq!((it.disk_total_bytes, it.disk_free_bytes), (Some(2 << 30), Some(1536)));
        assert_eq!((it.in_per_second, it.oldest_message_ms), (Some(2.5), None));
        let tiering = it.tiering.unwrap();
        assert_eq!((tiering.bytes, tiering.problem), (Some(17), None));
    }
}
