//! Finds out whether a new mirror would repeat the work of an earlier one, by the marks at the ends of the target queues.

use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mirror::definition::{Definition, Start};
use mirror::mark::{self, Mark};
use protocol::header::offset::SearchOffset;
use protocol::record::Record;
use worker::{Queue, topics};

use crate::site::Site;
use crate::wording::list;
use crate::{discovery, gauge};

/// The time for listing the topics, and for searching them.
const LISTING_TIME: Duration = Duration::from_secs(2);
const SEARCH_TIME: Duration = Duration::from_secs(5);
const TOPICS_AT_ONCE: usize = 32;
/// The number of messages that are read at the end of each queue.
const TAIL: i32 = 32;

/// Returns a warning if the target has copies that the mirror would make again. The search ignores errors.
pub(crate) async fn warning(target: &Site, definition: &Definition) -> Option<String> {
    let since_ms = match definition.start {
        Start::Earliest => 0,
        Start::Time(time_ms) => time_ms,
        Start::Latest => return None,
    };
    let listing = tokio::time::timeout(LISTING_TIME, discovery::matching(target, definition));
    let names = listing.await.ok()?.ok()?;
    let site = &definition.from.site;
    let mut searches = Vec::new();
    for name in &names {
        searches.push(async move { (name, search(target, name, site, since_ms).await) });
    }
    let results = stream::iter(searches).buffer_unordered(TOPICS_AT_ONCE);
    let mut results = pin!(results.take_until(tokio::time::sleep(SEARCH_TIME)));
    let mut found = Vec::new();
    let mut messages = 0;
    let mut unsearched = names.len();
    while let Some((name, count)) = results.next().await {
        found.extend((count > 0).then(|| name.clone()));
        (messages, unsearched) = (messages + count, unsearched - 1);
    }
    found.sort_unstable();
    let sentences = [
        (messages > 0).then(|| {
            format!(
                "The target already has copies from `{site}` in {}. A new mirror copies up to {messages} of them a \
                 second time, unless you set a later `start`. If a switch has ended the earlier mirror and it still \
                 exists, use `ferromq mirror restart` instead.",
                list(&found)
            )
        }),
        (unsearched > 0).then(|| {
            format!(
                "There was no time to search {unsearched} topics of the target for the copies of an earlier mirror, \
                 which a new mirror makes again."
            )
        }),
    ];
    Some(Vec::from_iter(sentences.into_iter().flatten()).join(" ")).filter(|it| !it.is_empty())
}

/// The number of messages since a time, in those queues of a topic that end with copies of such messages from `site`.
async fn search(target: &Site, name: &str, site: &str, since_ms: i64) -> i64 {
    let topic = target.full_name(name);
    let mut count = 0;
    let Ok(backend) = target.backend() else { return 0 };
    let Ok(Some(route)) = backend.route(&topic).await else { return 0 };
    for queue in topics::queues(&topic, &route) {
        count += copies(target, &queue, site, since_ms).await.unwrap_or(0);
    }
    count
}

async fn copies(target: &Site, queue: &Queue, site: &str, since_ms: i64) -> Option<i64> {
    let end = gauge::end(target, queue).await.ok().filter(|end| *end > 0)?;
    let (records, _) =
        gauge::pull(target, queue, (end - i64::from(TAIL)).max(0), TAIL).await.ok()?;
    let is_repeated = |it: &Record<'_>| {
        Mark::of(it).is_some_and(|it| it.from.site == site)
            && mark::stored_ms(it).is_none_or(|stored_ms| stored_ms >= since_ms)
    };
    topics::decode(&records).find(is_repeated)?;
    let topic = queue.topic.clone();
    let queue_id = queue.id;
    let timestamp = since_ms;
    let request =
        SearchOffset { topic, lite_topic: None, queue_id, timestamp, boundary_type: None };
    let first = target.ask(&queue.broker, &request).await.map_or(0, |it| it.0.offset);
    Some((end - first.max(0)).max(1))
}
