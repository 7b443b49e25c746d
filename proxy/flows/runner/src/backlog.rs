//! The events that wait in the outboxes of a flow for its copies of tables.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use worker::offsets;

use crate::checkpoint::{Split, Work};
use crate::shared::Instance;
use crate::store::Task;
use crate::topology::{Kind, Topology};

/// The tasks that deliver to some targets of a flow.
#[derive(Debug)]
pub(crate) struct Backlog {
    tasks: Vec<Task>,
    /// By task and table, the end of the task's outbox at the first call of
    /// [`Self::has_passed_first_ends`] for that table.
    ends: HashMap<(String, String), i64>,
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

    /// The highest number of messages that one task has yet to pass for a table. It includes those
    /// for other targets and tables.
    pub(crate) async fn length(&self, table: &str) -> worker::Result<i64> {
        let mut length = 0;
        for task in &self.tasks {
            let unread = unread(task, table).await?;
            length = length.max(unread.end - unread.start);
        }
        Ok(length)
    }

    /// Whether all events of a table are delivered that waited at the first call.
    pub(crate) async fn has_passed_first_ends(&mut self, table: &str) -> worker::Result<bool> {
        let mut has_passed = true;
        for task in &self.tasks {
            let unread = unread(task, table).await?;
            let key = (task.spec.name.clone(), table.to_owned());
            has_passed &= unread.start >= *self.ends.entry(key).or_insert(unread.end);
        }
        Ok(has_passed)
    }

    /// The stored [`Work::claims`] of each task.
    pub(crate) async fn claims(&self) -> worker::Result<Vec<BTreeMap<String, u64>>> {
        let mut claims = Vec::new();
        for task in &self.tasks {
            claims.extend(task.stored().await?.map(|checkpoint| checkpoint.work.claims));
        }
        Ok(claims)
    }

    /// The reason why the events of a table wait, if they do.
    pub(crate) async fn reason(&self, table: &str) -> worker::Result<Option<String>> {
        for task in &self.tasks {
            let flow = &task.instance.flow;
            let stored = task.stored().await?.filter(|stored| stored.revision >= flow.revision);
            let Some(checkpoint) = stored else { continue };

            let split = by_table(task, &checkpoint.work);
            let reason = match split.filter(|_| flow.plan.options().has_independent_tables) {
                Some(split) => split.group_of(table).and_then(|group| group.reason.clone()),
                None => checkpoint.waiting,
            };
            if reason.is_some() {
                return Ok(reason);
            }
        }
        Ok(None)
    }
}

/// The positions of a task's tables, unless a step can have changed the subjects of their events.
fn by_table<'w>(task: &Task, work: &'w Work) -> Option<&'w Split> {
    let Kind::Deliver { target } = task.spec.kind else { return None };
    work.split.as_ref().filter(|_| task.instance.flow.plan.passes_unchanged(target))
}

/// The offsets from the first undelivered event of a table to the end of a task's outbox.
async fn unread(task: &Task, table: &str) -> worker::Result<Range<i64>> {
    let cluster = task.cluster();
    let queue = &task.spec.inputs[0];
    let tags = task.tags();
    let work = task.stored().await?.unwrap_or_default().work;

    let own = by_table(task, &work)
        .map(|split| split.group_of(table).map_or(&split.head, |group| &group.position));
    let position = own.or_else(|| work.positions.first());
    let offset = position.map_or(0, |position| position.offset.max(0));

    let end = offsets::max(&*cluster.backend()?, queue).await?;
    let first =
        if offset < end { cluster.peek(queue, offset, tags.as_deref()).await? } else { None };
    Ok(first.map_or(end, |(offset, _)| offset)..end)
}
