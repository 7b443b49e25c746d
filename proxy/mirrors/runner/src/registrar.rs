//! Keeps the registration of a mirror current, and releases a source broker group that is being retired.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::map::Retired;
use mirror::report::ProblemKind;
use protocol::body::mirrors::{ByQueue, Position, Registered, Registration};
use protocol::reply::ReplyCode;
use remoting::clock;

use crate::context::{Context, Link};
use crate::lag::Positions;
use crate::{discovery, gauge, registration};

pub(crate) const TASK: &str = "registration";
const PERIOD: Duration = Duration::from_secs(1);
/// The period grows by one [`PERIOD`] for this many queues, so that a large idle mirror stays cheap.
const QUEUES_PER_PERIOD: usize = 2000;
/// All positions are sent again after this many rounds, because a failover at the source can lose the last changes.
const ROUNDS_PER_REFRESH: u32 = 30;
/// A release looks this often, at this interval, whether the queues have reached their ends.
const LOOKS: (usize, Duration) = (10, Duration::from_millis(200));
/// The pause between the attempts to tell the source that a switch has ended the mirror.
const END_PAUSE: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(crate) async fn run(context: &Arc<Context>) {
    let mut sent = HashMap::new();
    let mut listing = Listing::default();
    let mut round = 0;
    loop {
        round = (round + 1) % ROUNDS_PER_REFRESH;
        if round == 0 {
            sent.clear();
            listing = Listing::default();
        }
        // The other tasks report a cluster that does not answer.
        let all = Box::pin(listing.positions(context)).await.unwrap_or_default();
        let updates: Vec<_> = all
            .into_iter()
            .map(|(broker, positions)| {
                let before = sent.remove(&broker);
                Box::pin(update(context, broker, positions, before))
            })
            .collect();
        sent = join_all(updates).await.into_iter().flatten().collect();
        let queues: usize = context.topics().values().map(|topic| topic.links.len()).sum();
        clock::tick(PERIOD * (1 + queues / QUEUES_PER_PERIOD) as u32).await;
    }
}

/// Tells the source that a switch has ended the mirror, as soon as it answers. The positions stay for a restart.
pub(crate) async fn end(context: Arc<Context>) {
    let mut told = BTreeSet::new();
    loop {
        let all = Listing::default().positions(&context).await.unwrap_or_default();
        let mut is_complete = !all.is_empty();
        for (broker, positions) in all {
            let positions = Arc::unwrap_or_clone(positions);
            let change = Registration { positions, ..registration::description(&context) };
            if !told.contains(&broker) {
                match registration::exchange(&context.source, &broker, change).await {
                    Ok(_) => drop(told.insert(broker)),
                    Err(_) => is_complete = false,
                }
            }
        }
        if is_complete {
            return std::future::pending().await;
        }
        tokio::time::sleep(END_PAUSE).await;
    }
}

type OfBroker = Arc<ByQueue<Position>>;

/// The last list of positions, and the checkpoints from which it was made.
#[derive(Default)]
struct Listing {
    known: Positions,
    by_broker: BTreeMap<String, OfBroker>,
}

impl Listing {
    /// The positions of the queues that have begun, by the source broker that has them now. Each broker has an entry.
    async fn positions(
        &mut self,
        context: &Arc<Context>,
    ) -> worker::Result<BTreeMap<String, OfBroker>> {
        let source = &context.source;
        let known = Positions::read(context).await?;
        let brokers =
            Box::pin(registration::brokers(context)).await.map_err(|it| source.describe(&it))?;

        // The queue of a static topic can move to another broker without a change of its checkpoint.
        if !known.is_same(&self.known) || known.topics.values().any(|topic| topic.is_static) {
            let mut all = BTreeMap::<String, ByQueue<Position>>::new();
            for link in known.links() {
                let topics = all.entry(source.current_broker(&link.source)).or_default();
                if let Some(it) = known.checkpoint(link) {
                    let position =
                        Position { next: it.next, stored_ms: it.last.map_or(0, |it| it.stored_ms) };
                    topics
                        .entry(link.source.topic.clone())
                        .or_default()
                        .insert(link.source.id, position);
                }
            }
            let by_broker = all.into_iter().map(|(broker, it)| (broker, Arc::new(it))).collect();
            *self = Self { known, by_broker };
        }

        let empty = brokers.into_iter().map(|broker| (broker, OfBroker::default()));
        let mut all = BTreeMap::from_iter(empty);
        all.extend(self.by_broker.clone());
        Ok(all)
    }
}

