//! Looks at sources and state without changing them: for `flow test --stored` and `flow state`.

use std::sync::Arc;
use std::time::Duration;

use backend::PullResult;
use connector::Context;
use events::event::Event;
use flow::{Evaluation, Plan};
use remoting::clock;
use tokio::sync::oneshot;
use worker::{Error, offsets, topics};

use crate::host::Identity;
use crate::journal;
use crate::log::BrokerLog;
use crate::meter::TaskMeter;
use crate::outside::Outside;
use crate::services::Services;
use crate::shared::{Instance, Shared};
use crate::source::Source;
use crate::steps;
use crate::topology::{Kind, Spec, Topology};

/// Limit (Flow tests): Newest messages of each source queue that `flow test --stored` looks at.
const SAMPLED_MESSAGES_MAX: i64 = 1000;
/// Limit (Flow tests): Size of the messages of all queues that `flow test --stored` looks at.
const SAMPLED_BYTES_MAX: usize = 64 << 20;
/// Limit (Flow tests): Time of one `flow test --stored`.
const EVALUATION_TIMEOUT: Duration = Duration::from_secs(25);
/// How often the state is read if snapshots replace it meanwhile.
const STATE_READS_MAX: usize = 5;

/// Returns the newest events of a source with their store times, oldest first.
pub(crate) async fn sample(
    shared: &Shared,
    context: &Arc<Context>,
    plan: &Plan,
    identity: Option<&Identity>,
    count: usize,
) -> Result<Vec<(Event, i64)>, Error> {
    if let Some(outside) = Outside::open(&*shared.host, context, plan, identity) {
        let outside = outside?;
        let count = count.min(SAMPLED_MESSAGES_MAX as usize);
        let events = outside.sample(count).await;
        let events = events.map_err(|reason| outside.unavailable(reason))?;
        let timed = |event: Event| {
            let time_ms = event.time.as_deref().and_then(flow::parse_time);
            (event, time_ms.unwrap_or_else(clock::now_ms))
        };
        return Ok(events.into_iter().map(timed).collect());
    }
    let source = Source::new(plan, context, &shared.host);
    let mut queues = Vec::new();
    let mut events = Vec::new();
    for name in &plan.source().names {
        queues.extend(source.queues(name).await?);
    }
    let is_filtered = plan.source().tags.is_some() || plan.source().sql.is_some();
    let depth =
        if is_filtered { SAMPLED_MESSAGES_MAX } else { SAMPLED_MESSAGES_MAX.min(count as i64) };
    for queue in &queues {
        let backend = source.cluster.backend()?;
        let end = offsets::max(&backend, queue).await?;
        let stored = offsets::min(&backend, queue).await?..end;
        let mut offset = offsets::before_last(&backend, queue, stored, depth).await?;
        let mut bytes = 0;
        while offset < end && bytes < SAMPLED_BYTES_MAX / queues.len() {
            let pulled = source.cluster.pull(queue, offset, 256, None, Duration::ZERO).await?;
            let (records, next_offset) = match pulled {
                PullResult::Found { records, next_offset } => (records, next_offset),
                // The broker has skipped a gap.
                PullResult::Nothing { next_offset } if next_offset > offset => {
                    (Default::default(), next_offset)
                }
                _ => break,
            };
            (offset, bytes) = (next_offset, bytes + records.len());
            for record in topics::decode(&records) {
                let event = source.event(&record, &records).ok().flatten();
                events.extend(event.map(|event| (event, record.store_timestamp, &queue.topic)));
            }
        }
    }
    events.sort_by_key(|(_, stored_ms, _)| *stored_ms);
    let formats = context.services.formats();
    let newest = events.split_off(events.len().saturating_sub(count)).into_iter();
    let decoded = newest.map(|(mut event, stored_ms, topic)| {
        if !source.cluster.is_remote() {
            formats.attach(topic, &mut event);
        }
        if let Some(name) = source.name_of(topic) {
            plan.mark_topic(&mut event, name);
        }
        (event, stored_ms)
    });
    Ok(decoded.collect())
}

