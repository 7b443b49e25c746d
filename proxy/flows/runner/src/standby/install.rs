//! Writes a snapshot into the checkpoints of a flow that does not run. Each task gets its part in one commit, so an
//! interrupted installation can be repeated.

use std::sync::Arc;

use bytes::Bytes;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use tracing::warn;
use worker::{Queue, offsets, topics};

use super::snapshot::{SHUFFLE, Saved, Snapshot, Translation};
use crate::batch::Batch;
use crate::checkpoint::{Inherited, OLDEST, Position};
use crate::draft::{self, Choice, Destination, Draft, Envelope};
use crate::host::is_inside;
use crate::host::{Flow, Identity, Lineage};
use crate::journal::{Message, StateWrite};
use crate::names;
use crate::shared::Instance;
use crate::store::{Store, Task, complete_positions};
use crate::topology::{Kind, Spec, Topology};

/// The identity with which a flow continues a snapshot. Its state and its shuffle are in new topics.
pub(crate) fn identity(flow: &Flow, snapshot: &Snapshot) -> Identity {
    let own = &flow.identity;
    let theirs = &snapshot.identity;
    let (id, resets) = theirs.lineage();
    let lineage = Lineage { id: id.to_owned(), resets, own_resets: own.position_resets };
    let start = if flow.reads_own_cluster() { own } else { theirs };
    Identity {
        state_resets: own.state_resets + 1,
        takeovers: own.takeovers.max(theirs.takeovers) + 1,
        lineage: Some(lineage),
        started_ms: start.started_ms,
        reset_to: start.reset_to,
        ..own.clone()
    }
}

/// The lowest translation of a position in `queue`, which is a source queue of the flow in this cluster.
pub(crate) async fn floor(instance: &Arc<Instance>, queue: &Queue) -> worker::Result<Translation> {
    let queue = &Box::pin(topics::name_of(&instance.shared.brokers.backend, queue)).await?;
    let mut topology = Topology::discover(instance).await;
    topology.add_source(queue.clone(), None);
    let mut specs = topology.tasks(&instance.flow).into_iter();
    let spec = specs.find(|spec| spec.inputs.first() == Some(queue));
    let task = Task::new(instance, spec.ok_or("no broker is available")?);
    let mut work = Box::pin(task.stored()).await?.unwrap_or_default().work;
    let has_run = !work.positions.is_empty()
        && work.position_resets == instance.flow.identity.position_resets;
    Box::pin(complete_positions(&task, &mut work)).await?;
    // The checkpoint outlasts the queue for which it was written.
    let own = Box::pin(task.cluster().first_unread(queue, &work.positions[0])).await?;
    let (offset, own_offset) = match has_run {
        false => (OLDEST, own),
        true if instance.flow.plan.stages() == 1 || work.handover.is_some() => (own, own),
        // The snapshot replaces the state, so the events that only this flow has read must be read again.
        true => (OLDEST, 0),
    };
    let Queue { topic, broker, id } = queue.clone();
    Ok(Translation { topic, broker, queue: id, offset, own_offset })
}

/// Whether a queue still has the messages that a translation had passed at the time `at_ms`.
pub(crate) async fn is_valid(
    instance: &Instance,
    translation: &Translation,
    at_ms: i64,
) -> worker::Result<bool> {
    let queue = translation.target();
    let offset = translation.offset.max(translation.own_offset);
    let position =
        Position { queue: names::queue_name(&queue), offset, last: Some((offset - 1, at_ms)) };
    Ok(instance.source.cluster.first_unread(&queue, &position).await? == offset)
}

/// Installs a snapshot for an instance that has the result of [`identity`].
pub(crate) async fn install(instance: &Arc<Instance>, snapshot: &Snapshot) -> worker::Result<()> {
    let flow = &instance.flow;
    let mut topology = Topology::discover(instance).await;
    if topology.brokers().next().is_none() {
        return Err("no broker is available".into());
    }
    let input = |saved: &Saved| match flow.reads_own_cluster() {
        true => saved.translation.as_ref().map(Translation::target),
        false => saved.position().map(|(queue, _)| queue),
    };
    let name = |saved: &Saved| match saved.stage == 0 && flow.reads_own_cluster() {
        true => input(saved).as_ref().map(names::source_task),
        false => Some(saved.name.clone()),
    };
    for saved in &snapshot.tasks {
        input(saved).into_iter().for_each(|it| topology.add_source(it, saved.partition.clone()));
    }
    let (readers, mut specs): (Vec<_>, Vec<_>) =
        topology.tasks(flow).into_iter().partition(|spec| spec.outbox_tag(flow).is_some());
    for spec in readers {
        Box::pin(skip_handed_over(&Task::new(instance, spec))).await?;
    }
    // The first task sends the messages of the queues that are not mirrored.
    if !specs.iter().any(|spec| matches!(spec.kind, Kind::Source { .. })) {
        specs
            .insert(0, Spec::redrive(flow, &flow.identity.homes[0], 0, topology.is_exactly_once()));
    }
    let names: Vec<_> = snapshot.tasks.iter().map(name).collect();
    let orphans = snapshot.tasks.iter().zip(&names).filter(|(_, name)| name.is_none());
    let mut drafts: Vec<_> = orphans.flat_map(|(saved, _)| drafts_of(flow, saved)).collect();
    for spec in specs {
        let index = names.iter().position(|name| name.as_ref() == Some(&spec.name));
        let saved = index.map(|index| &snapshot.tasks[index]);
        drafts.extend(saved.into_iter().flat_map(|saved| drafts_of(flow, saved)));
        let task = Task::new(instance, spec);
        Box::pin(install_task(&task, snapshot, saved, std::mem::take(&mut drafts))).await?;
    }
    Ok(())
}

