//! Reads the transactions of Kafka producers from their coordinator, for plans and checks.

use std::collections::BTreeSet;

use protocol::body::{OpenTransaction, TransactionList, TransactionQuery};
use protocol::json::{self, Dialect};
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::request::RequestCode;

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::hazard::Hazard;
use crate::masters::QUERY_TIMEOUT;

const PAGE_ROWS: usize = 1000;

/// One row for each topic of each open transaction and of each recent loss.
pub(crate) async fn rows(cluster: &Cluster) -> Result<Vec<OpenTransaction>, Error> {
    let route = cluster.route_if_any(COORDINATOR_TOPIC).await?.unwrap_or_default();
    let (masters, mut all) =
        (Vec::from_iter(route.broker_datas.iter().filter_map(Master::of)), Vec::new());
    for Master { address, .. } in masters {
        let mut query = TransactionQuery { max: PAGE_ROWS, ..TransactionQuery::default() };
        loop {
            let request = json::write(&query, Dialect::Standard);
            let list: TransactionList =
                body(&cluster.plain(&address, RequestCode::ListTransactions, request).await?)?;
            all.extend(list.transactions.into_iter().filter(|it| it.kafka_state.is_some()));
            // These rows have negative offsets.
            let Some(after @ ..0) = list.after else { break };
            query.after = Some(after);
        }
    }
    Ok(all)
}

/// A change that affects the transactions that may still commit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change<'a> {
    DeleteTopics(&'a [&'a str]),
    /// The topics lose queues or the write permission.
    RestrictTopics(&'a [String]),
    /// The groups are deleted, or are reset in one topic.
    Offsets(&'a [&'a str], Option<&'a str>),
}

impl Change<'_> {
    pub(crate) async fn hazard(self, cluster: &Cluster) -> Option<Hazard> {
        let effect = match self {
            Self::DeleteTopics([]) | Self::RestrictTopics([]) | Self::Offsets([], _) => {
                return None;
            }
            Self::DeleteTopics(_) => {
                "their records and offsets in a deleted topic are dropped, and the rest can still commit"
            }
            Self::RestrictTopics(_) => {
                "a commit waits while its topic is read-only, and is aborted if its queue is gone"
            }
            Self::Offsets(..) => "their commits write the group's offsets again",
        };
        let is_affected = |it: &OpenTransaction| match self {
            _ if !matches!(it.kafka_state.as_deref(), Some("Ongoing" | "PrepareCommit")) => false,
            Self::DeleteTopics(topics) => topics.contains(&it.topic.as_str()),
            Self::RestrictTopics(topics) => topics.contains(&it.topic),
            Self::Offsets(groups, topic) => {
                topic.is_none_or(|topic| topic == it.topic)
                    && it.keys.split(' ').any(|it| groups.contains(&it))
            }
        };
        let ids = match Box::pin(rows(&cluster.with_timeout(QUERY_TIMEOUT))).await {
            Ok(all) => {
                BTreeSet::from_iter(all.into_iter().filter(is_affected).map(|it| it.message_id))
            }
            // Without the route, nothing shows that the cluster has Kafka clients.
            Err(_) if cluster.route(COORDINATOR_TOPIC).await.is_err() => return None,
            Err(error) => [format!("if there are any; they cannot be listed: {error}")].into(),
        };
        Hazard::if_any(ids, |ids| Hazard::OpenTransactions { ids, effect })
    }
}
