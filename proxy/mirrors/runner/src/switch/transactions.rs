//! Finds open transactions at the source. A commit after the promotion would not be copied.

use std::collections::{BTreeMap, BTreeSet};

use backend::Failed;
use futures_util::future::try_join_all;
use protocol::body::{TransactionList, TransactionQuery};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::offset::QueryConsumerOffset;
use protocol::header::topic::{CountTransactions, CountTransactionsReply};
use protocol::json::{self, Dialect};
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::name::TRANSACTION_HALF_TOPIC;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::pool::successful;
use worker::{Queue, topics};

use crate::context::Context;
use crate::gauge;
use crate::site::{Site, TIMEOUT};

/// The group whose offset shows how far a stock broker has settled its half messages.
const CHECKER: &str = "CID_RMQ_SYS_TRANS";
const REQUESTS_AT_ONCE: usize = 64;
const PAGE_TRANSACTIONS: usize = 1000;
const PULL_MESSAGES: i32 = 32;

/// Returns a blocker for each broker with open transactions. A broker that does not show them
/// causes a warning.
pub(super) async fn open(
    context: &Context,
    warnings: &mut Vec<String>,
) -> worker::Result<Vec<String>> {
    let source = &context.source;
    let topics = context.topics();
    let mut brokers = BTreeMap::<String, BTreeSet<&str>>::new();
    let user_topics = topics.values().filter(|topic| !topic.name.starts_with('%'));
    for link in user_topics.flat_map(|topic| &topic.links) {
        brokers.entry(source.current_broker(&link.source)).or_default().insert(&link.source.topic);
    }

    let mut outcomes = Vec::new();
    for (broker, topics) in &brokers {
        outcomes.push((broker.clone(), of_broker(source, broker, topics).await));
    }

    let route = match source.route_data(COORDINATOR_TOPIC).await {
        Err(Failed::Refused { .. }) => None,
        route => route.map_err(|failed| source.describe(&failed))?,
    };
    let all = BTreeSet::from_iter(brokers.into_values().flatten());
    for coordinator in route.unwrap_or_default().broker_datas {
        let outcome = Box::pin(of_kafka(source, &coordinator.broker_name, &all)).await;
        outcomes.push((coordinator.broker_name, outcome));
    }

    let mut blockers = Vec::new();
    for (broker, outcome) in outcomes {
        match outcome {
            Ok(blocker) => blockers.extend(blocker),
            Err(Failed::Refused { .. }) => warnings.push(format!(
                "The broker `{broker}` does not show its open transactions. A transaction that is \
                 committed there now is not copied."
            )),
            Err(failed) => return Err(source.describe(&failed)),
        }
    }
    Ok(blockers)
}

async fn of_broker(
    site: &Site,
    broker: &str,
    topics: &BTreeSet<&str>,
) -> Result<Option<String>, Failed> {
    let names: Vec<&str> = topics.iter().copied().collect();
    for names in names.chunks(REQUESTS_AT_ONCE) {
        let requests: Vec<_> = names.iter().map(|topic| count(site, broker, topic)).collect();
        for (topic, count) in names.iter().zip(try_join_all(requests).await?) {
            match count {
                None => return unsettled(site, broker, topics).await,
                Some(0) => {}
                Some(count) => {
                    return Ok(Some(format!(
                        "{count} transactions of `{topic}` are open on the broker `{broker}`; \
                         commit them or roll them back"
                    )));
                }
            }
        }
    }
    Ok(None)
}

/// Asks the coordinator of Kafka transactions, which lists them under negative offsets.
async fn of_kafka(
    site: &Site,
    broker: &str,
    topics: &BTreeSet<&str>,
) -> Result<Option<String>, Failed> {
    site.find_broker(broker, COORDINATOR_TOPIC).await;
    let mut query = TransactionQuery { max: PAGE_TRANSACTIONS, ..TransactionQuery::default() };
    loop {
        let command = Command::request(RequestCode::ListTransactions.to_wire(), &Empty {});
        let command = command.with_body(json::write(&query, Dialect::Standard));
        let reply = successful(site.call(broker, command, TIMEOUT).await?)?;
        let list = json::read::<TransactionList>(&reply.body)
            .map_err(|error| Failed::Unreadable(error.to_string()))?;

        let open = list.transactions.iter().find(|transaction| {
            topics.contains(&*transaction.topic)
                && matches!(transaction.kafka_state.as_deref(), Some("Ongoing" | "PrepareCommit"))
        });
        if let Some(open) = open {
            return Ok(Some(format!(
                "the Kafka transaction `{}` of `{}` is open; commit or abort it",
                open.message_id, open.topic
            )));
        }

        let Some(after @ ..0) = list.after else { return Ok(None) };
        query.after = Some(after);
    }
}

/// Returns `None` if the broker cannot count transactions.
async fn count(site: &Site, broker: &str, topic: &str) -> Result<Option<i64>, Failed> {
    let request = CountTransactions { topic: topic.to_owned(), count_transactions: Some(true) };
    let command = Command::request(RequestCode::GetTopicStatsInfo.to_wire(), &request);
    let reply = match site.call(broker, command, TIMEOUT).await.and_then(successful) {
        // A deleted topic must not hide the transactions of the others.
        Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => return Ok(Some(0)),
        outcome => outcome?,
    };

    let counts = reply.fields.read::<CountTransactionsReply>().ok();
    Ok(counts.and_then(|counts| counts.open_transactions))
}

/// Looks for a half message of these topics that a stock broker has not settled. The broker writes
/// an open transaction again at each check, so it stays ahead of the checker's offset.
async fn unsettled(
    site: &Site,
    broker: &str,
    topics: &BTreeSet<&str>,
) -> Result<Option<String>, Failed> {
    let queue =
        Queue { topic: TRANSACTION_HALF_TOPIC.to_owned(), broker: broker.to_owned(), id: 0 };
    let end = gauge::end(site, &queue).await?;
    if end <= 0 {
        return Ok(None);
    }

    let request = QueryConsumerOffset {
        consumer_group: CHECKER.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.id,
        set_zero_if_not_found: None,
    };
    let mut next = site.ask(broker, &request).await?.0.offset;

    while next < end {
        let (records, after) = gauge::pull(site, &queue, next, PULL_MESSAGES).await?;
        let mut real_topics = topics::decode(&records)
            .filter_map(|record| properties::get_str(record.properties, name::REAL_TOPIC));
        if let Some(topic) = real_topics.find(|topic| topics.contains(topic)) {
            return Ok(Some(format!(
                "a transaction of `{topic}` may be open on the broker `{broker}`, which settles \
                 finished transactions about twice a minute"
            )));
        }
        next = if after > next { after } else { end };
    }
    Ok(None)
}
