//! Checks whether producers can send. Missing masters and replicas have their own findings.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::body::ClusterInfo;
use remoting::clock;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code, Remedy};
use crate::cluster::Cluster;
use crate::query::is_closed;

/// The finding for a master whose statistics show that it refuses every message.
pub(super) fn refusal(
    broker: &str,
    runtime: &BTreeMap<String, String>,
    now_ms: i64,
) -> Option<Finding> {
    let from_ms = runtime.get("startAcceptSendRequestTimeStamp").and_then(|it| it.parse().ok());
    let (error, advice) = match (runtime.get("storeTrouble"), from_ms) {
        (Some(error), _) => (
            error.clone(),
            "free space on the broker's disk; after a disk error, repair the disk and restart the broker",
        ),
        (None, Some(from_ms)) if from_ms > now_ms => (
            format!("`startAcceptSendRequestTimeStamp` is {}", clock::rfc3339(from_ms)),
            "set `startAcceptSendRequestTimeStamp` to 0",
        ),
        _ => return None,
    };
    let message = format!("the broker refuses all messages: {error}");
    let finding = Finding::problem(format!("sends to {broker}"), message, advice);
    Some(finding.coded(Code::SendsRefused, json!({"error": error})))
}

/// The broker groups without a writable route: the topic named after such a group has no writable queues.
pub(super) async fn closed_routes(cluster: &Cluster, info: &ClusterInfo) -> BTreeSet<String> {
    let mut calls = Vec::new();
    for name in info.broker_addr_table.keys() {
        calls.push(cluster.route_if_any(name));
    }
    let mut closed = BTreeSet::new();
    for (name, route) in info.broker_addr_table.keys().zip(join_all(calls).await) {
        if route.ok().flatten().is_some_and(|it| is_closed(&it)) {
            closed.insert(name.clone());
        }
    }
    closed
}

/// A warning for each drained or read-only broker group in `closed`, and a problem if no other group is left.
pub(super) fn drained(info: &ClusterInfo, closed: &BTreeSet<String>) -> Vec<Finding> {
    let masters = info.broker_addr_table.iter().filter(|(_, it)| it.broker_addrs.contains_key(&0));
    let (drained, open): (Vec<_>, Vec<_>) =
        masters.map(|(name, _)| name).partition(|name| closed.contains(*name));
    let mut findings = Vec::new();
    for name in &drained {
        let message = "the broker group is drained: producers do not send to it";
        let advice = "check the broker's `brokerPermission`, and resume the broker";
        let finding = Finding::warning(format!("group {name}"), message, advice);
        let finding = finding.coded(Code::BrokerDrained, json!({"broker": name}));
        findings.push(finding.with(Remedy::ResumeBroker((*name).clone())));
    }
    if let Some(first) = drained.first().filter(|_| open.is_empty()) {
        let message =
            "no broker group accepts messages, because every master is drained or read-only";
        let advice = "resume a broker group, and make sure that its `brokerPermission` is 6";
        let finding = Finding::problem("cluster", message, advice);
        let finding = finding.coded(Code::NoWritableBroker, json!({}));
        findings.push(finding.with(Remedy::ResumeBroker((*first).clone())));
    }
    findings
}
