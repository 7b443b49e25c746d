//! Follows a retirement at the target, and tells it when a switch no longer needs the copies in the replaced queues.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::report::Phase;
use protocol::body::mirrors::{RELOCATION_KEY, Relocation, USAGE_KEY, Usage};
use remoting::clock;
use serde_json::json;
use tracing::warn;

use crate::context::Context;
use crate::discovery;
use crate::followers::interface::Followers;
use crate::standby::Standby;

const PERIOD: Duration = Duration::from_secs(2);

/// A relocation, with the broker that has the new queues, and the offset of its key there.
struct Found {
    broker: String,
    offset: i64,
    relocation: Relocation,
}

/// Runs `work`, which never ends. It is stopped while the queue maps change, because it keeps offsets of target queues.
pub(crate) async fn run<F: Future<Output = ()>>(
    context: &Context,
    followers: &Followers,
    work: impl Fn() -> F,
) {
    loop {
        let found = tokio::select! {
            found = Box::pin(watch(context, followers)) => found,
            () = Box::pin(work()) => return,
        };
        if let Err(reason) = Box::pin(follow(context, found)).await {
            let mirror = &context.definition().name;
            warn!(mirror, reason = reason.as_str(), "cannot follow a retirement at the target");
            tokio::time::sleep(PERIOD).await;
        }
    }
}

/// Returns when the queue maps must change. The other tasks report a target that does not answer.
async fn watch(context: &Context, followers: &Followers) -> Found {
    loop {
        let brokers = context.target.capable_brokers().await.unwrap_or_default();
        let looks: Vec<_> =
            brokers.into_iter().map(|it| Box::pin(look(context, followers, it))).collect();
        if let Some(found) = join_all(looks).await.into_iter().find_map(|it| it.ok()?) {
            return found;
        }
        clock::tick(PERIOD).await;
    }
}

async fn look(
    context: &Context,
    followers: &Followers,
    broker: String,
) -> worker::Result<Option<Found>> {
    let table = context.target_table(&broker);
    if !context.definition().to.is_local() {
        Box::pin(describe(context, &broker)).await?;
    }
    let Some(row) = table.read(RELOCATION_KEY).await? else { return Ok(None) };
    let mut relocation: Relocation =
        serde_json::from_slice(&row.value).map_err(|error| error.to_string())?;
    if !relocation.is_mapped {
        return Ok(Some(Found { broker, offset: row.offset, relocation }));
    }
    // After a switch, the retirement sees the work that the followers have taken over.
    let mut count = 0;
    if !context.mirror.phase.has_ended() {
        discovery::load(context).await?;
        for follower in followers {
            count += follower.unprocessed_on(Standby(context), &relocation.broker).await?;
        }
    }
    if relocation.unprocessed.replace(count) != Some(count) {
        let value = if count == 0 { String::new() } else { json!(relocation).to_string() };
        table.write(RELOCATION_KEY, Some(row.offset), value.as_bytes()).await?;
    }
    Ok(None)
}

/// Tells a broker group of another cluster which of its topics receive copies.
async fn describe(context: &Context, broker: &str) -> worker::Result<()> {
    let table = context.target_table(broker);
    let phase = context.mirror.phase;
    let known = context.topics();
    let links =
        known.values().filter_map(|it| it.all_links().find(|it| it.target.broker == broker));
    let usage = Usage {
        name: context.definition().name.clone(),
        is_switching: matches!(phase, Phase::Promoting | Phase::FailingOver),
        has_ended: phase.has_ended(),
        is_home: Arc::ptr_eq(&table, &context.home),
        topics: links.map(|it| (it.source.topic.clone(), it.target.topic.clone())).collect(),
    };
    if usage.topics.is_empty() && !usage.is_home {
        return Ok(());
    }
    let value = json!(usage).to_string();
    let row = table.read(USAGE_KEY).await?;
    // The deletion of an ended mirror does not wait for this task, which must not create the topic again.
    if row.map_or(!usage.has_ended, |it| it.value != value.as_bytes()) {
        table.put(USAGE_KEY, value.as_bytes()).await?;
    }
    Ok(())
}

async fn follow(context: &Context, found: Found) -> worker::Result<()> {
    let Found { broker, offset, relocation } = found;
    discovery::relocate(context, &relocation, &broker).await?;
    let value = json!(Relocation { is_mapped: true, ..relocation }).to_string();
    let table = context.target_table(&broker);
    table.write(RELOCATION_KEY, Some(offset), value.as_bytes()).await.map(drop)
}
