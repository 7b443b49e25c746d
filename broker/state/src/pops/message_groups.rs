//! The order of an ordered pop: a message waits only for the earlier ones of its message group.
//!
//! Two messages of a queue *conflict* if they have the same message group, or if either has none.
//!
//! # Invariant
//!
//! A message is delivered only if no conflicting message is invisible, and if each earlier
//! conflicting message is done or precedes it in the same response.
//!
//! A message of [another lane](crate::lanes) is passed like a blocked one, and blocks its group.
//!
//! # States
//!
//! The [`Ledger`] has all states. A pop that passes a blocked message leaves it there as due, with no
//! attempt used. A message that is acknowledged before a conflicting one is early. It is done when no
//! such message is left, and due again if one is redelivered.
//!
//! # After a crash
//!
//! Only the ledger is stored. The first pop reads the message groups of its messages again.

use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroU64;

use protocol::lanes::Index;
use protocol::properties::{self, name::SHARDING_KEY};
use protocol::record::Record;

use super::ledger::{Hold, Ledger, Offer, Run, Runs, runs};
use crate::lanes::LaneSet;

#[cfg(test)]
mod model;

/// Limit (Consuming): Messages of one queue that an ordered group has in flight, or has passed
/// because their message group is blocked. Later messages wait until there is room.
pub const LOOK_AHEAD_MAX: usize = 4096;

/// The hash of a message group, or `None` for a message without one. A collision only makes two
/// message groups wait for each other.
pub type Key = Option<NonZeroU64>;

/// The message groups of the messages in one ledger.
#[derive(Debug, Default)]
pub struct MessageGroups {
    /// By offset. It can also have messages that have left the ledger.
    known: BTreeMap<i64, Known>,
    /// The state of the pop that has called [`Self::plan`] last.
    turn: Turn,
    /// The revision of the ledger in which no message was due, and the end of that condition.
    idle: Option<(u64, i64)>,
    /// The generation of the lanes in `known`.
    generation: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
struct Known {
    key: Key,
    lane: Index,
    /// The attempt id of the last delivery, which can be 0; `None` before the first delivery.
    attempt: Option<u32>,
}

#[derive(Debug, Default)]
struct Turn {
    /// The message groups that this pop must pass.
    blocked: HashSet<NonZeroU64>,
    /// A message without a group is invisible or was not taken, so all later ones wait.
    is_closed: bool,
    /// The attempt ids of the invisible messages.
    attempts: HashSet<u32>,
    lanes: LaneSet,
    takes_one_group: bool,
    /// The group of the first message of the response.
    first: Option<Key>,
    takes_ungrouped: bool,
}

/// One attempt of an ordered pop.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub now_ms: i64,
    pub max: usize,
    /// The client's attempt id, or 0.
    pub attempt: u32,
    /// The consumer processes a response in sequence, so a second message group would wait for the first.
    pub takes_one_group: bool,
    /// The lanes whose messages it takes.
    pub lanes: LaneSet,
}

/// The next step of a pop.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Read these messages, pass them to [`MessageGroups::restore`], and plan again.
    Read(Runs),
    /// Record these early messages as done, and plan again.
    Release(Runs),
    Deliver(Plan),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// New messages must also pass [`MessageGroups::admit`].
    pub offer: Offer,
    /// The ledger has messages for another pop.
    pub has_more: bool,
}

/// The fate of a message in one pop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Take,
    /// Its message group is blocked.
    Pass,
    /// It is for another response, or it blocks all later messages.
    Stop,
}

/// A message of the ledger.
struct Held<'a> {
    offset: i64,
    hold: &'a Hold,
    known: Known,
}

#[inline]
pub fn key_of(record: &[u8]) -> Key {
    let (record, _) = Record::decode(record).ok()?;
    let group = properties::get(record.properties, SHARDING_KEY).filter(|name| !name.is_empty())?;
    NonZeroU64::new(protocol::fnv::hash64(group.iter().copied()) | 1)
}

#[inline]
fn conflict(one: Key, other: Key) -> bool {
    one == other || one.is_none() || other.is_none()
}

impl MessageGroups {
    /// Makes the next pop read all messages again if the definitions of the lanes have changed.
    #[inline]
    pub fn use_lanes(&mut self, generation: Option<u32>) {
        if self.generation != generation {
            *self = Self { generation, ..Self::default() };
        }
    }

