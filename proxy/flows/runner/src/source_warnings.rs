//! Finds the stored messages of a source that would give a flow wrong results, before it reads them.

use std::time::Duration;

use backend::{Backend, Failed, PullResult};
use bytes::Bytes;
use events::review::Sample;
use events::rule::Start;
use flow::{AbsentKey, Plan};
use protocol::attributes::KEY_PARTITIONER;
use protocol::kafka::records::to_record;
use registry::{Formats, Key, KeyFormat};
use remoting::clock;
use worker::{Queue, offsets, topics};

use crate::host::is_inside;
use crate::outside::limited;
use crate::source::{Source, decode};

/// The search only causes warnings, so it ends after this time, and examines this many messages of each queue.
const TIMEOUT: Duration = Duration::from_secs(4);
const MESSAGES_MAX: i32 = 1024;
/// The newest messages of each queue whose attributes are compared with those that the flow reads.
const SAMPLED_MESSAGES: i32 = 32;

/// `is_new` says whether the flow begins at its `start`. A source that cannot be read has no warnings.
pub(crate) async fn find(
    source: &Source,
    local: &Backend,
    plan: &Plan,
    formats: &Formats,
    is_new: bool,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut sample = Sample::default();
    let mut absent_key = AbsentKey::new(plan);
    let searching = async {
        warnings.extend(expiring_copies(source, local, plan).await.unwrap_or_default());
        if let Some(step) = plan.step_that_needs_history().filter(|_| is_new) {
            for name in &plan.source().names {
                warnings.extend(compaction(source, plan, name, step).await.ok().flatten());
            }
        }
        if plan.compares_stored_keys() {
            warnings.extend(different_keys(source, plan, formats).await);
        }
        if plan.review().needs_sample() || absent_key.needs_sample() {
            for name in &plan.source().names {
                add_newest(source, name, &mut sample, &mut absent_key).await;
            }
        }
    };
    if let Err(reason) = limited(TIMEOUT, searching).await {
        warnings.push(format!("the stored messages of the source were not all checked: {reason}"));
    }

    warnings.extend(plan.review().missing_attributes(&sample));
    warnings.extend(absent_key.warning());
    warnings
}

/// Adds the newest messages of a topic or a bus, whether or not the source's filter selects them.
async fn add_newest(
    source: &Source,
    name: &str,
    sample: &mut Sample,
    absent_key: &mut AbsentKey<'_>,
) -> Option<()> {
    let backend = source.cluster.backend().ok()?;
    for queue in source.queues(name).await.ok()? {
        let end = offsets::max(&backend, &queue).await.ok()?;
        let mut from = (end - i64::from(SAMPLED_MESSAGES)).max(0);

        // The first pull returns only an offset if its messages have expired.
        for _ in 0..2 {
            let (records, next_offset) = pull(source, &queue, from, SAMPLED_MESSAGES).await.ok()?;
            let events =
                topics::decode(&records).filter_map(|record| decode(&record, &records).ok());
            for event in events {
                sample.add(&event);
                absent_key.add(&event);
            }

            from = next_offset;
            if from >= end {
                break;
            }
        }
    }
    Some(())
}

/// Warns of each target topic that would get a copy of a table, and that does not exist as a compacted topic yet.
async fn expiring_copies(source: &Source, local: &Backend, plan: &Plan) -> Option<Vec<String>> {
    let makes_other_events = |kind: &&str| matches!(*kind, "window" | "state" | "split");
    if plan.step_kinds().iter().any(makes_other_events) {
        return None;
    }

    let backend = source.cluster.backend().ok()?;
    let mut placement = "";
    for name in &plan.source().names {
        let config = backend.topic(&source.topic(name)?).await.ok()?;
        let config = config.filter(|config| config.is_compacted())?;
        if config.attributes.contains_key(KEY_PARTITIONER) {
            placement = " --attribute key.partitioner=murmur2";
        }
    }
    let first = plan.source().names.first()?;
    let queues = source.queues(first).await.ok()?.len();
    let first = plan.source().written(first);

    let mut warnings = Vec::new();
    let targets = plan.targets().iter().map(|target| &target.target);
    for topic in targets.filter(|target| is_inside(target)).filter_map(|target| target.topic()) {
        let stored = topics::resolve(local, &topic).await.ok()?;
        if local.route(&stored).await.ok()?.is_none() {
            warnings.push(format!(
                "the source `{first}` is compacted, but the target topic `{topic}` does not exist, and a topic that \
                 the flow creates lets its messages expire; to keep the copy, run `ferromq topic create {topic} \
                 --queues {queues} --attribute cleanup.policy=COMPACTION{placement}` first, or, if the flow has \
                 started, pause it, delete its topic, run that command and reset the flow"
            ));
        }
    }
    Some(warnings)
}

