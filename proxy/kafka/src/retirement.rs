//! Waits for the transactions of Kafka producers on a retiring group, and then copies their state to the target.

use admin::Error;
use admin::scaling::copy::Mover;
use admin::scaling::group::{Group, records};
use admin::scaling::kafka_tables::Entry;
use admin::scaling::owner::{Owner, Round, Stage, Step};
use admin::scaling::{DependentKind, Handling, Progress, Rows};
use admin::stored::Definitions;
use futures_util::future::try_join_all;
use protocol::body::TopicConfig;
use protocol::body::scaling::ScalingChange;
use protocol::kafka::producer_state::{FirstPiece, POSITION_KEY, State};
use protocol::kafka::{HEIR_PREFIX, producers_topic, staged_topic};
use protocol::record::Record;
use serde_json::json;

const KEYS_AT_ONCE: usize = 32;

/// The part of Kafka's producers in the retirement of a broker group.
#[derive(Debug)]
pub struct Retirement;

impl Owner for Retirement {
    fn report<'a>(&self, round: &'a mut Round, _: &'a Definitions, rows: &'a mut Rows) -> Step<'a> {
        Box::pin(async move {
            if has_staged(&round.mover.source).await? {
                let detail =
                    "they end at their commit, abort or timeout, which needs a running proxy";
                let how = (Handling::Wait, detail);
                rows.add(DependentKind::Transactions, "of Kafka producers", None, how);
            }
            Ok(())
        })
    }

    fn advance<'a>(&self, stage: Stage, round: &'a mut Round, _: Progress<'a>) -> Step<'a, bool> {
        Box::pin(async move {
            if stage == Stage::Empty {
                move_all(&round.mover).await?;
            }
            Ok(true)
        })
    }
}

/// Whether the group has batches of a transaction that has not completed.
async fn has_staged(source: &Group) -> Result<bool, Error> {
    // A piece moves only from the first topic to the second.
    let has_piece = |record: &Record<'_>| FirstPiece::of(record.body).is_some();
    Ok(has_any(source, &producers_topic(&source.name), has_piece).await?
        || has_any(source, &staged_topic(&source.name), |record| !record.is_tombstone()).await?)
}

async fn has_any(
    source: &Group,
    topic: &str,
    counts: fn(&Record<'_>) -> bool,
) -> Result<bool, Error> {
    let config = source.cluster.topic_config(&source.address, topic).await?;
    for queue_id in 0..config.map_or(0, |it| it.read_queue_nums) {
        let mut offset = 0;
        while let Some(bytes) = source.read((topic, queue_id), "*", &mut offset).await? {
            if records(&bytes)?.iter().any(|(record, _)| counts(record)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Copies the states, and tells the proxies to look for them on the target. The source must have no partition left.
async fn move_all(Mover { source, target, .. }: &Mover) -> Result<(), Error> {
    let key = format!("{HEIR_PREFIX}{}", source.name);
    let Some(mut heir) = Entry::read(&source.cluster, key).await? else { return Ok(()) };
    let from = producers_topic(&source.name);
    let to = producers_topic(&target.name);
    if let Some(config) = source.cluster.topic_config(&source.address, &from).await? {
        // This read makes the source save the states that it has only in memory.
        source.get(&from, POSITION_KEY).await?;

        let topics = vec![TopicConfig { topic_name: to.clone(), ..config.clone() }];
        target.change(ScalingChange { topics, ..ScalingChange::default() }).await?;
        for queue_id in 0..config.read_queue_nums {
            for states in
                Vec::from_iter(source.values((&from, queue_id)).await?).chunks(KEYS_AT_ONCE)
            {
                let copies = Vec::from_iter(
                    states
                        .iter()
                        .map(|(key, (_, it))| copy(target, &to, key, state_of(source, it))),
                );
                try_join_all(copies).await?;
            }
        }
    }
    heir.save(json!(target.name)).await
}

/// Stores a state unless the target has a newer one.
async fn copy(target: &Group, topic: &str, key: &str, state: Option<State>) -> Result<(), Error> {
    let Some(state) = state else { return Ok(()) };
    let known = target.get(topic, key).await?;
    let other = known.as_ref().and_then(|(_, value)| state_of(target, value));
    if other.is_none_or(|other| other.serial < state.serial) {
        // With this mark, a proxy also looks for a newer state on the other groups that had the partition.
        let moved = Some(target.name.clone());
        // The other two fields describe the staged batches of the source.
        let value = State { moved, pieces: 0, staged: None, ..state }.encode();
        target.put(topic, known.map(|it| it.0), &[(key, value.as_slice())]).await?;
    }
    Ok(())
}

/// Returns `None` for a deleted state, and for the value of [`POSITION_KEY`].
fn state_of(group: &Group, value: &[u8]) -> Option<State> {
    State::decode(value, &group.name).ok()
}
