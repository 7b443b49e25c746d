//! Lists, redrives and purges the dead letters of a flow.
//!
//! Each broker has one queue of dead letters. A redrive is a task that reads this queue, so its position separates the dead
//! letters that have been redriven from the others. Its checkpoint also lists the later ones that a selection has settled.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use backend::PullResult;
use flow::api::{Counts, DeadLetter, FlowRedrive};
use protocol::offsets::Offsets;
use worker::{Error, offsets, topics};

use crate::journal::Halt;
use crate::log::BrokerLog;
use crate::settlement::Settlement;
use crate::shared::Instance;
use crate::store::Task;
use crate::topology::{Kind, Spec, Topology};
use crate::{draft, names, task};

/// Limit (Dead letters): Size of a flow's dead letters that a list reads from each broker.
const LISTED_BYTES_MAX: usize = 16 << 20;
/// Limit (Running flows): Time of one `dead redrive --flow` on each broker group. The redrive
/// continues when it is run again.
const REDRIVE_TIMEOUT: Duration = Duration::from_secs(25);

/// The selected dead letters of one broker that have not been redriven.
struct Pending {
    task: Task,
    offsets: Offsets,
    letters: u64,
    /// The counts of the earlier redrives.
    counts: Counts,
}

pub(crate) async fn list(
    instance: &Arc<Instance>,
    count: usize,
) -> Result<(Vec<DeadLetter>, u64), Error> {
    let mut letters = Vec::new();
    let mut total = 0;
    for Pending { task, offsets, letters: pending, .. } in
        pending(instance, &Settlement::default()).await?
    {
        total += pending;
        let queue = &task.spec.inputs[0];
        let wanted = letters.len() + count;
        let mut next = 0;
        let mut bytes = 0;
        while letters.len() < wanted
            && bytes < LISTED_BYTES_MAX
            && let Some(first) = offsets.first_from(next)
        {
            let batch = (wanted - letters.len()).min(32) as i32;
            let pulled = task.cluster().pull(queue, first, batch, None, Duration::ZERO).await?;
            let (records, next_offset) = match pulled {
                PullResult::Found { records, next_offset } => (records, next_offset),
                // The oldest dead letters have expired since they were counted.
                PullResult::Moved { next_offset } if next_offset > first => {
                    (bytes::Bytes::new(), next_offset)
                }
                PullResult::Moved { .. } | PullResult::Nothing { .. } => break,
            };
            (next, bytes) = (next_offset, bytes + records.len());
            let found = topics::decode(&records).filter(|it| offsets.contains(it.queue_offset));
            letters.extend(found.map(|record| DeadLetter {
                id: format!("{}/{}", queue.broker, record.queue_offset),
                stored_ms: record.store_timestamp,
                failure: draft::failure_of(record.properties).unwrap_or_default(),
                event: draft::event_or_raw(record.topic, &draft::entry_of(&record, &records)),
            }));
        }
    }
    letters.sort_by_key(|letter| letter.stored_ms);
    letters.truncate(count);
    let formats = instance.shared.context.services.formats();
    for DeadLetter { failure, event, .. } in &mut letters {
        if let Some(topic) = instance.source.schema_topic(failure.position.as_deref()) {
            formats.attach(&topic, event);
        }
    }
    Ok((letters, total))
}

