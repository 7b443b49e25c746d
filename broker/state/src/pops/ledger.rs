//! The pop ledger: a group's invisible messages in one queue, with start and end of the invisible
//! time and delivery count.
//!
//! A ledger does no I/O and reads no clock. Its caller asks what may be delivered or acknowledged,
//! and records the result as an [`Event`]. [`crate::pops`] has the states and the invariant.
//!
//! Offsets before `next` that are in no hold are acknowledged, so an acknowledgement out of order
//! takes no memory. Only ordered deliveries remember it, because a redelivery repeats all later
//! messages too.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::event::{Event, Popped};

/// Limit (Consuming): Unacknowledged popped messages of one group in one queue. Further pops return
/// no messages.
pub const IN_FLIGHT_MAX: usize = 65_536;

/// Up to 64 messages: bit `n` is the one at `first + n`. The lowest bit is always set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub first: i64,
    pub bits: u64,
}

/// A list of runs, usually short enough to need no allocation.
pub type Runs = SmallVec<Run, 2>;

/// Messages that were delivered together and are not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    pub run: Run,
    pub popped_ms: i64,
    /// The pop time of the handle that the last change of the invisible time replaced. Snapshots
    /// omit it.
    pub replaced_ms: Option<i64>,
    /// The time from which the messages may be delivered again.
    pub invisible_until_ms: i64,
    /// Deliveries so far.
    pub attempts: u16,
    /// The messages were delivered in order, and acknowledged before an earlier one. They are
    /// committed together with that one. If it is delivered again, they follow it once more.
    pub early: bool,
    /// The consumer has chosen the time of the redelivery, so a proxy must not change it. Snapshots
    /// omit this.
    pub returned: bool,
}

/// The deliveries of one queue to one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// The first offset that was never delivered.
    next: i64,
    /// By first offset. Their ranges do not overlap.
    holds: BTreeMap<i64, Hold>,
    /// The end of the invisible time and the first offset of each hold that is not early.
    deadlines: BTreeSet<(i64, i64)>,
    in_flight: usize,
    /// The attempt id of the last ordered delivery, or 0.
    attempt: u32,
    /// Nothing is delivered before this time, so that deliveries before and after a reset never
    /// have the same pop time.
    floor_ms: i64,
}

/// The messages that can be delivered now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    /// To be delivered again, with the deliveries each had so far.
    pub again: SmallVec<(Run, u16), 2>,
    /// The number of new messages that may follow.
    pub fresh: usize,
    /// The same attempt repeats its request, which does not count as another delivery.
    pub retaken: bool,
}

/// A new invisible time for one message.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// Counted from now.
    pub invisible_ms: i64,
    /// The consumer has not tried the message, so this delivery does not count.
    pub suspended: bool,
    /// The pop time stays the same, so the consumer's receipt handle remains valid.
    pub keeps_handle: bool,
}

/// The handle is of an earlier delivery, or of none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stale;

/// The effect of an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acked {
    /// The messages that it acknowledges.
    pub runs: Runs,
    /// The number of messages that were redelivered since, or never delivered.
    pub stale: u32,
}

impl Run {
    /// The run of these messages, unless there are none.
    pub fn new(first: i64, bits: u64) -> Option<Self> {
        if bits == 0 {
            return None;
        }
        let zeros = bits.trailing_zeros();
        Some(Self { first: first.saturating_add(i64::from(zeros)), bits: bits >> zeros })
    }

    pub fn count(self) -> usize {
        self.bits.count_ones() as usize
    }

    pub fn last(self) -> i64 {
        self.first + i64::from(63 - self.bits.leading_zeros())
    }

    pub fn offsets(self) -> impl Iterator<Item = i64> + Clone {
        let mut bits = self.bits;
        std::iter::from_fn(move || {
            let bit = (bits != 0).then(|| bits.trailing_zeros())?;
            bits &= bits - 1;
            Some(self.first + i64::from(bit))
        })
    }

