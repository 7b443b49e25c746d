//! Messages that consumers cannot see yet: delayed messages and open transactions.

use std::collections::{BTreeMap, VecDeque};

use protocol::body::{
    OpenTransaction, TimerList, TransactionCheck, TransactionList, TransactionQuery,
};
use protocol::header::timer::{CancelTimers, ListTimers};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::masters::{Answers, MissingBroker, split};
use crate::settings::broker_group;

/// The requests to one broker for one page. A page that still lacks items then ends early, with a cursor.
const REQUESTS_MAX: usize = 8;
/// Limit (HTTP API): Delayed messages that one cancellation lists. Further matching messages are
/// cancelled only on the brokers that have a listed one.
const PREVIEWED_MAX: usize = 1000;

/// A delayed message that is not due yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PendingTimer {
    pub topic: String,
    pub id: String,
    pub keys: Vec<String>,
    pub tag: Option<String>,
    pub due_ms: i64,
    /// The time at which the producer sent it.
    pub born_ms: i64,
    /// The size of the stored message.
    pub bytes: u32,
    pub broker: String,
}

/// A transaction that its producer has neither committed nor rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PendingTransaction {
    pub topic: String,
    /// The id of its message.
    pub id: String,
    pub keys: Vec<String>,
    pub tag: Option<String>,
    pub producer_group: String,
    pub begin_ms: i64,
    /// The number of times that the broker has asked a producer for the outcome.
    pub checks: u32,
    /// The number of checks after which the broker discards the transaction.
    pub checks_max: u32,
    /// The number of connections of producers that can answer a check. A proxy counts as one.
    pub producers: usize,
    pub broker: String,
    /// The number that identifies the transaction on its broker.
    pub offset: i64,
    /// The broker has stopped asking for the outcome, and does not deliver the message unless the checks are restarted.
    pub discarded: bool,
    /// For a Kafka transaction, its state. The id is then its transactional id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_state: Option<String>,
    /// The reason why a Kafka transaction cannot complete, or why its commit lacks records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Selects a page of delayed messages or open transactions.
#[derive(Clone, Copy)]
pub struct Selection<'a> {
    pub topic: Option<&'a str>,
    /// A message id or a key. For transactions, it can also be a producer group.
    pub key: Option<&'a str>,
    /// The `next` of the previous page.
    pub after: Option<&'a str>,
    pub limit: usize,
    /// Whether the caller may see a topic.
    pub is_visible: &'a (dyn Fn(&str) -> bool + Sync),
}

impl std::fmt::Debug for Selection<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Selection").field("topic", &self.topic).finish_non_exhaustive()
    }
}

/// A page that is merged from the lists of all masters.
#[derive(Debug, Clone)]
pub struct PendingPage<T> {
    pub items: Vec<T>,
    pub next: Option<String>,
    /// The number that the brokers hold, whatever was selected. A cancelled message may count until it is due.
    pub total: u64,
    /// The broker groups that did not answer.
    pub missing: Vec<MissingBroker>,
}

/// The beginning of one broker's list.
struct Part<T> {
    /// Each item with the time that orders it, and the cursor that follows it.
    items: Vec<(i64, String, T)>,
    /// The cursor after everything that was read, if the list continues.
    rest: Option<String>,
    total: u64,
}

impl Admin {
    /// Lists the delayed messages that are due from `from_ms` and before `until_ms`, ordered by due time.
    pub async fn timers(
        &self,
        selection: Selection<'_>,
        from_ms: Option<i64>,
        until_ms: Option<i64>,
    ) -> Result<PendingPage<PendingTimer>, Error> {
        let read = |cluster: Cluster, master: Master, after: Option<String>| async move {
            let request = ListTimers {
                topic: selection.topic.map(str::to_owned),
                key: selection.key.map(str::to_owned),
                from_ms,
                until_ms,
                max_num: selection.limit as i32,
                after,
            };
            let reply = cluster.ask(&master.address, &request).await;
            let (header, reply) =
                reply.map_err(|it| it.with_upgrade_advice("list its delayed messages"))?;
            let mut items = Vec::new();
            for it in body::<TimerList>(&reply)?.timers {
                let timer = PendingTimer {
                    topic: it.topic,
                    id: it.message_id,
                    keys: split_keys(&it.keys),
                    tag: Some(it.tags).filter(|tag| !tag.is_empty()),
                    due_ms: it.due_timestamp,
                    born_ms: it.born_timestamp,
                    bytes: it.bytes,
                    broker: master.name.clone(),
                };
                let has = |key| timer.id == key || timer.keys.iter().any(|own| own == key);
                if selection.key.is_none_or(has) && (selection.is_visible)(&timer.topic) {
                    items.push((timer.due_ms, it.cursor, timer));
                }
            }
            Ok(Part { items, rest: header.after, total: header.pending.unsigned_abs() })
        };
        self.merged(selection, read).await
    }

