//! Describes a ledger for another site, and merges such a description into a ledger.
//!
//! A message stays acknowledged if either side has acknowledged it, so a merge cannot set back a
//! group that consumes here.

use std::collections::BTreeMap;

use protocol::body::{PopLedger, Unacknowledged};
use protocol::flows::hash;

use super::ledger::{Hold, IN_FLIGHT_MAX, Ledger, Run};

/// The pop time of a delivery that happened at another site. No receipt handle has it.
pub const ELSEWHERE_MS: i64 = 0;
/// A copied invisible time is not corrected by less than this, which covers the time that the
/// requests take.
const TOLERANCE_MS: u64 = 1000;

/// A number that changes with the progress in a ledger, and survives a restart.
pub fn version(ledger: &Ledger) -> i64 {
    let mut bytes = ledger.next().to_be_bytes().to_vec();
    for hold in ledger.holds() {
        let state = i64::from(hold.attempts) << 1 | i64::from(hold.early);
        let numbers = [hold.run.first, hold.run.bits.cast_signed(), hold.invisible_until_ms, state];
        bytes.extend(numbers.into_iter().flat_map(i64::to_be_bytes));
    }
    (hash(&[&bytes]) >> 1).cast_signed()
}

/// The messages of a ledger that are not acknowledged.
pub fn unacknowledged(ledger: &Ledger, now_ms: i64) -> Vec<Unacknowledged> {
    let describe = |hold: Hold| Unacknowledged {
        attempts: hold.attempts.into(),
        is_early: hold.early,
        offset: hold.run.first,
        wait_ms: hold.invisible_until_ms.saturating_sub(now_ms).max(0),
    };
    singles(ledger).map(describe).collect()
}

/// Checks a description for a queue that ends at `end`.
pub fn check(other: &PopLedger, end: i64) -> Result<(), String> {
    let next = other.next;
    let open = &other.unacknowledged;
    if !(0..=end).contains(&next) {
        return Err(format!("`next` is {next}, and must be between 0 and the queue's end {end}"));
    }
    if open.len() > IN_FLIGHT_MAX {
        return Err(format!("`unacknowledged` has more than {IN_FLIGHT_MAX} messages"));
    }

    let is_valid = |message: &Unacknowledged| {
        (0..next).contains(&message.offset)
            && u16::try_from(message.attempts).is_ok()
            && message.wait_ms >= 0
    };
    if !open.iter().all(is_valid) || !open.is_sorted_by(|a, b| a.offset < b.offset) {
        let rule = "ascending offsets below `next`, at most 65535 attempts, and no negative number";
        return Err(format!("`unacknowledged` must have {rule}"));
    }
    Ok(())
}

/// Returns `own` with the progress of `other`, which has passed [`check`], or `None` if that
/// changes nothing. With `replaces`, the acknowledgements that only `own` has are dropped.
pub fn merge(own: &Ledger, other: &PopLedger, replaces: bool, now_ms: i64) -> Option<Ledger> {
    let before: BTreeMap<i64, Hold> = singles(own).map(|hold| (hold.run.first, hold)).collect();
    let mut holds = Vec::new();
    for open in &other.unacknowledged {
        let copy = Hold {
            run: Run { first: open.offset, bits: 1 },
            popped_ms: ELSEWHERE_MS,
            replaced_ms: None,
            invisible_until_ms: now_ms.saturating_add(open.wait_ms),
            attempts: u16::try_from(open.attempts).unwrap_or(u16::MAX),
            early: open.is_early,
            returned: false,
        };
        match before.get(&open.offset) {
            Some(known) if !is_outdated(known, &copy, now_ms) => holds.push(*known),
            None if open.offset < own.next() && !replaces => {}
            _ => holds.push(copy),
        }
    }

    let next = if replaces { other.next } else { other.next.max(own.next()) };
    holds.extend(before.range(other.next..next).map(|(_, hold)| *hold));
    // An early message is acknowledged once no other precedes it.
    holds.drain(..holds.iter().take_while(|hold| hold.early).count());

    let is_same = next == own.next() && holds.iter().eq(before.values());
    (!is_same).then(|| Ledger::restored(next, own.floor_ms(), own.attempt(), holds))
}

