//! The outcomes of a request's batches so far, and the commit that they wait for.

use std::collections::HashMap;
use std::net::IpAddr;

use protocol::append_batches::{BatchEntry, BatchOutcome};
use protocol::reply::{Refusal, ReplyCode};

use crate::access::quotas::sends::Account;
use crate::broker::Broker;
use crate::produce::group::{Commit, until_committed};
use crate::traces::Steps;

/// The sender of a request.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) account: Option<Account>,
    pub(super) address: IpAddr,
    /// `None` for a server of the cluster.
    pub(super) user: Option<String>,
    /// A proxy has checked the records against enforced schemas.
    pub(super) is_checked: bool,
}

#[derive(Debug)]
pub(super) struct Progress {
    /// One for each entry that has been handled.
    pub(super) outcomes: Vec<BatchOutcome>,
    /// The partitions with a batch that its client will repeat, which no later batch may overtake.
    stopped: HashMap<(String, i32), Refusal>,
    /// The log position up to which the outcomes depend on the log.
    pub(super) end: u64,
    /// The highest number of replicas that a topic demands.
    pub(super) replicas: usize,
    pub(super) flushes: bool,
    pub(super) traced: Option<Steps>,
}

impl Progress {
    pub(super) fn new(entries: usize) -> Self {
        Self {
            outcomes: Vec::with_capacity(entries),
            stopped: HashMap::new(),
            end: 0,
            replicas: 1,
            flushes: false,
            traced: None,
        }
    }

    /// Fails if an earlier batch of the entry's partition will be repeated.
    pub(super) fn check_order(&self, entry: &BatchEntry<'_>) -> Result<(), Refusal> {
        if self.stopped.is_empty() {
            return Ok(());
        }
        let refusal = self.stopped.get(&(entry.topic.to_owned(), entry.partition));
        refusal.cloned().map_or(Ok(()), Err)
    }

    /// The outcome of a refused entry.
    pub(super) fn refuse(&mut self, entry: &BatchEntry<'_>, refusal: Refusal) -> BatchOutcome {
        if refusal.code != ReplyCode::MessageIllegal {
            let partition = (entry.topic.to_owned(), entry.partition);
            self.stopped.entry(partition).or_insert_with(|| refusal.clone());
        }
        BatchOutcome::Refused(refusal)
    }

    /// Returns `None` if the outcomes are final. A flush waiter belongs to the calling thread.
    pub(super) fn commit(&mut self, broker: &Broker) -> Option<Commit> {
        if self.end == 0 {
            return None;
        }
        until_committed(broker, self.end, self.flushes, self.replicas, self.traced.take())
    }

    /// The final outcomes, after the result of [`Self::commit`].
    pub(super) async fn finish(
        mut self,
        commit: Option<Commit>,
    ) -> Result<Vec<BatchOutcome>, Refusal> {
        if let Some(commit) = commit
            && commit.await? != ReplyCode::Success
        {
            for outcome in &mut self.outcomes {
                if !matches!(outcome, BatchOutcome::Refused(_) | BatchOutcome::StateElsewhere) {
                    *outcome = BatchOutcome::Unconfirmed;
                }
            }
        }
        Ok(self.outcomes)
    }
}
