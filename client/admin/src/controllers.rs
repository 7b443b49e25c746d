//! Lists the controllers, reads their in-sync sets, and elects a master.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, select_ok};
use protocol::body::{BrokerReplicasInfo, ReplicasInfo};
use protocol::header::controller::{ElectMaster, GetMetaDataReply};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cluster::{Cluster, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::MissingBroker;
use crate::settings::{self, BrokerSettings};

/// A controller. If it does not answer, `error` is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ControllerStatus {
    pub address: String,
    pub leader: bool,
    /// The address of the leader, if this controller knows one.
    pub leader_address: Option<String>,
    pub error: Option<String>,
}

impl Admin {
    /// Lists the controllers that the brokers are configured with.
    pub async fn controllers(&self) -> Result<(Vec<ControllerStatus>, Vec<MissingBroker>), Error> {
        let (cluster, info) = &self.for_query().await?;
        let (brokers, missing) =
            settings::read(cluster, info.broker_addr_table.values().collect()).await;
        let status = |address: String| async move {
            let reply = metadata(cluster, &address).await;
            ControllerStatus {
                address,
                leader: reply.as_ref().is_ok_and(|it| it.is_leader),
                error: reply.as_ref().err().map(Error::to_string),
                leader_address: reply.ok().and_then(|it| it.controller_leader_address),
            }
        };
        Ok((join_all(controller_addresses(&brokers).into_iter().map(status)).await, missing))
    }

    /// Plans to make the replica at `address` the master of its group. It must be in sync, so no message is lost.
    pub async fn plan_election(&self, broker: &str, address: &str) -> Result<ElectionPlan, Error> {
        let (cluster, info) = &self.for_query().await?;
        let group = settings::broker_group(info, broker)?;
        let (brokers, mut missing) = settings::read(cluster, vec![group]).await;
        let controllers = controller_addresses(&brokers);
        let unmanaged = || {
            Error::Invalid(format!(
                "no controller manages the broker group {broker}; an election needs enableControllerMode=true"
            ))
        };
        if controllers.is_empty() {
            return Err(missing.pop().map_or_else(unmanaged, Error::from));
        }
        let mut states = sync_states(cluster, &controllers, &[broker]).await?;
        let state = states.remove(broker).ok_or_else(unmanaged)?;
        if state.master_address.as_deref() == Some(address) {
            return Err(Error::Invalid(format!("{address} is already the master of {broker}")));
        }
        let mut candidates = state.in_sync_replicas;
        candidates
            .retain(|it| it.alive && Some(&it.broker_address) != state.master_address.as_ref());
        let Some(chosen) = candidates.iter().find(|it| it.broker_address == address) else {
            let known: Vec<&str> = candidates.iter().map(|it| &*it.broker_address).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(Error::Invalid(format!(
                "{address} is not a running, in-sync replica of {broker}; candidates: {known}"
            )));
        };
        let request = ElectMaster {
            cluster_name: group.cluster.clone(),
            broker_name: broker.to_owned(),
            broker_id: chosen.broker_id,
            designate_elect: true,
            invoke_time: None,
        };
        let master = state.master_address;
        let epoch = state.master_epoch;
        Ok(ElectionPlan { master, epoch, request, controllers, admin: self.clone() })
    }
}

/// A planned election of a master.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct ElectionPlan {
    /// The address of the current master.
    pub master: Option<String>,
    /// The current epoch.
    pub epoch: i32,
    request: ElectMaster,
    controllers: Vec<String>,
    admin: Admin,
}

impl ElectionPlan {
    /// Asks the leading controller for the election, and returns the new epoch.
    pub async fn apply(self) -> Result<Option<i32>, Error> {
        let cluster = &*self.admin.cluster;
        let leader = leader(cluster, &self.controllers).await?;
        let request = ElectMaster { invoke_time: Some(remoting::clock::now_ms()), ..self.request };
        Ok(cluster.ask(&leader, &request).await?.0.master_epoch)
    }
}

/// The controllers of those brokers that run in controller mode.
pub(crate) fn controller_addresses(brokers: &[BrokerSettings]) -> Vec<String> {
    let mut addresses = BTreeSet::new();
    for BrokerSettings { values, .. } in brokers {
        if values.get("enableControllerMode").is_some_and(|it| it == "true") {
            addresses.extend(settings::addresses(values, "controllerAddr"));
        }
    }
    addresses.into_iter().collect()
}

pub(crate) async fn metadata(cluster: &Cluster, address: &str) -> Result<GetMetaDataReply, Error> {
    let reply = cluster.plain(address, RequestCode::ControllerGetMetadataInfo, Vec::new()).await?;
    reply.fields.read().map_err(|error| Error::unreadable(address, error))
}

/// Asks all controllers at the same time, and returns the leader from the first reply that names one.
pub(crate) async fn leader(cluster: &Cluster, controllers: &[String]) -> Result<String, Error> {
    let no_leader = || Error::Refused {
        address: String::new(),
        request: 0,
        code: ReplyCode::ControllerNotLeader.to_wire(),
        remark: "the controllers have no leader; a majority of them must be running".to_owned(),
    };
    let mut requests = Vec::new();
    for name in controllers {
        requests.push(Box::pin(async move {
            let reply = metadata(cluster, name).await?;
            let leader = reply.is_leader.then(|| name.clone());
            let other = reply.controller_leader_address.filter(|it| !it.is_empty());
            leader.or(other).ok_or_else(no_leader)
        }));
    }
    if requests.is_empty() {
        return Err(no_leader());
    }
    Ok(select_ok(requests).await?.0)
}

/// The master and the in-sync set of each of these broker groups that the controllers know.
pub(crate) async fn sync_states(
    cluster: &Cluster,
    controllers: &[String],
    groups: &[&str],
) -> Result<BTreeMap<String, ReplicasInfo>, Error> {
    let leader = leader(cluster, controllers).await?;
    let names = json::write(&groups, Dialect::Fastjson);
    let reply = cluster.plain(&leader, RequestCode::ControllerGetSyncStateData, names).await?;
    Ok(body::<BrokerReplicasInfo>(&reply)?.replicas_info_table)
}

/// A master's copy of its entry in [`sync_states`], from its runtime statistics. It can be five
/// seconds old, but needs no controller.
pub(crate) fn reported_sync_state(runtime: &BTreeMap<String, String>) -> Option<ReplicasInfo> {
    serde_json::from_str(runtime.get("syncState")?).ok()
}