async fn install_task(
    task: &Task,
    snapshot: &Snapshot,
    saved: Option<&Saved>,
    drafts: Vec<Draft>,
) -> worker::Result<()> {
    let mut store = Store::open(task).await?;
    let (mut work, _) = store.resume().await?;
    if work.state_resets == task.instance.flow.identity.state_resets {
        return Ok(());
    }
    complete_positions(task, &mut work).await?;
    let mut state = StateWrite::Changes(Bytes::new());
    if let Some(saved) = saved {
        work.progress = saved.work.progress;
        match (saved.position(), &saved.translation) {
            (None, _) => {
                (work.state_bytes, work.state_cost) =
                    (saved.work.state_bytes, saved.work.state_cost);
                state = StateWrite::Snapshot(saved.state.clone());
            }
            (Some(_), None) => {
                work.positions.clone_from(&saved.work.positions);
                work.partition.clone_from(&saved.work.partition);
            }
            (Some((source, offset)), Some(translation)) => {
                let cluster = task.cluster();
                let target = translation.target();
                let backend = cluster.backend()?;
                let end = offsets::max(&backend, &target).await?;

                // A queue that was truncated or created again since the snapshot has new messages at passed offsets.
                let mut passed = translation.offset.max(translation.own_offset);
                if passed > end {
                    let first_new = offsets::at_time(&backend, &target, snapshot.taken_ms).await?;
                    passed = first_new.min(end);
                }

                let start = translation.offset.min(passed);
                work.positions = vec![cluster.position(&target, start).await?];
                show_position(task, start.max(0)).await?;
                work.inherited = Some(Inherited {
                    site: snapshot.site.clone(),
                    broker: source.broker,
                    queue: source.id,
                    offset,
                    newest_ms: saved.work.positions[0].newest_ms(),
                    own_offset: translation.own_offset.min(passed),
                    end,
                    end_ms: cluster.position(&target, end).await?.newest_ms(),
                });
            }
        }
    }
    Ok(store.commit(task, Batch { work, state, drafts }).await?)
}

/// Until the task has run, only the offset of its group keeps a retirement from removing the queue. A deleted topic needs
/// no offset, and a missing permission must not block a failover.
async fn show_position(task: &Task, offset: i64) -> worker::Result<()> {
    let group = &task.instance.source.group;
    let Err(failed) = task.commit_offset(group, offset).await else { return Ok(()) };
    if task.cluster().is_denied(&failed) {
        warn!(group, %failed, "cannot commit the offset at which a flow continues");
    } else if !failed.has_code(ReplyCode::TopicNotExist) {
        return Err(format!("cannot commit an offset of the group `{group}`: {failed}").into());
    }
    Ok(())
}

/// Moves a reader of the outbox past the messages that an earlier switch has given to another site.
async fn skip_handed_over(task: &Task) -> worker::Result<()> {
    if task.stored().await?.is_none_or(|checkpoint| checkpoint.work.handover.is_none()) {
        return Ok(());
    }
    let mut store = Store::open(task).await?;
    let (mut work, _) = store.resume().await?;
    complete_positions(task, &mut work).await?;
    for position in work.positions.iter_mut().filter(|it| !task.is_retired(it)) {
        let Some(queue) = names::parse_queue(&position.queue) else { continue };
        position.offset = offsets::max(&*task.cluster().backend()?, &queue).await?;
        position.last = None;
    }
    work.large.clear();
    work.split = None;
    let state = StateWrite::Snapshot(Bytes::new());
    Ok(store.commit(task, Batch { work, state, drafts: Vec::new() }).await?)
}

fn drafts_of(flow: &Flow, saved: &Saved) -> Vec<Draft> {
    saved.messages.iter().filter_map(|message| draft_of(flow, saved.stage, message)).collect()
}

/// Returns `None` for an event whose target the flow no longer has.
fn draft_of(flow: &Flow, stage: usize, message: &Message) -> Option<Draft> {
    if message.topic == SHUFFLE {
        let to = Destination::Shuffle { stage: stage + 1, partition: message.queue.unsigned_abs() };
        return Some(Draft {
            to,
            entry: draft::entry(Vec::new(), message.body.clone()),
            origin: None,
        });
    }
    let (Envelope { name: address, number, origin }, entry) =
        draft::unwrap(&message.properties, &message.body)?;
    let tag = properties::get_str(&message.properties, name::TAGS)?;
    let to = match tag.strip_prefix(&names::target_tag("")) {
        Some(target) => {
            let mut targets = flow.plan.targets().iter().map(|it| &it.target);
            let index = targets.position(|it| it.name == target && !is_inside(it))?;
            Destination::Outside { index, id: address, spread: number }
        }
        None => {
            let key = properties::get_str(&entry.properties, name::SHARDING_KEY);
            let queue = key.map_or(Choice::Spread(number), |key| Choice::Key(key.to_owned()));
            Destination::Topic { name: address, queue, is_bus: false }
        }
    };
    Some(Draft { to, entry, origin })
}
