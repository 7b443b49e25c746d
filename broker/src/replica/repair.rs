//! Looks for damaged records in the log of a replica, and replaces them with those of another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use broker_core::broker::Broker;
use protocol::frame::Command;
use protocol::header::query::ViewMessage;
use protocol::request::Request as _;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::pool::successful;
use store::{Access, CopyError, Damaged, Epochs, Store, damaged_in};
use tokio::time::sleep;
use tracing::{error, warn};

use super::{epochs, members};

/// Bytes that are checked at once, and the pause after them: 8 MiB a second at most.
const STEP_BYTES: usize = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(125);
/// Between two passes lies so many times what the last one took, and at least `REST_MIN`.
const REST_FACTOR: u32 = 10;
const REST_MIN: Duration = Duration::from_secs(3);
/// How often it is looked whether readers wait for a record.
const READERS_PAUSE: Duration = Duration::from_millis(100);
/// For how long readers go on without a record that nobody gave. Far more than a client waits after a failure.
const GIVEN_UP_FOR: Duration = Duration::from_secs(600);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the broker's role ends. A broker without replicas reads nothing.
pub(crate) async fn run(broker: Arc<Broker>) {
    let all = async {
        tokio::join!(check_all(&broker), check_for_followers(&broker), repair_for_readers(&broker))
    };
    broker.shutdown.run_until_cancelled(Box::pin(all)).await;
    broker.store.repairs().offer(false);
}

fn has_replicas(broker: &Broker) -> bool {
    let leader = broker.leader.get();
    broker.follows || leader.is_some_and(|leader| leader.is_followed() || leader.has_successor())
}

/// What a reader has met cannot wait for a pass.
async fn repair_for_readers(broker: &Broker) {
    let repairs = broker.store.repairs();
    let mut since = clock::instant();
    let mut found_sound = BTreeSet::new();
    repairs.try_again();
    loop {
        if since.elapsed() > GIVEN_UP_FOR {
            since = clock::instant();
            found_sound.clear();
            repairs.try_again();
        }
        // With a controller, followers may join long before the next look.
        repairs.offer(broker.config.load().replicas.by_controller || has_replicas(broker));
        while let Some(position) = repairs.take_wanted() {
            let store = broker.store.clone();
            let checked = spawn_blocking(move || check(&store, position)).await;
            let may_be_read = if checked.is_ok_and(|it| it.damaged == Some(position)) {
                found_sound.remove(&position);
                repair(broker, position).await
            } else {
                // The first time it may just have been repaired; after that, its queue is wrong.
                found_sound.insert(position)
            };
            if !may_be_read {
                repairs.give_up(position);
            }
        }
        sleep(if repairs.are_offered() { READERS_PAUSE } else { REST_MIN }).await;
    }
}

/// Goes through the whole log, again and again.
async fn check_all(broker: &Broker) {
    let mut rest = REST_MIN;
    loop {
        sleep(rest).await;
        if !has_replicas(broker) {
            continue;
        }
        let begun = clock::instant();
        let end = broker.store.appended_position();
        let mut position = 0;
        while position < end {
            position = step(broker, position).await;
            sleep(STEP_PAUSE).await;
        }
        rest = REST_MIN.max(begun.elapsed() * REST_FACTOR);
    }
}

/// A follower takes no damaged record and hangs up, so what it needs next cannot wait for a pass.
async fn check_for_followers(broker: &Broker) {
    let Some(leader) = broker.leader.get() else { return };
    loop {
        sleep(REST_MIN).await;
        let ends: Vec<u64> = leader.ask(|set| {
            let away = set.followers().filter(|(_, _, connected)| !connected);
            away.map(|(_, progress, _)| progress.received).collect()
        });
        for end in ends {
            // A follower's log ends before a damaged group, and the first step ends at the damage in that group.
            let next = step(broker, end).await;
            if next < broker.store.appended_position() {
                step(broker, next).await;
            }
        }
    }
}

/// Checks and repairs one part of the log; returns where the next begins.
async fn step(broker: &Broker, from: u64) -> u64 {
    let mut from = from.max(broker.store.min_position());
    let until = from + STEP_BYTES as u64;
    let mut repaired = None;
    while from < until {
        let store = broker.store.clone();
        let Ok(Checked { damaged, next }) = spawn_blocking(move || check(&store, from)).await
        else {
            return u64::MAX;
        };
        match damaged {
            Some(position) if damaged != repaired && repair(broker, position).await => {
                (from, repaired) = (position, damaged);
            }
            _ => return next,
        }
    }
    from
}

struct Checked {
    /// Where the first damaged record begins.
    damaged: Option<u64>,
    /// Where to go on if it stays so.
    next: u64,
}

fn check(store: &Store, from: u64) -> Checked {
    let next_file = |position: u64| (position + 1).next_multiple_of(store.file_bytes());
    let range = match store.log(from, STEP_BYTES, Access::Blocking) {
        Ok(Some(range)) => range,
        Ok(None) => return Checked { damaged: None, next: u64::MAX },
        Err(CopyError::Gone { min, .. }) if min > from => {
            return Checked { damaged: None, next: min };
        }
        Err(CopyError::Damaged { position, .. }) => {
            return Checked { damaged: Some(position), next: next_file(position) };
        }
        Err(error) => {
            warn!(position = from, %error, "cannot check the log");
            return Checked { damaged: None, next: next_file(from) };
        }
    };
    match damaged_in(&range.bytes, range.position).first() {
        Some(&Damaged { position, end }) => {
            Checked { damaged: Some(position), next: end.unwrap_or_else(|| next_file(position)) }
        }
        None => Checked { damaged: None, next: range.position + range.bytes.len() as u64 },
    }
}

/// Whether another replica had the record.
async fn repair(broker: &Broker, position: u64) -> bool {
    let mut reasons = Vec::new();
    for other in members::addresses(broker).await.values() {
        match copy_record(broker, other, position).await {
            Ok(()) => {
                warn!(
                    position,
                    from = other,
                    "repaired a damaged log record from another replica; check this disk"
                );
                return true;
            }
            Err(error) => reasons.push(format!("{other}: {error:#}")),
        }
    }
    error!(position, ?reasons, "a log record is damaged, and no other replica can supply a copy");
    false
}

async fn copy_record(broker: &Broker, other: &str, position: u64) -> Result<()> {
    let log = epochs::ask(&broker.pool, other).await?.context(
        "the other replica's log has no epochs, so it cannot be compared with this broker's log",
    )?;
    let (theirs, their_end) = epochs::extent(&log);
    let request = ViewMessage { topic: None, offset: position.cast_signed() };
    let request = Command::request(ViewMessage::CODE.to_wire(), &request);
    let record = successful(broker.pool.download(other, request, ASK_TIMEOUT).await?)?;
    let store = broker.store.clone();
    let write = move || {
        let common =
            Epochs::read(store.root())?.common(store.appended_position(), &theirs, their_end);
        ensure!(
            common >= Some(position + record.body.len() as u64),
            "the other replica's log differs from this broker's log at the damaged position"
        );
        Ok(store.repair(position, record.body.into_owned().into())?)
    };
    spawn_blocking(write).await?
}
