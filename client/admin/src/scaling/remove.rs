//! Removes brokers from their groups in the controllers.
//!
//! **Invariant:** a group that keeps replicas loses a replica only while one that stays is its
//! running master. A group loses its last replicas only if it is retired or forgotten.
//!
//! **After a crash:** only the controllers record a removal, so a new plan continues it.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::known_groups::KnownGroup;
use protocol::body::scaling::Phase;
use protocol::body::{ClusterInfo, ReplicaIdentity, ReplicasInfo};
use protocol::header::controller::CleanControllerBrokerData;
use protocol::wildcard;
use remoting::clock;

use super::group::Group;
use super::owner::Owners;
use super::report::Dependent;
use super::retire::{DEFAULT_GRACE, RetireOptions};
use crate::cluster::Cluster;
use crate::controllers::{controller_addresses, leader, sync_states};
use crate::error::{Error, ErrorKind, MissingBroker};
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::masters::QUERY_TIMEOUT;
use crate::settings;

#[derive(Debug, Clone, Copy)]
pub struct RemoveOptions {
    /// The brokers are about to be stopped: the plan only elects the masters that stay.
    pub prepare: bool,
    pub owners: Owners,
}

/// A planned removal of brokers.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct RemovePlan {
    /// The groups whose brokers may be removed. Each other group has a hazard instead.
    pub groups: Vec<Removal>,
    /// The addresses that the controllers do not know, for example after an earlier removal.
    pub unknown: Vec<String>,
    pub hazards: Vec<Hazard>,
    options: RemoveOptions,
    controllers: Vec<String>,
    admin: Admin,
}

/// The replicas that one group loses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    pub broker: String,
    pub replicas: Vec<ReplicaIdentity>,
    /// The address of the replica that is elected first, if the master is removed.
    pub new_master: Option<String>,
    /// No replica stays.
    pub is_whole_group: bool,
}

/// The broker groups of a cluster, including those that have stopped.
struct Membership {
    controllers: Vec<String>,
    known: BTreeMap<String, KnownGroup>,
    states: BTreeMap<String, ReplicasInfo>,
}

impl Admin {
    /// Plans to remove the brokers that have registered with the controllers under `addresses`.
    pub async fn plan_remove_brokers(
        &self,
        addresses: &[String],
        options: RemoveOptions,
    ) -> Result<RemovePlan, Error> {
        addresses.iter().try_for_each(|address| require_port(address))?;

        let cluster = &self.cluster.with_timeout(QUERY_TIMEOUT);
        let info = cluster.info().await?;
        let Membership { controllers, known, states } =
            Box::pin(membership(cluster, &info)).await?;

        let mut unknown = addresses.to_vec();
        for replica in states.values().flat_map(replicas) {
            unknown.retain(|address| *address != replica.broker_address);
        }
        if options.prepare {
            let in_service = known.iter().filter(|(_, entry)| !entry.has_left());
            let in_service = Vec::from_iter(in_service.map(|(name, _)| name.as_str()));
            for address in &unknown {
                require_gone(address, &info, &in_service, &states)?;
            }
        }

        let mut groups = Vec::new();
        let mut hazards = Vec::new();
        for (broker, state) in &states {
            let Some(removal) = Removal::new(broker, state, addresses) else { continue };
            let hazard = if removal.is_whole_group {
                let has_left = known.get(broker).is_some_and(|entry| entry.has_left());
                Box::pin(self.unless_retired(&info, broker, state, has_left, options.owners))
                    .await?
            } else {
                unless_safe(&removal, state)
            };
            match hazard {
                Some(hazard) => hazards.push(hazard),
                None => groups.push(removal),
            }
        }
        Ok(RemovePlan { groups, unknown, hazards, options, controllers, admin: self.clone() })
    }

    /// The addresses of the brokers that match none of the patterns `kept`. Returns `None` if no nameserver answers,
    /// as before an installation.
    pub async fn brokers_except(&self, kept: &[String]) -> Result<Option<Vec<String>>, Error> {
        let cluster = &self.cluster.with_timeout(QUERY_TIMEOUT);
        let info = match cluster.info().await {
            Err(error) if error.kind() == ErrorKind::Unreachable => return Ok(None),
            info => info?,
        };

        // A cluster without controllers or masters must stay repairable by a change that removes no running broker.
        let mut addresses: BTreeSet<String> = match Box::pin(membership(cluster, &info)).await {
            Ok(found) => {
                let all = found.states.values().flat_map(replicas);
                all.map(|replica| replica.broker_address.clone()).collect()
            }
            Err(_) => {
                let groups = info.broker_addr_table.values();
                groups.flat_map(|group| group.broker_addrs.values().cloned()).collect()
            }
        };
        addresses.retain(|address| !kept.iter().any(|pattern| wildcard::matches(pattern, address)));
        Ok(Some(Vec::from_iter(addresses)))
    }

