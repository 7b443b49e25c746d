//! Seeded runs of consumers that fail, hang and repeat requests, in lanes that change, against the definition of the order.
//!
//! `SEED=n` runs one seed.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::pops::event::{Event, Popped};

const MESSAGES: usize = 150;
const INVISIBLE_MS: i64 = 1000;

struct World {
    random: StdRng,
    now_ms: i64,
    keys: Vec<Key>,
    /// The lane of each message, and the number of changes of the lanes.
    lanes: Vec<Index>,
    generation: u32,
    ledger: Ledger,
    /// The same ledger, built from the encoded events.
    replayed: Ledger,
    revision: u64,
    groups: MessageGroups,
    /// The offset and the pop time of each unused handle.
    handles: Vec<(i64, i64)>,
    /// The place of each message's last delivery among all deliveries.
    last_delivery: Vec<Option<usize>>,
    deliveries: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let groups = random.random_range(1..20);
        let ungrouped = [0.0, 0.0, 0.05, 1.0][seed as usize % 4];
        let key = |_| {
            let group = random.random_range(1..=groups);
            NonZeroU64::new(group).filter(|_| !random.random_bool(ungrouped))
        };
        Self {
            keys: (0..MESSAGES).map(key).collect(),
            lanes: vec![0; MESSAGES],
            generation: 0,
            random,
            now_ms: 1,
            ledger: Ledger::default(),
            replayed: Ledger::default(),
            revision: 0,
            groups: MessageGroups::default(),
            handles: Vec::new(),
            last_delivery: vec![None; MESSAGES],
            deliveries: 0,
        }
    }

    fn record(&mut self, event: Event) {
        let mut bytes = Vec::new();
        event.write(&mut bytes, &self.ledger, 0);
        let read = Event::read(&mut bytes.as_slice(), &self.replayed, 0).unwrap();
        self.replayed.apply(&read);
        self.ledger.apply(&event);
        self.revision += 1;
    }

    fn conflicts(&self, one: i64, other: i64) -> bool {
        conflict(self.keys[one as usize], self.keys[other as usize])
    }

    fn is_invisible(&self, offset: i64) -> bool {
        let hold = self.ledger.hold_of(offset);
        hold.is_some_and(|hold| !hold.early && hold.invisible_until_ms > self.now_ms)
    }

    fn is_open(&self, offset: i64) -> bool {
        offset >= self.ledger.next() || self.ledger.hold_of(offset).is_some_and(|hold| !hold.early)
    }

    /// Whether the definition lets a response begin with this message.
    fn is_available(&self, offset: i64) -> bool {
        // An early message can still be repeated.
        let is_before = |other| other < offset && !self.ledger.is_acked(other);
        let blocks = |other| self.is_invisible(other) || is_before(other);
        let mut others = (0..MESSAGES as i64).filter(|other| self.conflicts(offset, *other));
        self.is_open(offset) && !others.any(blocks)
    }

    /// Gives some message groups another lane, or some single messages, as a filter does.
    fn change_lanes(&mut self) {
        let share = self.random.random_range(0..10);
        let by_filter = self.random.random_bool(0.3);
        for (offset, (lane, key)) in (0..).zip(self.lanes.iter_mut().zip(&self.keys)) {
            let bucket = key.filter(|_| !by_filter).map_or(offset, NonZeroU64::get);
            *lane = Index::from(bucket % 10 < share);
        }
        self.generation += 1;
    }

    fn plan(&mut self, request: Request) -> Plan {
        self.groups.use_lanes(Some(self.generation));
        loop {
            match self.groups.plan(&self.ledger, self.revision, request) {
                Step::Read(unknown) => {
                    for offset in unknown.iter().flat_map(|run| run.offsets()) {
                        self.groups.restore(
                            offset,
                            self.keys[offset as usize],
                            self.lanes[offset as usize],
                            0,
                        );
                    }
                }
                Step::Release(done) => self.record(Event::Acked(done)),
                Step::Deliver(plan) => return plan,
            }
        }
    }

    /// Does what the broker does with a plan, and returns the offsets of the response.
    fn pop(&mut self, request: Request) -> Vec<i64> {
        let Request { now_ms, attempt, .. } = request;
        let Plan { offer, .. } = self.plan(request);
        let again = Runs::from_iter(offer.again.iter().map(|(run, _)| *run));
        let mut taken = Vec::from_iter(again.iter().flat_map(|run| run.offsets()));
        let count = taken.len() + offer.fresh;

        let mut passed = Vec::new();
        let mut next = self.ledger.next();
        while taken.len() < count && next < MESSAGES as i64 {
            let key = self.keys[next as usize];
            let lane = self.lanes[next as usize];
            let admission = self.groups.admit(key, lane);
            match admission {
                Admission::Take => taken.push(next),
                Admission::Pass => passed.push(next),
                Admission::Stop => break,
            }
            self.groups.add(next, key, lane, (admission == Admission::Take).then_some(attempt));
            next += 1;
        }
        self.check(&taken, request, offer.retaken);
        if taken.is_empty() && passed.is_empty() {
            return taken;
        }

        let repeated = self.groups.deliver_again(&self.ledger, &again, attempt);
        self.record(Event::PoppedByGroup(Popped::retaken(&self.ledger, repeated, now_ms, 0)));
        self.record(Event::PoppedByGroup(Popped {
            at_ms: now_ms,
            invisible_ms: INVISIBLE_MS,
            attempt,
            retaken: offer.retaken,
            again,
            fresh: runs(self.ledger.next()..next),
            next,
        }));
        for offset in passed {
            let at_ms = now_ms;
            self.record(Event::InvisibleTimeChanged {
                offset,
                at_ms,
                invisible_ms: 0,
                suspended: true,
            });
        }
        for &offset in &taken {
            self.handles.push((offset, now_ms));
            self.last_delivery[offset as usize] = Some(self.deliveries);
            self.deliveries += 1;
        }
        taken
    }

    fn check(&self, taken: &[i64], request: Request, retaken: bool) {
        assert!(taken.is_sorted() && taken.len() <= request.max, "{taken:?}");
        for &offset in taken {
            for other in (0..MESSAGES as i64).filter(|other| self.conflicts(offset, *other)) {
                assert!(
                    retaken || !self.is_invisible(other),
                    "{offset} while {other} is in flight"
                );
                let is_skipped = other < offset && self.is_open(other) && !taken.contains(&other);
                assert!(!is_skipped, "{offset} overtakes {other}");
            }
            assert!(retaken || request.lanes.contains(self.lanes[offset as usize]), "{offset}");
            let is_alone = self.keys[offset as usize] == self.keys[taken[0] as usize];
            assert!(is_alone || !request.takes_one_group, "{taken:?}");
        }
        if taken.is_empty() && !retaken {
            let is_own = |offset: &i64| request.lanes.contains(self.lanes[*offset as usize]);
            let available = (0..MESSAGES as i64).filter(is_own).find(|at| self.is_available(*at));
            assert_eq!(available, None, "a message waits without a reason");
        }
    }

    fn ack(&mut self, (offset, popped_ms): (i64, i64)) {
        let acked = self.ledger.check_ack(Run { first: offset, bits: 1 }, popped_ms).runs;
        let available = |world: &Self| (0..MESSAGES as i64).any(|at| world.is_available(at));
        // The pop that an earlier acknowledgement has woken may not have released these yet.
        let is_releasing =
            self.groups.held(&self.ledger).is_ok_and(|held| !released(&held).is_empty());
        let was_available = is_releasing || available(self);

        let Acknowledged { done, early, may_unblock } =
            self.groups.acknowledge(&self.ledger, &acked, self.now_ms);
        self.record(Event::Acked(done));
        self.record(Event::AckedInOrder(early));
        assert!(may_unblock || was_available || !available(self), "{offset} wakes no pop");
    }

    fn step(&mut self) {
        self.now_ms += self.random.random_range(1..20);
        match self.random.random_range(0..100) {
            0 => self.groups = MessageGroups::default(),
            1..3 => self.now_ms += INVISIBLE_MS,
            3 if self.generation > 0 => self.change_lanes(),
            3..35 => {
                let request = Request {
                    now_ms: self.now_ms,
                    max: self.random.random_range(1..8),
                    // Some attempt ids come again.
                    attempt: self.random.random_range(0..40),
                    takes_one_group: self.random.random_bool(0.5),
                    // The main lane also takes the messages of a lane without consumers.
                    lanes: match self.random.random_range(0..5) {
                        0 => LaneSet::ALL,
                        choice => LaneSet::of([choice % 2]),
                    },
                };
                self.pop(request);
            }
            _ if self.handles.is_empty() => {}
            choice => {
                let at =
                    if choice < 70 { 0 } else { self.random.random_range(0..self.handles.len()) };
                let handle = self.handles.remove(at);
                if choice < 96 {
                    self.ack(handle);
                }
            }
        }
    }
}

#[test]
fn the_last_deliveries_of_a_message_group_are_in_order_and_no_other_message_waits() {
    let seeds = std::env::var("SEED").map_or(0..60, |seed| {
        let seed = seed.parse().unwrap();
        seed..seed + 1
    });
    for seed in seeds {
        println!("SEED={seed}");
        let mut world = World::new(seed);
        if seed % 3 > 0 {
            world.change_lanes();
        }
        let has_ended = (0..100_000).any(|_| {
            world.step();
            world.ledger.committed() == MESSAGES as i64
        });
        assert!(has_ended);
        assert_eq!(world.ledger, world.replayed);

        for (later, delivery) in (0..).zip(&world.last_delivery) {
            for earlier in (0..later).filter(|earlier| world.conflicts(*earlier, later)) {
                assert!(world.last_delivery[earlier as usize] < *delivery, "{earlier}, {later}");
            }
            assert!(delivery.is_some());
        }
    }
}
