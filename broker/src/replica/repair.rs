//! Looks for damage in the log and the kept files of a replica, and repairs it with the records of another.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use broker_core::broker::Broker;
use protocol::frame::Command;
use protocol::header::query::ViewMessage;
use protocol::level::Feature;
use protocol::request::Request as _;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::pool::successful;
use store::{Access, CopyError, Damaged, Epochs, Fetched, KeptCheck, Store, damaged_in};
use tokio::time::sleep;
use tracing::{error, warn};

use super::{epochs, log_range, members};

/// Bytes that are checked at once, and the pause after them: 8 MiB a second at most.
const STEP_BYTES: usize = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(125);
/// Between two passes lies so many times what the last one took, and at least `REST_MIN`.
const REST_FACTOR: u32 = 10;
const REST_MIN: Duration = Duration::from_secs(3);
/// How often it is looked whether readers wait for a record.
const READERS_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failed repair is a quarter of the time since the first attempt, within these limits.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How long delayed messages, transactions and cleanups wait for a repair. It lets a replica restart.
const PATIENCE: Duration = Duration::from_secs(30);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the broker's role ends. A broker without replicas does not search for damage.
pub(crate) fn run(broker: Arc<Broker>) -> impl Future<Output = ()> {
    // The tasks that start after this call must not drop a record that a replica could supply.
    configure(&broker);
    async move {
        let all = async {
            tokio::join!(check_all(&broker), check_for_followers(&broker), repair_found(&broker))
        };
        broker.shutdown.run_until_cancelled(Box::pin(all)).await;
    }
}

fn has_replicas(broker: &Broker) -> bool {
    let leader = broker.leader.get();
    broker.follows || leader.is_some_and(|leader| leader.is_followed() || leader.has_successor())
}

/// Tells the store what its readers may wait for and skip. Returns whether the latter has changed.
fn configure(broker: &Broker) -> bool {
    let config = broker.config.load();
    let expects_slaves = broker.leader.get().is_some_and(|it| !it.expected_slaves().is_empty());
    let repairs = broker.store.repairs();
    // With a controller, followers may join long before the next look.
    repairs.offer(config.replicas.by_controller || expects_slaves || has_replicas(broker));
    repairs.skip(&config.replicas.skipped_damage)
}

/// The times of the first and the next attempt at one repair, counted from the start of the task.
#[derive(Clone, Copy)]
struct Attempts {
    first: Duration,
    next: Duration,
}

/// Repairs the damage that readers and checks have found, and keeps trying for as long as it exists.
async fn repair_found(broker: &Arc<Broker>) {
    let repairs = broker.store.repairs();
    let started = clock::instant();
    let mut attempts = BTreeMap::<u64, Attempts>::new();
    let mut found_sound = BTreeSet::new();
    loop {
        if configure(broker) {
            attempts.values_mut().for_each(|attempts| attempts.next = Duration::ZERO);
        }
        let wanted = repairs.wanted();
        attempts.retain(|position, _| wanted.binary_search(position).is_ok());

        for position in wanted {
            let now = started.elapsed();
            let Attempts { first, next } =
                *attempts.entry(position).or_insert(Attempts { first: now, next: now });
            if now < next {
                continue;
            }

            let is_resolved = match repair_any(broker, position).await {
                Ok(true) => {
                    found_sound.remove(&position);
                    true
                }
                // The first time it may just have been repaired; after that, the entry of its queue is wrong.
                Ok(false) => found_sound.insert(position) || position < broker.store.min_position(),
                Err(error) => {
                    if first == now {
                        error!(
                            position,
                            error = format!("{error:#}"),
                            "cannot repair damaged data"
                        );
                    }
                    false
                }
            };
            if is_resolved {
                repairs.resolve(position);
                attempts.remove(&position);
                continue;
            }

            let waited = started.elapsed().saturating_sub(first);
            if waited >= PATIENCE {
                repairs.give_up(position);
            }
            let next = started.elapsed() + (waited / 4).clamp(RETRY_MIN, RETRY_MAX);
            attempts.insert(position, Attempts { first, next });
        }
        sleep(if repairs.are_offered() { READERS_PAUSE } else { REST_MIN }).await;
    }
}

