//! Checks the targets of rules, their dead letters, and flows.

use std::collections::BTreeMap;

use protocol::body::ClusterInfo;
use protocol::body::history::{BrokerHealth, FailingTarget};
use protocol::internal::RULES_MARKER_TOPIC;
use protocol::name::EVENT_RULES_TOPIC;
use serde_json::{Value, json};

use super::finding::{Finding, FindingCode as Code};
use super::groups::NEW_DEAD_LETTER_MS;
use crate::cluster::Cluster;
use crate::scope::Scope;
use crate::text::counted;

/// A flow that lags by more than this gets a warning.
const LAG_SECONDS_MAX: f64 = 60.0;

/// The state of the topic that stores buses, rules, connections, schemas and flows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoredRules {
    /// The topic exists, or the nameservers cannot tell.
    Present,
    Absent,
    /// Other broker groups have recorded that the topic existed.
    Lost,
}

pub(super) async fn stored_rules(cluster: &Cluster, info: &ClusterInfo) -> StoredRules {
    if info.broker_addr_table.is_empty() {
        return StoredRules::Present;
    }
    // Another cluster of the same nameservers may store the rules.
    let cluster = cluster.with_scope(Scope::All);
    // The marker is created after the topic, so it is read first.
    let marker = cluster.route_if_any(RULES_MARKER_TOPIC).await;
    match (marker, cluster.route_if_any(EVENT_RULES_TOPIC).await) {
        (Ok(Some(_)), Ok(None)) => StoredRules::Lost,
        (Ok(None), Ok(None)) => StoredRules::Absent,
        _ => StoredRules::Present,
    }
}

/// A broker group that joined after the last change of a rule has no marker, but has the consumer groups of the rules.
pub(super) fn missing_rules(rules: StoredRules, has_readers: bool) -> Option<Finding> {
    if rules == StoredRules::Present || rules == StoredRules::Absent && !has_readers {
        return None;
    }
    let message = format!(
        "the stored rules, flows and connections are missing: no running broker group has the topic `{EVENT_RULES_TOPIC}`"
    );
    let mut advice = "start the broker group that stored them; if its data is lost, ".to_owned();
    if rules == StoredRules::Lost {
        advice += &format!("delete the topic `{RULES_MARKER_TOPIC}`, and ");
    }
    advice += "apply your rule files again";
    Some(Finding::problem("event rules", message, &advice).coded(Code::RulesMissing, json!({})))
}

/// Every master has the reports of all proxies, so a target can appear several times.
pub(super) fn failing_targets(health: &[(String, BrokerHealth)]) -> Vec<Finding> {
    let mut findings = BTreeMap::new();
    for failing in health.iter().flat_map(|(_, it)| &it.failing_targets) {
        let FailingTarget { bus, rule, target, error } = failing;
        let subject = format!("target {bus}/{rule}/{target}");
        let message = format!("the latest deliveries have all failed: {error}");
        let advice = "repair the receiver or correct the target; events become dead letters when their retries are used up";
        let values = json!({"bus": bus, "rule": rule, "target": target, "error": error});
        let finding =
            Finding::problem(&subject, message, advice).coded(Code::TargetFailing, values);
        findings.insert(subject, finding);
    }
    findings.into_values().collect()
}

/// Adds a finding for each bus with new dead letters. Returns the number of dead letters of each bus.
pub(super) fn dead_letters(
    health: &[(String, BrokerHealth)],
    findings: &mut Vec<Finding>,
) -> BTreeMap<String, u64> {
    let mut buses = BTreeMap::<String, (u64, bool)>::new();
    for letters in health.iter().flat_map(|(_, it)| &it.dead_letters) {
        // The topic of a bus has `|` in place of each dot.
        let (count, is_new) = buses.entry(letters.topic.replace('|', ".")).or_default();
        *count += letters.count;
        *is_new |= letters.age_ms < NEW_DEAD_LETTER_MS;
    }
    for (bus, (count, _)) in buses.iter().filter(|(_, (_, is_new))| *is_new) {
        let message = format!("the rules of the bus have {}", counted(count, "dead letter"));
        let advice = "read the errors of the dead letters, fix the cause, and redrive them";
        let finding = Finding::warning(format!("bus {bus}"), message, advice);
        findings.push(finding.coded(Code::RuleDeadLetters, json!({"bus": bus, "count": count})));
    }
    buses.into_iter().map(|(bus, (count, _))| (bus, count)).collect()
}

