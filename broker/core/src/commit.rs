//! Decides when a change is committed, so that its request may be answered with success.

pub mod flush_waiters;
pub mod promise;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use broker_state::config::FlushMode;
use broker_state::topics::Topic;
use protocol::reply::{Refusal, ReplyCode};
use replication::leader::Leader;
use replication::safe::{NotMaster, WaitSafe};
use store::FlushError;

use crate::broker::Broker;
use flush_waiters::{Durable, FlushWaiters};

/// Resolves when the log is committed up to a position, or will not be.
#[derive(Debug)]
pub struct Committed {
    disk: Option<Durable>,
    replicas: Option<WaitSafe>,
    /// The flush that is needed if `replicas` resolves without a second replica.
    disk_unless_replicated: Option<Durable>,
    /// The replicas that a topic demands.
    copies: Option<WaitSafe>,
    /// Set if senders wait for replicas.
    leader: Option<Arc<Leader>>,
    disk_timeout: Duration,
    replica_timeout: Duration,
}

/// The reason why a change is not known to be committed.
#[derive(Debug, thiserror::Error)]
pub enum NotCommitted {
    #[error(transparent)]
    Disk(#[from] FlushError),
    #[error(transparent)]
    Replicas(#[from] NotMaster),
}

/// Refuses a change while too few replicas are in sync, because it could be lost with them.
pub fn may_begin(broker: &Broker) -> Result<(), Refusal> {
    let lack = broker.leader.get().and_then(|leader| leader.lacks());
    lack.map_or(Ok(()), |lack| Err(Refusal::new(ReplyCode::SystemError, lack)))
}

/// Refuses a message while fewer replicas are in sync than its topic demands.
pub(crate) fn has_copies(broker: &Broker, topic: &Topic) -> Result<(), Refusal> {
    let copies = topic.copies();
    if copies <= 1 {
        return Ok(());
    }

    let config = broker.config.load();
    let count = |leader: &Arc<Leader>| leader.ask(|set| set.in_sync_count(config.replicas.gap_max));
    let in_sync = broker.leader.get().map_or(1, count);
    if in_sync >= copies {
        return Ok(());
    }
    let remark = format!(
        "in-sync replicas not enough: the broker group {} has {in_sync}, and topic {} has \
         min.insync.replicas={copies}; start the missing replicas, or lower that attribute",
        config.name, topic.name
    );
    Err(Refusal::new(ReplyCode::SystemError, remark))
}

/// Adds to the result of [`wait`] that this number of replicas must have the log up to `end`.
#[cold]
pub(crate) fn with_copies(
    broker: &Broker,
    committed: Option<Committed>,
    end: u64,
    copies: usize,
) -> Committed {
    let config = broker.config.load();
    let nothing = Committed {
        disk: None,
        replicas: None,
        disk_unless_replicated: None,
        copies: None,
        leader: None,
        disk_timeout: config.sync_flush_timeout,
        replica_timeout: config.replicas.slave_timeout,
    };
    let copies = broker.leader.get().map(|leader| leader.until_copied(end, copies));
    Committed { copies, ..committed.unwrap_or(nothing) }
}

/// Waits until the log is committed up to `end`. Returns `None` if it already is.
///
/// Committed means on disk with `SYNC_FLUSH`, and in the log with `ASYNC_FLUSH`. The same must hold
/// at as many replicas as the configuration or the controller requires. With `AUTO`, a change that
/// no second replica has must be on disk. With `flushes`, this broker's copy is on disk in any mode.
pub fn wait(
    broker: &Broker,
    waiters: &Arc<FlushWaiters>,
    end: u64,
    flushes: bool,
) -> Option<Committed> {
    let config = broker.config.load();
    let leader = broker.leader.get().filter(|leader| leader.waits() || leader.awaits_slave());
    let replicas = leader.map(|leader| leader.until_committed(end));
    let is_safe = leader.is_none_or(|leader| leader.is_committed(end) && leader.lacks().is_none());

    let is_durable = broker.store.durable_position() >= end;
    let needs_disk = !is_durable && (flushes || config.flush == FlushMode::Sync);
    let may_need_disk = !is_durable
        && !needs_disk
        && config.flush == FlushMode::Auto
        && leader.is_some_and(|leader| !leader.is_replicated(end));
    if is_safe && !needs_disk && !may_need_disk {
        return None;
    }

    let flush = || waiters.durable(&broker.store, end);
    Some(Committed {
        disk: needs_disk.then(flush),
        replicas,
        disk_unless_replicated: may_need_disk.then(flush),
        copies: None,
        leader: leader.cloned(),
        disk_timeout: config.sync_flush_timeout,
        replica_timeout: config.replicas.slave_timeout,
    })
}

impl Committed {
    /// How long a sender waits before it is answered with [`Self::is_late`].
    pub fn timeout(&self) -> Duration {
        if self.disk.is_some() { self.disk_timeout } else { self.replica_timeout }
    }

    /// How long replicas may take, counted from the start of the wait.
    pub fn replica_timeout(&self) -> Duration {
        self.replica_timeout
    }

    /// The code for a message that is stored, but was not flushed or replicated in time.
    pub fn is_late(&self) -> ReplyCode {
        if self.disk.is_some() { ReplyCode::FlushDiskTimeout } else { ReplyCode::FlushSlaveTimeout }
    }

    /// The code for a sender after this future has resolved. If the in-sync set has become too
    /// small meanwhile, the master's own copy counts as safe, which is less than was promised.
    pub fn when_done(&self) -> ReplyCode {
        let lacks = self.leader.as_ref().is_some_and(|leader| leader.lacks().is_some());
        if lacks { ReplyCode::FlushSlaveTimeout } else { ReplyCode::Success }
    }
}

impl Future for Committed {
    type Output = Result<(), NotCommitted>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // The disk and the replicas work in parallel, so waiting for them in turn takes no longer.
        if let Some(disk) = &mut self.disk {
            ready!(Pin::new(disk).poll(context))?;
            self.disk = None;
        }
        if let Some(replicas) = &mut self.replicas {
            ready!(Pin::new(replicas).poll(context))?;
            self.replicas = None;
        }
        // The in-sync set may have shrunk to the master during the wait, so this is decided last.
        if let Some(disk) = self.disk_unless_replicated.take()
            && !self.leader.as_ref().is_some_and(|leader| leader.is_replicated(disk.position()))
        {
            self.disk = Some(disk);
            return self.poll(context);
        }
        if let Some(copies) = &mut self.copies {
            ready!(Pin::new(copies).poll(context))?;
            self.copies = None;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use replication::InSync;
    use replication::authentication::Entry;
    use replication::leader::Settings;
    use replication::replica_set::{Limits, Rule};
    use store::{Clock, Config, Store};

    use super::*;
    use crate::answer::until_kept;

    #[test]
    fn what_only_the_master_has_is_no_success_where_two_copies_are_promised() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            segment_bytes: 1 << 16,
            maintenance: false,
            ..Config::new(dir.path(), Clock::new(|| 0, || 0))
        };
        let store = Store::open(config).unwrap();
        let settings = Settings {
            group: "broker-a".into(),
            id: 1,
            epoch: None,
            goes_on: false,
            copies_for_senders: None,
            waits_for_slave: false,
            rule: Rule::InSync { min: Some(2) },
            synced: false,
            limits: Limits::default(),
            in_sync: InSync { members: [1, 2].into(), epoch: 1, replicas: 3 },
            entry: Entry::Anybody,
        };
        let leader = Leader::new(store.clone(), dir.path(), settings, |_| ()).unwrap();
        let committed = || Committed {
            disk: None,
            replicas: None,
            disk_unless_replicated: None,
            copies: None,
            leader: Some(leader.clone()),
            disk_timeout: Duration::ZERO,
            replica_timeout: Duration::ZERO,
        };
        assert_eq!(committed().when_done(), ReplyCode::Success);
        let alone = InSync { members: [1].into(), epoch: 2, replicas: 3 };
        leader.change(|set, now_ms| set.agreed(alone, now_ms));
        assert_eq!(committed().when_done(), ReplyCode::FlushSlaveTimeout);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        // The end of a transaction, and a consumer's offset.
        for (needs_copies, is_success) in [(true, false), (false, true)] {
            let told = runtime.block_on(until_kept(committed(), needs_copies));
            assert_eq!(told.is_ok(), is_success, "{told:?}");
        }
        store.close().unwrap();
    }
}
