//! Finds second masters, and the replicas that lag or have stopped. Nameservers drop a stopped replica, but its master or a controller knows it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::body::history::BrokerHealth;
use protocol::body::{ClusterInfo, ReplicaIdentity};
use protocol::request::RequestCode;
use serde_json::json;

use super::BrokerReport;
use super::finding::{Finding, FindingCode as Code};
use crate::cluster::Cluster;
use crate::controllers::{reported_sync_state, sync_states};
use crate::error::ErrorKind;

pub(super) const TWO_MASTERS_ADVICE: &str = "stop the master that was replaced and start it as a slave, or give it another `brokerName`; each master accepts messages that the other lacks";

/// The groups with fixed roles for which the nameservers list different masters, of which several are running.
pub(super) async fn two_masters(
    cluster: &Cluster,
    known: &[(String, ClusterInfo)],
) -> Vec<Finding> {
    let mut masters: BTreeMap<&String, BTreeSet<&String>> = BTreeMap::new();
    for (name, group) in known.iter().flat_map(|(_, info)| &info.broker_addr_table) {
        masters.entry(name).or_default().extend(group.broker_addrs.get(&0));
    }
    masters.retain(|_, addresses| addresses.len() > 1);

    let mut findings = Vec::new();
    for (broker, addresses) in masters {
        let asked = Vec::from_iter(addresses.iter().map(|it| is_fixed_master(cluster, broker, it)));
        let answers = join_all(asked).await;
        let running = addresses.iter().zip(answers).filter(|(_, is_master)| *is_master);
        let running = Vec::from_iter(running.map(|(address, _)| address.as_str()));
        let [first, second, ..] = running[..] else { continue };

        let message = format!("the broker group has two masters, at {first} and {second}");
        let values = json!({"broker": broker, "address": first, "error": message});
        let finding = Finding::problem(format!("group {broker}"), message, TWO_MASTERS_ADVICE);
        findings.push(finding.coded(Code::ReplicationFailing, values));
    }
    findings
}

async fn is_fixed_master(cluster: &Cluster, broker: &str, address: &str) -> bool {
    let Ok(settings) = cluster.settings(address, RequestCode::GetBrokerConfig).await else {
        return false;
    };
    let is = |key: &str, value: &str| settings.get(key).is_some_and(|it| it == value);
    is("brokerName", broker) && !is("brokerRole", "SLAVE") && !is("enableControllerMode", "true")
}

/// The replicas that the controllers know and the nameserver does not. A group that is missing as a whole has its own finding.
pub(super) async fn unregistered(
    cluster: &Cluster,
    info: &ClusterInfo,
    controllers: &[String],
    reports: &[BrokerReport],
) -> Vec<Finding> {
    if controllers.is_empty() {
        return Vec::new();
    }
    let running = info.broker_addr_table.values().filter(|it| !it.broker_addrs.is_empty());
    let names = Vec::from_iter(running.map(|it| it.broker_name.as_str()));
    let mut findings = Vec::new();
    let states = sync_states(cluster, controllers, &names).await.unwrap_or_else(|error| {
        // A group without a master, or with one of RocketMQ, reports nothing.
        let masters = reports.iter().filter(|report| report.is_master);
        let reported: BTreeMap<_, _> = masters
            .filter_map(|master| Some((master.name.clone(), reported_sync_state(&master.runtime)?)))
            .collect();

        // If the controllers refuse the caller, the copies of the masters serve the same purpose.
        let is_covered = |report: &BrokerReport| {
            reported.contains_key(&report.name)
                || report.settings.get("enableControllerMode").is_none_or(|it| it != "true")
        };
        if error.kind() != ErrorKind::PermissionDenied || !reports.iter().all(is_covered) {
            findings.push(Finding::unchecked("stopped replicas", &error));
        }
        reported
    });
    for (broker, state) in states {
        let Some(group) = info.broker_addr_table.get(&broker) else { continue };
        for member in state.in_sync_replicas.into_iter().chain(state.not_in_sync_replicas) {
            let ReplicaIdentity { broker_id: id, broker_address: address, .. } = member;
            if group.broker_addrs.values().any(|it| *it == address) {
                continue;
            }
            let message = format!("the replica at {address} is not registered with the nameserver");
            let advice = "start the replica, or check its network; if it will not return, remove it with `ferromq cluster broker remove ADDRESS`";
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
