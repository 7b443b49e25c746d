//! Admin requests that delete expired log files and unused topics.

use broker_core::answer::{Context, Outcome, done};
use broker_state::error::failed;
use broker_state::topics;
use remoting::clock;
use store::Cleaning;
use tracing::info;

/// Rounds of deletion one request starts, as many as stock makes of it.
const ROUNDS_MAX: usize = 20;

/// Code 329: log files past their time go now, whatever the hour.
pub fn expired_log(context: &Context<'_>) -> Outcome {
    for _ in 0..ROUNDS_MAX {
        let cleaned = context.broker.store.delete_expired(Cleaning::Manual, clock::now_ms());
        if cleaned.map_err(|error| failed(format!("cannot delete log files: {error}")))?.files == 0
        {
            break;
        }
    }
    Ok(done())
}

/// Code 306. Queues forget along with the log files; there is nothing left over to clean.
pub fn expired_queues(_: &Context<'_>) -> Outcome {
    Ok(done())
}

/// Code 316: messages of topics that are not there any more.
pub fn unused_topics(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let _no_deliveries = broker.timers.pending.lock();
    let _deciding = broker.deciding.lock();
    let config = broker.config.load();
    for topic in broker.store.topics() {
        let queues = broker.store.queues_of(&topic);
        let empty = queues.iter().all(|(_, queue)| broker.store.max_offset(*queue) == 0);
        if empty || broker.state.topics.get(&topic).is_some() || topics::is_system(&config, &topic)
        {
            continue;
        }
        broker.delete_messages(&topic)?;
        info!(topic = &*topic, "deleted the messages of a topic that no longer exists");
    }
    Ok(done())
}
