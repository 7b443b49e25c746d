//! The rules for one transactional id.

use std::collections::BTreeSet;

use super::messages::{
    Error, Loss, Offset, Partitions, Producer, Reply, Request, State, Transaction,
};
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
        let was_aborted = matches!(self.stored.state, State::PrepareAbort | State::CompleteAbort);
        let reply = self.apply(request, now);

        let commits = matches!(self.stored.state, State::PrepareCommit | State::CompleteCommit);
        assert!(!(was_aborted && commits), "an aborted transaction never commits");
        reply
    }

    fn apply(&mut self, request: &Request, now: Now) -> Result<Reply, Error> {
        match request {
            Request::Init { current, new_id, timeout_ms } => {
                return self.init(*current, *new_id, *timeout_ms, now);
            }
            Request::End { producer, commits } => return self.end(*producer, *commits, now),
            Request::Add { producer, topics, group } => {
                return self.add(*producer, topics, group.as_ref(), now);
            }
            Request::Write { producer, topic, partition, topic_id } => {
                return self.announce(*producer, topic, *partition, *topic_id);
            }
            Request::Offsets { producer, group, offsets, .. } => {
                return self.add_offsets(*producer, group, offsets);
            }
            Request::Abort if self.stored.state != State::Ongoing => {
                return Err(Error::InvalidState);
            }
            Request::Abort => self.fence(Some(self.stored.producer), now),

            // The remaining requests come from the proxy that completes a decided transaction.
            _ if !self.stored.state.is_decided() => return Err(Error::Stale),
            Request::Renew => self.due_ms = now.running_ms + LEASE_MS,
            Request::Release { problem, aborts: true } => self.abandon(problem, now),
            Request::Release { problem, .. } => {
                self.stored.problem = Some(problem.clone());
                self.due_ms = now.running_ms + RETRY_MS;
            }
            Request::Complete { loss } => self.complete(loss.as_deref(), now),
        }
        Ok(Reply::Done)
    }

    /// Adds partitions or a group, and begins a transaction unless one is open.
    fn add(
        &mut self,
        producer: Producer,
        topics: &[(String, Partitions)],
        group: Option<&String>,
        now: Now,
    ) -> Result<Reply, Error> {
        if self.state_for(producer)?.is_decided() {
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
        Ok(Reply::Done)
    }

    /// Records that a partition has batches, and returns the number of the transaction.
    fn announce(
        &mut self,
        producer: Producer,
        topic: &str,
        partition: i32,
        topic_id: u64,
    ) -> Result<Reply, Error> {
        let is_open = self.state_for(producer)? == State::Ongoing;
        let topic = self.stored.topics.get_mut(topic).filter(|_| is_open);
        let topic = topic.ok_or(Error::InvalidState)?;
        let added = topic.partitions.get_mut(&partition).ok_or(Error::InvalidState)?;

        topic.was_recreated |= added.replace(topic_id).is_some_and(|old_id| old_id != topic_id);
        Ok(Reply::Number(self.stored.number))
    }

    fn add_offsets(
        &mut self,
        producer: Producer,
        group: &str,
        offsets: &[Offset],
    ) -> Result<Reply, Error> {
        let is_open = self.state_for(producer)? == State::Ongoing;
        let mut next = self.clone();
        let own = next.stored.offsets.get_mut(group).filter(|_| is_open);
        let own = own.ok_or(Error::InvalidState)?;

        for offset in offsets {
            own.insert(offset.key(), offset.clone());
        }
        next.stored.offset_requests += 1;

        *self = next.within_limit()?;
        Ok(Reply::Number(self.stored.offset_requests))
    }

    fn complete(&mut self, loss: Option<&str>, now: Now) {
        if let Some(loss) = loss {
            let reason = format!("it may be committed only in part, because {loss}");
            self.record_loss(self.stored.number, reason, self.stored.stored_topics(), now);
        }

        let commits = self.stored.state == State::PrepareCommit;
        let stored = &mut self.stored;
        stored.state = if commits { State::CompleteCommit } else { State::CompleteAbort };
        stored.problem = loss.map(str::to_owned);
        stored.topics.clear();
        stored.offsets.clear();
        self.due_ms = now.running_ms;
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
        let known = self.stored.loss.as_ref();
        if known.is_none_or(|known| (known.number, &known.reason) != (number, &reason)) {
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
        if !is_new && !repeats && current.is_some_and(|producer| producer != (id, epoch)) {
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
        self.stored.previous = current;
        self.stored.timeout_ms = timeout_ms;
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
                match &self.stored.problem {
                    None => Ok(Reply::Done),
                    Some(loss) => Err(Error::Incomplete(loss.clone())),
                }
            }
            _ => Err(Error::InvalidState),
        }
    }

    /// Aborts the open transaction against the will of its producer.
    pub(super) fn fence(&mut self, previous: Option<Producer>, now: Now) {
        let stored = &mut self.stored;
        stored.producer.1 = stored.producer.1.saturating_add(1);
        stored.state = State::PrepareAbort;
        stored.previous = previous;
        self.due_ms = now.running_ms;
    }

    /// Hands a decided transaction to the calling proxy, unless another proxy has the lease.
    fn lease(&mut self, now: Now) -> Result<Reply, Error> {
        if now.running_ms < self.due_ms {
            return Err(Error::Busy);
        }
        self.due_ms = now.running_ms + LEASE_MS;
        Ok(Reply::Leased(vec![self.stored.clone()]))
    }

    /// Begins a new transaction or epoch, with a new number.
    fn advance(&mut self, state: State, now: Now) {
        let stored = &mut self.stored;
        // The time keeps a coordinator that was restored from a backup from using a number again.
        stored.number = (stored.number + 1).max(now.wall_ms.unsigned_abs() * 1000);
        stored.state = state;
        stored.started_ms = now.wall_ms;
        self.due_ms = now.running_ms;

        stored.previous = None;
        stored.problem = None;
        stored.offset_requests = 0;
        stored.topics.clear();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ending_a_transaction_decides_it_once_and_can_be_repeated() {
        use Error::{Busy, Fenced, InvalidState, UnknownProducer};
        use State::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
        const OWN: Producer = (7, 2);
        let now = Now { wall_ms: 0, running_ms: 100 };

        // `Ok(true)` hands the transaction to the proxy, and `Ok(false)` says that it is complete.
        for (before, due_ms, producer, commits, expected, after) in [
            (Ongoing, 900, OWN, true, Ok(true), PrepareCommit),
            (Ongoing, 900, OWN, false, Ok(true), PrepareAbort),
            (Ongoing, 900, (7, 1), true, Err(Fenced), Ongoing),
            (Ongoing, 900, (8, 2), true, Err(UnknownProducer), Ongoing),
            (PrepareCommit, 101, OWN, true, Err(Busy), PrepareCommit),
            (PrepareCommit, 100, OWN, true, Ok(true), PrepareCommit),
            (PrepareCommit, 100, OWN, false, Err(InvalidState), PrepareCommit),
            (PrepareAbort, 100, OWN, false, Ok(true), PrepareAbort),
            (PrepareAbort, 100, OWN, true, Err(InvalidState), PrepareAbort),
            (CompleteCommit, 0, OWN, true, Ok(false), CompleteCommit),
            (CompleteCommit, 0, OWN, false, Err(InvalidState), CompleteCommit),
            (CompleteAbort, 0, OWN, false, Ok(false), CompleteAbort),
            (CompleteAbort, 0, OWN, true, Err(InvalidState), CompleteAbort),
            (Empty, 0, OWN, true, Err(InvalidState), Empty),
        ] {
            let stored = Transaction { producer: OWN, state: before, ..Transaction::default() };
            let mut entry = Entry { stored, due_ms };

            let reply = entry.handle(&Request::End { producer, commits }, now);
            let is_leased = reply.map(|reply| matches!(reply, Reply::Leased(_)));
            let case = format!("{before:?} {due_ms} {producer:?} {commits}");
            assert_eq!((is_leased, entry.stored.state), (expected, after), "{case}");
        }
    }
}
