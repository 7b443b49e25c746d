//! Reads the shuffle and outbox messages that their readers have not finished, and adds them to a snapshot.

use std::collections::HashSet;
use std::time::Duration;

use backend::{Entry, PullResult};
use bytes::Bytes;
use protocol::properties::{self, name};
use worker::{offsets, topics};

use super::snapshot::{SHUFFLE, Saved};
use crate::checkpoint::{Sender, Split, Work};
use crate::journal::{self, Message};
use crate::parcel::Parcel;
use crate::shuffle::{self, Item};
use crate::store::Task;
use crate::{draft, large, names};

/// Limit (Running flows): Events that wait for a step or a target, in one snapshot for a standby.
pub(super) const BYTES_MAX: usize = 64 << 20;
const PULL_MESSAGES: i32 = 1024;

/// Returns the messages behind the positions of a task, queue by queue, and subtracts their size from `room`.
pub(super) async fn unread(
    task: &Task,
    work: &Work,
    room: &mut usize,
) -> worker::Result<Vec<Vec<Message>>> {
    let cluster = task.cluster();
    let tag = task.tags();
    let mut queues = Vec::new();
    for position in work.positions.iter().filter(|it| !task.is_retired(it)) {
        let Some(queue) = names::parse_queue(&position.queue) else { continue };
        let failed = |failed| format!("cannot read the queue `{}`: {failed}", position.queue);
        let end = offsets::max(&*cluster.backend()?, &queue).await.map_err(failed)?;
        let mut offset = position.offset.max(0);
        let mut messages = Vec::new();
        let mut begun = HashSet::new();
        while offset < end {
            let pull = cluster.pull(&queue, offset, PULL_MESSAGES, tag.as_deref(), Duration::ZERO);
            let (records, next) = match pull.await.map_err(failed)? {
                PullResult::Found { records, next_offset } => (records, next_offset),
                // The reader has finished these messages since its checkpoint was read, so its saved state lacks them.
                PullResult::Moved { .. } if tag.is_none() && position.offset >= 0 => {
                    let name = &position.queue;
                    return Err(
                        format!("the queue `{name}` no longer has the offset {offset}").into()
                    );
                }
                PullResult::Nothing { next_offset } | PullResult::Moved { next_offset } => {
                    (Bytes::new(), next_offset)
                }
            };
            if next <= offset {
                return Err(format!("the queue `{}` ends too early", position.queue).into());
            }
            *room = room.checked_sub(records.len()).ok_or_else(|| too_large(task))?;
            for record in topics::decode(&records).filter(|it| it.queue_offset < end) {
                let found = properties::get_str(record.properties, name::TAGS);
                if tag.is_some() && found != tag.as_deref() {
                    continue;
                }
                let outer = draft::entry_of(&record, &records);
                let split =
                    work.split.as_ref().filter(|split| record.queue_offset < split.head.offset);
                let mut entries = Vec::new();
                // The position can lie between the parts of a large event.
                if let Some((envelope, inner)) = draft::unwrap(&outer.properties, &outer.body)
                    && let Some(((index, count), tag)) = large::place(&inner).zip(found)
                {
                    // Only the whole event shows its table.
                    if split.is_some() && index + 1 < count {
                        continue;
                    }
                    if begun.insert(envelope.name.clone()) {
                        let parts = (envelope.name.as_str(), index);
                        entries =
                            large::earlier(cluster, (&queue, tag), parts, record.queue_offset)
                                .await?;
                    }
                }
                entries.push(outer);

                if split.is_some_and(|split| is_finished(split, &entries, record.queue_offset)) {
                    continue;
                }
                messages.extend(entries.into_iter().map(|it| Message {
                    topic: String::new(),
                    queue: queue.id,
                    properties: it.properties,
                    body: it.body,
                    origin: None,
                }));
            }
            offset = next;
        }
        queues.push(messages);
    }
    Ok(queues)
}

/// Whether a copy has written the event with these parts, although another table waits before it.
fn is_finished(split: &Split, parts: &[Entry], offset: i64) -> bool {
    let last = parts.last().and_then(|last| draft::unwrap(&last.properties, &last.body));
    let Some((envelope, mut entry)) = last else { return false };

    let bodies: Vec<&[u8]> = parts.iter().map(|part| &part.body[..]).collect();
    entry.body = bodies.concat().into();
    split.is_finished(Parcel::new(envelope, &entry, None).table(), offset)
}

fn too_large(task: &Task) -> String {
    format!(
        "more than {} MiB of events wait for the task `{}`; let it catch up",
        BYTES_MAX >> 20,
        task.spec.name
    )
}

