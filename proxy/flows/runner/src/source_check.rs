//! Confirms a watermark before a stateful task uses it: the source must have no queue that the task
//! does not know, and the flows that write the source must have no earlier events left.
//!
//! The tasks of a flow in one proxy share each round of requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use remoting::clock;
use tokio::sync::Mutex;
use worker::{Queue, offsets};

use crate::batch::SourceCheck;
use crate::names;
use crate::shared::Instance;
use crate::topology::{self, list_partitions};
use crate::writers::Writers;

/// The time that a broker gets to tell the nameservers of a new queue. It is also the shortest time
/// between two rounds.
const GRACE: Duration = Duration::from_millis(200);
/// The same for other clusters and systems, which are asked less often.
const REMOTE_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Rounds(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The start and the result of the last round.
    last: Option<(Instant, Arc<SourceCheck>)>,
    writers: Writers,
}

impl Rounds {
    /// Returns the result of a round that begins after this call.
    pub(crate) async fn take(&self, instance: &Instance) -> Arc<SourceCheck> {
        let is_fixed =
            instance.outside.iter().flatten().any(|outside| outside.source.has_fixed_partitions());
        let grace = if is_fixed {
            Duration::ZERO
        } else if instance.flow.reads_own_cluster() {
            GRACE
        } else {
            REMOTE_GRACE
        };
        let earliest = clock::instant() + grace;
        let mut state = self.0.lock().await;

        if let Some((_, source_check)) =
            state.last.as_ref().filter(|(started, _)| *started >= earliest)
        {
            return source_check.clone();
        }

        // The tasks that ask at about the same time can use the same round.
        tokio::time::sleep_until((earliest + GRACE / 4).into()).await;
        let started = clock::instant();
        let source_check = Arc::new(Box::pin(count(instance, &mut state.writers)).await);
        state.last = Some((started, source_check.clone()));
        source_check
    }
}

async fn count(instance: &Instance, writers: &mut Writers) -> SourceCheck {
    let mut source_check = SourceCheck { limit_ms: i64::MAX, ..SourceCheck::default() };
    let has_writers = instance.flow.has_event_time()
        && Box::pin(writers.limit(instance, &mut source_check)).await;

    let queues = match source_queues(instance).await {
        Ok(queues) => queues,
        Err(reason) => {
            return SourceCheck {
                limit_ms: i64::MIN,
                failure: Some(reason.to_string()),
                ..source_check
            };
        }
    };

    source_check.queues = queues.iter().map(names::queue_name).collect();
    if has_writers {
        let backend = &instance.shared.brokers.backend;
        let ends = join_all(queues.iter().map(|queue| offsets::max(backend, queue))).await;
        match ends.into_iter().collect() {
            Ok(ends) => source_check.ends = ends,
            Err(_) => source_check.limit_ms = i64::MIN,
        }
    }
    source_check
}

/// The queues that producers can find now. While the nameservers are down, that is the last known
/// route for them too.
async fn source_queues(instance: &Instance) -> worker::Result<Vec<Queue>> {
    let source = instance.flow.plan.source();
    let mut queues = Vec::new();
    topology::refresh_routes(instance).await;
    for name in &source.names {
        match instance.source.queues(name).await {
            Ok(found) => queues.extend(found),
            Err(_) if instance.source.is_missing(name).await => {}
            Err(reason) => return Err(reason),
        }
    }

    queues.retain(|queue| !instance.retired_sources().contains(&queue.broker));
    if let Some(outside) = &source.outside {
        let listing = list_partitions(instance, Duration::ZERO).await;
        if let Some(reason) = listing.failure {
            return Err(reason.into());
        }
        queues.extend(listing.names.iter().map(|name| names::partition_queue(&outside.kind, name)));
    }
    Ok(queues)
}