    /// The hazard of removing a whole group. `has_left` is its entry in the list of groups.
    async fn unless_retired(
        &self,
        info: &ClusterInfo,
        broker: &str,
        state: &ReplicasInfo,
        has_left: bool,
        owners: Owners,
    ) -> Result<Option<Hazard>, Error> {
        let hazard = |dependents| Hazard::UnretiredBroker { broker: broker.to_owned(), dependents };
        if running_master(state).is_none() {
            return Ok((!has_left).then(|| hazard(None)));
        }

        // A forgotten group that runs again corrects the list only after some seconds.
        let status = Group::of(&self.cluster, info, broker)?.status().await?;
        let is_retired = has_left && status.is_some_and(|status| status.phase == Phase::Retired);

        // The record decides if the list fails, as it does once the group's target has left too.
        let dependents =
            Box::pin(self.dependents_of(broker, is_retired, owners)).await.unwrap_or_default();
        let is_needed = !is_retired || !dependents.is_empty();
        Ok(is_needed.then(|| hazard(Some(dependents.iter().map(Dependent::title).collect()))))
    }

    /// Lists what a retirement of the group would wait for. It changes nothing.
    async fn dependents_of(
        &self,
        broker: &str,
        is_retired: bool,
        owners: Owners,
    ) -> Result<Vec<Dependent>, Error> {
        // A finished retirement has moved the unconsumed messages, or was told to leave them.
        let skip_unconsumed = is_retired;
        let options = RetireOptions {
            target: None,
            grace: DEFAULT_GRACE,
            skip_unconsumed,
            cancel: false,
            owners,
        };
        let plan = Box::pin(self.plan_retire_broker(broker, options)).await?;

        let report = if is_retired {
            Box::pin(plan.obstacles()).await?
        } else {
            Box::pin(plan.report()).await?
        };
        Ok(report.dependents)
    }
}

impl RemovePlan {
    /// The addresses of the brokers that must stop before they can be removed.
    pub fn running(&self) -> Vec<String> {
        let all = self.groups.iter().flat_map(|removal| &removal.replicas);
        all.filter(|replica| replica.alive).map(|replica| replica.broker_address.clone()).collect()
    }

    /// Elects the new masters, and removes the brokers that have stopped. The brokers in
    /// [`Self::running`] need another plan.
    pub async fn apply(&self) -> Result<(), Error> {
        for removal in &self.groups {
            if let Some(address) = &removal.new_master {
                let election = Box::pin(self.admin.plan_election(&removal.broker, address)).await?;
                election.apply().await?;
            }
            if !self.options.prepare {
                self.remove_stopped(removal).await?;
            }
        }
        Ok(())
    }

    async fn remove_stopped(&self, removal: &Removal) -> Result<(), Error> {
        let stopped = removal.replicas.iter().filter(|replica| !replica.alive);
        let ids = Vec::from_iter(stopped.map(|replica| replica.broker_id.to_string()));
        // A request without ids would remove the whole group. A retired group keeps all replicas
        // until the last has stopped, so that it is complete if it is needed after all.
        if ids.is_empty() || removal.is_whole_group && ids.len() < removal.replicas.len() {
            return Ok(());
        }

        let cluster = self.admin.cluster();
        let leader = leader(cluster, &self.controllers).await?;
        let request = CleanControllerBrokerData {
            cluster_name: None,
            broker_name: removal.broker.clone(),
            broker_controller_ids_to_clean: Some(ids.join(";")),
            is_clean_living_broker: false,
            invoke_time: clock::now_ms(),
        };
        cluster.ask(&leader, &request).await.map(drop)
    }
}

impl Removal {
    /// Returns `None` if the group has none of the addresses.
    fn new(broker: &str, state: &ReplicasInfo, addresses: &[String]) -> Option<Self> {
        let leaves = |replica: &ReplicaIdentity| addresses.contains(&replica.broker_address);
        let leaving = Vec::from_iter(replicas(state).filter(|replica| leaves(replica)).cloned());
        if leaving.is_empty() {
            return None;
        }

        let successor =
            state.in_sync_replicas.iter().find(|replica| replica.alive && !leaves(replica));
        let loses_master = running_master(state).is_some_and(leaves);
        let new_master = successor.filter(|_| loses_master);
        Some(Self {
            broker: broker.to_owned(),
            new_master: new_master.map(|replica| replica.broker_address.clone()),
            is_whole_group: leaving.len() == replicas(state).count(),
            replicas: leaving,
        })
    }
}

/// The hazard of a removal after which some replicas stay.
///
/// Without a master, even a member of the in-sync set may lack messages: after restarts, the
/// election waits for the other replicas to compare their logs.
fn unless_safe(removal: &Removal, state: &ReplicasInfo) -> Option<Hazard> {
    let is_safe = running_master(state)
        .is_some_and(|master| !removal.replicas.contains(master) || removal.new_master.is_some());
    (!is_safe).then(|| Hazard::RemovedInSyncReplicas { broker: removal.broker.clone() })
}

