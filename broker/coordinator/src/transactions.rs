//! All transactional ids. The coordinator decides each transaction, and a proxy then completes it.
//!
//! The states, the invariant and the recovery are described in `proxy/kafka/src/transactions.rs`.

mod entry;
mod losses;
mod messages;
mod packed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::messages::encode;
use entry::Entry;
pub use entry::{BYTES_MAX, LEASE_MS, Now, TIMEOUT_MAX_MS};
pub use messages::*;

/// Limit (Kafka transactions): Transactional ids of a cluster. The error is `POLICY_VIOLATION`.
pub const IDS_MAX: usize = 1_000_000;
/// Limit (Kafka transactions): Transactional ids of a user who is not a super user. The error is
/// `POLICY_VIOLATION`.
pub const USER_IDS_MAX: usize = IDS_MAX / 4;
/// How often a proxy repeats its receipts.
pub const RECEIPT_PERIOD_MS: i64 = 500;
/// How long a loss is shown.
const LOSS_MS: i64 = 86_400_000;
/// Limit (Kafka transactions): Time without a transaction. The id then expires, and its producer
/// gets `INVALID_PRODUCER_ID_MAPPING`.
const EXPIRY_MS: i64 = 7 * 86_400_000;
/// Limit (Kafka transactions): Time without a transaction while the cluster or the user is above 90
/// % of its limit of ids. The id then expires.
///
/// Every id must be idle for this running time before it expires, so that a clock that jumps does
/// not expire the ids in use.
const IDLE_MIN_MS: i64 = 3_600_000;
/// The number of ids that one tick checks for expiry.
const SCANNED_MAX: usize = 256;
const LEASED_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub struct Transactions {
    all: BTreeMap<String, Entry>,
    /// The ids whose transaction is open, or that have a loss.
    pending: BTreeSet<String>,
    /// The number of ids of each owner.
    owned: BTreeMap<String, usize>,
    /// The running time until which transactions neither grow nor commit.
    paused_ms: i64,
    /// The new losses, each with its id. The driver logs and removes them.
    pub unreported: Vec<(String, Loss)>,
    /// The last id that was checked for expiry.
    scanned: String,
    /// The ids that have changed or expired. The driver stores them before it replies, and removes
    /// them from this set.
    pub unsaved: BTreeSet<String>,
}

impl Transactions {
    /// Continues a stored id. An open transaction gets its full timeout.
    pub fn restore(&mut self, stored: Transaction, now: Now) {
        self.remove(&stored.id);
        let timeout_ms = if stored.state == State::Ongoing { stored.timeout_ms } else { 0 };
        self.insert(Entry { stored, due_ms: now.running_ms + i64::from(timeout_ms) });
    }