/// The number of messages that are acknowledged in `own`, and not in `other`.
pub fn ahead(own: &Ledger, other: &PopLedger) -> i64 {
    let open = other
        .unacknowledged
        .iter()
        .filter(|message| !message.is_early && own.is_acked(message.offset));
    let held = singles(own).filter(|hold| hold.run.first >= other.next).count() as i64;
    open.count() as i64 + (own.next() - other.next - held).max(0)
}

/// A delivery of this site keeps its receipt handle until the other site has made a later one.
fn is_outdated(known: &Hold, copy: &Hold, now_ms: i64) -> bool {
    if known.popped_ms != ELSEWHERE_MS {
        return copy.attempts > known.attempts;
    }
    (known.attempts, known.early) != (copy.attempts, copy.early)
        || known.invisible_until_ms.max(now_ms).abs_diff(copy.invisible_until_ms) > TOLERANCE_MS
}

/// One hold for each message.
fn singles(ledger: &Ledger) -> impl Iterator<Item = Hold> {
    ledger.holds().flat_map(|hold| {
        hold.run.offsets().map(|first| Hold { run: Run { first, bits: 1 }, ..*hold })
    })
}

#[cfg(test)]
mod tests {
    use super::super::event::{Event, Popped};
    use super::super::ledger::{Runs, runs};
    use super::*;

    /// Offsets with their attempts and waits.
    type Open<'a> = &'a [(i64, i32, i64)];

    fn other(next: i64, open: Open<'_>) -> PopLedger {
        let describe = |&(offset, attempts, wait_ms)| Unacknowledged {
            attempts,
            is_early: false,
            offset,
            wait_ms,
        };
        PopLedger {
            next,
            unacknowledged: open.iter().map(describe).collect(),
            ..Default::default()
        }
    }

    /// A consumer has popped 0 to 5 at the time 1000, and holds 1 and 4 until 6000.
    fn own() -> Ledger {
        let mut ledger = Ledger::default();
        ledger.apply(&Event::Popped(Popped {
            at_ms: 1000,
            invisible_ms: 5000,
            attempt: 0,
            retaken: false,
            again: Runs::new(),
            fresh: runs(0..6),
            next: 6,
        }));
        ledger.apply(&Event::Acked(runs([0, 2, 3, 5])));
        ledger
    }

    #[test]
    fn a_merge_keeps_the_acknowledgements_of_both_sides_and_the_later_delivery() {
        let check = |other: PopLedger, replaces, expected: PopLedger, is_ahead_by| {
            let merged = merge(&own(), &other, replaces, 2000).unwrap_or_else(own);
            assert_eq!(merged.next(), expected.next, "{other:?}");
            assert_eq!(unacknowledged(&merged, 2000), expected.unacknowledged, "{other:?}");
            assert_eq!(ahead(&merged, &other), is_ahead_by, "{other:?}");
            assert_eq!(merge(&merged, &other, replaces, 2500), None, "{other:?}");
        };
        let later = other(9, &[(4, 2, 9000), (7, 1, 3000)]);
        check(later.clone(), false, later, 0);
        let earlier = other(3, &[(1, 1, 0), (2, 1, 0)]);
        check(earlier.clone(), false, other(6, &[(1, 1, 4000), (4, 1, 4000)]), 3);
        check(earlier, true, other(3, &[(1, 1, 4000), (2, 1, 0)]), 0);
    }

    #[test]
    fn a_copied_delivery_blocks_an_ordered_queue_until_its_time() {
        let merged = merge(&Ledger::default(), &other(1, &[(0, 2, 9000)]), false, 1000).unwrap();
        assert_eq!(merged.offer_in_order(9999, 8, 7).fresh, 0);
        let offer = merged.offer_in_order(10_000, 8, 7);
        assert_eq!(offer.again[..], [(Run { first: 0, bits: 1 }, 2)]);
    }

    #[test]
    fn an_invalid_description_is_refused() {
        assert_eq!(check(&other(5, &[(0, 0, 0), (4, 9, 9)]), 5), Ok(()));
        let open: [Open<'_>; 5] =
            [&[(5, 1, 0)], &[(-1, 1, 0)], &[(2, 1, 0), (2, 1, 0)], &[(1, -1, 0)], &[(1, 1, -1)]];
        for other in open.map(|it| other(5, it)).into_iter().chain([other(6, &[]), other(-1, &[])])
        {
            assert!(check(&other, 5).is_err(), "{other:?}");
        }
    }
}
