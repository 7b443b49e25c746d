//! Serves the requests about Kafka transactions, and shows these transactions to operators.

use std::collections::HashSet;

use broker_core::broker::Broker;
use broker_state::compaction::catch_up;
use broker_state::error::unreadable;
use broker_state::kafka_groups::{Entry, Table};
use coordinator::Group;
use coordinator::transactions::{Call, Error, Reply, Request, State, Transaction};
use protocol::body::OpenTransaction;
use protocol::kafka::{COORDINATOR_TOPIC, LOST_STATE, producers_topic, staged_topic, stored_group};
use protocol::reply::Refusal;
use tracing::{error, warn};

use super::stored;

/// The number of keys in one reply. Orphans beyond it are found when transactions have ended.
const STAGED_MAX: usize = 10_000;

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
            .filter(|known| Some(known.number) == *number && known.state.is_decided());
        match (&**request, leased) {
            (Request::Offsets { group, sender, offsets, .. }, _) => {
                let key = stored_group(group);
                let new = || Entry::new(Group::new(group.clone()));
                broker_core::group_usage::for_kafka(broker, &key)?;
                let group = &mut table.groups.entry(key).or_insert_with(new).group;
                let notes = Vec::from_iter(offsets.iter().map(|offset| &offset.note));
                if let Err(error) = group.admit_transaction(sender, &notes, now.running_ms) {
                    return Ok(Err(Error::Group(error)));
                }
            }
            (Request::Release { problem, aborts: false }, Some(known))
                if known.problem.is_none() =>
            {
                warn!(id, problem, "cannot complete a Kafka transaction yet");
            }
            (Request::Complete { loss: None }, Some(known))
                if known.state == State::PrepareCommit =>
            {
                for (group, offsets) in &known.offsets {
                    let key = stored_group(group);
                    let Some(entry) = table.groups.get_mut(&key) else { continue };
                    let notes = &mut entry.group.notes;
                    if offsets.values().try_for_each(|offset| notes.set(&offset.note)).is_err() {
                        warn!(
                            id,
                            group,
                            "the metadata of the group's offsets exceeds its limit, and is not \
                             stored"
                        );
                    }
                    stored::save(broker, &key, entry)?;
                }
            }
            _ => {}
        }
    }

    let reply = table.transactions.handle(call, now);
    for (id, loss) in table.transactions.unreported.drain(..) {
        error!(id, reason = loss.reason, "a Kafka transaction has lost confirmed writes");
        table.losses += 1;
    }
    stored::save_transactions(broker, table).map(|()| reply)
}

/// The keys of the producers' states that have staged pieces. It blocks.
pub(super) fn staged(broker: &Broker) -> Result<Vec<String>, Refusal> {
    let group = &broker.config.load().name;
    let keys_of = |queue| {
        let keys = broker.state.compaction.keys(queue);
        let read = catch_up(&broker.store, queue, &keys, || !broker.shutdown.is_cancelled());
        read.map(|_| keys).map_err(unreadable)
    };
    let mut all = HashSet::<Vec<u8>>::new();
    let mut add = |state: &[u8]| {
        if all.len() < STAGED_MAX && !all.contains(state) {
            all.insert(state.to_vec());
        }
    };

    for (_, queue) in broker.store.queues_of(&staged_topic(group)) {
        for (key, _) in keys_of(queue)?.lock().values() {
            add(&key[..key.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]);
        }
    }
    for (_, queue) in broker.store.queues_of(&producers_topic(group)) {
        keys_of(queue)?.lock().with_piece().for_each(&mut add);
    }
    Ok(all.into_iter().filter_map(|key| String::from_utf8(key).ok()).collect())
}

/// One row for each topic of each open transaction and loss, the oldest first. Negative offsets put
/// them before half messages.
pub(crate) fn rows(broker: &Broker) -> Vec<OpenTransaction> {
    let mut rows = Vec::new();
    for pending in broker.kafka_groups.lock().iter().flat_map(|table| table.transactions.pending())
    {
        let Transaction { id, state, problem, started_ms, .. } = pending;
        if let Some(loss) = &pending.loss {
            let unknown = loss.topics.is_empty().then(|| COORDINATOR_TOPIC.to_owned());
            rows.extend(loss.topics.iter().cloned().chain(unknown).map(|topic| OpenTransaction {
                topic,
                message_id: id.clone(),
                begin_timestamp: loss.at_ms,
                kafka_state: Some(LOST_STATE.to_owned()),
                problem: Some(loss.reason.clone()),
                ..OpenTransaction::default()
            }));
        }

        let groups =
            Vec::from_iter(pending.offsets.keys().map(|name| stored_group(name))).join(" ");
        rows.extend(pending.stored_topics().into_iter().map(|topic| OpenTransaction {
            keys: groups.clone(),
            topic,
            message_id: id.clone(),
            begin_timestamp: *started_ms,
            kafka_state: Some(format!("{state:?}")),
            problem: problem.clone(),
            ..OpenTransaction::default()
        }));
    }

    rows.sort_by_key(|row| row.begin_timestamp);
    for (from_end, row) in (1_i64..).zip(rows.iter_mut().rev()) {
        row.offset = -from_end;
    }
    rows
}