/// The most important finding about an item of `GET /v1/flows`, or `None` if the flow runs normally.
pub fn flow_finding(flow: &Value) -> Option<Finding> {
    let name = flow["name"].as_str()?;
    let status = &flow["status"];
    let subject = format!("flow {name}");
    let lag = status["lagSeconds"].as_f64().unwrap_or_default();
    let dead = status["deadLetters"].as_u64().unwrap_or_default();
    let log = &status["sourceLog"];
    Some(match (status["state"].as_str()?, status["waiting"][0].as_str()) {
        (state, None) if log["warning"].is_string() => {
            let advice = format!(
                "let the flow catch up, or delete it; `ferromq flow show {name}` has the details"
            );
            Finding::warning(
                subject,
                format!("is {state} and {}", log["warning"].as_str()?),
                &advice,
            )
            .coded(Code::FlowSourceLog, json!({"flow": name, "bytes": log["bytes"]}))
        }
        (state, Some(reason)) => {
            let advice = format!("fix the cause; `ferromq flow show {name}` has the details");
            Finding::problem(subject, format!("is {state}: {reason}"), &advice)
                .coded(Code::FlowBlocked, json!({"flow": name, "error": reason}))
        }
        ("paused", _) => {
            let advice = format!(
                "run `ferromq flow resume {name}` before retention deletes its unread messages"
            );
            Finding::warning(subject, "is paused", &advice)
                .coded(Code::FlowPaused, json!({"flow": name}))
        }
        ("starting", _) => {
            let advice = "if this lasts, make sure that a proxy runs with enableFlows=true";
            Finding::warning(subject, "has tasks that no proxy runs yet", advice)
                .coded(Code::FlowUnassigned, json!({"flow": name}))
        }
        _ if lag > LAG_SECONDS_MAX => {
            let advice = "if the lag does not shrink, add proxies or source queues";
            Finding::warning(subject, format!("is {lag:.0} seconds behind its source"), advice)
                .coded(Code::FlowBehind, json!({"flow": name, "waitMs": (lag * 1000.0) as i64}))
        }
        _ if dead > 0 => {
            let advice =
                format!("run `ferromq dead list --flow {name}`, fix the cause, and redrive them");
            Finding::warning(subject, format!("has {}", counted(dead, "dead letter")), &advice)
                .coded(Code::FlowDeadLetters, json!({"flow": name, "count": dead}))
        }
        _ if status.get("deadLetters").is_some_and(Value::is_null) => {
            Finding::unchecked(&format!("dead letters of {name}"), &"they could not be read")
                .coded(Code::NotChecked, json!({"flow": name}))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_of_a_flow_has_its_finding() {
        for (status, code) in [
            (json!({"state": "running", "lagSeconds": 59}), None),
            (json!({"state": "running", "lagSeconds": 61}), Some(Code::FlowBehind)),
            (json!({"state": "running", "deadLetters": 1}), Some(Code::FlowDeadLetters)),
            (json!({"state": "running", "deadLetters": null}), Some(Code::NotChecked)),
            (json!({"state": "starting"}), Some(Code::FlowUnassigned)),
            (json!({"state": "paused"}), Some(Code::FlowPaused)),
            (json!({"state": "paused", "sourceLog": {"warning": "x"}}), Some(Code::FlowSourceLog)),
            (json!({"state": "waiting", "waiting": ["503"]}), Some(Code::FlowBlocked)),
        ] {
            let found = flow_finding(&json!({"name": "f", "status": status}));
            assert_eq!(found.map(|it| it.code), code, "{status}");
        }
    }
}
