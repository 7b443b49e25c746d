//! Tracks the receipt handles to renew for each consumer, and when. This module does no I/O;
//! [`crate::renewal`] calls the brokers.
//!
//! A consumer keeps the handle with which it received a message. A renewal may give the message a
//! newer handle, which only this proxy knows. All times are those of the proxy's monotonic clock.
//! The times in a handle are a broker's, and are not read here.
//!
//! # States
//!
//! | state | meaning | next |
//! | --- | --- | --- |
//! | held | `take` has added it | renewing by `begin`; former or gone by `release` or `due` |
//! | renewing | a request is at the broker | held by `renewed` or `failed` |
//! | former | it was renewed and is no longer held | gone after ten minutes |
//!
//! `due` drops a receipt that has expired, has been held for too long, or whose response was
//! lost. `abandon`, `leave` and `end` remove receipts that are held or renewing.
//!
//! # Invariant
//!
//! A receipt has at most one renewal in progress, and `release` returns no handle during it. An
//! acknowledgement therefore does not use a handle that a renewal is about to replace.
//!
//! # After a crash
//!
//! Nothing is stored. The renewals stop, and the broker redelivers each unacknowledged message when
//! its invisible time ends.

mod attempts;
mod former;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

pub use attempts::{Attempt, Attempts};
use backend::handle::Handle;
pub use former::{Former, FormerReceipts};

use crate::http2::Arrival;

/// A receipt is renewed this long before its message would become visible.
pub const AHEAD_MS: i64 = 10_000;
/// Limit (gRPC): Receipt handles that one proxy renews. Further messages keep the invisible time
/// with which they were received.
pub const RECEIPTS_MAX: usize = 1_000_000;
/// The limit on renewals in one round. The others wait for the next round.
const DUE_MAX: usize = 100_000;
/// A receipt is verified at most once in this time, however often its client asks for more
/// messages.
const VERIFY_PERIOD_MS: i64 = 500;

/// The receipts that this proxy renews.
#[derive(Debug, Default)]
pub struct Receipts {
    by_client: HashMap<String, HashMap<Key, Held>>,
    count: usize,
    pub former: FormerReceipts,
    pub attempts: Attempts,
}

/// A response with messages whose receipts are to be renewed.
#[derive(Debug)]
pub struct Delivery<'d> {
    pub client: &'d str,
    pub group: &'d str,
    pub topic: &'d str,
    pub visible_at_ms: i64,
    /// The receipts of a lost response are not renewed, so its messages return after their
    /// invisible time.
    pub arrival: &'d Arc<Arrival>,
}

/// A receipt as the consumer knows it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    group: String,
    handle: String,
}

#[derive(Debug)]
struct Held {
    topic: String,
    /// The handle since the last renewal.
    newest: String,
    taken_ms: i64,
    visible_at_ms: i64,
    /// The earliest time of the next verification.
    verify_at_ms: i64,
    arrival: Arc<Arrival>,
    /// Whether a renewal has succeeded.
    renewed: bool,
    /// Whether a renewal is in progress.
    busy: bool,
}

impl Held {
    fn renewal(&self, client: &str, key: &Key) -> Renewal {
        Renewal {
            client: client.to_owned(),
            group: key.group.clone(),
            topic: self.topic.clone(),
            handle: key.handle.clone(),
            newest: self.newest.clone(),
        }
    }

    /// Keeps the newest handle for later requests of the consumer.
    fn leave_to(&self, former: &mut FormerReceipts, key: &Key, now_ms: i64) {
        if self.renewed {
            let kept = Former { newest: self.newest.clone(), is_dead_letter: false };
            former.keep(&key.group, &key.handle, kept, now_ms);
        }
    }
}

/// A renewal to request from a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewal {
    pub client: String,
    pub group: String,
    pub topic: String,
    /// The handle that the consumer has.
    pub handle: String,
    /// The handle that the broker knows.
    pub newest: String,
}

