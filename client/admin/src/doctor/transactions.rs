//! Checks the transactions of Kafka producers.

use std::collections::BTreeSet;

use protocol::body::{ClusterInfo, OpenTransaction};
use protocol::kafka::LOST_STATE;
use remoting::clock;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::Cluster;
use crate::error::ErrorKind;
use crate::figures::kafka::of_groups;
use crate::kafka_transactions;

pub(super) async fn check(cluster: &Cluster, info: &ClusterInfo) -> Vec<Finding> {
    if info.broker_addr_table.is_empty() {
        return Vec::new();
    }
    let rows = match kafka_transactions::rows(cluster).await {
        Ok(rows) => rows,
        // The server has its own finding.
        Err(it) if matches!(it.kind(), ErrorKind::Unreachable | ErrorKind::PermissionDenied) => {
            return Vec::new();
        }
        Err(error) => return vec![Finding::unchecked("Kafka transactions", &error)],
    };
    let waiting = waiting_groups(&rows, clock::now_ms());
    let problems = rows
        .into_iter()
        .filter_map(|it| Some((it.message_id, it.kafka_state? == LOST_STATE, it.problem?)));
    let finding = |(id, is_lost, error): (String, bool, String)| {
        let subject = format!("Kafka transaction {id}");
        let values = json!({"id": id, "error": error});
        if is_lost {
            let advice = "check the application's output, and process its input again if records are missing; this warning ends after a day";
            Finding::warning(subject, format!("has lost confirmed writes: {error}"), advice)
                .coded(Code::TransactionLost, values)
        } else {
            let advice =
                "remove the cause; until then, its producer and the consumers of its groups wait";
            Finding::problem(subject, format!("cannot complete: {error}"), advice)
                .coded(Code::TransactionBlocked, values)
        }
    };
    BTreeSet::from_iter(problems).into_iter().map(finding).chain(waiting).collect()
}

/// One finding for each group, about the oldest transaction that has held its offsets for long.
fn waiting_groups(rows: &[OpenTransaction], now_ms: i64) -> Vec<Finding> {
    let advice = "if its producer has stopped, abort the transaction, or wait for its timeout";

    let mut findings = Vec::new();
    for (group, transactions) in of_groups(rows, now_ms) {
        // A transaction with a problem has a finding of its own.
        let oldest = transactions.iter().find(|open| open.overdue && open.problem.is_none());
        let Some(transaction) = oldest else { continue };

        let wait_ms = now_ms - transaction.begin_ms;
        let message = format!(
            "the Kafka transaction {} has held its offsets for {} s, and a consumer that starts waits for its end",
            transaction.id,
            wait_ms / 1000
        );
        let values = json!({"group": group, "id": transaction.id, "waitMs": wait_ms});
        let finding = Finding::warning(format!("group {group}"), message, advice);
        findings.push(finding.coded(Code::GroupAwaitsTransaction, values));
    }
    findings
}