    /// Gives the proxies time to repeat their receipts, because the restored ids may lack their
    /// last changes.
    pub fn await_receipts(&mut self, now: Now) {
        if !self.all.is_empty() {
            self.paused_ms = now.running_ms + 4 * RECEIPT_PERIOD_MS;
        }
    }

    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.all.get(id).map(|entry| &entry.stored)
    }

    /// The transactions that are open, or that have a recent loss.
    pub fn pending(&self) -> impl Iterator<Item = &Transaction> {
        self.pending.iter().filter_map(|id| self.get(id))
    }

    pub fn handle(&mut self, call: &Call, now: Now) -> Result<Reply, Error> {
        Ok(match call {
            Call::Number(id) => Reply::Number(self.get(id).map_or(0, |known| known.number)),
            Call::Change { id, user, number, request, receipt } => {
                if let Some(receipt) = receipt {
                    self.receive(receipt, now);
                }
                self.change(id, user.as_ref(), *number, request, now)?
            }
            Call::Receipts(all) => {
                Reply::Open(all.iter().map(|receipt| self.receive(receipt, now)).collect())
            }
            Call::Orphan(orphan) => Reply::Commits(self.settle(orphan, now)?),
            Call::Due => Reply::Leased(self.lease_due(now)),
            Call::Describe(id) => Reply::Listed(page(self.get(id).into_iter())),
            Call::List { after, only_open: false, .. } => {
                Reply::Listed(page(self.after(after).map(|entry| &entry.stored)))
            }
            Call::List { after, topic, .. } => {
                let has_topic =
                    |open: &&Transaction| topic.iter().all(|name| open.topics.contains_key(name));
                let later = self.pending().filter(|open| open.id > *after && open.state.is_open());
                Reply::Listed(page(later.filter(has_topic)))
            }
            Call::Unstable(group) => {
                let live = self.pending().filter(|open| open.state != State::PrepareAbort);
                let offsets =
                    live.filter_map(|open| open.offsets.get(group)).flat_map(BTreeMap::values);
                Reply::Unstable(
                    offsets.map(|offset| (offset.name.clone(), offset.note.partition)).collect(),
                )
            }
        })
    }

    /// Forgets idle ids, and aborts the transactions that have timed out. Returns the ids of the
    /// latter.
    pub fn tick(&mut self, now: Now) -> Vec<String> {
        let late = self.due(|state| state == State::Ongoing, now);
        for id in &late {
            let entry = self.all.get_mut(id).expect("a pending id exists");
            entry.fence(Some(entry.stored.producer), now);
        }
        self.unsaved.extend(late.clone());

        self.forget_old_losses(now);
        self.expire_idle_ids(now);
        late
    }

    fn forget_old_losses(&mut self, now: Now) {
        let is_old = |pending: &&Transaction| {
            pending.loss.as_ref().is_some_and(|loss| now.wall_ms - loss.at_ms >= LOSS_MS)
        };
        for id in Vec::from_iter(self.pending().filter(is_old).map(|old| old.id.clone())) {
            self.update(&id, |entry| entry.stored.loss = None);
            self.unsaved.insert(id);
        }
    }

    /// Checks the next few ids, so that a tick is short however many there are.
    fn expire_idle_ids(&mut self, now: Now) {
        let mut idle = Vec::from_iter(self.after(&self.scanned).take(SCANNED_MAX));
        let last = idle.last().map(|entry| entry.stored.id.clone()).unwrap_or_default();
        idle.retain(|Entry { stored, due_ms }| {
            !self.pending.contains(&stored.id)
                && (now.wall_ms - stored.updated_ms >= EXPIRY_MS || self.is_near_limit(stored))
                && now.running_ms - due_ms >= IDLE_MIN_MS
        });

        for id in Vec::from_iter(idle.into_iter().map(|entry| entry.stored.id.clone())) {
            self.remove(&id);
            self.unsaved.insert(id);
        }
        self.scanned = last;
    }

    /// Whether the cluster or the owner has used nine tenths of its ids. Idle ids then expire
    /// early.
    fn is_near_limit(&self, stored: &Transaction) -> bool {
        let owner = stored.owner.as_ref();
        self.all.len() > IDS_MAX / 10 * 9
            || owner.is_some_and(|owner| self.owned_by(owner) > USER_IDS_MAX / 10 * 9)
    }

    fn change(
        &mut self,
        id: &str,
        user: Option<&User>,
        number: Option<u64>,
        request: &Request,
        now: Now,
    ) -> Result<Reply, Error> {
        self.admit(id, user, number, request)?;
        if now.running_ms < self.paused_ms
            && matches!(
                request,
                Request::Add { .. } | Request::Offsets { .. } | Request::End { .. }
            )
        {
            return Err(Error::Busy);
        }

        let (reply, stores) = self.update(id, |entry| {
            let before = entry.stored.state;
            let reply = entry.handle(request, now);

            // The other changes only explain failures, so they are stored with the next one. A
            // renewal is stored, because only a confirmed write shows that this broker is still the
            // coordinator.
            let stores = match (&reply, request) {
                (Err(_), _) | (_, Request::Write { .. }) => false,
                (Ok(Reply::Leased(_)), _) | (_, Request::End { .. } | Request::Release { .. }) => {
                    entry.stored.state != before
                }
                _ => true,
            };
            if stores {
                let stored = &mut entry.stored;
                stored.id = id.to_owned();
                stored.updated_ms = now.wall_ms;
                if let Some(user) = user
                    && (stored.owner.is_none() || takes_over(user, request, before, stored.state))
                {
                    stored.owner = Some(user.name.clone());
                }
            }
            (reply, stores)
        });

        self.unsaved.extend(stores.then(|| id.to_owned()));
        reply
    }

    /// Checks that a request may use this id, and that a new id is within the limits.
    fn admit(
        &self,
        id: &str,
        user: Option<&User>,
        number: Option<u64>,
        request: &Request,
    ) -> Result<(), Error> {
        let known = self.get(id);
        let owner = known.and_then(|known| known.owner.as_ref());
        let newcomer = user.filter(|user| !user.is_super && owner != Some(&user.name));
        let is_ongoing = known.is_some_and(|known| known.state == State::Ongoing);

        if owner.is_some() && newcomer.is_some_and(|user| is_ongoing || !user.may_write) {
            return Err(Error::NotOwner);
        }
        if number.is_some_and(|number| number != known.map_or(0, |known| known.number)) {
            return Err(Error::Stale);
        }
        if known.is_none() && !matches!(request, Request::Init { .. }) {
            return Err(Error::UnknownProducer);
        }

        let gains_id = known.is_none() || owner.is_some();
        let is_share_used_up =
            newcomer.is_some_and(|user| self.owned_by(&user.name) >= USER_IDS_MAX);
        if (gains_id && is_share_used_up) || (known.is_none() && self.all.len() >= IDS_MAX) {
            return Err(Error::TooManyIds);
        }
        Ok(())
    }

    /// Returns whether the receipt's transaction is open.
    fn receive(&mut self, receipt: &Receipt, now: Now) -> bool {
        let id = &receipt.id;
        let is_own = |known: &&Transaction| {
            known.producer.0 == receipt.producer.0 && known.number <= receipt.number
        };
        let Some(known) = self.get(id).filter(is_own) else { return false };

        let is_open = known.number == receipt.number && known.state.is_open();
        if self.update(id, |entry| entry.receive(receipt, now)) {
            self.unsaved.insert(id.clone());
        }
        is_open
    }

    fn settle(&mut self, orphan: &Orphan, now: Now) -> Result<bool, Error> {
        let producer = orphan.producer.0;
        let known = self.all.values().find(|entry| entry.stored.producer.0 == producer);
        let id = known.map_or_else(
            || format!("unknown-producer-{producer}"),
            |entry| entry.stored.id.clone(),
        );

        if !self.all.contains_key(&id) {
            let id = id.clone();
            let producer = (producer, i16::MAX);
            self.restore(Transaction { id, producer, number: 1, ..Transaction::default() }, now);
        }

        // The proxy deletes batches after this reply, so a confirmed write must show that this is
        // the coordinator.
        self.unsaved.insert(id.clone());
        self.update(&id, |entry| entry.settle(orphan, now))
    }

    /// Changes or creates an entry, and keeps the indexes current.
    fn update<T>(&mut self, id: &str, change: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entry = self.remove(id).unwrap_or_default();
        let before = entry.stored.loss.clone();
        let result = change(&mut entry);

        if entry.stored.loss != before {
            self.unreported.extend(entry.stored.loss.clone().map(|loss| (id.to_owned(), loss)));
        }
        if entry.stored.number > 0 {
            self.insert(entry);
        }
        result
    }

    fn insert(&mut self, entry: Entry) {
        let Transaction { id, state, loss, owner, .. } = &entry.stored;
        if state.is_open() || loss.is_some() {
            self.pending.insert(id.clone());
        }
        if let Some(owner) = owner {
            *self.owned.entry(owner.clone()).or_default() += 1;
        }
        self.all.insert(id.clone(), entry);
    }

    fn remove(&mut self, id: &str) -> Option<Entry> {
        let entry = self.all.remove(id)?;
        self.pending.remove(id);
        let owned = entry.stored.owner.as_ref().and_then(|owner| self.owned.remove_entry(owner));
        if let Some((owner, count @ 2..)) = owned {
            self.owned.insert(owner, count - 1);
        }
        Some(entry)
    }

    fn owned_by(&self, user: &str) -> usize {
        self.owned.get(user).copied().unwrap_or(0)
    }

    fn lease_due(&mut self, now: Now) -> Vec<Transaction> {
        let ids = self.due(State::is_decided, now);
        let leased = page(ids.iter().take(LEASED_MAX).filter_map(|id| self.get(id)));
        for transaction in &leased {
            self.all.get_mut(&transaction.id).expect("a pending id exists").due_ms =
                now.running_ms + LEASE_MS;
        }
        leased
    }

    /// The pending ids whose time has come, the earliest first.
    fn due(&self, is_wanted: fn(State) -> bool, now: Now) -> Vec<String> {
        let mut due = Vec::from_iter(self.pending.iter().map(|id| &self.all[id]));
        due.retain(|entry| is_wanted(entry.stored.state) && entry.due_ms <= now.running_ms);
        due.sort_by_key(|entry| entry.due_ms);
        due.into_iter().map(|entry| entry.stored.id.clone()).collect()
    }

    fn after(&self, id: &str) -> impl Iterator<Item = &Entry> {
        self.all.range::<str, _>((Bound::Excluded(id), Bound::Unbounded)).map(|(_, entry)| entry)
    }
}

/// Whether a successful request has started a producer or a transaction of this user.
fn takes_over(user: &User, request: &Request, before: State, after: State) -> bool {
    match (request, after) {
        // An administrator aborts a transaction with this request, and its producer must be able to
        // return.
        (Request::Init { .. }, State::Empty) => !user.is_super || before != State::CompleteAbort,
        (Request::Add { .. }, State::Ongoing) => before != State::Ongoing,
        _ => false,
    }
}

/// The first transactions, until their JSON has reached [`BYTES_MAX`].
fn page<'t>(all: impl Iterator<Item = &'t Transaction>) -> Vec<Transaction> {
    let mut bytes = 0;
    let has_room = |transaction: &&Transaction| {
        let before = bytes;
        bytes += encode(transaction).len();
        before < BYTES_MAX
    };
    all.take_while(has_room).cloned().collect()
}
