//! Offsets that consumers commit at a slave while the master is away. The slave keeps them in memory and in a file, and
//! the master takes over those that are ahead of its own.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::Result;
use broker_core::answer::{Context, Outcome, body, done};
use broker_core::broker::Broker;
use broker_core::consume::subscribed;
use broker_state::error::invalid;
use broker_state::events::Event;
use broker_state::offsets::Commit;
use broker_state::topics::QUEUES_MAX;
use machine::atomic_file::write_atomically;
use protocol::json::{self, Dialect};
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::pool::Pool;
use tokio::time::sleep;
use tracing::{info, warn};

const FILE: &str = "ferromq/commits.json";
/// Limit (Replication): Consumer offsets that a slave sends to its master in one request.
///
/// They fit into a frame even with the longest names.
const BATCH_MAX: usize = 20_000;
const SAVE_PERIOD: Duration = Duration::from_secs(1);
const HAND_BACK_PERIOD: Duration = Duration::from_millis(200);
/// The pause after a failure, such as the refusal of a stock master.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Code 300011: the commits that this slave has and its master lacks.
pub(crate) fn pending(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    body(&broker.state.offsets.hand_out(if broker.follows { BATCH_MAX } else { 0 }))
}

/// Code 300012: a slave hands its commits to this master.
pub(crate) fn merge(context: &Context<'_>) -> Outcome {
    let commits: Vec<Commit> = json::read(&context.request.body).map_err(invalid)?;
    if commits.len() > BATCH_MAX {
        let count = commits.len();
        return Err(invalid(format!(
            "the request contains {count} offsets; send at most {BATCH_MAX} at a time"
        )));
    }
    take_over(context.broker, commits).map(|()| done())
}

/// Applies the commits that move their group forward. An offset never passes the end of its queue in this log.
fn take_over(broker: &Broker, commits: Vec<Commit>) -> Result<(), Refusal> {
    let offsets = &broker.state.offsets;
    let mut events = Vec::new();
    for Commit { group, topic, queue_id, offset } in commits {
        let queue = broker.store.find_queue(&topic, queue_id);
        let offset = offset.min(queue.map_or(0, |queue| broker.store.max_offset(queue)));
        let is_ahead = offset > offsets.committed(&group, &topic, queue_id).unwrap_or(-1);
        let is_wanted = is_ahead
            && (0..QUEUES_MAX).contains(&queue_id)
            && !offsets.reset_pending(&group, &topic, queue_id)
            && broker.state.topics.get(&topic).is_some()
            && broker.group(&group).is_ok();
        if is_wanted {
            subscribed::record_start(broker, &group, &topic);
        }
        if is_wanted && broker.follows {
            offsets.commit_with_pull(&group, &topic, queue_id, offset);
        } else if is_wanted {
            events.push(Event::Offset { group, topic, queue_id, offset });
        }
    }
    if !events.is_empty() {
        broker.record(&events)?;
        info!(queues = events.len(), "imported offsets that consumers committed at a slave");
    }
    Ok(())
}

/// At the start of either role: applies the commits of the file. A master has them in its log afterwards.
pub(crate) fn load(broker: &Broker) {
    let path = path(broker.store.root());
    let commits = read(&path);
    if commits.is_empty() {
        return;
    }
    match take_over(broker, commits) {
        Ok(()) if broker.follows => {}
        Ok(()) => save(&path, &[]),
        Err(refusal) => {
            warn!(reason = %refusal.remark, "cannot import the offsets that consumers committed at a slave")
        }
    }
}

/// Before a master starts: adds the commits of a slave to the file, from which [`load`] takes them.
pub(super) async fn fetch(pool: &Pool, slave: &str, root: &Path) -> Result<()> {
    let reply = pool.ask_plain(slave, RequestCode::GetPendingOffsets, Vec::new(), TIMEOUT).await?;
    let mut commits: Vec<Commit> = json::read(&reply.body)?;
    if !commits.is_empty() {
        let path = path(root);
        commits.extend(read(&path));
        // Of two commits for one queue, the higher is applied last.
        commits.sort_unstable();
        save(&path, &commits);
    }
    Ok(())
}

/// Keeps the file of a slave up to date until its role ends.
pub(crate) async fn keep_saved(broker: Arc<Broker>) {
    let mut saved = None;
    loop {
        let is_last = broker.shutdown.run_until_cancelled(sleep(SAVE_PERIOD)).await.is_none();
        let broker = broker.clone();
        let before = saved.take();
        let step = spawn_blocking(move || {
            let mut commits = broker.state.offsets.unwritten(usize::MAX);
            commits.sort_unstable();
            if before.as_ref() != Some(&commits) {
                save(&path(broker.store.root()), &commits);
            }
            commits
        });
        saved = step.await.ok();
        if is_last {
            return;
        }
    }
}

/// Sends new commits to the master. The slave must have caught up, so that it has seen any reset of these offsets.
pub(super) async fn hand_back(broker: &Arc<Broker>, pool: &Pool) -> Infallible {
    loop {
        sleep(HAND_BACK_PERIOD).await;
        if broker.state.offsets.has_unwritten()
            && let Err(error) = hand_back_once(broker, pool).await
        {
            warn!(%error, "cannot forward consumer offsets from this slave to the master");
            sleep(RETRY_PERIOD).await;
        }
    }
}

async fn hand_back_once(broker: &Arc<Broker>, pool: &Pool) -> Result<()> {
    let master = broker.master.borrow().as_ref().and_then(|master| master.clients.clone());
    let Some(master) = master else { return Ok(()) };
    let reader = broker.clone();
    spawn_blocking(move || reader.state.read_on()).await??;
    let commits = broker.state.offsets.hand_out(BATCH_MAX);
    let body = json::write(&commits, Dialect::Standard);
    pool.ask_plain(&master, RequestCode::MergeOffsets, body, TIMEOUT).await?;
    broker.state.offsets.forget_unwritten(commits);
    Ok(())
}

fn path(root: &Path) -> PathBuf {
    root.join(FILE)
}

fn read(path: &Path) -> Vec<Commit> {
    let read = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        read => read.and_then(|bytes| json::read(&bytes).map_err(io::Error::other)),
    };
    read.unwrap_or_else(|error| {
        warn!(path = %path.display(), %error, "cannot read the offsets that consumers committed at a slave; their messages are delivered again");
        Vec::new()
    })
}

fn save(path: &Path, commits: &[Commit]) {
    let saved = if commits.is_empty() {
        fs::remove_file(path)
    } else {
        write_atomically(path, &json::write(&commits, Dialect::Standard))
    };
    if let Err(error) = saved
        && error.kind() != io::ErrorKind::NotFound
    {
        warn!(path = %path.display(), %error, "cannot save the offsets that consumers committed at a slave");
    }
}
