//! Keeps the replaced records of rules, flows and connections from all readers, because such a record can have a secret
//! in plain text. A small log is rid of them altogether once the proxies have sealed their secrets.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker_state::compaction::{TOPIC as PRESERVED_TOPIC, catch_up, key_of};
use broker_state::error::unreadable;
use broker_state::events::Event;
use broker_state::topics::Topic;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::perm;
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use store::QueueRef;
use tracing::{info, warn};

use super::trim::rewrite;
use crate::broker::Broker;

/// The pause between two checks whether the replicas have confirmed the rewritten records, and the number of checks.
const PAUSE: Duration = Duration::from_millis(100);
const CHECKS_MAX: usize = 300;

/// Whether a record that was found by its position or its key is a replaced definition, or the copy of a definition.
/// It blocks.
pub(crate) fn is_replaced(broker: &Broker, record: &Record<'_>) -> io::Result<bool> {
    if record.topic == PRESERVED_TOPIC {
        return Ok(Record::decode(record.body).is_ok_and(|(it, _)| it.topic == EVENT_RULES_TOPIC));
    }
    if record.topic != EVENT_RULES_TOPIC {
        return Ok(false);
    }
    let Some((_, queue)) = stored(broker) else { return Ok(false) };

    let keys = broker.state.compaction.keys(queue);
    catch_up(&broker.store, queue, &keys, || true)?;
    let keys = keys.lock();
    Ok(record.queue_offset < keys.next() && !keys.is_last(key_of(record), record.queue_offset))
}

/// The topic of the definitions and its queue, if this broker has it as a compacted topic.
fn stored(broker: &Broker) -> Option<(Arc<Topic>, QueueRef)> {
    let topic = broker.state.topics.made(EVENT_RULES_TOPIC).filter(|topic| topic.is_compacted)?;
    Some((topic, broker.store.find_queue(EVENT_RULES_TOPIC, 0)?))
}

/// Writes each definition again, purges the earlier records, and closes the log file. The store then moves the remaining
/// messages to a kept file and deletes the log file. A larger log is left to retention.
pub(super) async fn remove_replaced(broker: Arc<Broker>) {
    if let Err(error) = try_remove_replaced(&broker).await {
        warn!(%error, "cannot remove the replaced definitions; they stay in the log until it expires");
    }
}

async fn try_remove_replaced(broker: &Arc<Broker>) -> Result<(), Refusal> {
    let blocking = |step: fn(&Broker, i64) -> Result<Option<i64>, Refusal>, end: i64| {
        let broker = broker.clone();
        async move {
            let done = spawn_blocking(move || step(&broker, end)).await;
            done.map_err(unreadable)?
        }
    };

    let Some(end) = blocking(|broker, _| rewrite_all(broker), 0).await? else { return Ok(()) };
    for _ in 0..CHECKS_MAX {
        if broker.shutdown.is_cancelled() || blocking(purge_before, end).await?.is_some() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Returns the offset before which no record is needed any more, or `None` if the log stays as it is.
fn rewrite_all(broker: &Broker) -> Result<Option<i64>, Refusal> {
    // A retirement copies the topic in steps.
    let is_open =
        broker.state.scaling.status().retirement.is_none() && broker.store.has_small_log();
    let stored = stored(broker).filter(|(topic, _)| is_open && perm::may_write(topic.config.perm));
    let Some((topic, queue)) = stored else { return Ok(None) };

    let keys = broker.state.compaction.keys(queue);
    catch_up(&broker.store, queue, &keys, || true).map_err(unreadable)?;
    let (end, all) = {
        let keys = keys.lock();
        // A proxy that lags behind must still learn of each deletion.
        let all = keys.deleted().chain(keys.values().map(|(key, _)| key));
        (keys.next(), Vec::from_iter(all.map(<[u8]>::to_vec)))
    };
    all.into_iter().try_for_each(|key| rewrite(broker, &topic, queue, key))?;
    Ok(Some(end))
}

/// Returns `None` while readers still need a record before `end`.
fn purge_before(broker: &Broker, end: i64) -> Result<Option<i64>, Refusal> {
    {
        let _deciding = broker.deciding.lock();
        let Some((_, queue)) = stored(broker) else { return Ok(Some(end)) };
        let keys = broker.state.compaction.keys(queue);
        catch_up(&broker.store, queue, &keys, || true).map_err(unreadable)?;
        let is_needed = {
            let keys = keys.lock();
            keys.next() < end || keys.values().any(|(_, offset)| offset < end)
        };
        if is_needed {
            return Ok(None);
        }
        let topic = EVENT_RULES_TOPIC.to_owned();
        broker.record(&[Event::Purged { topic, queue_id: 0, offset: end }])?;
    }

    info!("closing the log file, because it has replaced definitions with secrets in plain text");
    broker.store.close_small_log();
    Ok(Some(end))
}
