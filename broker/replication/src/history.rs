//! Decides where a follower continues its log, also if its epochs come from another history than
//! the master's. Pure.
//!
//! Epoch numbers can be compared only within one history. A conversion to controller mode, a new
//! registration and a lost controller store each begin another history. Two such logs are compared
//! by their records: a record contains its position and its store time, so logs that share a record
//! are equal up to that record.

use store::{Epoch, Epochs};

use crate::frame::{Evidence, Hello, Mark, Offer, Start};

/// Epochs with fixed roles have at least this number, which a controller does not reach.
pub const FIXED_EPOCH_MIN: i32 = 1_000_000;
/// The Unix time of 2026-01-01, from which epochs with fixed roles count seconds.
const FIXED_EPOCHS_SINCE: i64 = 1_767_225_600;

/// The master's log.
#[derive(Clone, Copy, Debug)]
pub struct Log<'a> {
    pub epochs: &'a Epochs,
    pub min: u64,
    pub end: u64,
}

/// The epochs of a log that ends at `end`, after a new master has begun its own. A controller gives
/// the number; with fixed roles it is the time, so that two masters that were started by mistake
/// have different ones.
pub fn with_next_epoch(epochs: &Epochs, given: Option<i32>, end: u64, now_ms: i64) -> Epochs {
    let last = epochs.last().map(|last| last.number);
    let number = given.unwrap_or_else(|| {
        let by_time = i32::try_from(now_ms / 1000 - FIXED_EPOCHS_SINCE).unwrap_or(0);
        by_time.max(FIXED_EPOCH_MIN).max(last.map_or(0, |last| last + 1))
    });
    // A log without epochs, or with epochs that this controller has not issued, becomes a part of
    // the new epoch.
    let mut next = epochs.clone();
    if last.is_none() || next.begin(Epoch { number, start: end }).is_err() {
        return Epochs::new([Epoch { number, start: 0 }]);
    }
    next
}

/// The position that a member of the in-sync set reports for an election, if it has run with fixed
/// roles since its last epoch under the controller. It is the end of that epoch plus one, so that
/// the log beats the logs that it continues.
pub fn before_fixed_roles(epochs: &Epochs) -> Option<(i32, u64)> {
    let is_change =
        |pair: &&[Epoch]| pair[0].number < FIXED_EPOCH_MIN && pair[1].number >= FIXED_EPOCH_MIN;
    epochs.all().windows(2).find(is_change).map(|pair| (pair[0].number, pair[1].start + 1))
}

/// Where a follower begins, or `None` if it must be refused because it would lose its log.
///
/// `looks_unrelated` is set if the length or the age of the follower's log suggests that the master
/// has lost its store. `has` tells whether the master's log contains a record.
pub fn start(
    hello: &Hello,
    own: Log<'_>,
    looks_unrelated: bool,
    has: impl Fn(&Mark) -> bool,
) -> Option<Start> {
    let is_ahead_of_controller = hello.master_epoch > 0
        && hello.epochs.last().is_some_and(|last| last.number > hello.master_epoch);
    let is_foreign = looks_unrelated
        || is_ahead_of_controller
        || hello.epochs.common(hello.end, own.epochs, own.end).is_none();
    match hello.offer {
        _ if hello.min == hello.end => Some(Start::Anew),
        Offer::Willing if is_foreign => Some(Start::Compare),
        Offer::Made(evidence) if is_foreign => {
            by_records(hello.end, &evidence, looks_unrelated, has)
        }
        _ => Some(by_epochs(hello, own)),
    }
}

/// Where a follower begins whose epochs belong to the master's history.
pub fn by_epochs(hello: &Hello, own: Log<'_>) -> Start {
    match hello.epochs.common(hello.end, own.epochs, own.end) {
        _ if hello.min == hello.end => Start::Anew,
        None => Start::Anew,
        Some(common) if common < own.min || common <= hello.min => Start::Anew,
        Some(common) if common < hello.end => Start::Cut(common),
        Some(_) => Start::GoOn,
    }
}

/// The follower may lose records with a broker's own state, but no message.
fn by_records(
    end: u64,
    evidence: &Evidence,
    looks_unrelated: bool,
    has: impl Fn(&Mark) -> bool,
) -> Option<Start> {
    let mut marks = evidence.last_record.iter().chain(&evidence.last_message);
    match marks.find(|mark| mark.end() <= end && has(mark)).map(Mark::end) {
        Some(common) if common < end => Some(Start::Cut(common)),
        Some(_) => Some(Start::GoOn),
        None => (evidence.last_message.is_none() && !looks_unrelated).then_some(Start::Anew),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(pairs: &[(i32, u64)]) -> Epochs {
        Epochs::new(pairs.iter().map(|&(number, start)| Epoch { number, start }))
    }

    /// The master of epoch 3 has the records with the checksum 1.
    #[test]
    fn a_foreign_log_continues_only_if_the_master_has_its_last_message() {
        let shared = |end: u64| Some(Mark { position: end - 10, size: 10, checksum: 1 });
        let other = |end: u64| Some(Mark { position: end - 10, size: 10, checksum: 2 });
        let made = |last_record, last_message| Offer::Made(Evidence { last_record, last_message });
        type Case = (&'static [(i32, u64)], Offer, bool, Option<Start>);
        let cases: [Case; 10] = [
            (&[(1, 0)], Offer::Willing, false, Some(Start::Cut(50))),
            (&[(1, 0)], Offer::Willing, true, Some(Start::Compare)),
            (&[], Offer::Willing, false, Some(Start::Compare)),
            (&[(1, 0), (FIXED_EPOCH_MIN, 40)], Offer::Willing, false, Some(Start::Compare)),
            (&[], made(shared(80), shared(60)), true, Some(Start::GoOn)),
            (&[], made(other(80), shared(60)), false, Some(Start::Cut(60))),
            (&[], made(other(80), other(60)), false, None),
            (&[], made(shared(90), other(60)), false, None),
            (&[], made(other(80), None), false, Some(Start::Anew)),
            (&[], made(other(80), None), true, None),
        ];
        let own = epochs(&[(1, 0), (3, 50)]);
        for (theirs, offer, looks_unrelated, expected) in cases {
            let hello = Hello {
                level: Default::default(),
                group: String::new(),
                id: 2,
                master_epoch: 3,
                min: 0,
                end: 80,
                epochs: epochs(theirs),
                proves: false,
                address: String::new(),
                offer,
            };
            let own = Log { epochs: &own, min: 0, end: 100 };
            let found = start(&hello, own, looks_unrelated, |mark| mark.checksum == 1);
            assert_eq!(found, expected, "{theirs:?} {offer:?} {looks_unrelated}");
        }
    }

    #[test]
    fn an_epoch_with_fixed_roles_differs_from_a_controllers_also_with_a_wrong_clock() {
        let next = with_next_epoch(&epochs(&[(4, 0)]), None, 70, 0);
        assert_eq!(next, epochs(&[(4, 0), (FIXED_EPOCH_MIN, 70)]));
        assert_eq!(before_fixed_roles(&next), Some((4, 71)));
        assert_eq!(with_next_epoch(&next, Some(6), 90, 0), epochs(&[(6, 0)]));
    }
}