    /// Plans to cancel the delayed messages of a topic that have this message id, offset id or key.
    pub async fn plan_cancel_timers(&self, topic: &str, key: &str) -> Result<CancelPlan, Error> {
        self.cluster.require_one_cluster(Some(topic)).await?;
        // The timers are indexed by their unique ids, so an offset id is converted first.
        let located = match protocol::id::decode_offset_id(key) {
            Ok(_) => Box::pin(self.locate_message(topic, key)).await.ok(),
            Err(_) => None,
        };
        let (masters, missing) = split(&self.cluster.known_info().await?);
        Ok(CancelPlan {
            key: located.map_or_else(|| key.to_owned(), |it| it.message.id()),
            hazards: Vec::from_iter(Hazard::of_missing(&missing)),
            topic: topic.to_owned(),
            masters,
            admin: self.clone(),
        })
    }

    /// Lists the open transactions, the oldest first, and then each broker's discarded ones. A transaction appears within a
    /// second of its half message.
    pub async fn transactions(
        &self,
        selection: Selection<'_>,
    ) -> Result<PendingPage<PendingTransaction>, Error> {
        let read = |cluster: Cluster, master: Master, after: Option<String>| async move {
            let query = TransactionQuery {
                topic: selection.topic.map(str::to_owned),
                key: selection.key.map(str::to_owned),
                after: after.map(|it| it.parse()).transpose().map_err(|_| invalid_cursor())?,
                max: selection.limit,
                with_discarded: true,
            };
            let code = RequestCode::ListTransactions;
            let query = json::write(&query, Dialect::Standard);
            let reply = cluster.plain(&master.address, code, query).await;
            let list: TransactionList =
                body(&reply.map_err(|it| it.with_upgrade_advice("list its transactions"))?)?;
            let visible =
                list.transactions.into_iter().filter(|it| (selection.is_visible)(&it.topic));
            let items = visible.map(|it| {
                (
                    it.begin_timestamp,
                    it.offset.to_string(),
                    PendingTransaction::new(&master.name, it),
                )
            });
            Ok(Part {
                items: items.collect(),
                rest: list.after.map(|it| it.to_string()),
                total: list.open,
            })
        };
        self.merged(selection, read).await
    }

    /// Makes a broker ask a producer for the outcome of a transaction now, if one is connected. A discarded transaction
    /// becomes an open one, with all its checks.
    pub async fn check_transaction(
        &self,
        broker: &str,
        topic: &str,
        offset: i64,
    ) -> Result<PendingTransaction, Error> {
        let info = self.cluster.info().await?;
        let address = broker_group(&info, broker)?.broker_addrs.get(&0);
        let address = address.ok_or_else(|| MissingBroker::new(broker, &"it has no master"))?;
        let request =
            json::write(&TransactionCheck { topic: topic.to_owned(), offset }, Dialect::Standard);
        let reply = self.cluster.plain(address, RequestCode::CheckTransactionNow, request).await?;
        Ok(PendingTransaction::new(broker, body(&reply)?))
    }

    /// Reads a page from every master at the same time, and merges the pages.
    async fn merged<T, F: Future<Output = Result<Part<T>, Error>>>(
        &self,
        selection: Selection<'_>,
        read: impl Fn(Cluster, Master, Option<String>) -> F,
    ) -> Result<PendingPage<T>, Error> {
        let cursors = parse_cursors(selection.after.unwrap_or_default())?;
        let ask = |cluster, master: Master| {
            let after = cursors.get(&master.name).cloned();
            fill(cluster, master, after, selection.limit, &read)
        };
        let Answers { found, missing } = self.ask_masters(ask).await?;
        let parts = found.into_iter().map(|(master, part)| (master.name, part)).collect();
        Ok(PendingPage { missing, ..merge(parts, cursors, selection.limit) })
    }
}

/// Reads from one broker until it has `limit` items, because a filter may remove most items of a reply.
async fn fill<T, F: Future<Output = Result<Part<T>, Error>>>(
    cluster: Cluster,
    master: Master,
    after: Option<String>,
    limit: usize,
    read: &impl Fn(Cluster, Master, Option<String>) -> F,
) -> Result<Part<T>, Error> {
    let mut part = read(cluster.clone(), master.clone(), after).await?;
    for _ in 1..REQUESTS_MAX {
        if part.items.len() >= limit || part.rest.is_none() {
            break;
        }
        let more = read(cluster.clone(), master.clone(), part.rest.take()).await?;
        part.items.extend(more.items);
        part.rest = more.rest;
    }
    Ok(part)
}

