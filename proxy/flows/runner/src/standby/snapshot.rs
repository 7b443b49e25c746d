//! The positions, the state and the undelivered messages of a flow at one moment, and their stored form.

use std::sync::Arc;

use bytes::Bytes;
use flow::Plan;
use remoting::clock;
use serde::{Deserialize, Serialize};
use worker::Queue;

use crate::checkpoint::{Position, Work};
use crate::host::{Flow, Identity};
use crate::journal::{self, Message, StateWrite};
use crate::log::BrokerLog;
use crate::shared::Instance;
use crate::store::Task;
use crate::topology::{Kind, Spec};
use crate::{names, wire};

/// The value of [`Message::topic`] for records that wait for the next stage. Other messages are from an outbox.
pub(super) const SHUFFLE: &str = "shuffle";

/// A consistent copy of another cluster's flow. Each event before its positions is in the state, waits in one of its
/// messages, or has reached its targets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// Names the mirror, and its run between two switches.
    pub mirror: String,
    /// The time at which reading began, by the clock of this cluster.
    pub taken_ms: i64,
    /// The number of dead letters that the flow has stored.
    pub dead: u64,
    /// The number of events that wait for targets outside the cluster.
    pub undelivered: u64,
    /// Those of them whose target accepts events one by one, and does not fail.
    #[serde(skip)]
    pub in_delivery: u64,
    /// The number of unread messages that the mirror does not copy. The caller counts them.
    pub uncopied: u64,
    /// Whether a promotion had no permission to stop the flow. The caller sets it.
    #[serde(default)]
    pub is_unstopped: bool,
    /// Whether the numbers in the keys of the state have their shortest form. The caller sets it.
    #[serde(default)]
    pub plain_keys: bool,
    pub(super) site: String,
    pub(super) identity: Identity,
    /// The result of [`shape`] for the plan that the snapshot fits.
    pub(super) shape: u64,
    pub(super) tasks: Vec<Saved>,
}

/// A task that runs steps.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Saved {
    pub(super) name: String,
    pub(super) stage: usize,
    pub(super) partition: Option<String>,
    pub(super) work: Work,
    /// Set if the mirror copies the task's queue.
    pub(super) translation: Option<Translation>,
    #[serde(skip)]
    pub(super) state: Bytes,
    /// The output that its readers have not finished.
    #[serde(skip)]
    pub(super) messages: Vec<Message>,
}

/// The place at which a flow continues in the queue that has the copies of a source queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Translation {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    /// The flow skips the messages before this offset that are not copies from the mirror's source.
    pub own_offset: i64,
}

impl Snapshot {
    /// An empty snapshot of a flow of the cluster `site`.
    pub(super) fn new(flow: &Flow, site: &str, mirror: &str) -> Self {
        Self {
            mirror: mirror.to_owned(),
            taken_ms: clock::now_ms(),
            dead: 0,
            undelivered: 0,
            in_delivery: 0,
            uncopied: 0,
            is_unstopped: false,
            plain_keys: true,
            site: site.to_owned(),
            identity: flow.identity.clone(),
            shape: shape(&flow.plan),
            tasks: Vec::new(),
        }
    }

    /// A snapshot without state, after which a flow skips all copies of these queues that its cluster has so far.
    pub fn of_copies(flow: &Flow, site: &str, queues: Vec<(Queue, Translation)>) -> Self {
        let mut snapshot = Self::new(flow, site, "");
        for (queue, translation) in queues {
            snapshot.add_former(&queue, i64::MAX, translation);
        }
        snapshot
    }

    /// Lets a flow skip the copies before `offset` of a queue that the source's flow no longer reads. If the snapshot has
    /// a position in that queue, it counts instead.
    pub fn add_former(&mut self, queue: &Queue, offset: i64, floor: Translation) {
        if let Some(task) = self.tasks.iter_mut().find(|it| it.reads(queue)) {
            task.translation.get_or_insert(floor);
            return;
        }
        let position = Position { queue: names::queue_name(queue), offset, last: None };
        self.tasks.push(Saved {
            name: String::new(),
            stage: 0,
            partition: None,
            work: Work { positions: vec![position], ..Work::default() },
            translation: Some(floor),
            state: Bytes::new(),
            messages: Vec::new(),
        });
    }

    /// The place at which the flow continues in the copies of a source queue.
    pub fn translation(&self, queue: &Queue) -> Option<&Translation> {
        self.tasks.iter().find(|it| it.reads(queue))?.translation.as_ref()
    }