async fn compaction(
    source: &Source,
    plan: &Plan,
    name: &str,
    step: usize,
) -> worker::Result<Option<String>> {
    let since_ms = match plan.source().start {
        Start::Latest => return Ok(None),
        Start::Earliest => None,
        Start::Timestamp(since_ms) => Some(since_ms),
    };
    let Some(topic) = source.topic(name) else { return Ok(None) };
    let Some(lag_ms) = source.cluster.compaction_lag_ms(&topic).await? else { return Ok(None) };

    for queue in source.queues(name).await? {
        if let Some(verb) = thinning(source, &queue, since_ms, lag_ms).await? {
            let name = plan.source().written(name);
            return Ok(Some(format!(
                "step {step} depends on every value of the topic `{name}`, but compaction {verb} replaced values \
                 from its backlog, so results for that time can be wrong; to keep future values longer, raise the \
                 topic's `compaction.lag.ms`"
            )));
        }
    }
    Ok(None)
}

/// Whether compaction "has removed" or "may have removed" messages of a queue since a time.
async fn thinning(
    source: &Source,
    queue: &Queue,
    since_ms: Option<i64>,
    lag_ms: i64,
) -> Result<Option<&'static str>, Failed> {
    let backend = source.cluster.backend()?;
    let from = match since_ms {
        Some(since_ms) => offsets::at_time(&backend, queue, since_ms).await?,
        None => 0,
    };
    let (records, next_offset) = pull(source, queue, from, MESSAGES_MAX).await?;
    if (topics::decode(&records).count() as i64) < next_offset - from {
        return Ok(Some("has removed"));
    }

    let last = topics::decode(&records).last();
    let is_old = last.is_some_and(|record| record.store_timestamp < clock::now_ms() - lag_ms);
    let has_more = is_old && next_offset < offsets::max(&backend, queue).await?;
    Ok(has_more.then_some("may have removed"))
}

/// Compares a key of each source topic with those of the others.
async fn different_keys(source: &Source, plan: &Plan, formats: &Formats) -> Option<String> {
    let mut kinds = Vec::new();
    for name in &plan.source().names {
        let kind = kind_of_keys(source, name, formats).await;
        kinds.extend(kind.map(|kind| (plan.source().written(name), kind)));
    }

    let (first, first_kind) = kinds.first()?;
    let (other, other_kind) = kinds.iter().find(|(_, kind)| kind != first_kind)?;
    Some(format!(
        "the join compares message keys as they are stored, but a key of `{first}` is {first_kind}, and a key of \
         `{other}` is {other_kind}; set the `keyFormat` of each side to `int32`, `int64`, or `auto` for text and \
         keys with a schema"
    ))
}

/// Describes how the newest key of a queue of a topic is serialized.
async fn kind_of_keys(source: &Source, name: &str, formats: &Formats) -> Option<String> {
    let backend = source.cluster.backend().ok()?;
    for queue in source.queues(name).await.ok()? {
        let last = (offsets::max(&backend, &queue).await.ok()? - 1).max(0);
        let (records, _) = pull(source, &queue, last, 1).await.ok()?;
        let key = topics::decode(&records).find_map(|stored| to_record(&stored, true).ok()?.key);
        let Some(key) = key else { continue };

        return Some(match formats.registry().decode_key(&queue.topic, &key, KeyFormat::Auto) {
            Ok(Key::Text(_)) => "text".to_owned(),
            Ok(Key::Binary) if matches!(key.len(), 4 | 8) => format!("{} bytes long", key.len()),
            _ => match formats::split_prefix(&key) {
                Some((id, _)) => format!("written with the schema {id}"),
                None => "binary".to_owned(),
            },
        });
    }
    None
}

/// Returns the records from an offset on, and the offset after them.
async fn pull(
    source: &Source,
    queue: &Queue,
    from: i64,
    count: i32,
) -> Result<(Bytes, i64), Failed> {
    Ok(match source.cluster.pull(queue, from, count, None, Duration::ZERO).await? {
        PullResult::Found { records, next_offset } => (records, next_offset),
        PullResult::Nothing { next_offset } | PullResult::Moved { next_offset } => {
            (Bytes::new(), next_offset)
        }
    })
}