fn replicas(state: &ReplicasInfo) -> impl Iterator<Item = &ReplicaIdentity> {
    state.in_sync_replicas.iter().chain(&state.not_in_sync_replicas)
}

fn running_master(state: &ReplicasInfo) -> Option<&ReplicaIdentity> {
    replicas(state)
        .find(|replica| replica.alive && Some(replica.broker_id) == state.master_broker_id)
}

/// The name of a group would otherwise be reported as an address that is already removed.
fn require_port(address: &str) -> Result<(), Error> {
    if address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "`{address}` is not an address; give HOST:PORT as `ferromq cluster broker replicas` \
         shows it"
    )))
}

async fn membership(cluster: &Cluster, info: &ClusterInfo) -> Result<Membership, Error> {
    let controllers = find_controllers(cluster, info).await?;
    // Only this list has the groups that have stopped.
    let known = Box::pin(cluster.known_groups(info)).await?.groups;
    let names = Vec::from_iter(known.keys().map(String::as_str));
    let states = sync_states(cluster, &controllers, &names).await?;
    Ok(Membership { controllers, known, states })
}

/// The controllers of all running brokers. A group that has stopped cannot name its own.
async fn find_controllers(cluster: &Cluster, info: &ClusterInfo) -> Result<Vec<String>, Error> {
    let groups = info.broker_addr_table.values().collect();
    let (brokers, mut missing) = settings::read(cluster, groups).await;
    let controllers = controller_addresses(&brokers);
    if !controllers.is_empty() {
        return Ok(controllers);
    }

    Err(match missing.pop() {
        Some(group) => group.into(),
        None if brokers.is_empty() => cluster.no_master(),
        None => Error::Invalid(
            "no controller manages the brokers, so they need no removal; this command needs \
             enableControllerMode=true"
                .to_owned(),
        ),
    })
}

/// Fails if an address that the controllers do not know may belong to a broker with data.
fn require_gone(
    address: &str,
    info: &ClusterInfo,
    in_service: &[&str],
    states: &BTreeMap<String, ReplicasInfo>,
) -> Result<(), Error> {
    let groups = &info.broker_addr_table;
    for (broker, group) in groups {
        if group.broker_addrs.values().any(|registered| registered == address) {
            return Err(Error::Invalid(format!(
                "{address} runs in the broker group {broker}, but the controllers do not know it, \
                 so its removal cannot be checked"
            )));
        }
    }

    let is_unchecked = |name: &str| !groups.contains_key(name) && !states.contains_key(name);
    let Some(broker) = in_service.iter().find(|name| is_unchecked(name)) else { return Ok(()) };
    let reason = format!(
        "neither the nameservers nor the controllers know its brokers, and {address} may be one"
    );
    Err(MissingBroker::new(broker, &reason).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group in which replica `n` has the address `n:1`. Replica 3 is the only one out of sync.
    fn group(master: Option<i64>, alive: &[i64]) -> ReplicasInfo {
        let replica = |id: i64| ReplicaIdentity {
            alive: alive.contains(&id),
            broker_address: format!("{id}:1"),
            broker_id: id,
            broker_name: "a".to_owned(),
        };
        ReplicasInfo {
            in_sync_replicas: vec![replica(1), replica(2)],
            not_in_sync_replicas: vec![replica(3)],
            master_broker_id: master,
            ..ReplicasInfo::default()
        }
    }

    #[test]
    fn a_replica_that_stays_must_be_the_master_or_become_it() {
        for (state, addresses, expected) in [
            (group(Some(1), &[1]), "2:1 3:1", Ok(None)),
            (group(Some(1), &[1, 2, 3]), "1:1 3:1", Ok(Some("2:1"))),
            (group(Some(1), &[1, 2, 3]), "1:1 2:1", Err(())),
            (group(Some(1), &[1, 3]), "1:1", Err(())),
            (group(Some(1), &[2, 3]), "1:1", Err(())),
            (group(None, &[1]), "2:1 3:1", Err(())),
        ] {
            let addresses = Vec::from_iter(addresses.split(' ').map(str::to_owned));
            let removal = Removal::new("a", &state, &addresses).unwrap();
            let is_safe = unless_safe(&removal, &state).is_none();
            let found = is_safe.then_some(removal.new_master.as_deref()).ok_or(());
            assert_eq!(found, expected, "{addresses:?} of {state:?}");
        }
    }

    #[test]
    fn an_unknown_address_may_belong_to_a_group_that_no_server_knows() {
        let info = ClusterInfo::default();
        let states = BTreeMap::from([("a".to_owned(), group(None, &[]))]);
        assert_eq!(require_gone("9:1", &info, &["a"], &states), Ok(()));
        assert!(require_gone("9:1", &info, &["a", "b"], &states).is_err());
    }
}