/// The result of releasing a receipt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Release {
    /// No newer handle is known.
    Unknown,
    /// The handle that the broker knows.
    Now(String),
    /// A renewal is in progress. Try again when it has ended.
    Busy,
}

/// A message whose consumer has left, or has never received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Left {
    pub group: String,
    pub topic: String,
    pub handle: String,
}

impl Receipts {
    /// Adds one message of a delivery. Returns false if the limit of receipts is reached.
    pub fn take(&mut self, delivery: &Delivery<'_>, handle: &str, now_ms: i64) -> bool {
        let Delivery { client, group, topic, visible_at_ms, arrival } = *delivery;
        if self.count >= RECEIPTS_MAX {
            return false;
        }

        let held = Held {
            topic: topic.to_owned(),
            newest: handle.to_owned(),
            taken_ms: now_ms,
            visible_at_ms,
            verify_at_ms: now_ms,
            arrival: arrival.clone(),
            renewed: false,
            busy: false,
        };

        let key = Key { group: group.to_owned(), handle: handle.to_owned() };
        if self.by_client.entry(client.to_owned()).or_default().insert(key, held).is_none() {
            self.count += 1;
        }
        true
    }

    /// Stops renewing a receipt, because its consumer has finished with the message. A repeated
    /// call returns the same handle.
    pub fn release(&mut self, client: &str, group: &str, handle: &str, now_ms: i64) -> Release {
        let key = Key { group: group.to_owned(), handle: handle.to_owned() };
        match self.by_client.get(client).and_then(|held| held.get(&key)) {
            Some(held) if held.busy => Release::Busy,
            Some(held) => {
                held.leave_to(&mut self.former, &key, now_ms);
                self.remove(client, &key).map_or(Release::Unknown, |held| Release::Now(held.newest))
            }
            None => match self.former.get(group, handle) {
                Some(former) => Release::Now(former.newest.clone()),
                None => Release::Unknown,
            },
        }
    }

    /// Removes the receipt of a message that did not reach its consumer. The result has the newest
    /// handle.
    pub fn abandon(&mut self, client: &str, group: &str, handle: &str) -> Option<Left> {
        let key = Key { group: group.to_owned(), handle: handle.to_owned() };
        let gone = self.remove(client, &key)?;
        Some(Left { group: key.group, topic: gone.topic, handle: gone.newest })
    }

    /// The renewals that are due, by broker, except at the brokers that are `skipped`. The caller
    /// must confirm each with [`Receipts::begin`], because its receipt may change while it waits.
    pub fn due(
        &mut self,
        now_ms: i64,
        held_max_ms: i64,
        skipped: impl Fn(&str) -> bool,
    ) -> HashMap<String, Vec<Renewal>> {
        let mut due: HashMap<String, Vec<Renewal>> = HashMap::new();
        let mut found = 0;
        let mut dropped = 0;

        self.former.expire(now_ms);
        self.attempts.expire();

        self.by_client.retain(|client, receipts| {
            receipts.retain(|key, held| {
                if held.busy || held.visible_at_ms - now_ms > AHEAD_MS {
                    return true;
                }
                let has_ended = now_ms - held.taken_ms >= held_max_ms
                    || held.visible_at_ms <= now_ms
                    || held.arrival.is_lost();
                let handle = Handle::parse(&held.newest).ok().filter(|_| !has_ended);
                let Some(broker) = handle.map(|handle| handle.broker) else {
                    dropped += 1;
                    // The broker accepts an acknowledgement until it redelivers the message.
                    held.leave_to(&mut self.former, key, now_ms);
                    return false;
                };

                if found >= DUE_MAX || skipped(broker) {
                    return true;
                }
                found += 1;
                due.entry(broker.to_owned()).or_default().push(held.renewal(client, key));
                true
            });
            !receipts.is_empty()
        });

        self.count -= dropped;
        due
    }