/// Repairs the log or a kept file. Returns false if neither is damaged at this position.
async fn repair_any(broker: &Arc<Broker>, position: u64) -> Result<bool> {
    let store = broker.store.clone();
    let checked = spawn_blocking(move || check(&store, position)).await?;

    // The position of an adopted message is inside a record of the log.
    let others = members::addresses(broker).await;
    let broker_of_thread = broker.clone();
    let repair_kept = move || {
        let broker = &*broker_of_thread;
        let mut fetch = |topic: &str, queue_id: i32, offset: i64| {
            let fetching = fetch_records(broker, &others, (topic, queue_id), offset);
            tokio::runtime::Handle::current().block_on(fetching)
        };
        broker.store.repair_kept(position, &mut fetch)
    };
    let in_kept_file = spawn_blocking(repair_kept).await?;
    if checked.damaged == Some(position) && !matches!(in_kept_file, Ok(true)) {
        return repair(broker, position).await.map(|()| true);
    }
    Ok(in_kept_file?)
}

/// Reads a queue at the first of the other replicas that has the offset, or else at the one whose messages begin first.
async fn fetch_records(
    broker: &Broker,
    others: &BTreeMap<i64, String>,
    queue: (&str, i32),
    offset: i64,
) -> io::Result<Fetched> {
    broker.store.level().require(Feature::RepairOfKeptFiles).map_err(io::Error::other)?;

    let mut reasons = Vec::new();
    let mut later = Vec::new();
    for other in others.values().take_while(|_| !broker.shutdown.is_cancelled()) {
        match log_range::ask_queue(&broker.pool, other, queue, offset).await {
            Ok(fetched) if fetched.records.is_empty() => later.push(fetched),
            Ok(fetched) => return Ok(fetched),
            Err(error) => reasons.push(format!("{other}: {error:#}")),
        }
    }

    let first = later.into_iter().min_by_key(|it| (it.next_offset <= offset, it.next_offset));
    let first = first.filter(|_| reasons.is_empty());
    first.ok_or_else(|| io::Error::other(format!("no other replica can supply a copy {reasons:?}")))
}

/// Goes through the kept files and the whole log, again and again.
async fn check_all(broker: &Broker) {
    let mut rest = REST_MIN;
    loop {
        sleep(rest).await;
        if !has_replicas(broker) {
            continue;
        }
        let begun = clock::instant();
        let mut kept = Some(KeptCheck::new(&broker.store));
        let end = broker.store.appended_position();
        let mut position = 0;
        // They take turns, so that neither waits for the whole pass of the other.
        while position < end || kept.is_some() {
            if let Some(mut check) = kept {
                let store = broker.store.clone();
                let step = move || check.step(&store).then_some(check);
                kept = spawn_blocking(step).await.ok().flatten();
                if kept.is_some() {
                    sleep(STEP_PAUSE).await;
                }
            }
            if position < end {
                position = step(broker, position).await;
                sleep(STEP_PAUSE).await;
            }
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
        let Some(position) = damaged.filter(|_| damaged != repaired) else { return next };
        broker.store.repairs().report(position);
        if repair(broker, position).await.is_err() {
            return next;
        }
        broker.store.repairs().resolve(position);
        (from, repaired) = (position, damaged);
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

/// Overwrites a record of the log with that of another replica.
async fn repair(broker: &Broker, position: u64) -> Result<()> {
    let mut reasons = Vec::new();
    for other in members::addresses(broker).await.values() {
        match copy_record(broker, other, position).await {
            Ok(()) => {
                warn!(
                    position,
                    from = other,
                    "repaired a damaged log record from another replica; check this disk"
                );
                return Ok(());
            }
            Err(error) => reasons.push(format!("{other}: {error:#}")),
        }
    }
    bail!("a log record is damaged, and no other replica can supply a copy {reasons:?}")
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
