//! Finds and ends the staged batches that no open transaction has. They remain when a broker group
//! loses the end of a transaction, or the coordinator its beginning, and would hold back purges and
//! retirements.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::transactions::{Call, Orphan, Reply};
use kafka_core::error::Refusal;
use kafka_core::producers::slot;
use protocol::kafka::{COORDINATOR_TOPIC, producer_state};
use tracing::debug;

use super::client::ask;
use super::closing::Closing;
use super::completion::find;
use super::listings::scan;
use crate::groups::client::command;
use crate::server::Server;
use crate::staged::Writer;

const PERIOD: Duration = Duration::from_secs(10);

/// It never returns.
pub(super) async fn sweep(server: &Server) {
    loop {
        tokio::time::sleep(PERIOD).await;
        if matches!(server.backend.route(COORDINATOR_TOPIC).await, Ok(Some(_))) {
            for group in server.backend.own_brokers().await.unwrap_or_default() {
                if let Err(refusal) = Box::pin(search(server, &group)).await {
                    debug!(
                        group,
                        reason = refusal.message,
                        "cannot end orphaned Kafka transactions"
                    );
                }
            }
        }
    }
}

async fn search(server: &Server, group: &str) -> Result<(), Refusal> {
    let reply = server.backend.command(group, command(&coordinator::Call::Staged)).await?;
    let mut keys: BTreeSet<String> =
        serde_json::from_slice(&reply.body).map_err(Refusal::unavailable)?;
    if keys.is_empty() {
        return Ok(());
    }

    for open in scan(server, true, None, Some).await? {
        for added in open.topics.values() {
            for partition in added.partitions.keys() {
                keys.remove(&slot(open.producer.0, &added.stored, *partition, group).key);
            }
        }
    }

    let mut suspects = Vec::new();
    for key in &keys {
        let Some(mut closing) = of_key(server, key) else { continue };
        closing.decision.number = closing.row_on(group).await?.state.number();
        suspects.push(closing);
    }
    if !suspects.is_empty() {
        // Each transaction had begun before this listing, so one that it lacks has ended.
        let open = BTreeSet::from_iter(
            scan(server, true, None, |open| Some((open.producer.0, open.number))).await?,
        );
        suspects.retain(|suspect| !open.contains(&(suspect.producer, suspect.decision.number)));
    }

    let mut outcome = Ok(());
    for closing in suspects {
        outcome = outcome.and(Box::pin(settle(closing, group)).await);
    }
    outcome
}

fn of_key<'a>(server: &'a Server, key: &'a str) -> Option<Closing<'a>> {
    let (producer, stored_topic, partition) = producer_state::parse_key(key)?;
    Some(Closing::new(server, producer, stored_topic, partition))
}

async fn settle(mut closing: Closing<'_>, group: &str) -> Result<(), Refusal> {
    let Closing { server, producer, stored_topic, partition, .. } = closing;
    let mut row = closing.row_on(group).await?;
    let orphan = Orphan::of(&row.state, producer, stored_topic, partition);

    if let Some(orphan) = orphan.filter(|orphan| orphan.number == closing.decision.number) {
        let commits = ask(server, Call::Orphan(orphan)).await? == Reply::Commits(true);
        closing.decision.commits = commits;

        // This fails if a batch has arrived since the question.
        row.state.transaction.get_or_insert_default().is_closed = true;
        let slot = &closing.slot(group);
        Box::pin(Writer { backend: &server.backend, slot, guard: None }.save(&mut row)).await?;

        if let Some(name) = server.topics.kafka_name(stored_topic).filter(|_| commits) {
            server.topic_cache.doubt(&name);
            closing.decision.written = Some(row.state.topic);
            let topic = find(server, &name, partition, closing.decision.written).await?;
            Box::pin(closing.run(topic)).await?;
        }
    }
    Ok(Box::pin(closing.discard(group)).await?)
}
