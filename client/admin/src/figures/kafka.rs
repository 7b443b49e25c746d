//! Adds what only Kafka's clients have to the figures: names, partitions and open transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::body::{ConsumerConnection, OpenTransaction, STUCK_MS};
use protocol::kafka::COORDINATOR_TOPIC;
use remoting::clock;

use super::details::GroupQueue;
use super::rows::{Figures, GroupRow, GroupState, GroupTransaction};
use crate::cluster::Cluster;
use crate::kafka_transactions::{self, may_commit};
use crate::names::{self, KafkaNames};
use crate::topics::KafkaTopic;

/// The names are read again after this multiple of the time that they took, and at once if a candidate is new.
const NAMES_REST_FACTOR: u32 = 100;
const NAMES_REST_MIN: Duration = Duration::from_secs(2);
const NAMES_REST_MAX: Duration = Duration::from_secs(60);
/// The transactions that are listed for one group.
const TRANSACTIONS_MAX: usize = 20;
/// The topics of a group whose partitions are read.
const PARTITIONED_TOPICS_MAX: usize = 16;

/// Whether a stored name may stand for a Kafka name.
pub(super) fn is_candidate(stored: &str) -> bool {
    names::candidates(stored).next().is_some()
}

/// Keeps the Kafka names between updates of the figures, because they need the settings of all topics and groups.
#[derive(Debug, Default)]
pub(super) struct NameCache {
    names: Arc<KafkaNames>,
    candidates: BTreeSet<String>,
    due: Option<Instant>,
}

impl NameCache {
    async fn update(&mut self, cluster: &Cluster, figures: &Figures) {
        let topics = figures.topics.iter().map(|topic| &topic.name);
        let all = topics.chain(figures.groups.iter().map(|group| &group.name));
        let candidates = BTreeSet::from_iter(all.filter(|name| is_candidate(name)).cloned());

        let started = clock::instant();
        let is_fresh = candidates == self.candidates && self.due.is_some_and(|due| started < due);
        // A broker that does not answer would delay the figures again, and its names would be lost.
        let is_kept = self.due.is_some() && !figures.missing.is_empty();
        if candidates.is_empty() || is_fresh || is_kept {
            return;
        }

        self.names = Arc::new(Box::pin(cluster.kafka_names()).await);
        self.candidates = candidates;
        let rest = (started.elapsed() * NAMES_REST_FACTOR).clamp(NAMES_REST_MIN, NAMES_REST_MAX);
        self.due = Some(clock::instant() + rest);
    }
}

/// Adds the Kafka names and the open transactions to the lists of a cluster.
pub(super) async fn complete(cluster: &Cluster, cache: &mut NameCache, figures: &mut Figures) {
    cache.update(cluster, figures).await;
    figures.kafka_names = cache.names.clone();
    for topic in &mut figures.topics {
        topic.kafka_name = cache.names.topic(&topic.name);
    }

    let has_coordinator = figures.topic(COORDINATOR_TOPIC).is_some() && figures.missing.is_empty();
    let mut open = if has_coordinator { by_group(cluster).await } else { BTreeMap::new() };
    let mut groups = std::mem::take(&mut figures.groups);
    for group in &mut groups {
        add_names(group, &cache.names);
        if let Some(transactions) = open.remove(&group.name) {
            add_transactions(group, transactions, &|topic| figures.topic(topic)?.messages);
        }
    }
    figures.groups = groups;
}

pub(super) fn add_names(group: &mut GroupRow, names: &KafkaNames) {
    group.kafka_name = names.group(&group.name);
    for subscription in &mut group.subscriptions {
        subscription.kafka_name = names.topic(&subscription.topic);
    }
}

/// The transactions that hold offsets of each group. If they cannot be read, the doctor reports that.
pub(super) async fn by_group(cluster: &Cluster) -> BTreeMap<String, Vec<GroupTransaction>> {
    let rows = Box::pin(kafka_transactions::rows(cluster)).await.unwrap_or_default();
    of_groups(&rows, clock::now_ms())
}

/// Joins the rows of each transaction, and keeps their order, which has the oldest first.
pub(crate) fn of_groups(
    rows: &[OpenTransaction],
    now_ms: i64,
) -> BTreeMap<String, Vec<GroupTransaction>> {
    let mut groups = BTreeMap::<String, Vec<GroupTransaction>>::new();
    for row in rows.iter().filter(|row| may_commit(row)) {
        for group in row.keys.split_whitespace() {
            let listed = groups.entry(group.to_owned()).or_default();
            if let Some(known) = listed.iter_mut().find(|known| known.id == row.message_id) {
                known.topics.push(row.topic.clone());
            } else if listed.len() < TRANSACTIONS_MAX {
                listed.push(GroupTransaction {
                    id: row.message_id.clone(),
                    state: row.kafka_state.clone().unwrap_or_default(),
                    begin_ms: row.begin_timestamp,
                    overdue: now_ms - row.begin_timestamp >= STUCK_MS,
                    topics: vec![row.topic.clone()],
                    problem: row.problem.clone(),
                });
            }
        }
    }
    groups
}

