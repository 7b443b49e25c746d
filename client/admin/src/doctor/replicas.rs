//! Finds the replicas that lag or have stopped. Nameservers drop a stopped replica, but its master or a controller knows it.

use protocol::body::history::BrokerHealth;
use protocol::body::{ClusterInfo, ReplicaIdentity};
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::Cluster;
use crate::controllers::sync_states;

/// The replicas that the controllers know and the nameserver does not. A group that is missing as a whole has its own finding.
pub(super) async fn unregistered(
    cluster: &Cluster,
    info: &ClusterInfo,
    controllers: &[String],
) -> Vec<Finding> {
    if controllers.is_empty() {
        return Vec::new();
    }
    let running = info.broker_addr_table.values().filter(|it| !it.broker_addrs.is_empty());
    let names = Vec::from_iter(running.map(|it| it.broker_name.as_str()));
    let states = match sync_states(cluster, controllers, &names).await {
        Ok(states) => states,
        Err(error) => return vec![Finding::unchecked("stopped replicas", &error)],
    };
    let mut findings = Vec::new();
    for (broker, state) in states {
        let Some(group) = info.broker_addr_table.get(&broker) else { continue };
        for member in state.in_sync_replicas.into_iter().chain(state.not_in_sync_replicas) {
            let ReplicaIdentity { broker_id: id, broker_address: address, .. } = member;
            if group.broker_addrs.values().any(|it| *it == address) {
                continue;
            }
            let message = format!("the replica at {address} is not registered with the nameserver");
            let advice = "start the replica, or check its network; if it will not return, remove it with `ferromq admin cleanBrokerMetadata`";
            let values = json!({"broker": broker, "replica": id, "address": address});
            let finding = Finding::warning(format!("replica {id} of {broker}"), message, advice);
            findings.push(finding.coded(Code::ReplicaOutOfSync, values));
        }
    }
    findings
}

/// Adds the replicas that a master reports as lagging, unless `findings` has them already.
pub(super) fn add_lagging(broker: &str, health: &BrokerHealth, findings: &mut Vec<Finding>) {
    let earlier = findings.len();
    for (id, bytes) in &health.lagging_replicas {
        let subject = format!("replica {id} of {broker}");
        if findings[..earlier].iter().any(|it| it.subject == subject) {
            continue;
        }
        // A stock slave does not report its id.
        let replica = if *id < 0 { "a stock slave".to_owned() } else { format!("replica {id}") };
        let message = match bytes {
            0 => format!("{replica} is not in sync; it is disconnected, or has only just returned"),
            _ => format!("{replica} is not in sync; it lacks {bytes} bytes of the master's log"),
        };
        let advice = "start the replica, or check its disk and network; with fixed roles, a slave that was removed on purpose is reported until it has been absent for the master's `slaveAbsenceTimeoutMillis`";
        let values = json!({"broker": broker, "replica": id, "lagBytes": bytes});
        findings
            .push(Finding::warning(subject, message, advice).coded(Code::ReplicaOutOfSync, values));
    }
}
