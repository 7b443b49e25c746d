//! ListTransactions, DescribeTransactions and DescribeProducers, and the wait of ListOffsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use auth::{Action, Decision, Kind};
use coordinator::transactions::{Call, Reply, State, Transaction};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::describe_transactions_response::{
    TopicData, TransactionState as Description,
};
use kafka_protocol::messages::list_transactions_response::TransactionState as Listing;
use kafka_protocol::messages::{
    DescribeProducersResponse, DescribeTransactionsResponse, ListTransactionsResponse,
};
use kafka_wire::Reader;
use protocol::kafka::staged_topic;
use remoting::clock;

use super::client::{IdPolicy, ask, unexpected};
use crate::context::{Context, DESCRIBE, DESCRIBE_PRODUCERS};
use crate::server::Server;

/// All states that Kafka knows.
const STATES: &str =
    "Empty Ongoing PrepareCommit PrepareAbort CompleteCommit CompleteAbort Dead PrepareEpochFence";
const SETTLE_MAX: Duration = Duration::from_secs(20);
const SETTLE_PAUSE: Duration = Duration::from_millis(50);

/// An empty set selects all.
pub(crate) struct Filters {
    states: BTreeSet<String>,
    producers: BTreeSet<i64>,
    /// Unless it is negative, a transaction must have begun longer ago than this.
    age_ms: i64,
}

/// Repetitions are removed here and in [`Partitions`], so that they do not multiply the size of the
/// response.
pub(crate) struct Ids(BTreeSet<String>);
pub(crate) struct Partitions(BTreeMap<String, BTreeSet<i32>>);

fn set<T: Ord>(
    reader: &mut Reader,
    read: fn(&mut Reader) -> kafka_wire::Result<T>,
) -> kafka_wire::Result<BTreeSet<T>> {
    reader.array(read).map(BTreeSet::from_iter)
}

impl Decode for Filters {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let states = set(reader, Reader::string)?;
        let producers = set(reader, Reader::i64)?;
        let age_ms = if version >= 1 { reader.i64()? } else { -1 };
        Ok(Self { states, producers, age_ms })
    }
}

impl Decode for Ids {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        set(reader, Reader::string).map(Self)
    }
}

impl Decode for Partitions {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let topics = reader.structs(|topic| Ok((topic.string()?, set(topic, Reader::i32)?)))?;
        Ok(Self(topics.into_iter().collect()))
    }
}

/// Reads all ids, or the open transactions of any or one topic, and keeps what `select` returns.
pub(super) async fn scan<T>(
    server: &Server,
    only_open: bool,
    topic: Option<&str>,
    select: impl Fn(Transaction) -> Option<T>,
) -> Result<Vec<T>, Refusal> {
    let mut after = String::new();
    let mut all = Vec::new();
    loop {
        let call = Call::List { after, only_open, topic: topic.map(str::to_owned) };
        let Reply::Listed(page) = ask(server, call).await? else { return Err(unexpected()) };
        let Some(last) = page.last() else { return Ok(all) };
        after = last.id.clone();
        all.extend(page.into_iter().filter_map(&select));
    }
}

/// Decides which ids the caller sees.
struct Viewer {
    /// The caller's name, unless it may also see the ids of other users.
    restricted_user: Option<String>,
    policy: Option<IdPolicy>,
}

impl Viewer {
    async fn of(context: &Context) -> Result<Self, Refusal> {
        let cluster = &context.server.config.cluster;
        let is_restricted =
            context.authorize(Kind::Cluster, cluster, &[Action::Get]).await.is_err()
                || context.sight(cluster).await?.is_team();
        let caller = context.caller.as_ref().filter(|_| is_restricted);
        let restricted_user = caller.map(|(_, principal)| principal.name().to_owned());
        Ok(Self { restricted_user, policy: IdPolicy::of(context).await? })
    }

    fn sees(&self, transaction: &Transaction) -> bool {
        let policy = self.policy.as_ref();
        if let Some(found) = policy.and_then(|policy| policy.decide(&transaction.id, Action::Get)) {
            return found == Decision::Allow;
        }
        let names = transaction.owner.as_ref().zip(self.restricted_user.as_ref());
        names.is_none_or(|(owner, user)| owner == user)
    }
}

pub(crate) async fn list(
    context: &Context,
    Filters { states, producers, age_ms }: Filters,
) -> ListTransactionsResponse {
    let viewer = Viewer::of(context).await;
    let only_open = !states.is_empty()
        && states.iter().all(|state| state == "Ongoing" || state.starts_with("Prepare"));

    let listed = scan(&context.server, only_open, None, |transaction| {
        let state = format!("{:?}", transaction.state);
        let is_wanted = (states.is_empty() || states.contains(&state))
            && (producers.is_empty() || producers.contains(&transaction.producer.0))
            && (age_ms < 0 || clock::now_ms() - transaction.started_ms > age_ms);
        let is_listed = is_wanted
            && viewer.as_ref().is_ok_and(|viewer| viewer.sees(&transaction))
            && context.coordinates(&transaction.id);
        is_listed.then(|| {
            let listing = Listing::default().with_transactional_id(text(transaction.id).into());
            listing
                .with_producer_id(transaction.producer.0.into())
                .with_transaction_state(text(state))
        })
    });

    // Java repeats this request only after that code.
    let listed = listed.await.and_then(|all| viewer.as_ref().map(|_| all).map_err(Refusal::clone));
    let listed = listed
        .map_err(|refusal| Refusal { code: ResponseError::CoordinatorLoadInProgress, ..refusal });
    let unknown = states.iter().filter(|state| !STATES.split(' ').any(|known| known == *state));
    ListTransactionsResponse::default()
        .with_error_code(context.code(&listed))
        .with_unknown_state_filters(unknown.map(text).collect())
        .with_transaction_states(listed.unwrap_or_default())
}