/// Corrects the lag and the state of a group whose offsets are held by transactions.
pub(super) fn add_transactions(
    group: &mut GroupRow,
    transactions: Vec<GroupTransaction>,
    stored_messages: &dyn Fn(&str) -> Option<i64>,
) {
    for subscription in &mut group.subscriptions {
        let holding = transactions.iter().filter(|open| open.topics.contains(&subscription.topic));
        let Some(is_overdue) = holding.map(|open| open.overdue).max() else { continue };
        let lag = &mut subscription.lag;

        // Brokers count no lag before the first commit. If that commit is aborted, the group may need every message.
        if lag.queues == 0 && lag.lag == Some(0) {
            lag.lag = stored_messages(&subscription.topic);
            lag.lag_estimated = true;
            group.lag.lag = group.lag.lag.zip(lag.lag).map(|(others, own)| others + own);
            group.lag.lag_estimated = true;
        }

        if is_overdue && subscription.active && !group.paused && lag.lag > Some(0) {
            lag.state = GroupState::Stuck;
            group.lag.state = GroupState::Stuck;
        }
    }
    group.transactions = transactions;
}

/// Sets the partitions of a group's queues, and the Kafka members that have them.
pub(super) async fn add_partitions(
    cluster: &Cluster,
    members: &ConsumerConnection,
    queues: &mut [GroupQueue],
) {
    let names = BTreeSet::from_iter(queues.iter().map(|queue| queue.topic.clone()));
    let mut reads = Vec::new();
    for name in names.iter().take(PARTITIONED_TOPICS_MAX) {
        reads.push(Box::pin(KafkaTopic::read(cluster, name)));
    }
    let read = join_all(reads).await;
    let topics = BTreeMap::from_iter(names.iter().zip(read));

    let mut owners = BTreeMap::new();
    for member in &members.connection_set {
        for (topic, partitions) in member.kafka_partitions.iter().flatten() {
            owners.extend(partitions.iter().map(|number| ((topic, *number), &member.client_id)));
        }
    }

    for queue in queues {
        let Some(Some(topic)) = topics.get(&queue.topic) else { continue };
        queue.partition = topic.partition(&queue.broker, queue.queue);
        let owner = queue.partition.and_then(|number| owners.get(&(&queue.topic, number)).copied());
        queue.client = owner.cloned().or_else(|| queue.client.take());
    }
}

#[cfg(test)]
mod tests {
    use super::super::cause::cause;
    use super::super::details::CauseCode;
    use super::super::rows::{Lag, SubscriptionRow};
    use super::*;

    #[test]
    fn a_group_is_stuck_only_behind_an_old_transaction_that_may_commit() {
        use GroupState::{Stuck, Unknown};
        for (topic, state, age_ms, expected_lag, expected_state) in [
            ("t", "Ongoing", 0, 20, Unknown),
            ("t", "Ongoing", STUCK_MS, 20, Stuck),
            ("t", "PrepareCommit", STUCK_MS, 20, Stuck),
            ("t", "PrepareAbort", STUCK_MS, 0, Unknown),
            ("other", "Ongoing", STUCK_MS, 0, Unknown),
        ] {
            let row = OpenTransaction {
                topic: topic.into(),
                message_id: "tx".into(),
                keys: "f g".into(),
                kafka_state: Some(state.into()),
                ..OpenTransaction::default()
            };
            let lag = Lag { lag: Some(0), ..Lag::default() };
            let subscription =
                SubscriptionRow { topic: "t".into(), active: true, lag, ..Default::default() };
            let mut group =
                GroupRow { lag, subscriptions: vec![subscription], ..Default::default() };

            let transactions = of_groups(&[row], age_ms).remove("g").unwrap_or_default();
            add_transactions(&mut group, transactions, &|_| Some(20));

            assert_eq!((group.lag.lag, group.lag.state), (Some(expected_lag), expected_state));
            let code = cause(&group, &[], &|_| false).map(|cause| cause.code);
            assert_eq!(code, (expected_state == Stuck).then_some(CauseCode::OpenTransaction));
        }
    }
}
