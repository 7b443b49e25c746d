//! Decides which reservations of one share are granted, and in which order. It does no I/O.
//!
//! Reservations are divided into classes by size. Free memory goes to the class that has the least,
//! and a class that has none may exceed the limit by one reservation. Large uploads therefore
//! cannot keep smaller ones out, and a reservation of any size is granted in the end.

use std::collections::BTreeMap;

/// The largest reservation of each class but the last.
const CLASS_BYTES_MAX: [usize; 3] = [256 << 10, 2 << 20, 8 << 20];

/// The reservations of one share. `W` is the means to wake a waiting request.
#[derive(Debug)]
pub(super) struct Ledger<W> {
    bytes_max: usize,
    classes: [Class<W>; CLASS_BYTES_MAX.len() + 1],
    next_id: u64,
}

#[derive(Debug)]
struct Class<W> {
    used: usize,
    /// The bytes of each waiting request, in the order of arrival.
    waiting: BTreeMap<u64, (usize, W)>,
    /// The oldest and the newest request take turns. In the order of arrival alone, a new client
    /// would wait until every stalled upload before it has had its turn and was ended.
    is_newest_next: bool,
}

/// Memory that the ledger counts as used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Grant {
    class: usize,
    pub(super) bytes: usize,
}

/// The place of a waiting request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticket {
    class: usize,
    id: u64,
}

fn class_of(bytes: usize) -> usize {
    CLASS_BYTES_MAX.partition_point(|max| *max < bytes)
}

impl<W> Ledger<W> {
    pub(super) fn new(bytes_max: usize) -> Self {
        let class = |_| Class { used: 0, waiting: BTreeMap::new(), is_newest_next: false };
        Self { bytes_max, classes: std::array::from_fn(class), next_id: 0 }
    }

    pub(super) fn used(&self) -> usize {
        self.classes.iter().map(|class| class.used).sum()
    }

    /// Grants memory unless it is short, or a waiting request comes first. `charged` is the memory
    /// that is in use without a reservation.
    pub(super) fn try_take(&mut self, bytes: usize, charged: usize) -> Option<Grant> {
        let class = class_of(bytes);
        let used = self.classes[class].used;
        let is_first = self.neediest().is_none_or(|other| used < self.classes[other].used);
        (is_first && self.admits(class, bytes, charged)).then(|| self.take(class, bytes))
    }

    pub(super) fn enqueue(&mut self, bytes: usize, waiter: W) -> Ticket {
        let ticket = Ticket { class: class_of(bytes), id: self.next_id };
        self.next_id += 1;
        self.classes[ticket.class].waiting.insert(ticket.id, (bytes, waiter));
        ticket
    }

    /// Removes a request, unless it was granted.
    pub(super) fn cancel(&mut self, ticket: Ticket) {
        self.classes[ticket.class].waiting.remove(&ticket.id);
    }

    /// Changes the size of a grant, whatever the limit is. The size 0 ends it.
    pub(super) fn resize(&mut self, grant: &mut Grant, bytes: usize) {
        let class = &mut self.classes[grant.class];
        class.used = class.used - grant.bytes + bytes;
        grant.bytes = bytes;
    }

    /// Grants the request whose turn it is, if there is room for it.
    pub(super) fn grant_next(&mut self, charged: usize) -> Option<(Grant, W)> {
        let index = self.neediest()?;
        let Class { waiting, is_newest_next, .. } = &self.classes[index];
        let next =
            if *is_newest_next { waiting.last_key_value() } else { waiting.first_key_value() };
        let (&id, &(bytes, _)) = next?;
        if !self.admits(index, bytes, charged) {
            return None;
        }

        let class = &mut self.classes[index];
        let (_, waiter) = class.waiting.remove(&id)?;
        class.is_newest_next = !class.is_newest_next;
        Some((self.take(index, bytes), waiter))
    }

    /// Of the classes with waiting requests, the one that has the least memory.
    fn neediest(&self) -> Option<usize> {
        let classes = self.classes.iter().enumerate();
        let waiting = classes.filter(|(_, class)| !class.waiting.is_empty());
        waiting.min_by_key(|(_, class)| class.used).map(|(index, _)| index)
    }