    /// Begins the turn of a pop. `revision` changes whenever the ledger does.
    #[inline]
    pub fn plan(&mut self, ledger: &Ledger, revision: u64, request: Request) -> Step {
        let Request { now_ms, attempt, takes_one_group, lanes, .. } = request;
        if std::mem::replace(&mut self.turn.lanes, lanes) != lanes {
            self.idle = None;
        }
        self.turn.takes_one_group = takes_one_group;
        self.turn.first = None;
        self.turn.takes_ungrouped = false;

        // One change wakes many pops, and most of them find nothing.
        let is_idle = self.idle.is_some_and(|(at, until_ms)| at == revision && now_ms < until_ms);
        if is_idle && !self.turn.attempts.contains(&attempt) {
            let offer = Offer { fresh: self.fresh(ledger, request, 0), ..Offer::default() };
            return Step::Deliver(Plan { offer, ..Plan::default() });
        }

        self.idle = None;
        let held = match self.held(ledger) {
            Ok(held) => held,
            Err(unknown) => return Step::Read(unknown),
        };
        let released = released(&held);
        if !released.is_empty() {
            return Step::Release(released);
        }

        let plan = self.choose(ledger, &held, request);
        if plan.offer.again.is_empty() && !plan.has_more && !plan.offer.retaken {
            self.idle = Some((revision, ledger.next_visible_ms(now_ms).unwrap_or(i64::MAX)));
        }
        Step::Deliver(plan)
    }

    /// Decides about the next message of this turn, in the order of the queue.
    #[inline]
    pub fn admit(&mut self, key: Key, lane: Index) -> Admission {
        let turn = &mut self.turn;
        match key {
            _ if turn.is_closed => return Admission::Stop,
            Some(key) if turn.blocked.contains(&key) => return Admission::Pass,
            Some(_) if !turn.lanes.contains(lane) => {
                turn.block(key);
                return Admission::Pass;
            }
            None if !turn.blocked.is_empty() || !turn.lanes.contains(lane) => {
                turn.is_closed = true;
                return Admission::Stop;
            }
            _ => {}
        }

        if *turn.first.get_or_insert(key) != key && turn.takes_one_group {
            return Admission::Stop;
        }
        turn.takes_ungrouped |= key.is_none();
        Admission::Take
    }

    /// Whether another pop could pass or take new messages after this turn.
    #[inline]
    pub fn is_open(&self, ledger: &Ledger) -> bool {
        !self.turn.is_closed && !self.turn.takes_ungrouped && ledger.in_flight() < LOOK_AHEAD_MAX
    }

    /// Notes a new message. `attempt` is `None` if the pop passes it.
    #[inline]
    pub fn add(&mut self, offset: i64, key: Key, lane: Index, attempt: Option<u32>) {
        self.known.insert(offset, Known { key, lane, attempt });
    }

    /// Notes a message that the ledger already has.
    pub fn restore(&mut self, offset: i64, key: Key, lane: Index, attempt: u32) {
        self.known.entry(offset).or_insert(Known { key, lane, attempt: Some(attempt) });
    }

    /// Notes a delivery of messages that the ledger has. Returns the later conflicting messages that
    /// were delivered before. The caller makes them due with a new pop time, so that neither a past nor
    /// a late acknowledgement counts for them.
    #[inline]
    pub fn deliver_again(&mut self, ledger: &Ledger, again: &[Run], attempt: u32) -> Runs {
        let mut again = again.iter().flat_map(|run| run.offsets()).peekable();
        let mut keys = Vec::new();
        let mut repeated = Runs::new();
        let Some(&first) = again.peek() else { return repeated };

        for (&offset, known) in self.known.range_mut(first..) {
            if again.next_if_eq(&offset).is_some() {
                known.attempt = Some(attempt);
                if !keys.contains(&known.key) {
                    keys.push(known.key);
                }
            } else if known.attempt.is_some()
                && keys.iter().any(|key| conflict(*key, known.key))
                && ledger.hold_of(offset).is_some_and(|hold| hold.attempts > 0)
            {
                repeated.push(Run { first: offset, bits: 1 });
            }
        }
        repeated
    }

    /// Divides acknowledged messages into those that are done, and the others.
    #[inline]
    pub fn acknowledge(&mut self, ledger: &Ledger, acked: &[Run], now_ms: i64) -> Acknowledged {
        let mut result = Acknowledged::default();
        for offset in acked.iter().flat_map(|run| run.offsets()) {
            let one = Run { first: offset, bits: 1 };
            let key = self.known.get(&offset).map(|known| known.key);
            let is_first = |key| self.conflicting(ledger, key, ..offset).next().is_none();
            let Some(key) = key.filter(|key| is_first(*key)) else {
                result.early.push(one);
                result.may_unblock = true;
                continue;
            };

            self.known.remove(&offset);
            let next = self.conflicting(ledger, key, offset..).next();
            // An invisible message with the same key blocks the same messages.
            result.may_unblock |= next.is_none_or(|(next_key, hold)| {
                next_key != key || hold.early || hold.invisible_until_ms <= now_ms
            });
            result.done.push(one);
        }
        result
    }

    /// The messages behind `offset` that conflict with it, or may do so.
    pub fn followers(&self, ledger: &Ledger, offset: i64) -> Vec<(i64, Hold)> {
        let key = |offset| self.known.get(&offset).and_then(|known| known.key);
        let all = ledger.holds().flat_map(|hold| hold.run.offsets().map(|at| (at, *hold)));
        all.filter(|(at, _)| *at > offset && conflict(key(offset), key(*at))).collect()
    }

