//! Finds out whether a new mirror would repeat the work of an earlier one, by the marks at the ends of the target queues.

use std::time::Duration;

use mirror::definition::{Definition, Start};
use mirror::mark::Mark;
use protocol::header::offset::GetMaxOffset;
use worker::{Queue, topics};

use crate::site::Site;
use crate::{discovery, gauge};

const SEARCH_TIME: Duration = Duration::from_secs(2);
const TOPICS_MAX: usize = 16;
/// The number of messages that are read at the end of each queue.
const TAIL: i32 = 32;

/// Returns a warning if the target has copies from the source. The search is brief, and ignores errors.
pub(crate) async fn warning(target: &Site, definition: &Definition) -> Option<String> {
    if definition.start != Start::Earliest {
        return None;
    }
    let topic = tokio::time::timeout(SEARCH_TIME, search(target, definition)).await.ok()??;
    Some(format!(
        "The topic `{topic}` at the target already has copies from `{}`. A new mirror copies the messages that the \
         source still has a second time, unless you set `start`. If a switch has ended the earlier mirror and it \
         still exists, use `ferromq mirror restart` instead.",
        definition.from.site
    ))
}

async fn search(target: &Site, definition: &Definition) -> Option<String> {
    let backend = target.backend().ok()?;
    for name in discovery::matching(target, definition).await.ok()?.into_iter().take(TOPICS_MAX) {
        let topic = target.full_name(&name);
        let Ok(Some(route)) = backend.route(&topic).await else { continue };
        for queue in topics::queues(&topic, &route) {
            if has_copy(target, &queue, &definition.from.site).await == Some(true) {
                return Some(name);
            }
        }
    }
    None
}

async fn has_copy(target: &Site, queue: &Queue, site: &str) -> Option<bool> {
    let request = GetMaxOffset { topic: queue.topic.clone(), queue_id: queue.id, committed: true };
    let end = target.ask(&queue.broker, &request).await.ok()?.0.offset;
    if end == 0 {
        return Some(false);
    }
    let (records, _) =
        gauge::pull(target, queue, (end - i64::from(TAIL)).max(0), TAIL).await.ok()?;
    Some(topics::decode(&records).any(|it| Mark::of(&it).is_some_and(|it| it.from.site == site)))
}
