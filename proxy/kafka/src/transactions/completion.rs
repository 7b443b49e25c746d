//! Completes decided transactions: first their partitions, and then their offsets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator::transactions::{Call, LEASE_MS, Offset, Reply, Request, State, Transaction};
use futures_util::future::BoxFuture;
use protocol::kafka::{COORDINATOR_TOPIC, stored_group};
use tokio::task::JoinSet;

use super::client::ask;
use super::closing::Closing;
use crate::context::concurrently;
use crate::error::Refusal;
use crate::groups::queues::{self, RETRY, Slot, Topics};
use crate::server::Server;
use crate::topics::Topic;

const SWEEP_PERIOD: Duration = Duration::from_secs(1);
/// The additional pause while the cluster has no coordinator.
const UNUSED_PAUSE: Duration = Duration::from_secs(9);
const SWEPT_MAX: usize = 256;

/// Completes the transactions that have timed out, or whose proxy has failed. It never returns.
pub(crate) async fn sweep(server: Arc<Server>) {
    let mut running = JoinSet::new();
    loop {
        tokio::time::sleep(SWEEP_PERIOD).await;
        while running.try_join_next().is_some() {}
        if !matches!(server.backend.route(COORDINATOR_TOPIC).await, Ok(Some(_))) {
            tokio::time::sleep(UNUSED_PAUSE).await;
        } else if running.len() < SWEPT_MAX
            && let Ok(Reply::Leased(all)) = ask(&server, Call::Due).await
        {
            for transaction in all {
                running.spawn(complete(server.clone(), transaction));
            }
        }
    }
}

/// Makes one attempt, and reports its outcome to the coordinator.
pub(super) fn complete(server: Arc<Server>, it: Transaction) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let renewing = async {
            loop {
                tokio::time::sleep(Duration::from_millis(LEASE_MS.unsigned_abs() / 3)).await;
                let _ = report(&server, &it, Request::Renew).await;
            }
        };
        let request = tokio::select! {
            () = renewing => return,
            outcome = Box::pin(apply(&server, &it)) => match outcome {
                Ok(loss) => Request::Complete { loss },
                Err(refusal) => Request::Release { problem: refusal.message },
            }
        };
        // Without the report, the lease ends, and the next attempt finds the work done.
        let _ = report(&server, &it, request).await;
    })
}

async fn report(server: &Server, it: &Transaction, request: Request) -> Result<(), Refusal> {
    let (id, request) = (it.id.clone(), Box::new(request));
    ask(server, Call::Change { id, user: None, number: Some(it.number), request }).await.map(drop)
}

/// Returns the description of a loss. The offsets are then not committed, so that the input is processed again.
async fn apply(server: &Server, it: &Transaction) -> Result<Option<String>, Refusal> {
    let (commits, mut all) = (it.state == State::PrepareCommit, Vec::new());
    for (name, added) in &it.topics {
        for (&partition, &written) in &added.partitions {
            let (producer, number, was_recreated) = (it.producer.0, it.number, added.was_recreated);
            let stored_topic = &added.stored;
            all.push((
                name,
                Closing {
                    server,
                    producer,
                    number,
                    commits,
                    stored_topic,
                    partition,
                    written,
                    was_recreated,
                },
            ));
        }
    }
    let outcomes = concurrently(all, |(name, closing)| async move {
        let Closing { partition, written, .. } = closing;
        let closed = async { closing.run(find(server, name, partition, written).await?).await };
        let is_lost = Box::pin(closed).await.map_err(|it| {
            server.topics.doubt(name);
            Refusal::unavailable(format!("partition {partition} of `{name}`: {}", it.message))
        })?;
        Ok::<_, Refusal>(is_lost.then(|| {
            format!("partition {partition} of `{name}` has lost its queue or its staged batches")
        }))
    });
    let losses = outcomes.await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let loss = losses.into_iter().flatten().next();
    if commits && loss.is_none() {
        for (group, offsets) in &it.offsets {
            Box::pin(commit_offsets(server, it, group, offsets)).await?;
        }
    }
    Ok(loss)
}

/// Looks up a topic. Only a fresh lookup may find that it, or its partition, is gone.
async fn find(
    server: &Server,
    name: &str,
    partition: i32,
    id: Option<u64>,
) -> Result<Option<Arc<Topic>>, Refusal> {
    if let Ok(it) = server.topics.get(name).await
        && it.queue(partition).is_ok()
        && id.is_none_or(|id| id == it.id as u64)
    {
        return Ok(Some(it));
    }
    server.topics.doubt(name);
    Ok(Box::pin(server.topics.loader.load(name)).await?.map(Arc::new))
}

async fn commit_offsets(
    server: &Server,
    it: &Transaction,
    group: &str,
    offsets: &BTreeMap<String, Offset>,
) -> Result<(), Refusal> {
    let mut topics = Topics::new();
    for Offset { name, topic_id, note } in offsets.values() {
        let topic = find(server, name, note.partition, Some(*topic_id)).await?;
        if let Some(topic) = topic.filter(|it| it.id as u64 == *topic_id) {
            let mut slot = Slot { offset: note.offset, ..Slot::new(note.partition) };
            slot.locate(&Ok(topic));
            topics.push((name.clone(), vec![slot]));
        }
    }
    let confirm = Box::pin(report(server, it, Request::Renew));
    queues::commit(server, (&stored_group(group), true), &mut topics, confirm).await?;
    match queues::slots(&mut topics)
        .find_map(|it| it.queue.clone().err().filter(|it| it.code == RETRY))
    {
        Some(it) => Err(Refusal::unavailable(format!("the offsets of `{group}`: {}", it.message))),
        None => Ok(()),
    }
}
