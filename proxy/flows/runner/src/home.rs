//! Finds the home of a task that reads a queue of a static topic. The task stays at its home when
//! the queue moves.
//!
//! The home is the queue's origin, as for any source queue. If the origin is retired, or was not
//! among the flow's homes, a hash selects one of these homes. `admin::scaling` moves the checkpoint
//! there.

use serde_json::Value;
use worker::{CheckpointTable, Queue};

use crate::brokers::Survey;
use crate::names;
use crate::shared::Instance;

/// The owner that a retirement writes into the checkpoint of a task that it stops.
const RETIREMENT: &str = "retirement@0";

/// All proxies find the same home, or fail.
pub(crate) async fn find(
    instance: &Instance,
    survey: &Survey,
    queue: &Queue,
) -> worker::Result<String> {
    let identity = &instance.flow.identity;
    let origin = &queue.broker;
    let name = format!("source/{}", names::queue_name(queue));
    let hashed = &identity.homes[names::hash(&[name.as_bytes()]) as usize % identity.homes.len()];

    let is_listed = identity.homes.contains(origin);
    if hashed == origin || !is_listed && !survey.capable.contains(origin) {
        return Ok(hashed.clone());
    }

    let key = format!("{}/{name}", identity.id);
    let at_origin = owner(instance, survey, origin, &key).await?;
    let is_at_origin = match at_origin.as_deref() {
        Some(owner) if owner != RETIREMENT => true,
        _ if owner(instance, survey, hashed, &key).await?.is_some() => false,
        stopped => stopped.is_some() || is_listed,
    };
    Ok(if is_at_origin { origin } else { hashed }.clone())
}

/// The owner in a checkpoint, if the broker has it.
async fn owner(
    instance: &Instance,
    survey: &Survey,
    broker: &str,
    key: &str,
) -> worker::Result<Option<String>> {
    if survey.stock.contains(broker) {
        return Ok(None);
    }

    let topic = names::checkpoint_topic(broker);
    let queues = names::KEY_QUEUES.cast_signed();
    let table = CheckpointTable { broker: broker.to_owned(), topic, queues };

    let row = table.read(&instance.shared.brokers.backend, key).await;
    let row =
        row.map_err(|error| format!("cannot read a checkpoint on the broker `{broker}`: {error}"))?;
    let stored = row.map(|row| serde_json::from_slice::<Value>(&row.value).unwrap_or_default());
    Ok(stored.map(|checkpoint| checkpoint["owner"].as_str().unwrap_or_default().to_owned()))
}