/// Gives the records of one shuffle queue to the tasks of `stage` that have sent them. Every commit ends with a report,
/// which shows whether the sender's saved checkpoint includes that commit. The sender computes later records again.
pub(super) fn add_shuffle(
    tasks: &mut [Saved],
    stage: usize,
    queue: Vec<Message>,
) -> worker::Result<()> {
    let mut commit = Vec::new();
    for message in queue {
        let (records, report) = split(&message.body).ok_or_else(journal::damaged)?;
        if !records.is_empty() {
            let topic = SHUFFLE.to_owned();
            commit.push(Message { topic, properties: Vec::new(), body: records, ..message });
        }
        let Some(report) = report else { continue };
        let name = format!("state/{stage}/{}", report.name);
        let is_sender = |task: &Saved| match stage {
            0 => task.work.positions.first().is_some_and(|it| it.queue == report.name),
            _ => task.name == name,
        };
        match tasks.iter_mut().find(|task| is_sender(task)) {
            Some(task) if report.offset <= reported(task) => task.messages.append(&mut commit),
            Some(_) => commit.clear(),
            None => add_to_first(tasks, stage, &mut commit),
        }
    }
    // A redrive sends no report.
    add_to_first(tasks, stage, &mut commit);
    Ok(())
}

/// Gives each message of an outbox to the task of its source queue, so that later events of that queue follow it.
pub(super) fn add_outbox(tasks: &mut [Saved], last_stage: usize, queue: Vec<Message>) {
    let number = |task: &Saved| task.position().map(|(queue, _)| names::queue_number(&queue));
    let numbers: Vec<_> = tasks.iter().map(number).collect();
    for message in queue {
        let origin = draft::unwrap(&message.properties, &message.body).and_then(|it| it.0.origin);
        let sender = origin.and_then(|(queue, _)| numbers.iter().position(|it| *it == Some(queue)));
        match sender {
            Some(index) => tasks[index].messages.push(message),
            None => add_to_first(tasks, last_stage, &mut vec![message]),
        }
    }
}

fn add_to_first(tasks: &mut [Saved], stage: usize, messages: &mut Vec<Message>) {
    if let Some(task) = tasks.iter_mut().find(|task| task.stage == stage) {
        task.messages.append(messages);
    }
}

/// The offset in the reports of a task's saved commit.
fn reported(task: &Saved) -> i64 {
    task.position().map_or(task.work.shuffled, |(_, offset)| offset)
}

/// Returns the records of a shuffle message, and the report that follows them.
fn split(body: &Bytes) -> Option<(Bytes, Option<Sender>)> {
    let mut rest = &body[..];
    while !rest.is_empty() {
        let length = body.len() - rest.len();
        if let Item::Report(sender) = shuffle::take(&mut rest)? {
            return Some((body.slice(..length), Some(sender)));
        }
    }
    Some((body.clone(), None))
}

#[cfg(test)]
mod tests {
    use flow_state::Progress;

    use super::*;

    fn commit(sender: &str, offset: i64, key: &[u8]) -> Message {
        let mut writer = shuffle::Writer::new(1);
        let mut drafts = Vec::new();
        writer.record(2, key, 0, b"");
        let report = Sender { name: sender.to_owned(), offset, progress: Progress::default() };
        writer.report(2, &report, false);
        writer.finish(&mut drafts);
        let body = drafts.remove(0).entry.body;
        Message { topic: String::new(), queue: 0, properties: Vec::new(), body, origin: None }
    }

    #[test]
    fn a_snapshot_has_only_the_records_that_the_checkpoints_of_their_senders_include() {
        let saved = |partition: u32, shuffled| Saved {
            name: format!("state/1/{partition}"),
            stage: 1,
            partition: None,
            work: Work { shuffled, ..Work::default() },
            translation: None,
            state: Bytes::new(),
            messages: Vec::new(),
        };
        let mut tasks = [saved(0, 1), saved(1, 7)];
        let queue = vec![commit("0", 1, b"a"), commit("0", 2, b"b"), commit("1", 7, b"c")];
        add_shuffle(&mut tasks, 1, queue).unwrap();
        for (task, key) in tasks.iter().zip([b"a", b"c"]) {
            assert_eq!(task.messages.len(), 1);
            let mut body = &task.messages[0].body[..];
            let record = Item::Record { key, time_ms: 0, payload: b"" };
            assert_eq!((shuffle::take(&mut body), body.len()), (Some(record), 0));
        }
    }
}