/// Sends the positions that differ from `before`. Returns the positions that the broker has afterwards.
async fn update(
    context: &Arc<Context>,
    broker: String,
    positions: OfBroker,
    before: Option<OfBroker>,
) -> Option<(String, OfBroker)> {
    let mut change = match before {
        Some(_) => registration::unchanged(context),
        None => registration::description(context),
    };
    let is_new = |it: &(&String, &BTreeMap<i32, Position>)| {
        before.as_ref().and_then(|before| before.get(it.0)) != Some(it.1)
    };
    let is_same = before.as_ref().is_some_and(|before| Arc::ptr_eq(before, &positions));
    let new = positions.iter().take_while(|_| !is_same).filter(is_new);
    change.positions = new.map(|it| (it.0.clone(), it.1.clone())).collect();
    let outcome = registration::exchange(&context.source, &broker, change).await;
    let key = format!("{TASK}/{broker}");
    registration::report(context, &key, outcome.as_ref().err());
    let Some(Registered { registration, settled_ms, .. }) = outcome.ok()? else {
        return Some((broker, positions));
    };
    let known = registration.filter(|it| it.reader.as_ref().is_some_and(|it| !it.has_ended))?;
    let is_due = settled_ms != 0 && known.released_ms != Some(settled_ms);
    let outcome = if is_due { Box::pin(release(context, &broker)).await } else { Ok(()) };
    let key = format!("{key}/release");
    match outcome {
        Ok(()) => context.problems.clear(&key),
        Err(reason) => {
            let message = format!("the retirement of the source broker `{broker}` waits: {reason}");
            context.problems.set(&key, ProblemKind::Warning, None, message);
        }
    }
    Some((broker, positions))
}

/// Stops reading a settled broker group once all its messages are copied, and tells it so.
async fn release(context: &Arc<Context>, broker: &str) -> worker::Result<()> {
    let source = &context.source;
    discovery::once(context).await?;
    let topics = context.topics();
    let mut goals = Vec::new();
    for topic in topics.values() {
        // Any queue of a static topic may have earlier messages on the group.
        for link in topic.links.iter().filter(|it| topic.is_static || it.source.broker == broker) {
            match gauge::end(source, &link.source).await {
                Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => {}
                end => goals.push((link, end.map_err(|it| source.describe(&it))?, topic.is_static)),
            }
        }
    }
    reach(context, &goals).await?;
    let positions = Listing::default().positions(context).await?.remove(broker).unwrap_or_default();
    let positions = Arc::unwrap_or_clone(positions);
    let change = Registration { positions, ..registration::unchanged(context) };
    let answer = registration::send(source, broker, change, true).await;
    let answer = answer.map_err(|it| source.describe(&it))?.unwrap_or_default();
    let Registered { retirement, settled_ms, offsets, .. } = answer;
    if settled_ms == 0 {
        return Ok(());
    }
    for topic in topics.values().filter(|it| !it.is_static) {
        let links: Vec<&Link> =
            topic.links.iter().filter(|it| it.source.broker == broker).collect();
        let Some(first) = links.first() else { continue };
        let of_group = |(group, topics): (&String, &ByQueue<i64>)| {
            let group = source.short_name(group).filter(|it| context.definition().has_group(it))?;
            Some((group, topics.get(&first.source.topic)?.clone()))
        };
        let queues = links.iter().map(|it| it.source.id).collect();
        let offsets = offsets.iter().filter_map(of_group).collect();
        let retired = Retired { retirement, settled_ms, queues, offsets };
        discovery::retire(context, &topic.name, broker, retired).await?;
    }
    discovery::load(context).await?;
    let change = Registration { released_ms: Some(settled_ms), ..registration::unchanged(context) };
    registration::exchange(source, broker, change)
        .await
        .map(drop)
        .map_err(|it| source.describe(&it))
}

/// Fails unless each queue reaches its end soon. Only a queue that still grows may be beyond it; the checkpoint of any
/// other such queue belongs to an earlier topic.
async fn reach(context: &Arc<Context>, goals: &[(&Link, i64, bool)]) -> worker::Result<()> {
    let mut behind = None;
    for _ in 0..LOOKS.0 {
        let positions = Positions::read(context).await?;
        behind = goals.iter().find(|(link, end, grows)| {
            let next = positions.checkpoint(link).map_or(0, |it| it.next);
            *end > 0 && (next < *end || next > *end && !grows)
        });
        if behind.is_none() {
            break;
        }
        tokio::time::sleep(LOOKS.1).await;
    }
    let describe =
        |it: &(&Link, i64, bool)| format!("`{}` is not copied to its end", it.0.source.topic);
    behind.map_or(Ok(()), |it| Err(describe(it).into()))
}