    /// Early renewals for the receipts of a client. A broker refuses those whose messages the
    /// client no longer holds.
    pub fn verifications(&mut self, client: &str, now_ms: i64) -> Vec<Renewal> {
        let mut renewals = Vec::new();
        for (key, held) in self.by_client.get_mut(client).into_iter().flatten() {
            if held.verify_at_ms <= now_ms {
                held.verify_at_ms = now_ms + VERIFY_PERIOD_MS;
                renewals.push(held.renewal(client, key));
            }
        }
        renewals
    }

    /// Marks the responses as lost that were sent to a client in this period.
    pub fn mark_lost(&mut self, client: &str, period_ms: &Range<i64>) {
        let held = self.by_client.get(client).into_iter().flat_map(HashMap::values);
        for held in held.filter(|held| period_ms.contains(&held.taken_ms)) {
            held.arrival.mark_lost();
        }
    }

    /// Begins a renewal, unless it is no longer needed. If this returns true, the receipt cannot be
    /// given up until the caller reports the result with `renewed` or `failed`.
    pub fn begin(&mut self, renewal: &Renewal, now_ms: i64) -> bool {
        let is_current = |held: &&mut Held| !held.busy && held.newest == renewal.newest;
        let Some(held) = self.held(renewal).filter(is_current) else { return false };
        held.busy = held.visible_at_ms > now_ms && !held.arrival.is_lost();
        held.busy
    }

    /// Records that the broker hides the message until `visible_at_ms` under the handle `newest`.
    /// Returns false if the receipt has been removed in the meantime.
    #[must_use]
    pub fn renewed(&mut self, renewal: &Renewal, newest: String, visible_at_ms: i64) -> bool {
        let Some(held) = self.held(renewal) else { return false };
        held.newest = newest;
        held.visible_at_ms = visible_at_ms;
        held.renewed = true;
        held.busy = false;
        true
    }

    /// Records a failed renewal. Unless the failure `is_final`, the renewal is repeated until the
    /// message is visible.
    pub fn failed(&mut self, renewal: &Renewal, is_final: bool, now_ms: i64) {
        let Some(held) = self.held(renewal) else { return };
        held.busy = false;
        if is_final {
            self.release(&renewal.client, &renewal.group, &renewal.handle, now_ms);
        }
    }

    /// Removes and returns the receipts of a client that is gone.
    pub fn leave(&mut self, client: &str) -> Vec<Left> {
        let held = self.by_client.remove(client).unwrap_or_default();
        self.count -= held.len();
        let left = held.into_iter();
        left.map(|(key, held)| Left { group: key.group, topic: held.topic, handle: held.newest })
            .collect()
    }

    /// Removes all receipts, and returns those that were renewed. The broker may have replaced
    /// their handles, and no other proxy knows the newer ones. The other receipts remain valid at
    /// any proxy.
    pub fn end(&mut self) -> Vec<Left> {
        let all = std::mem::take(&mut self.by_client).into_values().flatten();
        self.count = 0;
        all.filter(|(_, held)| held.renewed)
            .map(|(key, held)| Left { group: key.group, topic: held.topic, handle: held.newest })
            .collect()
    }

    /// The number of messages that a client holds.
    pub fn held_by(&self, client: &str) -> usize {
        let held = self.by_client.get(client).into_iter().flat_map(HashMap::values);
        held.filter(|held| !held.arrival.is_lost()).count()
    }

