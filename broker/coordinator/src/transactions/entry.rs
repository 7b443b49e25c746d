//! The rules for one transactional id.

use std::collections::BTreeSet;

use super::messages::{Error, Loss, Producer, Reply, Request, State, Transaction};
use crate::messages::encode;

/// Limit (Kafka transactions): `transaction.timeout.ms`. The error is
/// `INVALID_TRANSACTION_TIMEOUT`.
///
/// This is Flink's default.
pub const TIMEOUT_MAX_MS: i32 = 3_600_000;
/// Limit (Kafka transactions): Partitions and offsets of a transaction, as JSON. A partition with
/// batches takes about 60 bytes. The error is `POLICY_VIOLATION`.
///
/// The size is checked when partitions or offsets are added.
pub const BYTES_MAX: usize = 1 << 20;
/// A lease only avoids repeated work. Several proxies can safely complete the same transaction.
pub const LEASE_MS: i64 = 3000;
const RETRY_MS: i64 = 500;

#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    pub wall_ms: i64,
    /// Timeouts use this clock, which is never set.
    pub running_ms: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    pub(super) stored: Transaction,
    /// The running time of the timeout, of the lease's end, or of the last use.
    pub(super) due_ms: i64,
}

impl Entry {
    /// A request that fails changes nothing.
    pub(super) fn handle(&mut self, request: &Request, now: Now) -> Result<Reply, Error> {
        match request {
            Request::Init { current, new_id, timeout_ms } => {
                return self.init(*current, *new_id, *timeout_ms, now);
            }
            Request::End { producer, commits } => return self.end(*producer, *commits, now),
            Request::Add { producer, topics, group } => {
                if self.state_for(*producer)?.is_decided() {
                    return self.lease(now);
                }
                let mut next = self.clone();
                if next.stored.state != State::Ongoing {
                    next.advance(State::Ongoing, now);
                    next.due_ms += i64::from(next.stored.timeout_ms);
                }
                for (name, added) in topics {
                    let own = next.stored.topics.entry(name.clone()).or_default();
                    own.stored.clone_from(&added.stored);
                    for partition in added.partitions.keys() {
                        own.partitions.entry(*partition).or_default();
                    }
                }
                if let Some(group) = group {
                    next.stored.offsets.entry(group.clone()).or_default();
                }
                *self = next.within_limit()?;
            }
            Request::Write { producer, topic, partition, topic_id } => {
                let is_open = self.state_for(*producer)? == State::Ongoing;
                let topic = self.stored.topics.get_mut(topic).filter(|_| is_open);
                let topic = topic.ok_or(Error::InvalidState)?;
                let added = topic.partitions.get_mut(partition).ok_or(Error::InvalidState)?;
                topic.was_recreated |= added.replace(*topic_id).is_some_and(|it| it != *topic_id);
                return Ok(Reply::Number(self.stored.number));
            }
            Request::Offsets { producer, group, offsets, .. } => {
                let is_open = self.state_for(*producer)? == State::Ongoing;
                let mut next = self.clone();
                let own = next.stored.offsets.get_mut(group).filter(|_| is_open);
                own.ok_or(Error::InvalidState)?.extend(
                    offsets
                        .iter()
                        .map(|it| (format!("{}/{}", it.name, it.note.partition), it.clone())),
                );
                next.stored.offset_requests += 1;
                *self = next.within_limit()?;
                return Ok(Reply::Number(self.stored.offset_requests));
            }
            Request::Abort if self.stored.state != State::Ongoing => {
                return Err(Error::InvalidState);
            }
            Request::Abort => self.fence(Some(self.stored.producer), now),
            _ if !self.stored.state.is_decided() => return Err(Error::Stale),
            Request::Renew => self.due_ms = now.running_ms + LEASE_MS,
            Request::Release { problem, aborts: true } => self.abandon(problem, now),
            Request::Release { problem, .. } => {
                (self.stored.problem, self.due_ms) =
                    (Some(problem.clone()), now.running_ms + RETRY_MS);
            }
            Request::Complete { loss } => self.complete(loss.as_deref(), now),
        }
        Ok(Reply::Done)
    }

    fn complete(&mut self, loss: Option<&str>, now: Now) {
        if let Some(loss) = loss {
            let reason = format!("it may be committed only in part, because {loss}");
            self.record_loss(self.stored.number, reason, self.stored.stored_topics(), now);
        }
        let commits = self.stored.state == State::PrepareCommit;
        let it = &mut self.stored;
        it.state = if commits { State::CompleteCommit } else { State::CompleteAbort };
        (it.problem, self.due_ms) = (loss.map(str::to_owned), now.running_ms);
        (it.topics, it.offsets) = Default::default();
    }