/// Takes the earliest items of all brokers, and advances the cursor of each broker past the items that were taken.
fn merge<T>(
    parts: Vec<(String, Part<T>)>,
    mut cursors: BTreeMap<String, String>,
    limit: usize,
) -> PendingPage<T> {
    let total = parts.iter().map(|(_, part)| part.total).sum();
    let queue = |(name, part): (String, Part<T>)| (name, VecDeque::from(part.items), part.rest);
    let mut queues: Vec<_> = parts.into_iter().map(queue).collect();
    let mut items = Vec::new();
    while items.len() < limit {
        let open = queues.iter_mut().filter(|it| !it.1.is_empty());
        let Some((name, queue, _)) = open.min_by_key(|it| it.1[0].0) else { break };
        let Some((_, cursor, item)) = queue.pop_front() else { break };
        cursors.insert(name.clone(), cursor);
        items.push(item);
    }
    let continues = queues.iter().any(|(_, queue, rest)| !queue.is_empty() || rest.is_some());
    for (name, _, rest) in queues.into_iter().filter(|(_, queue, _)| queue.is_empty()) {
        cursors.extend(rest.map(|rest| (name, rest)));
    }
    let next: Vec<String> =
        cursors.iter().map(|(name, cursor)| format!("{name}:{cursor}")).collect();
    PendingPage { items, next: continues.then(|| next.join(",")), total, missing: Vec::new() }
}

/// Parses `BROKER:CURSOR,BROKER:CURSOR`.
fn parse_cursors(text: &str) -> Result<BTreeMap<String, String>, Error> {
    let pair = |part: &str| {
        let is_valid = |cursor: &str| {
            !cursor.is_empty() && cursor.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
        };
        let (broker, cursor) =
            part.rsplit_once(':').filter(|it| is_valid(it.1)).ok_or_else(invalid_cursor)?;
        Ok((broker.to_owned(), cursor.to_owned()))
    };
    text.split_terminator(',').map(pair).collect()
}

fn invalid_cursor() -> Error {
    Error::Invalid("`after` must be the `next` of the previous page".to_owned())
}

fn split_keys(keys: &str) -> Vec<String> {
    keys.split(' ').filter(|key| !key.is_empty()).map(str::to_owned).collect()
}

impl PendingTransaction {
    /// The explanation for a check that no producer can answer.
    pub fn no_producer(&self) -> String {
        if self.kafka_state.is_some() {
            return "a Kafka producer cannot be asked; its transaction ends at its timeout"
                .to_owned();
        }
        let group = &self.producer_group;
        format!("no producer of the group `{group}` is connected; start one, and check again")
    }

    fn new(broker: &str, it: OpenTransaction) -> Self {
        Self {
            discarded: it.is_discarded(),
            topic: it.topic,
            id: it.message_id,
            keys: split_keys(&it.keys),
            tag: Some(it.tags).filter(|tag| !tag.is_empty()),
            producer_group: it.producer_group,
            begin_ms: it.begin_timestamp,
            checks: it.checks,
            checks_max: it.checks_max,
            producers: it.producers,
            kafka_state: it.kafka_state,
            problem: it.problem,
            broker: broker.to_owned(),
            offset: it.offset,
        }
    }
}

/// A planned cancellation of delayed messages.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct CancelPlan {
    /// The message id or key that selects the messages.
    pub key: String,
    pub hazards: Vec<Hazard>,
    topic: String,
    masters: Vec<Master>,
    admin: Admin,
}

impl CancelPlan {
    /// Lists the first selected messages, and limits the plan to the masters that have one of them.
    pub async fn preview(&mut self) -> Result<PendingPage<PendingTimer>, Error> {
        let selection = Selection {
            topic: Some(&self.topic),
            key: Some(&self.key),
            after: None,
            limit: PREVIEWED_MAX,
            is_visible: &|_| true,
        };
        let page = self.admin.timers(selection, None, None).await?;
        self.masters.retain(|master| page.items.iter().any(|it| it.broker == master.name));
        Ok(page)
    }

    /// Cancels the messages, and returns their number. A message that became due in the meantime is not counted.
    pub async fn apply(self) -> Result<usize, Error> {
        // The request has the key itself, because a message with another key can share the id of a selected one.
        let request = CancelTimers { topic: self.topic, key: self.key };
        let mut cancelled = 0;
        for Master { address, .. } in self.masters {
            let (reply, _) = self.admin.cluster.ask(&address, &request).await?;
            cancelled += reply.cancelled.unsigned_abs() as usize;
        }
        Ok(cancelled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(name: &str, times: &[i64], rest: Option<&str>) -> (String, Part<i64>) {
        let items = times.iter().map(|time| (*time, format!("c{time}"), *time)).collect();
        (name.to_owned(), Part { items, rest: rest.map(str::to_owned), total: 1 })
    }

    #[test]
    fn each_broker_continues_after_its_last_item_on_the_page() {
        let parts = vec![
            part("a", &[1, 4], Some("c9")),
            part("b", &[2], Some("c7")),
            part("c", &[5], None),
        ];
        let page = merge(parts, parse_cursors("c:c0").unwrap(), 2);
        assert_eq!((page.items, page.next.as_deref()), (vec![1, 2], Some("a:c1,b:c7,c:c0")));
        let last = merge(vec![part("a", &[4], None), part("b", &[], None)], BTreeMap::new(), 2);
        assert_eq!((last.items, last.next), (vec![4], None));
    }
}