pub(crate) async fn describe(context: &Context, Ids(ids): Ids) -> DescribeTransactionsResponse {
    let viewer = Viewer::of(context).await;
    let mut response = DescribeTransactionsResponse::default();
    for id in ids {
        let found = description(context, &id, &viewer).await;
        let code = context.code(&found);
        response.transaction_states.push(
            found.unwrap_or_default().with_error_code(code).with_transactional_id(text(id).into()),
        );
    }
    response
}

async fn description(
    context: &Context,
    id: &str,
    viewer: &Result<Viewer, Refusal>,
) -> Result<Description, Refusal> {
    let viewer = viewer.as_ref().map_err(Refusal::clone)?;
    let Reply::Listed(mut found) = ask(&context.server, Call::Describe(id.to_owned())).await?
    else {
        return Err(unexpected());
    };
    let unknown =
        || Refusal::new(ResponseError::TransactionalIdNotFound, "no producer has used this id");
    let transaction = found.pop().ok_or_else(unknown)?;
    if !viewer.sees(&transaction) {
        let message = "describing the transactional.id of another user needs Get on the cluster, \
                       or an ACL that allows Describe on the id";
        return Err(Refusal::new(ResponseError::TransactionalIdAuthorizationFailed, message));
    }

    let mut topics = Vec::new();
    for (name, added) in transaction.topics {
        if context.authorize(Kind::Topic, &added.stored, DESCRIBE).await.is_ok() {
            let topic = TopicData::default().with_topic(text(name).into());
            topics.push(topic.with_partitions(added.partitions.into_keys().collect()));
        }
    }

    let started_ms = if transaction.state == State::Empty { -1 } else { transaction.started_ms };
    Ok(Description::default()
        .with_transaction_state(text(format!("{:?}", transaction.state)))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(started_ms)
        .with_producer_id(transaction.producer.0.into())
        .with_producer_epoch(transaction.producer.1)
        .with_topics(topics))
}

/// Lists the producers of open transactions.
pub(crate) async fn describe_producers(
    context: &Context,
    Partitions(topics): Partitions,
) -> DescribeProducersResponse {
    let mut response = DescribeProducersResponse::default();
    for (name, partitions) in topics {
        let found = async {
            let topic = context.topic(&name, DESCRIBE_PRODUCERS).await?;
            let open = scan(&context.server, true, Some(&name), Some).await;
            let open = open.map_err(|refusal| Refusal::unavailable(refusal.message))?;
            Ok::<_, Refusal>((topic, open))
        };
        let found = found.await;

        let producer = |transaction: &Transaction| {
            let state = ProducerState::default().with_producer_id(transaction.producer.0.into());
            state
                .with_producer_epoch(transaction.producer.1.into())
                .with_last_timestamp(transaction.updated_ms)
        };
        let partitions = partitions.into_iter().map(|index| {
            let open = found.as_ref().map_err(Refusal::clone).and_then(|(topic, open)| {
                if topic.partitions.get(index as usize).is_none() {
                    return Err(Refusal::unknown_topic(&name));
                }
                let open = open.iter().filter(|transaction| {
                    transaction.topics[&name].partitions.contains_key(&index)
                });
                Ok(Vec::from_iter(open.map(producer)))
            });
            let open = open.map_err(Refusal::for_partition);
            let result = PartitionResponse::default()
                .with_partition_index(index)
                .with_error_message(message(&open));
            result
                .with_error_code(context.code(&open))
                .with_active_producers(open.unwrap_or_default())
        });

        let topic = TopicResponse::default().with_partitions(partitions.collect());
        response.topics.push(topic.with_name(text(name).into()));
    }
    response
}

/// A transaction for which ListOffsets waits.
struct Awaited {
    id: String,
    number: u64,
    /// The requested partitions that it has added.
    partitions: Vec<i32>,
}

/// Waits for the transactions in some partitions that are committing, or that have offsets. An
/// application that restores its state would otherwise miss changes whose input it then skips.
///
/// Returns the partitions for which the time was too short.
pub(crate) async fn unsettled(
    server: &Server,
    topic: &Topic,
    partitions: BTreeSet<i32>,
) -> Result<BTreeSet<i32>, Refusal> {
    // Clusters without transactions do not depend on the coordinator here.
    let name = &topic.kafka_name;
    let mut is_used = !topic.former.is_empty();
    let groups = partitions.iter().filter_map(|index| Some(&topic.queue(*index).ok()?.broker));
    for group in BTreeSet::from_iter(groups) {
        server.outages.check(group)?;
        is_used = is_used
            || worker::topics::config(&server.backend, group, &staged_topic(group))
                .await?
                .is_some();
    }

    if !is_used {
        return Ok(BTreeSet::new());
    }

    let awaited = |open: Transaction| {
        let has_offsets = open.state == State::Ongoing
            && open.offsets.values().any(|offsets| !offsets.is_empty());
        let added = open.topics[name].partitions.keys().copied();
        let own = Vec::from_iter(added.filter(|index| partitions.contains(index)));
        let is_awaited = (has_offsets || open.state == State::PrepareCommit) && !own.is_empty();
        is_awaited.then_some(Awaited { id: open.id, number: open.number, partitions: own })
    };

    let started = clock::instant();
    let mut first = scan(server, true, Some(name), &awaited).await?;
    while !first.is_empty() && started.elapsed() < SETTLE_MAX {
        tokio::time::sleep(SETTLE_PAUSE).await;
        let now = scan(server, true, Some(name), &awaited).await?;
        first.retain(|old| now.iter().any(|new| new.number == old.number && new.id == old.id));
    }
    Ok(first.into_iter().flat_map(|late| late.partitions).collect())
}