    /// Any one of the receipts of a client.
    pub fn any_of(&self, client: &str) -> Option<Renewal> {
        let (key, held) = self.by_client.get(client)?.iter().next()?;
        Some(held.renewal(client, key))
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn remove(&mut self, client: &str, key: &Key) -> Option<Held> {
        let held = self.by_client.get_mut(client)?;
        let gone = held.remove(key)?;
        if held.is_empty() {
            self.by_client.remove(client);
        }
        self.count -= 1;
        Some(gone)
    }

    fn held(&mut self, renewal: &Renewal) -> Option<&mut Held> {
        let key = Key { group: renewal.group.clone(), handle: renewal.handle.clone() };
        self.by_client.get_mut(&renewal.client)?.get_mut(&key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD_MAX_MS: i64 = 3_600_000;
    /// A handle as the consumer got it, and one that the broker gave later.
    const H: &str = "7 1 60000 3 0 b 2 7";
    const NEWER: &str = "7 2 60000 3 0 b 2 7";

    fn take(receipts: &mut Receipts, client: &str, handle: &str, now_ms: i64) {
        let arrival = &Arc::default();
        let visible_at_ms = now_ms + 60_000;
        let delivery = Delivery { client, group: "g", topic: "t", visible_at_ms, arrival };
        assert!(receipts.take(&delivery, handle, now_ms));
    }

    fn taken() -> Receipts {
        let mut receipts = Receipts::default();
        take(&mut receipts, "c", H, 0);
        receipts
    }

    /// What is due at every broker.
    fn due(receipts: &mut Receipts, now_ms: i64) -> Vec<Renewal> {
        receipts.due(now_ms, HELD_MAX_MS, |_| false).into_values().flatten().collect()
    }

    /// The one renewal that is due, begun.
    fn begun(receipts: &mut Receipts, now_ms: i64) -> Renewal {
        let renewal = due(receipts, now_ms).pop().unwrap();
        assert!(receipts.begin(&renewal, now_ms));
        renewal
    }

    #[test]
    fn a_receipt_is_renewed_shortly_before_its_time_for_three_hours() {
        let mut receipts = taken();
        assert!(due(&mut receipts, 49_999).is_empty());
        let mut renewals = 0;
        let mut now_ms = 50_000;
        while let Some(renewal) = due(&mut receipts, now_ms).pop() {
            assert!(receipts.begin(&renewal, now_ms));
            assert!(due(&mut receipts, now_ms).is_empty(), "one renewal at a time");
            renewals += 1;
            assert!(receipts.renewed(&renewal, NEWER.to_owned(), now_ms + 60_000));
            now_ms += 60_000 - AHEAD_MS;
        }
        assert_eq!((renewals, now_ms), (HELD_MAX_MS / 50_000 - 1, HELD_MAX_MS));
        assert!(receipts.is_empty());
    }

    #[test]
    fn a_consumer_acknowledges_with_the_handle_it_got_and_the_broker_sees_the_newest() {
        let mut receipts = taken();
        let renewal = begun(&mut receipts, 55_000);
        assert_eq!(receipts.release("c", "g", H, 55_000), Release::Busy);
        assert!(receipts.renewed(&renewal, NEWER.to_owned(), 120_000));
        for _repeated in 0..2 {
            assert_eq!(receipts.release("c", "g", H, 55_000), Release::Now(NEWER.to_owned()));
        }
        assert_eq!(receipts.release("c", "other", H, 55_000), Release::Unknown);
        assert!(receipts.is_empty() && due(&mut receipts, 115_000).is_empty());
    }

    #[test]
    fn what_waits_for_its_renewal_can_be_acknowledged_and_is_not_renewed_then() {
        let mut receipts = taken();
        let renewal = due(&mut receipts, 55_000).pop().unwrap();
        assert_eq!(receipts.release("c", "g", H, 55_000), Release::Now(H.to_owned()));
        assert!(!receipts.begin(&renewal, 55_000));
        let mut receipts = taken();
        let renewal = due(&mut receipts, 55_000).pop().unwrap();
        assert!(!receipts.begin(&renewal, 60_000), "others may have it by now");
    }

    #[test]
    fn each_broker_has_its_own_renewals_and_one_may_be_passed_over() {
        let mut receipts = taken();
        let other = H.replace('b', "other");
        take(&mut receipts, "c", &other, 0);
        let brokers = |due: HashMap<String, Vec<Renewal>>| {
            let mut brokers: Vec<_> = due.into_iter().map(|(b, all)| (b, all.len())).collect();
            brokers.sort();
            brokers
        };
        let all = brokers(receipts.due(55_000, HELD_MAX_MS, |_| false));
        assert_eq!(all, [("b".to_owned(), 1), ("other".to_owned(), 1)]);
        let one = brokers(receipts.due(55_000, HELD_MAX_MS, |broker| broker == "b"));
        assert_eq!(one, [("other".to_owned(), 1)]);
    }

    #[test]
    fn failed_renewals_are_repeated_and_do_not_lose_the_newest_handle() {
        let mut receipts = taken();
        let renewal = begun(&mut receipts, 50_000);
        assert!(receipts.renewed(&renewal, NEWER.to_owned(), 110_000));
        for now_ms in (100_000..110_000).step_by(1000) {
            let renewal = begun(&mut receipts, now_ms);
            receipts.failed(&renewal, false, now_ms);
        }
        assert!(due(&mut receipts, 110_000).is_empty() && receipts.is_empty());
        assert_eq!(receipts.release("c", "g", H, 120_000), Release::Now(NEWER.to_owned()));
    }

    #[test]
    fn a_refused_renewal_is_not_repeated() {
        let mut receipts = taken();
        let renewal = begun(&mut receipts, 50_000);
        receipts.failed(&renewal, true, 50_000);
        assert!(receipts.is_empty());
    }

    #[test]
    fn whoever_leaves_gives_everything_back() {
        let mut receipts = taken();
        let others = [H.replace('7', "8"), H.replace('7', "9")];
        take(&mut receipts, "c", &others[0], 0);
        take(&mut receipts, "other", &others[1], 0);
        let mut left: Vec<_> = receipts.leave("c").into_iter().map(|left| left.handle).collect();
        left.sort();
        assert_eq!(left, [H, &others[0]]);
        assert_eq!(receipts.len(), 1);
    }

    #[test]
    fn who_leaves_during_a_renewal_is_known_to_be_gone_when_it_ends() {
        let mut receipts = taken();
        let renewal = begun(&mut receipts, 55_000);
        let left = receipts.abandon("c", "g", H).unwrap();
        assert_eq!((left.handle.as_str(), receipts.len()), (H, 0));
        assert!(!receipts.renewed(&renewal, NEWER.to_owned(), 120_000));
        assert_eq!(receipts.abandon("c", "g", H), None);
    }

    #[test]
    fn at_the_end_what_was_renewed_is_given_back_and_the_rest_stays_good_elsewhere() {
        let mut receipts = taken();
        let renewal = begun(&mut receipts, 55_000);
        assert!(receipts.renewed(&renewal, NEWER.to_owned(), 120_000));
        take(&mut receipts, "c", &H.replace('7', "8"), 60_000);
        let left: Vec<_> = receipts.end().into_iter().map(|left| left.handle).collect();
        assert_eq!((left, receipts.len()), (vec![NEWER.to_owned()], 0));
    }

    #[test]
    fn what_is_visible_already_is_not_renewed() {
        let mut receipts = taken();
        assert!(due(&mut receipts, 60_000).is_empty());
        assert!(receipts.is_empty());
    }

    #[test]
    fn only_the_receipts_of_a_lost_response_are_no_longer_renewed() {
        let mut receipts = taken();
        let later = H.replace('7', "8");
        take(&mut receipts, "c", &later, 1000);
        receipts.mark_lost("c", &(0..1000));
        assert_eq!(receipts.held_by("c"), 1);

        let due = due(&mut receipts, 55_000).into_iter().map(|renewal| renewal.handle);
        assert_eq!((due.collect::<Vec<_>>(), receipts.len()), (vec![later], 1));
    }

    #[test]
    fn a_verification_is_rare_and_does_not_overlap_a_renewal() {
        let mut receipts = taken();
        let verification = receipts.verifications("c", 55_000).pop().unwrap();
        assert!(receipts.verifications("c", 55_000 + VERIFY_PERIOD_MS - 1).is_empty());

        let renewal = begun(&mut receipts, 55_000);
        assert!(!receipts.begin(&verification, 55_000));
        assert!(receipts.renewed(&renewal, NEWER.to_owned(), 120_000));
        assert!(!receipts.begin(&verification, 55_000), "its handle has been replaced");
    }
}