    fn admits(&self, class: usize, bytes: usize, charged: usize) -> bool {
        self.used() + charged + bytes <= self.bytes_max
            || self.classes[class].used == 0 && charged < self.bytes_max
    }

    fn take(&mut self, class: usize, bytes: usize) -> Grant {
        self.classes[class].used += bytes;
        Grant { class, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn granted(ledger: &mut Ledger<usize>) -> Vec<(Grant, usize)> {
        std::iter::from_fn(|| ledger.grant_next(0)).collect()
    }

    #[test]
    fn a_reservation_larger_than_the_share_runs_alone() {
        let mut ledger = Ledger::new(10 * MIB);
        let mut first = ledger.try_take(16 * MIB, 0).unwrap();
        assert_eq!(ledger.try_take(16 * MIB, 0), None);
        ledger.enqueue(16 * MIB, 0);
        assert_eq!(granted(&mut ledger), []);

        ledger.resize(&mut first, 0);
        assert_eq!(granted(&mut ledger).len(), 1);
    }

    #[test]
    fn smaller_requests_pass_large_uploads_and_get_the_memory_that_these_free() {
        let mut ledger = Ledger::new(8 * MIB);
        let [mut large, _] = [4, 4].map(|size| ledger.try_take(size * MIB, 0).unwrap());
        ledger.enqueue(4 * MIB, 0);

        assert!(ledger.try_take(MIB, 0).is_some(), "its class has nothing");
        assert_eq!(ledger.try_take(MIB, 0), None);
        ledger.enqueue(MIB, 1);
        ledger.resize(&mut large, 0);
        assert_eq!(Vec::from_iter(granted(&mut ledger).iter().map(|(_, waiter)| *waiter)), [1]);
    }

    #[test]
    fn the_oldest_and_the_newest_request_take_turns() {
        let mut ledger = Ledger::new(5 * MIB);
        let tickets = Vec::from_iter((0..6).map(|waiter| ledger.enqueue(MIB, waiter)));
        ledger.cancel(tickets[1]);
        let order = Vec::from_iter(granted(&mut ledger).iter().map(|(_, waiter)| *waiter));
        assert_eq!(order, [0, 5, 2, 4, 3]);
    }

    #[test]
    fn nothing_is_granted_while_charges_fill_the_share() {
        let mut ledger = Ledger::<usize>::new(8 * MIB);
        assert_eq!(ledger.try_take(MIB, 8 * MIB), None);
        assert!(ledger.try_take(MIB, 8 * MIB - 1).is_some());
    }

    #[test]
    fn every_request_is_granted_and_the_limit_is_exceeded_by_one_of_each_class_at_most() {
        const SIZES: [usize; 5] = [40 << 10, 200 << 10, MIB, 4 * MIB, 16 * MIB];
        for seed in 1..200_usize {
            let mut state = seed;
            let mut random = move |below: usize| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33) % below
            };
            let mut ledger = Ledger::new(12 * MIB);
            let mut held = Vec::new();
            let mut arrived = 0;
            let mut ended = 0;

            while ended < 200 {
                if arrived < 200 && (held.is_empty() || random(3) > 0) {
                    let bytes = SIZES[random(SIZES.len())];
                    match ledger.try_take(bytes, 0) {
                        Some(grant) => held.push(grant),
                        None => _ = ledger.enqueue(bytes, arrived),
                    }
                    arrived += 1;
                } else {
                    assert!(!held.is_empty(), "seed {seed}: requests wait, and none is running");
                    let mut grant = held.swap_remove(random(held.len()));
                    ledger.resize(&mut grant, 0);
                    ended += 1;
                }
                held.extend(granted(&mut ledger).into_iter().map(|(grant, _)| grant));
                assert!(ledger.used() <= 12 * MIB + SIZES.iter().sum::<usize>(), "seed {seed}");
            }
            assert_eq!(ledger.used(), 0, "seed {seed}");
        }
    }
}