/// Purges the selected dead letters, or processes them again. Those that fail again become new dead letters.
pub(crate) async fn settle(
    instance: &Arc<Instance>,
    request: Settlement,
) -> Result<FlowRedrive, Error> {
    let mut total = FlowRedrive::default();
    let request = instance.settlement.get_or_init(|| request);
    let plan = &instance.flow.plan;
    if let Some(name) = &request.to_target
        && plan.targets().iter().all(|target| target.target.name != *name)
    {
        return Err(Error::Invalid(format!("the flow `{}` has no target `{name}`", plan.name())));
    }

    let selected = pending(instance, request).await?;
    if request.dry_run {
        return Ok(FlowRedrive { redriven: selected.iter().map(|it| it.letters).sum(), ..total });
    }
    if plan.stages() > 1 && !request.purges {
        let watermarks = Box::pin(watermarks(instance)).await?;
        instance.watermarks.get_or_init(|| watermarks);
    }
    for Pending { task, letters, counts, .. } in selected {
        let outcome = tokio::time::timeout(REDRIVE_TIMEOUT, Box::pin(task::run_once(&task))).await;
        let reason = match outcome {
            Ok(Ok(())) => {
                let work = task.stored().await?.unwrap_or_default().work;
                // The broker keeps the dead letters from this offset on. After a failure, the next redrive moves it.
                if let Some(position) = work.positions.first() {
                    let _ =
                        Box::pin(task.commit_offset(&task.offset_group(), position.offset)).await;
                }
                let counts = work.counts.since(counts);
                total.redriven += letters;
                total.failed += counts.dead;
                total.late += counts.late;
                continue;
            }
            Ok(Err(Halt::Wait(reason))) => reason,
            Ok(Err(Halt::Fenced)) => "another redrive of this flow has started".to_owned(),
            Err(_) => format!("the time limit of {} seconds is over", REDRIVE_TIMEOUT.as_secs()),
        };
        let change = if request.purges { "purge" } else { "redrive" };
        return Err(Error::Unavailable(format!(
            "the {change} is incomplete: {reason}; run it again to continue with the remaining dead letters"
        )));
    }

    let explain = |target: &String| {
        format!(
            "kept the dead letters of the target `{target}`, because the flow no longer has it; choose another with \
             --to-target (over HTTP: `toTarget`)"
        )
    };
    total.warnings = instance.removed_targets.lock().iter().map(explain).collect();
    Ok(total)
}

/// The highest watermark of each stateful step. A redrive can then report an event as late, instead of sending it to a
/// task that rejects it after the redrive has ended.
async fn watermarks(instance: &Arc<Instance>) -> Result<Vec<i64>, Error> {
    let mut watermarks = vec![i64::MIN; instance.flow.plan.stages() - 1];
    for spec in Topology::discover(instance).await.tasks(&instance.flow) {
        let Kind::Keyed { stage, .. } = spec.kind else { continue };
        let work = BrokerLog::checkpoint(instance, &spec).await?.unwrap_or_default().work;
        let watermark_ms = work.progress.unwrap_or_default().watermark_ms;
        watermarks[stage - 1] = watermarks[stage - 1].max(watermark_ms);
    }
    Ok(watermarks)
}

async fn pending(instance: &Arc<Instance>, request: &Settlement) -> Result<Vec<Pending>, Error> {
    let flow = &instance.flow;
    let brokers = &instance.shared.brokers;
    let topic = names::dead_letter_topic(flow.plan.name());
    let topology = Topology::discover(instance).await;
    if topology.brokers().next().is_none() {
        return Err(Error::Unavailable(topology.problems.join("; ")));
    }
    let mut found = Vec::new();
    for (broker, is_capable) in topology.brokers() {
        let selected = request.on(broker);
        let Some(last) = selected.ranges().last() else { continue };
        if request.only.is_some() && !is_capable {
            return Err(Error::Invalid(format!(
                "a selection of dead letters needs a current FerroMQ broker, which {broker} is not; select all dead letters"
            )));
        }
        let queue = worker::Queue { topic: topic.clone(), broker: broker.clone(), id: 0 };
        let end = match offsets::max(&brokers.backend, &queue).await {
            Ok(end) if end > 0 => end.min(last.end),
            Err(failed) if !failed.has_code(protocol::reply::ReplyCode::TopicNotExist) => {
                return Err(failed.into());
            }
            _ => continue,
        };
        let task = Task::new(instance, Spec::redrive(flow, broker, end, is_capable));
        let stored = task.stored().await?.unwrap_or_default();
        let redriven = stored.work.positions.first().map_or(0, |position| position.offset);
        let start = redriven.max(offsets::min(&brokers.backend, &queue).await?);
        let within =
            |it: Range<i64>| stored.work.settled.gaps(it.start.max(start)..it.end.min(end));
        let offsets: Offsets = selected.ranges().flat_map(within).collect();
        // Only a restored queue has offsets without messages.
        let is_dense = offsets::count(&brokers.backend, &queue, start..end).await? == end - start;
        let mut letters = 0;
        for range in Vec::from_iter(offsets.ranges()) {
            letters += match is_dense {
                true => range.end.abs_diff(range.start),
                false => offsets::count(&brokers.backend, &queue, range).await?.unsigned_abs(),
            };
        }
        if letters > 0 {
            found.push(Pending { task, offsets, letters, counts: stored.work.counts });
        }
    }
    Ok(found)
}