    /// Replaces the translation of a source queue. The flow also continues in `former`, which has its earlier copies.
    pub fn relocate(&mut self, queue: &Queue, present: Translation, former: Option<Translation>) {
        let Some(task) = self.tasks.iter_mut().find(|it| it.reads(queue)) else { return };
        task.translation = Some(present);
        let second = former.map(|former| Saved {
            name: String::new(),
            stage: 0,
            partition: None,
            work: task.work.clone(),
            translation: Some(former),
            state: Bytes::new(),
            messages: Vec::new(),
        });
        self.tasks.extend(second);
    }

    /// The position in each source queue.
    pub fn positions(&self) -> Vec<(Queue, i64)> {
        self.tasks.iter().filter_map(Saved::position).collect()
    }

    /// Sets the translations of the source queues that the mirror copies.
    pub fn translate(&mut self, translation: impl Fn(&Queue) -> Option<Translation>) {
        for task in &mut self.tasks {
            task.translation = task.position().and_then(|(queue, _)| translation(&queue));
        }
    }

    /// The size of the state and the messages.
    pub fn bytes(&self) -> usize {
        let messages = self.tasks.iter().flat_map(|task| &task.messages);
        let state: usize = self.tasks.iter().map(|task| task.state.len()).sum();
        state + messages.map(|it| it.body.len() + it.properties.len()).sum::<usize>()
    }

    fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.bytes());
        wire::put(&mut bytes, &serde_json::to_vec(self).expect("a snapshot has only text keys"));
        for task in &self.tasks {
            wire::put(&mut bytes, &task.state);
            wire::put(&mut bytes, &journal::encode_messages(&task.messages));
        }
        bytes.into()
    }

    fn decode(stored: &Bytes) -> Option<Self> {
        let mut rest = &stored[..];
        let mut snapshot: Self = serde_json::from_slice(wire::take(&mut rest)?).ok()?;
        for task in &mut snapshot.tasks {
            task.state = stored.slice_ref(wire::take(&mut rest)?);
            task.messages = journal::decode_messages(&stored.slice_ref(wire::take(&mut rest)?))?;
        }
        Some(snapshot)
    }
}

impl Saved {
    fn reads(&self, queue: &Queue) -> bool {
        self.position().is_some_and(|it| it.0 == *queue)
    }

    /// The queue and the position of a task of the first stage.
    pub(super) fn position(&self) -> Option<(Queue, i64)> {
        let position = self.work.positions.first().filter(|_| self.stage == 0)?;
        Some((names::parse_queue(&position.queue)?, position.offset))
    }
}

impl Translation {
    pub fn target(&self) -> Queue {
        Queue { topic: self.topic.clone(), broker: self.broker.clone(), id: self.queue }
    }
}

/// A hash of the parts of a plan that give positions and state their meaning.
pub(super) fn shape(plan: &Plan) -> u64 {
    let source = plan.source();
    let steps = plan.fingerprints();
    let partitions = if steps.is_empty() { 0 } else { plan.options().partitions };
    let steps: Vec<u8> = steps.into_iter().flat_map(u64::to_be_bytes).collect();
    let outside = source.outside.as_ref().map_or("", |it| it.kind.as_str());
    let cluster = source.nameserver.as_deref().unwrap_or_default();
    names::hash(&[&steps, &partitions.to_be_bytes(), outside.as_bytes(), cluster.as_bytes()])
}

/// A snapshot is stored as the state of this task, which never runs.
pub(crate) fn spec(flow: &Flow) -> Spec {
    Spec {
        name: names::STANDBY_TASK.to_owned(),
        home: flow.identity.homes[0].clone(),
        kind: Kind::Forward,
        inputs: Vec::new(),
        has_checkpoint: true,
        partition: None,
    }
}

/// Replaces the stored snapshot in one commit. `None` deletes it.
pub(crate) async fn store(
    instance: &Arc<Instance>,
    snapshot: Option<&Snapshot>,
) -> worker::Result<()> {
    let task = Task::new(instance, spec(&instance.flow));
    let state = StateWrite::Snapshot(snapshot.map(Snapshot::encode).unwrap_or_default());
    let mut journal = Box::pin(task.claim()).await?;
    Ok(Box::pin(journal.commit(Work::default(), state, Vec::new())).await?)
}

/// Returns the stored snapshot if this run of a mirror has taken it, and if it fits the flow.
pub(crate) async fn load(
    instance: &Arc<Instance>,
    mirror: &str,
) -> worker::Result<Option<Snapshot>> {
    let task = Task::new(instance, spec(&instance.flow));
    let is_stock = instance.shared.brokers.survey().await?.stock.contains(&task.spec.home);
    if is_stock || BrokerLog::checkpoint(instance, &task.spec).await?.is_none() {
        return Ok(None);
    }
    let mut journal = Box::pin(task.claim()).await?;
    let snapshot = Snapshot::decode(&Box::pin(journal.resume()).await?.into());
    Ok(snapshot.filter(|it| it.mirror == mirror && it.shape == shape(&instance.flow.plan)))
}
