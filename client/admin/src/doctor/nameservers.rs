//! Checks that every nameserver answers, and that all know the same masters.

use futures_util::future::join_all;
use protocol::body::ClusterInfo;
use remoting::clock;
use remoting::views::merge_tables;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use super::reach::failed;
use super::replicas;
use crate::cluster::{Cluster, Master};
use crate::scope::Scope;

pub(super) async fn check(cluster: &Cluster) -> Vec<Finding> {
    let ask = |address: String| async move {
        let started = clock::instant();
        let info = cluster.only(&address).info().await;
        (address, info, started.elapsed().as_millis())
    };
    let calls: Vec<_> = cluster.all_nameservers().await.into_iter().map(ask).collect();

    let mut findings = Vec::new();
    let mut known = Vec::new();
    for (address, info, ms) in join_all(calls).await {
        let subject = format!("nameserver {address}");
        match info {
            Ok(info) => {
                let groups = info.broker_addr_table.len();
                findings.push(Finding::ok(
                    subject,
                    format!("the nameserver answers in {ms} ms; number of broker groups it knows: {groups}"),
                ));
                known.push((address, info));
            }
            Err(error) => {
                let advice = "start the nameserver, or remove its address from the configuration of clients and brokers";
                let values = json!({"address": address, "error": error.to_string()});
                findings.push(
                    failed(subject, error.to_string(), &error, advice)
                        .coded(Code::NameserverUnreachable, values),
                );
            }
        }
    }

    findings.extend(Box::pin(replicas::two_masters(cluster, &known)).await);
    findings.extend(disagreements(&known));
    if !known.is_empty() && known.iter().all(|(_, info)| info.broker_addr_table.is_empty()) {
        findings.push(no_brokers(cluster).await);
    }
    findings
}

/// A finding for each nameserver that lacks a broker group or a master that the others know.
fn disagreements(known: &[(String, ClusterInfo)]) -> Vec<Finding> {
    let merged = merge_tables(&Vec::from_iter(known.iter().map(|(_, info)| info.clone())));
    let entry = |info: &ClusterInfo, name: &str| info.broker_addr_table.get(name).map(Master::of);

    let mut findings = Vec::new();
    for (address, info) in known {
        let all = merged.broker_addr_table.keys().map(String::as_str);
        let names = Vec::from_iter(all.filter(|name| entry(info, name) != entry(&merged, name)));
        let Some(first) = names.first() else { continue };
        let agrees = |other: &ClusterInfo| entry(other, first) == entry(&merged, first);
        let Some((other, _)) = known.iter().find(|(_, other)| agrees(other)) else { continue };

        let brokers = names.join(", ");
        let message = format!(
            "the nameserver {address} disagrees with {other}: it lacks the master of {brokers}, so clients that ask only this nameserver cannot use these brokers"
        );
        let advice = "list all nameservers in every broker's `namesrvAddr`, and check the network between these brokers and this nameserver";
        let values = json!({"address": address, "other": other, "brokers": brokers});
        let finding = Finding::problem("nameservers", message, advice);
        findings.push(finding.coded(Code::NameserversDisagree, values));
    }
    findings
}

async fn no_brokers(cluster: &Cluster) -> Finding {
    if let Some(name) = cluster.scope.name()
        && let Ok(all) = cluster.with_scope(Scope::All).info().await
        && !all.broker_addr_table.is_empty()
    {
        let others = Vec::from_iter(all.cluster_addr_table.into_keys()).join(", ");
        let message =
            format!("no broker of the cluster {name} is registered, only brokers of {others}");
        let advice = "start the brokers of the cluster, or correct its name; a proxy takes the name from `rocketMQClusterName`";
        let values = json!({"cluster": name, "others": others});
        return Finding::problem("cluster", message, advice).coded(Code::NoBrokers, values);
    }
    let advice = "start a broker with `namesrvAddr` set to this nameserver";
    Finding::problem("cluster", "no broker is registered", advice).coded(Code::NoBrokers, json!({}))
}