    /// Aborts a transaction that has lost writes. Its producer sees the same as after a timeout.
    pub(super) fn abandon(&mut self, cause: &str, now: Now) {
        if self.stored.state != State::PrepareAbort {
            let reason = format!("it was aborted, because {cause}");
            self.record_loss(self.stored.number, reason, self.stored.stored_topics(), now);
            self.fence(Some(self.stored.producer), now);
        }
    }

    /// Several proxies can report the same loss.
    pub(super) fn record_loss(
        &mut self,
        number: u64,
        reason: String,
        topics: BTreeSet<String>,
        now: Now,
    ) {
        if self.stored.loss.as_ref().is_none_or(|it| (it.number, &it.reason) != (number, &reason)) {
            self.stored.loss = Some(Loss { number, at_ms: now.wall_ms, reason, topics });
        }
    }

    fn init(
        &mut self,
        current: Option<Producer>,
        new_id: i64,
        timeout_ms: i32,
        now: Now,
    ) -> Result<Reply, Error> {
        let Transaction { producer: (id, epoch), previous, state, number, .. } = self.stored;
        let is_new = number == 0;
        let repeats = current.is_some() && current == previous;
        if !(1..=TIMEOUT_MAX_MS).contains(&timeout_ms) {
            return Err(Error::InvalidTimeout);
        }
        if !is_new && !repeats && current.is_some_and(|it| it != (id, epoch)) {
            return Err(Error::Fenced);
        }
        if state == State::Ongoing {
            self.fence(current, now);
        }
        if state.is_open() {
            return self.lease(now);
        }
        self.advance(State::Empty, now);
        // The highest epoch is reserved for fencing.
        let epoch = epoch.saturating_add((!repeats).into());
        self.stored.producer = if is_new || epoch == i16::MAX { (new_id, 0) } else { (id, epoch) };
        (self.stored.previous, self.stored.timeout_ms) = (current, timeout_ms);
        Ok(Reply::Producer(self.stored.producer))
    }

    fn end(&mut self, producer: Producer, commits: bool, now: Now) -> Result<Reply, Error> {
        match (self.state_for(producer)?, commits) {
            (State::Ongoing, _) => {
                self.stored.state =
                    if commits { State::PrepareCommit } else { State::PrepareAbort };
                self.due_ms = now.running_ms;
                self.lease(now)
            }
            (State::PrepareCommit, true) | (State::PrepareAbort, false) => self.lease(now),
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                self.stored.problem.clone().map_or(Ok(Reply::Done), |it| Err(Error::Incomplete(it)))
            }
            _ => Err(Error::InvalidState),
        }
    }

    /// Aborts the open transaction against the will of its producer.
    pub(super) fn fence(&mut self, previous: Option<Producer>, now: Now) {
        let it = &mut self.stored;
        it.producer.1 = it.producer.1.saturating_add(1);
        (it.state, it.previous, self.due_ms) = (State::PrepareAbort, previous, now.running_ms);
    }

    fn lease(&mut self, now: Now) -> Result<Reply, Error> {
        if now.running_ms < self.due_ms {
            return Err(Error::Busy);
        }
        self.due_ms = now.running_ms + LEASE_MS;
        Ok(Reply::Leased(vec![self.stored.clone()]))
    }

    fn advance(&mut self, state: State, now: Now) {
        let it = &mut self.stored;
        // The time keeps a coordinator that was restored from a backup from using a number again.
        it.number = (it.number + 1).max(now.wall_ms.unsigned_abs() * 1000);
        (it.state, it.started_ms, self.due_ms) = (state, now.wall_ms, now.running_ms);
        (it.previous, it.problem, it.offset_requests, it.topics) = Default::default();
    }

    fn state_for(&self, (id, epoch): Producer) -> Result<State, Error> {
        match self.stored.producer {
            own if own.0 != id => Err(Error::UnknownProducer),
            own if own.1 != epoch => Err(Error::Fenced),
            _ => Ok(self.stored.state),
        }
    }

    fn within_limit(self) -> Result<Self, Error> {
        if encode(&self.stored).len() > BYTES_MAX { Err(Error::TooLarge) } else { Ok(self) }
    }
}
