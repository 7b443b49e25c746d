//! Stores the partitions that a Kafka source had when its flow started, so that later ones can be told from them.

use connector::Reading;
use worker::Commit;

use crate::host::Flow;
use crate::log::BrokerLog;
use crate::names;
use crate::store::Task;
use crate::topology::{self, LISTING_PERIOD, Spec};

/// A task that never runs, but has a key in the table of checkpoints. Other types of sources have none.
pub(crate) fn spec(flow: &Flow) -> Option<Spec> {
    let kind = &flow.plan.source().outside.as_ref().filter(|it| it.kind == "kafka")?.kind;
    let partition = names::FIRST_PARTITIONS_TASK.rsplit('/').next()?;
    let queue = names::partition_queue(kind, partition);
    Some(Spec::of_partition(flow, queue, String::new()))
}

/// Gives a partition without a position the names of the first partitions in its place, as a JSON array.
pub(crate) async fn fill(task: &Task, reading: &mut Reading) -> worker::Result<()> {
    let Some(spec) = spec(&task.instance.flow) else { return Ok(()) };
    // A flow can have positions but no list, so every task stores it.
    let names = load(task, &spec).await;
    if reading.position.is_none() {
        let failed = |why| format!("cannot store the source's first partitions: {why}");
        reading.position = Some(serde_json::Value::from(names.map_err(failed)?).to_string());
    }
    Ok(())
}

async fn load(task: &Task, spec: &Spec) -> Result<Vec<String>, String> {
    let instance = &task.instance;
    let brokers = &task.instance.shared.brokers;
    let table = BrokerLog::new(instance, spec, None).table;
    let key = spec.key(&instance.flow);
    let resets = instance.flow.identity.position_resets;
    let read = || async {
        let row = table.read(&brokers.backend, &key).await.map_err(|it| it.to_string())?;
        let stored: Option<(u32, Vec<String>)> =
            row.as_ref().and_then(|it| serde_json::from_slice(&it.value).ok());
        let names = stored.filter(|it| it.0 >= resets).map(|it| it.1);
        Ok::<_, String>((row.map(|it| it.offset), names))
    };
    let offset = match read().await? {
        (_, Some(names)) => return Ok(names),
        (offset, None) => offset,
    };
    let listing = topology::list_partitions(instance, LISTING_PERIOD).await;
    listing.failure.map_or(Ok(()), Err)?;
    brokers.ensure_table(&table).await.map_err(|it| it.to_string())?;
    let value = serde_json::json!([resets, listing.names]).to_string();
    match table.commit(&brokers.backend, Commit::new(&key, offset, value.as_bytes())).await {
        Ok(_) => Ok(listing.names),
        // Another task may have been faster.
        Err(error) => read().await?.1.ok_or_else(|| error.to_string()),
    }
}