    /// The messages of this run as bits counted from `first`. Those outside the 64 bits are
    /// dropped.
    fn seen_from(self, first: i64) -> u64 {
        match self.first.checked_sub(first) {
            Some(up @ 0..64) => self.bits << up,
            Some(down @ -63..0) => self.bits >> -down,
            _ => 0,
        }
    }

    /// The messages before `offset`, and those from there on.
    pub fn split_at(self, offset: i64) -> (Option<Self>, Option<Self>) {
        let below = match offset.saturating_sub(self.first) {
            ..=0 => 0,
            width @ 1..64 => self.bits & ((1 << width) - 1),
            _ => self.bits,
        };
        (Self::new(self.first, below), self.without(below))
    }

    /// The messages that are among `bits`, counted from the first, as runs none of which spans
    /// another message.
    pub fn pieces(self, bits: u64) -> Runs {
        let mut pieces = Runs::new();
        let mut was_wanted = false;
        for offset in self.offsets() {
            let wanted = bits >> (offset - self.first) & 1 == 1;
            match pieces.last_mut().filter(|_| wanted && was_wanted) {
                Some(piece) => piece.bits |= 1 << (offset - piece.first),
                None if wanted => pieces.push(Run { first: offset, bits: 1 }),
                None => {}
            }
            was_wanted = wanted;
        }
        pieces
    }

    /// The first `count` messages, and the rest.
    fn split(self, count: usize) -> (Option<Self>, Option<Self>) {
        let mut rest = self.bits;
        for _ in 0..count {
            rest &= rest.wrapping_sub(1);
        }
        (Self::new(self.first, self.bits & !rest), Self::new(self.first, rest))
    }

    fn without(self, bits: u64) -> Option<Self> {
        Self::new(self.first, self.bits & !bits)
    }
}

/// Groups ascending offsets into runs.
pub fn runs(offsets: impl IntoIterator<Item = i64>) -> Runs {
    let mut runs = Runs::new();
    for offset in offsets {
        match runs.last_mut() {
            Some(run) if (0..64).contains(&(offset - run.first)) => {
                run.bits |= 1 << (offset - run.first);
            }
            _ => runs.push(Run { first: offset, bits: 1 }),
        }
    }
    runs
}

impl Ledger {
    /// The ledger of a group that starts at `next`.
    pub fn new(next: i64, floor_ms: i64) -> Self {
        Self { next, floor_ms, ..Self::default() }
    }

    /// Everything before this is acknowledged.
    #[inline]
    pub fn committed(&self) -> i64 {
        self.holds.first_key_value().map_or(self.next, |(first, _)| *first)
    }

