//! Checks the transactions of Kafka producers, and those that brokers have discarded.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{
    ClusterInfo, DISCARDED_FROM, OpenTransaction, TransactionList, TransactionQuery,
};
use protocol::json::{Dialect, write};
use protocol::kafka::LOST_STATE;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::{Cluster, Master, body};
use crate::error::ErrorKind;
use crate::figures::kafka::of_groups;
use crate::kafka_transactions;
use crate::masters::ask_each;
use crate::text::counted;

/// The discarded transactions that a check reads on each broker.
const DISCARDED_MAX: usize = 200;

pub(super) async fn check(cluster: &Cluster, info: &ClusterInfo) -> Vec<Finding> {
    if info.broker_addr_table.is_empty() {
        return Vec::new();
    }
    let (mut findings, of_kafka) = tokio::join!(discarded(cluster, info), kafka(cluster));
    findings.extend(of_kafka);
    findings
}

/// One finding for each topic. A broker that does not answer has its own finding, or runs RocketMQ.
async fn discarded(cluster: &Cluster, info: &ClusterInfo) -> Vec<Finding> {
    let query = &TransactionQuery {
        after: Some(DISCARDED_FROM - 1),
        max: DISCARDED_MAX,
        with_discarded: true,
        ..TransactionQuery::default()
    };
    let list = |master: Master| async move {
        let request = write(query, Dialect::Standard);
        let reply = cluster.plain(&master.address, RequestCode::ListTransactions, request).await?;
        body::<TransactionList>(&reply)
    };

    let mut counts = BTreeMap::<String, usize>::new();
    for (_, list) in ask_each(info, list).await.found {
        for transaction in list.transactions {
            *counts.entry(transaction.topic).or_default() += 1;
        }
    }

    let finding = |(topic, count): (String, usize)| {
        let message = format!(
            "the brokers have discarded at least {} without an outcome, so consumers lack the messages that were to be committed",
            counted(count, "transaction")
        );
        let advice = format!(
            "repair the checker of its producers, and then run `ferromq message transaction check --topic {topic}`"
        );
        let values = json!({"topic": topic, "count": count});
        Finding::warning(format!("topic {topic}"), message, &advice)
            .coded(Code::TransactionsDiscarded, values)
    };
    counts.into_iter().map(finding).collect()
}

async fn kafka(cluster: &Cluster) -> Vec<Finding> {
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
