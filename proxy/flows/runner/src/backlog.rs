//! The events that wait in the outboxes of a flow for its copies of tables.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use worker::offsets;

use crate::shared::Instance;
use crate::store::Task;
use crate::topology::{Kind, Topology};

/// The tasks that deliver to some targets of a flow.
#[derive(Debug)]
pub(crate) struct Backlog {
    tasks: Vec<Task>,
    /// By task, the end of its outbox at the first call of [`Self::has_passed_first_ends`].
    ends: HashMap<String, i64>,
}

impl Backlog {
    /// The backlog of the target with this name, or else of all targets in the mode `cdc`.
    pub(crate) async fn of(instance: &Arc<Instance>, name: Option<&str>) -> Self {
        let mut specs = Topology::discover(instance).await.tasks(&instance.flow);
        specs.retain(|spec| {
            let Kind::Deliver { target } = spec.kind else { return false };
            let target = &instance.flow.plan.targets()[target].target;
            name.map_or_else(|| flow::is_copy(target), |name| name == target.name)
        });
        Self {
            tasks: specs.into_iter().map(|spec| Task::new(instance, spec)).collect(),
            ends: HashMap::new(),
        }
    }

    /// The highest number of messages that one task has yet to pass. It includes those for other targets.
    pub(crate) async fn length(&self) -> worker::Result<i64> {
        let mut length = 0;
        for task in &self.tasks {
            let unread = unread(task).await?;
            length = length.max(unread.end - unread.start);
        }
        Ok(length)
    }

    /// Whether all events are delivered that waited at the first call.
    pub(crate) async fn has_passed_first_ends(&mut self) -> worker::Result<bool> {
        let mut has_passed = true;
        for task in &self.tasks {
            let unread = unread(task).await?;
            has_passed &=
                unread.start >= *self.ends.entry(task.spec.name.clone()).or_insert(unread.end);
        }
        Ok(has_passed)
    }
}

/// The offsets from a task's first undelivered event to the end of its outbox.
async fn unread(task: &Task) -> worker::Result<Range<i64>> {
    let cluster = task.cluster();
    let queue = &task.spec.inputs[0];
    let tags = task.tags();
    let work = task.stored().await?.unwrap_or_default().work;
    let offset = work.positions.first().map_or(0, |it| it.offset.max(0));
    let end = offsets::max(&*cluster.backend()?, queue).await?;
    let first =
        if offset < end { cluster.peek(queue, offset, tags.as_deref()).await? } else { None };
    Ok(first.map_or(end, |(offset, _)| offset)..end)
}
