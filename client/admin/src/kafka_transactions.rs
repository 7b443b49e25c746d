//! Reads the transactions of Kafka producers from their coordinator, for plans and checks, and aborts them.

use std::collections::BTreeSet;

use coordinator::transactions::{Call, Error as Refusal, Reply, Request, State};
use protocol::body::{OpenTransaction, TransactionList, TransactionQuery};
use protocol::json::{self, Dialect};
use protocol::kafka::{COORDINATOR_TOPIC, stored_group};
use protocol::request::RequestCode;

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::masters::QUERY_TIMEOUT;

const PAGE_ROWS: usize = 1000;

/// One row for each topic of each open transaction and of each recent loss.
pub(crate) async fn rows(cluster: &Cluster) -> Result<Vec<OpenTransaction>, Error> {
    let route = cluster.route_if_any(COORDINATOR_TOPIC).await?.unwrap_or_default();
    let masters = Vec::from_iter(route.broker_datas.iter().filter_map(Master::of));
    let mut all = Vec::new();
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

/// Whether a row belongs to a transaction that may still commit.
pub(crate) fn may_commit(row: &OpenTransaction) -> bool {
    matches!(row.kafka_state.as_deref(), Some("Ongoing" | "PrepareCommit"))
}

/// The planned abort of a transaction.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct AbortPlan {
    /// The transactional id.
    pub id: String,
    pub begin_ms: i64,
    /// The stored names of the topics with its records or offsets.
    pub topics: BTreeSet<String>,
    /// The stored names of the groups with its offsets.
    pub groups: BTreeSet<String>,
    number: u64,
    admin: Admin,
}

impl Admin {
    /// Plans to abort the open transaction of a transactional id. With `begin_ms`, a later transaction is refused.
    pub async fn plan_abort_transaction(
        &self,
        id: &str,
        begin_ms: Option<i64>,
    ) -> Result<AbortPlan, Error> {
        let found = match call(&self.cluster, id, Call::Describe(id.to_owned())).await? {
            Ok(Reply::Listed(mut listed)) => listed.pop(),
            _ => None,
        };
        let open = found.filter(|found| {
            found.state.is_open() && begin_ms.is_none_or(|begin_ms| begin_ms == found.started_ms)
        });
        let transaction = open.ok_or_else(|| not_open(id))?;
        if transaction.state != State::Ongoing {
            return Err(already_decided(id));
        }

        Ok(AbortPlan {
            id: id.to_owned(),
            begin_ms: transaction.started_ms,
            topics: transaction.stored_topics(),
            groups: transaction.offsets.keys().map(|group| stored_group(group)).collect(),
            number: transaction.number,
            admin: self.clone(),
        })
    }
}

impl AbortPlan {
    /// Decides the abort, which releases the offsets at once. A proxy then drops the records.
    pub async fn apply(self) -> Result<(), Error> {
        let change = Call::Change {
            id: self.id.clone(),
            user: None,
            number: Some(self.number),
            request: Box::new(Request::Abort),
            receipt: None,
        };
        let reply = call(&self.admin.cluster, &self.id, change).await?;
        self.admin.invalidate_figures();

        match reply {
            Ok(_) => Ok(()),
            Err(Refusal::InvalidState) => Err(already_decided(&self.id)),
            Err(_) => Err(not_open(&self.id)),
        }
    }
}

async fn call(cluster: &Cluster, id: &str, call: Call) -> Result<Result<Reply, Refusal>, Error> {
    let route = cluster.route_if_any(COORDINATOR_TOPIC).await?.ok_or_else(|| not_open(id))?;
    let request = coordinator::encode(&coordinator::Call::Transactions(call));

    // While the coordinator moves, two broker groups have its topic, and only one of them serves the request.
    let mut failure = Error::BrokerUnavailable {
        broker: route
            .broker_datas
            .first()
            .map(|group| group.broker_name.clone())
            .unwrap_or_default(),
        reason: "it has no master".to_owned(),
    };
    for Master { address, .. } in Vec::from_iter(route.broker_datas.iter().filter_map(Master::of)) {
        match cluster.plain(&address, RequestCode::Coordinate, request.clone()).await {
            Ok(reply) => {
                return serde_json::from_slice(&reply.body)
                    .map_err(|error| Error::unreadable(&address, error));
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn not_open(id: &str) -> Error {
    Error::NotFound(format!("the Kafka transaction `{id:.200}` is not open; it may have ended"))
}

fn already_decided(id: &str) -> Error {
    Error::Invalid(format!(
        "the Kafka transaction `{id}` is already decided, so it cannot be aborted; wait until it completes"
    ))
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
            _ if !may_commit(it) => false,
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