    #[inline]
    fn conflicting<'a>(
        &'a self,
        ledger: &'a Ledger,
        key: Key,
        offsets: impl std::ops::RangeBounds<i64>,
    ) -> impl Iterator<Item = (Key, &'a Hold)> {
        let known = self.known.range(offsets).filter(move |(_, known)| conflict(key, known.key));
        known.filter_map(|(offset, known)| Some((known.key, ledger.hold_of(*offset)?)))
    }

    /// The messages of the ledger in their order, or those whose message group is unknown.
    #[inline]
    fn held<'a>(&mut self, ledger: &'a Ledger) -> Result<Vec<Held<'a>>, Runs> {
        let mut held = Vec::with_capacity(ledger.in_flight());
        let mut unknown = Vec::new();
        let mut all = self.known.iter().peekable();
        for hold in ledger.holds() {
            for offset in hold.run.offsets() {
                while all.next_if(|(at, _)| **at < offset).is_some() {}
                match all.next_if(|(at, _)| **at == offset) {
                    Some((_, &known)) => held.push(Held { offset, hold, known }),
                    None => unknown.push(offset),
                }
            }
        }

        if self.known.len() > 2 * held.len() {
            self.known = held.iter().map(|message| (message.offset, message.known)).collect();
        }
        if unknown.is_empty() { Ok(held) } else { Err(runs(unknown)) }
    }

    /// Chooses among the messages of the ledger.
    #[inline]
    fn choose(&mut self, ledger: &Ledger, held: &[Held<'_>], request: Request) -> Plan {
        let Request { now_ms, max, attempt, .. } = request;
        let mut plan = Plan::default();
        self.turn.blocked.clear();
        self.turn.attempts.clear();
        self.turn.is_closed = false;
        for Held { hold, known, .. } in held {
            if hold.early || hold.invisible_until_ms <= now_ms {
                continue;
            }
            if attempt != 0 && known.attempt == Some(attempt) {
                plan.offer.retaken = true;
            } else {
                self.turn.block(known.key);
                self.turn.attempts.extend(known.attempt.filter(|attempt| *attempt != 0));
            }
        }

        if plan.offer.retaken {
            // The attempt keeps its messages, even if they have another lane now.
            self.turn.lanes = LaneSet::ALL;
        }

        let mut chosen = Vec::new();
        for message in held {
            let key = message.known.key;
            if self.turn.is_closed {
                break;
            }
            if plan.offer.retaken && message.known.attempt != Some(attempt) {
                self.turn.block(key);
                continue;
            }

            match self.admit(key, message.known.lane) {
                Admission::Take if chosen.len() < max => chosen.push(message),
                Admission::Pass => {}
                Admission::Take | Admission::Stop => {
                    plan.has_more |= !self.turn.is_closed;
                    self.turn.block(key);
                }
            }
        }

        for of_hold in chosen.chunk_by(|one, other| one.hold.run == other.hold.run) {
            let Hold { run, attempts, .. } = *of_hold[0].hold;
            let bits = of_hold.iter().fold(0, |bits, it| bits | 1 << (it.offset - run.first));
            plan.offer.again.extend(run.pieces(bits).into_iter().map(|piece| (piece, attempts)));
        }
        if !plan.offer.retaken {
            plan.offer.fresh = self.fresh(ledger, request, chosen.len());
        }
        plan
    }

    /// The number of new messages that may follow `chosen` messages of the ledger.
    #[inline]
    fn fresh(&self, ledger: &Ledger, request: Request, chosen: usize) -> usize {
        // A response with one message group does not look for more of it.
        if self.turn.is_closed || chosen > 0 && request.takes_one_group {
            return 0;
        }
        let room = LOOK_AHEAD_MAX.saturating_sub(ledger.in_flight());
        ledger.offer_fresh(request.now_ms, (request.max - chosen).min(room)).fresh
    }
}

/// The result of [`MessageGroups::acknowledge`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Acknowledged {
    pub done: Runs,
    /// The messages behind a conflicting one, and those whose message group is unknown.
    pub early: Runs,
    /// A waiting pop may now find a message.
    pub may_unblock: bool,
}

/// The early messages that no earlier message holds back.
#[inline]
fn released(held: &[Held<'_>]) -> Runs {
    let end = held.iter().rposition(|message| message.hold.early).map_or(0, |last| last + 1);
    let mut staying = HashSet::new();
    let mut released = Runs::new();
    for &Held { offset, hold, known: Known { key, .. } } in &held[..end] {
        let is_behind = match key {
            Some(_) => staying.contains(&key) || staying.contains(&None),
            None => !staying.is_empty(),
        };
        if hold.early && !is_behind {
            released.push(Run { first: offset, bits: 1 });
        } else {
            staying.insert(key);
        }
    }
    released
}

impl Turn {
    #[inline]
    fn block(&mut self, key: Key) {
        match key {
            Some(key) => self.blocked.extend([key]),
            None => self.is_closed = true,
        }
    }
}