    /// The first offset that was never delivered.
    pub fn next(&self) -> i64 {
        self.next
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub fn floor_ms(&self) -> i64 {
        self.floor_ms
    }

    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    #[inline]
    pub fn holds(&self) -> impl ExactSizeIterator<Item = &Hold> {
        self.holds.values()
    }

    /// Whether a message was delivered or skipped, and is in no hold.
    pub fn is_acked(&self, offset: i64) -> bool {
        offset < self.next && self.hold_of(offset).is_none()
    }

    #[inline]
    pub fn hold_of(&self, offset: i64) -> Option<&Hold> {
        let (first, hold) = self.holds.range(..=offset).next_back()?;
        let one = Run { first: offset, bits: 1 };
        (hold.run.bits & one.seen_from(*first) != 0).then_some(hold)
    }

    /// Like [`Self::due_ms`], but without the holds that have ended.
    #[inline]
    pub fn next_visible_ms(&self, now_ms: i64) -> Option<i64> {
        let next = self.deadlines.range((now_ms.saturating_add(1), i64::MIN)..).next();
        if self.is_paused(now_ms) { Some(self.floor_ms) } else { next.map(|(until, _)| *until) }
    }

    /// The next time at which there may be more to deliver: the end of a hold, or of the pause
    /// after a reset.
    #[inline]
    pub fn due_ms(&self, now_ms: i64) -> Option<i64> {
        if self.is_paused(now_ms) { Some(self.floor_ms) } else { self.next_due_ms() }
    }

    /// When the next hold ends, or has ended.
    pub fn next_due_ms(&self) -> Option<i64> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    /// Messages whose invisible time has expired.
    pub fn ready(&self, now_ms: i64) -> usize {
        self.due(now_ms).map(|hold| hold.run.count()).sum()
    }

    /// Whether an ordered pop must wait, because a delivery of another attempt is still invisible.
    pub fn is_blocked(&self, now_ms: i64, attempt: u32) -> bool {
        let hidden = self.deadlines.last().is_some_and(|(until, _)| *until > now_ms);
        hidden && (attempt == 0 || attempt != self.attempt)
    }

    /// The latest pop time of a delivery.
    pub fn last_popped_ms(&self) -> i64 {
        self.holds.values().map(|hold| hold.popped_ms).max().unwrap_or(0).max(self.floor_ms - 1)
    }

    fn is_paused(&self, now_ms: i64) -> bool {
        // A floor that is far ahead comes from a wrong clock, and is ignored.
        (1..1000).contains(&(self.floor_ms.saturating_sub(now_ms)))
    }

    #[inline]
    fn due(&self, now_ms: i64) -> impl Iterator<Item = &Hold> {
        let due = self.deadlines.iter().take_while(move |(until, _)| *until <= now_ms);
        due.map(|(_, first)| &self.holds[first])
    }

    /// Up to `max` messages: those whose invisible time has expired, oldest deadline first, then
    /// new ones.
    #[inline]
    pub fn offer(&self, now_ms: i64, max: usize) -> Offer {
        self.offer_except(now_ms, max, |_| false)
    }

    /// Like [`Self::offer`], but without the due messages for which `is_skipped` is true.
    #[inline]
    pub fn offer_except(&self, now_ms: i64, max: usize, is_skipped: impl Fn(i64) -> bool) -> Offer {
        let mut offer = Offer::default();
        if self.is_paused(now_ms) {
            return offer;
        }

        let mut room = max;
        for hold in self.due(now_ms) {
            if room == 0 {
                break;
            }
            if !hold.run.offsets().all(&is_skipped)
                && let (Some(run), _) = hold.run.split(room)
            {
                room -= run.count();
                offer.again.push((run, hold.attempts));
            }
        }

        offer.fresh = room.min(IN_FLIGHT_MAX.saturating_sub(self.in_flight));
        offer
    }

    /// Like [`Self::offer`], but without redeliveries.
    pub fn offer_fresh(&self, now_ms: i64, max: usize) -> Offer {
        let room = if self.is_paused(now_ms) { 0 } else { max };
        Offer { fresh: room.min(IN_FLIGHT_MAX.saturating_sub(self.in_flight)), ..Offer::default() }
    }

    /// The offer for an ordered pop: the messages by offset. While a delivery is invisible, only
    /// the attempt that took it gets an offer.
    pub fn offer_in_order(&self, now_ms: i64, max: usize, attempt: u32) -> Offer {
        let mut offer = Offer::default();
        if self.is_paused(now_ms) || self.is_blocked(now_ms, attempt) {
            return offer;
        }

        offer.retaken = self.deadlines.last().is_some_and(|(until, _)| *until > now_ms);
        let mut room = max;
        for hold in self.holds.values() {
            if room == 0 {
                break;
            }
            if let (Some(run), _) = hold.run.split(room) {
                room -= run.count();
                offer.again.push((run, hold.attempts));
            }
        }

        if !offer.retaken {
            offer.fresh = room.min(IN_FLIGHT_MAX.saturating_sub(self.in_flight));
        }
        offer
    }

    /// The effect of acknowledging a delivery at `popped_ms`. A repeated acknowledgement is not an
    /// error, because its answer may have been lost.
    pub fn check_ack(&self, run: Run, popped_ms: i64) -> Acked {
        let mut acked = Acked::default();
        let mut left = Some(run);
        while let Some(run) = left {
            let before = self.holds.range(..=run.first).next_back();
            let hold = before.map(|(_, hold)| hold).filter(|hold| hold.run.last() >= run.first);
            let Some(hold) = hold else {
                // The lowest one is in no hold.
                if run.first >= self.next {
                    acked.stale += 1;
                }
                left = run.without(1);
                continue;
            };

            let asked = run.seen_from(hold.run.first);
            let hit = Run::new(hold.run.first, hold.run.bits & asked);
            match hit {
                Some(_) if hold.popped_ms == popped_ms && hold.early => {}
                Some(hit) if hold.popped_ms == popped_ms => acked.runs.push(hit),
                Some(hit) => acked.stale += hit.count() as u32,
                None => {}
            }
            // Skip the whole range of this hold. Its other offsets were acknowledged before.
            let reach = hold.run.last() - run.first;
            left = if reach >= 63 { None } else { run.without((1 << (reach + 1)) - 1) };
        }
        acked
    }

    /// Gives a message of a delivery at `popped_ms` a new invisible time.
    ///
    /// A consumer that missed the response repeats the change with the handle that was replaced.
    /// The repetition sets the invisible time again, and results in the same handle.
    pub fn change_invisible_time(
        &self,
        offset: i64,
        popped_ms: i64,
        now_ms: i64,
        change: Change,
    ) -> Result<Event, Stale> {
        let Change { mut invisible_ms, suspended, keeps_handle } = change;
        let hold = self.hold_of(offset).ok_or(Stale)?;
        let is_repeated = !keeps_handle && hold.replaced_ms == Some(popped_ms);
        if hold.popped_ms != popped_ms && !is_repeated || hold.early {
            return Err(Stale);
        }

        let at_ms = if keeps_handle || is_repeated {
            invisible_ms = now_ms.saturating_add(invisible_ms).saturating_sub(hold.popped_ms);
            hold.popped_ms
        } else {
            // The new pop time must differ from the old one, even if the clock stands still or goes
            // back.
            now_ms.max(popped_ms + 1)
        };
        let suspended = suspended && !is_repeated;
        Ok(Event::InvisibleTimeChanged { offset, at_ms, invisible_ms, suspended })
    }

    /// Notes that the last change of a message's invisible time came from its consumer. The journal
    /// shows this only for a suspension.
    pub fn mark_returned(&mut self, offset: i64) {
        // That change has given the message a hold of its own.
        if let Some(hold) = self.holds.get_mut(&offset) {
            hold.returned = true;
        }
    }

    pub fn is_returned(&self, offset: i64) -> bool {
        self.holds.get(&offset).is_some_and(|hold| hold.returned)
    }

    /// Counts the invisible time of deliveries that lie in the future from now. The clock of an
    /// earlier master was ahead.
    pub fn not_after(&mut self, now_ms: i64) {
        let ahead: Vec<Hold> =
            self.holds().filter(|hold| hold.popped_ms > now_ms).copied().collect();
        for hold in ahead {
            let invisible_ms = hold.invisible_until_ms.saturating_sub(hold.popped_ms);
            self.remove(hold.run.first);
            self.insert(Hold { invisible_until_ms: now_ms.saturating_add(invisible_ms), ..hold });
        }
    }

    /// Applies an event that was just decided, or that is replayed from the journal.
    pub fn apply(&mut self, event: &Event) {
        match event {
            Event::Popped(popped) => {
                self.popped(popped);
                if !popped.again.is_empty() {
                    self.follow_once_more(popped.at_ms);
                }
            }
            Event::PoppedByGroup(popped) => self.popped(popped),
            Event::Acked(runs) => {
                for run in runs {
                    self.take(*run);
                }
            }
            Event::AckedInOrder(runs) => {
                for offset in runs.iter().flat_map(|run| run.offsets()) {
                    self.acked_in_order(offset);
                }
            }
            Event::InvisibleTimeChanged { offset, at_ms, invisible_ms, suspended } => {
                let Some(hold) = self.take_one(*offset) else { return };
                let invisible_until_ms = at_ms.saturating_add(*invisible_ms);
                let attempts = hold.attempts.saturating_sub(u16::from(*suspended));
                let replaced_ms =
                    Some(hold.popped_ms).filter(|old_ms| old_ms != at_ms).or(hold.replaced_ms);
                self.insert(Hold {
                    popped_ms: *at_ms,
                    replaced_ms,
                    invisible_until_ms,
                    attempts,
                    returned: hold.returned || *suspended,
                    ..hold
                });
            }
            Event::Moved { to, at_ms } => {
                let floor_ms = self.last_popped_ms().max(*at_ms) + 1;
                *self = Self::new(*to, floor_ms);
            }
            Event::Advanced { to } => self.advance(*to),
            Event::State(state) => *self = (**state).clone(),
        }

        // Early messages are done once no other hold precedes them.
        while let Some((first, _)) = self.holds.first_key_value().filter(|(_, hold)| hold.early) {
            self.remove(*first);
        }
        let holds = self.holds.len();
        assert!(self.deadlines.len() <= holds, "a hold has at most one deadline");
        assert!(holds <= self.in_flight && self.in_flight <= holds * 64, "the holds are counted");
    }

    fn acked_in_order(&mut self, offset: i64) {
        let comes_first = offset == self.committed();
        if let Some(hold) = self.take_one(offset).filter(|_| !comes_first) {
            self.insert(Hold { early: true, ..hold });
        }
    }

    #[inline]
    fn popped(&mut self, popped: &Popped) {
        let Popped { at_ms, invisible_ms, attempt, retaken, again, fresh, next } = popped;
        let invisible_until_ms = at_ms.saturating_add(*invisible_ms);
        let more = u16::from(!retaken);
        for run in again {
            // Split the hold, so that its remaining messages do not span the redelivered run.
            self.split_at(run.first);
            self.split_at(run.last() + 1);
            let Some(hold) = self.take(*run) else { continue };
            let attempts = hold.attempts.saturating_add(more);
            let run = hold.run;
            self.insert(Hold {
                run,
                popped_ms: *at_ms,
                replaced_ms: None,
                invisible_until_ms,
                attempts,
                early: false,
                returned: false,
            });
        }

        for run in fresh {
            assert!(run.first >= self.next, "a message is new only once");
            self.next = run.last() + 1;

            let popped_ms = *at_ms;
            self.insert(Hold {
                run: *run,
                popped_ms,
                replaced_ms: None,
                invisible_until_ms,
                attempts: 1,
                early: false,
                returned: false,
            });
        }

        self.next = self.next.max(*next);
        self.attempt = *attempt;
    }

    /// Makes the early messages due, because an earlier message was delivered again.
    fn follow_once_more(&mut self, at_ms: i64) {
        let early: Vec<Hold> = self.holds.values().filter(|hold| hold.early).copied().collect();
        for hold in early {
            self.remove(hold.run.first);
            self.insert(Hold { invisible_until_ms: at_ms, early: false, ..hold });
        }
    }

    /// Acknowledges all messages before `to`.
    fn advance(&mut self, to: i64) {
        while let Some((first, hold)) = self.holds.first_key_value()
            && *first < to
        {
            let (Some(gone), _) = hold.run.split_at(to) else { break };
            self.take(gone);
        }
        self.next = self.next.max(to);
    }

    /// Removes a run from the hold that contains it. The hold keeps its other messages.
    #[inline]
    fn take(&mut self, run: Run) -> Option<Hold> {
        let (first, hold) = self.holds.range(..=run.first).next_back()?;
        let first = *first;
        let hold = *hold;
        let bits = run.seen_from(first);
        if bits == 0 || hold.run.bits & bits != bits {
            return None;
        }

        self.remove(first);
        if let Some(rest) = hold.run.without(bits) {
            self.insert(Hold { run: rest, ..hold });
        }
        Some(Hold { run, ..hold })
    }

    /// Removes one message from its hold, and splits the hold at that offset.
    fn take_one(&mut self, offset: i64) -> Option<Hold> {
        let hold = self.take(Run { first: offset, bits: 1 })?;
        self.split_at(offset);
        Some(hold)
    }

    /// Splits the hold that spans `offset`, if there is one.
    fn split_at(&mut self, offset: i64) {
        let Some((first, hold)) = self.holds.range(..offset).next_back() else { return };
        let first = *first;
        let hold = *hold;
        if hold.run.last() < offset {
            return;
        }

        let (below, above) = hold.run.split_at(offset);
        self.remove(first);
        for run in [below, above].into_iter().flatten() {
            self.insert(Hold { run, ..hold });
        }
    }

    #[inline]
    pub(super) fn insert(&mut self, hold: Hold) {
        let first = hold.run.first;
        self.in_flight += hold.run.count();
        if !hold.early {
            self.deadlines.insert((hold.invisible_until_ms, first));
        }
        let before = self.holds.insert(first, hold);
        assert!(before.is_none(), "a message is in one hold");
    }

    #[inline]
    fn remove(&mut self, first: i64) {
        if let Some(hold) = self.holds.remove(&first) {
            self.in_flight -= hold.run.count();
            self.deadlines.remove(&(hold.invisible_until_ms, first));
        }
    }

    /// A ledger with the state from a snapshot.
    pub(super) fn restored(
        next: i64,
        floor_ms: i64,
        attempt: u32,
        holds: impl IntoIterator<Item = Hold>,
    ) -> Self {
        let mut ledger = Self { attempt, ..Self::new(next, floor_ms) };
        for hold in holds {
            ledger.insert(hold);
        }
        ledger
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_split_at_any_offset() {
        let run = Run { first: 10, bits: u64::MAX };
        let part = |first, width: u32| Run::new(first, u64::MAX >> (64 - width));
        for (at, below, above) in [
            (i64::MIN, None, Some(run)),
            (10, None, Some(run)),
            (11, part(10, 1), part(11, 63)),
            (73, part(10, 63), part(73, 1)),
            (74, Some(run), None),
            (i64::MAX, Some(run), None),
        ] {
            assert_eq!(run.split_at(at), (below, above), "{at}");
        }
        let gap = Run { first: 10, bits: 0b1001 };
        assert_eq!(gap.split_at(12), (part(10, 1), part(13, 1)));
    }

    #[test]
    fn a_delivery_by_a_clock_that_was_ahead_is_invisible_only_for_its_duration() {
        for (at_ms, due_ms) in [(900, 1_100), (3_600_000, 1_200)] {
            let mut ledger = Ledger::default();
            let again = Runs::new();
            let fresh = runs([0]);
            let popped = Popped {
                at_ms,
                invisible_ms: 200,
                attempt: 0,
                retaken: false,
                again,
                fresh,
                next: 1,
            };
            ledger.apply(&Event::Popped(popped));
            ledger.not_after(1_000);
            assert_eq!(ledger.next_due_ms(), Some(due_ms));
            assert_eq!(ledger.check_ack(Run { first: 0, bits: 1 }, at_ms).stale, 0);
        }
    }

    #[test]
    fn pieces_of_a_run_span_none_of_its_other_messages() {
        let run = Run { first: 10, bits: 0b1101_1101 };
        for (bits, expected) in [
            (u64::MAX, &[(10, 0b1101_1101)][..]),
            (0b0101_0101, &[(10, 0b101), (14, 0b101)]),
            (0b1000_0001, &[(10, 1), (17, 1)]),
            (0b0010_0010, &[]),
        ] {
            let pieces = run.pieces(bits);
            let pieces: Vec<_> = pieces.iter().map(|piece| (piece.first, piece.bits)).collect();
            assert_eq!(pieces, expected, "{bits:b}");
        }
    }
}