pub(crate) fn decode_sample(shared: &Shared, plan: &Plan, event: &mut Event) {
    if let Some(topic) = Source::new(plan, &shared.context, &shared.host).schema_topic(None) {
        shared.context.services.formats().attach(&topic, event);
    }
}

/// Runs the steps of a plan on a step thread, with the real lookup topics and servers.
pub(crate) async fn evaluate(
    shared: &Arc<Shared>,
    plan: Plan,
    inputs: Vec<(Event, i64)>,
) -> Result<Evaluation, Error> {
    let meter = TaskMeter::new(format!("{}/preview", plan.name()), Arc::default());
    let services = Services::new(shared.clone(), meter.clone());
    let evaluating = on_step_thread(shared, move || async move {
        flow::evaluate(&plan, inputs, &services).await.map_err(|failure| failure.reason)
    });
    let mut reasons = meter.reasons.subscribe();
    tokio::select! {
        evaluation = evaluating => evaluation?.map_err(Error::Invalid),
        // A running flow would wait, but a user wants to see the reason now.
        _ = reasons.changed() => Err(Error::Unavailable(meter.waiting().unwrap_or_default())),
        () = tokio::time::sleep(EVALUATION_TIMEOUT) => Err(Error::Invalid(format!(
            "the steps have not finished within {} seconds; preview fewer messages",
            EVALUATION_TIMEOUT.as_secs()
        ))),
    }
}

/// Describes up to `count` keys of the committed state, each with the number of its step.
pub(crate) async fn state_keys(
    instance: &Arc<Instance>,
    prefix: &str,
    count: usize,
) -> Result<Vec<(usize, String)>, Error> {
    let plan = &instance.flow.plan;
    let mut keys = Vec::new();
    for spec in Topology::discover(instance).await.tasks(&instance.flow) {
        let (Kind::Keyed { stage, .. }, wanted @ 1..) = (&spec.kind, count - keys.len()) else {
            continue;
        };
        let stored = read_state(instance, &spec).await?;
        let stage = *stage;
        let owner = instance.clone();
        let prefix = prefix.to_owned();
        let listing = on_step_thread(&instance.shared, move || async move {
            let mut stage = steps::restore(&owner, stage, &stored)?;
            Ok::<_, Error>(
                stage.state().map(|state| state.keys(&prefix, wanted)).unwrap_or_default(),
            )
        });
        let found: Vec<String> = listing.await??;
        let kinds = plan.step_kinds().into_iter().zip(1..);
        let step = kinds.filter(|(kind, _)| flow::STATEFUL_KINDS.contains(kind)).nth(stage - 1);
        keys.extend(
            found.into_iter().take(wanted).map(|key| (step.map_or(0, |(_, number)| number), key)),
        );
    }
    Ok(keys)
}

async fn read_state(instance: &Arc<Instance>, spec: &Spec) -> worker::Result<Vec<u8>> {
    let log = BrokerLog::new(instance, spec, None);
    let key = spec.key(&instance.flow);
    for _ in 0..STATE_READS_MAX {
        let before = BrokerLog::checkpoint(instance, spec).await?.unwrap_or_default();
        let state = journal::read_state(&log, &key, &before).await;
        if BrokerLog::checkpoint(instance, spec).await?.unwrap_or_default().snapshots
            == before.snapshots
        {
            return state;
        }
    }
    Err("the state changes faster than it can be read; pause the flow and try again".into())
}

async fn on_step_thread<T: Send + 'static, F: Future<Output = T> + 'static>(
    shared: &Shared,
    start: impl FnOnce() -> F + Send + 'static,
) -> Result<T, Error> {
    let (sender, answer) = oneshot::channel();
    let lease = shared.threads.spawn(move || async move { drop(sender.send(start().await)) });
    let answer = lease?.answer(answer).await;
    answer.map_err(|_| {
        Error::Invalid("a function has not returned, and its thread was abandoned".to_owned())
    })
}
