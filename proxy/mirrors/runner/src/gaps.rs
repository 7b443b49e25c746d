//! Stops all queues of a topic while one of them has a gap.
//!
//! The checkpoints record the gaps. Each such topic also has a key on the home broker, so that a proxy need not follow
//! the checkpoints of the other proxies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::report::ProblemKind;

use crate::context::{Context, Link};
use crate::lag::Positions;

/// The rest of a key is the full name of the topic at the source.
const PREFIX: &str = "gap/";
/// A waiting queue reads its source this often, so that its own gap is reported too.
const LOOK_PERIOD: Duration = Duration::from_secs(60);

/// Stops the topic of a queue whose stored checkpoint has a gap.
pub(crate) async fn stop(context: &Context, link: &Link) -> worker::Result<()> {
    let key = format!("{PREFIX}{}", link.source.topic);
    if context.home.read(&key).await?.is_none() {
        context.home.write(&key, None, b"{}").await?;
    }
    context.gaps.send_if_modified(|topics| topics.insert(link.source.topic.clone()));
    Ok(())
}

pub(crate) fn is_stopped(context: &Context, link: &Link) -> bool {
    context.gaps.borrow().contains(&link.source.topic)
}

/// Waits until the topic of a queue continues, or until the queue should look for a gap of its own.
pub(crate) async fn wait(context: &Context, link: &Link) {
    let mut gaps = context.gaps.subscribe();
    let continued = async { gaps.wait_for(|it| !it.contains(&link.source.topic)).await.is_ok() };
    let _ = tokio::time::timeout(LOOK_PERIOD, continued).await;
}

/// Reads the stopped topics into the context.
pub(crate) async fn load(context: &Context) -> worker::Result<()> {
    let rows = context.home.scan(PREFIX).await?;
    let stored: BTreeSet<String> = rows.iter().map(|it| it.0[PREFIX.len()..].to_owned()).collect();
    context.gaps.send_if_modified(|topics| std::mem::replace(topics, stored) != *topics);
    Ok(())
}

/// Continues the topics that no longer have a gap.
pub(crate) async fn release(context: &Arc<Context>) -> worker::Result<()> {
    let rows = context.home.scan(PREFIX).await?;
    if rows.is_empty() {
        return Ok(());
    }
    let blocks = Positions::read(context).await?.blocks();
    let gaps = blocks.into_iter().filter(|it| it.kind == ProblemKind::Gap);
    let topics: BTreeSet<String> =
        gaps.filter_map(|it| Some(context.source.full_name(&it.topic?))).collect();
    for (key, row) in rows.iter().filter(|it| !topics.contains(&it.0[PREFIX.len()..])) {
        context.home.write(key, Some(row.offset), &[]).await?;
    }
    load(context).await
}
