//! Serves the requests about Kafka transactions, and shows these transactions to operators.

use std::collections::BTreeSet;

use coordinator::Group;
use coordinator::transactions::{Call, Error, Reply, Request, State, Transaction};
use protocol::body::OpenTransaction;
use protocol::kafka::stored_group;
use protocol::reply::Refusal;
use tracing::{error, warn};

use super::stored;
use super::table::{Entry, Table};
use crate::broker::Broker;

pub(super) fn step(
    broker: &Broker,
    table: &mut Table,
    call: &Call,
) -> Result<Result<Reply, Error>, Refusal> {
    let now = stored::now(broker);
    if let Call::Change { id, number, request, .. } = call {
        let leased = table
            .transactions
            .get(id)
            .filter(|it| Some(it.number) == *number && it.state.is_decided());
        match (&**request, leased) {
            (Request::Offsets { group, sender, .. }, _) => {
                let (key, new) = (stored_group(group), || Entry::new(Group::new(group.clone())));
                broker.group(&key)?;
                let group = &mut table.groups.entry(key).or_insert_with(new).group;
                if let Err(error) = group.admit_transaction(sender, now.running_ms) {
                    return Ok(Err(Error::Group(error)));
                }
            }
            (Request::Release { problem }, Some(it)) if it.problem.is_none() => {
                warn!(id, problem, "cannot complete a Kafka transaction yet");
            }
            (Request::Complete { loss: Some(loss) }, Some(_)) => {
                error!(id, loss, "the commit of a Kafka transaction lacks records");
                table.losses += 1;
            }
            (Request::Complete { loss: None }, Some(it)) if it.state == State::PrepareCommit => {
                for (group, offsets) in &it.offsets {
                    let key = stored_group(group);
                    let Some(entry) = table.groups.get_mut(&key) else { continue };
                    if offsets.values().try_for_each(|it| entry.group.notes.set(&it.note)).is_err()
                    {
                        warn!(
                            id,
                            group,
                            "the metadata of the group's offsets exceeds its limit, and is not stored"
                        );
                    }
                    stored::save(broker, &key, entry)?;
                }
            }
            _ => {}
        }
    }
    let reply = table.transactions.handle(call, now);
    stored::save_transactions(broker, table).map(|()| reply)
}

/// One row for each topic of each pending transaction, the oldest first. Negative offsets put them before half messages.
pub(crate) fn rows(broker: &Broker) -> Vec<OpenTransaction> {
    let mut rows = Vec::new();
    for it in broker.kafka_groups.lock().iter().flat_map(|it| it.transactions.pending()) {
        let Transaction { id, state, problem, started_ms, .. } = it;
        let mut topics = BTreeSet::from_iter(it.topics.values().map(|it| &*it.stored));
        topics.extend(it.offsets.values().flatten().map(|it| &*it.1.note.topic));
        let groups = Vec::from_iter(it.offsets.keys().map(|it| stored_group(it))).join(" ");
        rows.extend(topics.into_iter().map(|topic| OpenTransaction {
            keys: groups.clone(),
            topic: topic.to_owned(),
            message_id: id.clone(),
            begin_timestamp: *started_ms,
            kafka_state: Some(format!("{state:?}")),
            problem: problem.clone(),
            ..OpenTransaction::default()
        }));
    }
    rows.sort_by_key(|it| it.begin_timestamp);
    (1..).zip(rows.iter_mut().rev()).for_each(|(at, it): (i64, _)| it.offset = -at);
    rows
}
