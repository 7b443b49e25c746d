//! Finds the copies that the target has lost because its topic was deleted.
//!
//! Such a queue ends before the number of copies that its checkpoint counts. The loss is stored, because other messages
//! can make up the difference later.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mirror::checkpoint::{self, Checkpoint};
use mirror::map::is_of_group;
use protocol::header::offset::GetMinOffset;
use protocol::name::DEAD_LETTER_PREFIX;
use protocol::reply::ReplyCode;
use serde::{Deserialize, Serialize};
use worker::Queue;

use crate::checkpoints::{self, Slot};
use crate::context::{Context, Link};
use crate::gauge;

const KEY_PREFIX: &str = "lost/";
const QUEUES_AT_ONCE: usize = 64;
/// The end that a broker reports can be behind its last append for a moment.
const SETTLING_TIME: Duration = Duration::from_millis(500);
/// A failover must not wait for the source.
const SOURCE_TIME: Duration = Duration::from_secs(1);

/// The lost copies of one source queue.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Loss {
    generation: u32,
    /// The originals are before this source offset.
    until: i64,
    messages: i64,
}

/// Returns a warning for each topic that lacks copies, by its name without a namespace.
pub(crate) async fn warnings(context: &Context) -> worker::Result<BTreeMap<String, String>> {
    let topics = context.topics();
    let all = checkpoints::read_all(context).await?;
    let rows = context.home.scan(KEY_PREFIX).await?.into_iter();
    let stored: HashMap<String, Loss> = rows
        .map(|(key, row)| (key, serde_json::from_slice(&row.value).unwrap_or_default()))
        .collect();
    let mut names = Vec::new();
    let mut counts = Vec::new();
    // Brokers may delete retry topics by themselves.
    let is_checked = |name: &str| !is_of_group(name) || name.starts_with(DEAD_LETTER_PREFIX);
    for topic in topics.values().filter(|it| is_checked(&it.name)) {
        for link in &topic.links {
            if let Some(checkpoint) = all.get(&link.source).filter(|it| it.copies_in_target() > 0) {
                names.push(&topic.name);
                counts.push(count(context, link, checkpoint, stored.get(&key(link)).copied()));
            }
        }
    }
    let counts: Vec<_> = stream::iter(counts).buffered(QUEUES_AT_ONCE).collect().await;
    let mut totals = BTreeMap::<&String, i64>::new();
    for (name, count) in names.into_iter().zip(counts) {
        *totals.entry(name).or_default() += count?;
    }
    let describe = |(name, count): (&String, i64)| {
        let warning = format!(
            "the target lacks at least {count} copied messages of `{name}`, because the topic was deleted there; to \
             copy them again, exclude the topic from this mirror, delete it at the target, and create another mirror for it"
        );
        (name.clone(), warning)
    };
    Ok(totals.into_iter().filter(|it| it.1 > 0).map(describe).collect())
}

fn key(Link { source, .. }: &Link) -> String {
    let key = checkpoint::key(&source.topic, &source.broker, source.id);
    key.replacen(checkpoint::KEY_PREFIX, KEY_PREFIX, 1)
}

/// The number of lost copies of a queue whose originals the source may still have.
async fn count(
    context: &Context,
    link: &Link,
    checkpoint: &Checkpoint,
    stored: Option<Loss>,
) -> worker::Result<i64> {
    let mut loss = stored.filter(|it| it.generation == checkpoint.generation).unwrap_or_default();
    let messages = shortfall(context, link, checkpoint).await?;
    if messages > loss.messages && Box::pin(is_confirmed(context, link)).await? {
        loss = Loss { generation: checkpoint.generation, until: checkpoint.next, messages };
        let value = serde_json::to_vec(&loss).expect("a loss consists of numbers");
        Box::pin(context.home.put(&key(link), &value)).await?;
    }
    if loss.messages == 0 {
        return Ok(0);
    }
    let asking = Box::pin(originals(context, &link.source, loss.until));
    let originals = tokio::time::timeout(SOURCE_TIME, asking).await.ok().flatten();
    Ok(originals.unwrap_or(i64::MAX).clamp(0, loss.messages))
}

async fn shortfall(context: &Context, link: &Link, checkpoint: &Checkpoint) -> worker::Result<i64> {
    let end = match gauge::end(&context.target, &link.target).await {
        Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => 0,
        // A target that cannot be read can still receive copies.
        Err(failed) if failed.has_code(ReplyCode::NoPermission) => return Ok(0),
        end => end.map_err(|failed| context.target.describe(&failed))?,
    };
    Ok(checkpoint.copies_in_target() - end.max(0))
}

/// Measures again at the master, which may have changed since the checkpoints were read.
async fn is_confirmed(context: &Context, link: &Link) -> worker::Result<bool> {
    let checkpoint = Slot::read(context, link).await?.checkpoint.unwrap_or_default();
    tokio::time::sleep(SETTLING_TIME).await;
    let target = &context.target;
    Ok(!target.lacks_master(&target.current_broker(&link.target)).await
        && shortfall(context, link, &checkpoint).await? > 0)
}

/// The number of offsets before `until` that a source queue has, or `None` if it does not answer.
async fn originals(context: &Context, queue: &Queue, until: i64) -> Option<i64> {
    let end = match gauge::end(&context.source, queue).await {
        Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => return Some(0),
        end => end.ok()?,
    };
    let request = GetMinOffset { topic: queue.topic.clone(), queue_id: queue.id };
    Some(until.min(end) - context.source.ask(&queue.broker, &request).await.ok()?.0.offset)
}
