//! A broker group under the real rules of the controller, with crashes, cut links, lost answers, and brokers that hand
//! over before they end.
//!
//! The replicas are small models that keep to the rules of `docs/replication.md`. Each planted bug breaks one of
//! them, and the simulation has to notice. `FERROMQ_SEEDS=1000000 cargo test -p controller --release --test simulation`
//! runs longer.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::collections::{BTreeMap, BTreeSet};

use controller::election::{self, Choice, Goal};
use controller::groups::{BrokerId, Change, Group, Groups};
use controller::liveness::{Heartbeat, Liveness};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// While a change of the set is open, the master waits for the new set alone.
    AcksByNewSetOnly,
    /// While a change of the set is open, the master waits for the old set alone.
    AcksByOldSetOnly,
    /// A copy counts before it is on the disk.
    AcksWhatIsNotSynced,
    /// What a replica said of its log in an older epoch counts in the next.
    TakesAcksOfAnOldEpoch,
    /// A replica enters the set that has not all that was acknowledged.
    JoinsTooEarly,
    /// Whoever has the longest log becomes master, in sync or not.
    ElectsAnybody,
    /// Who is about to end is taken for the one who stays.
    KeepsWhoLeaves,
}

/// A message: the epoch it was written in, and its number.
type Message = (i32, u64);

#[derive(Debug, Clone, Default)]
struct Replica {
    log: Vec<Message>,
    synced: usize,
    up: bool,
    /// The newest epoch it has heard of, and who is master in it.
    epoch: i32,
    master: Option<BrokerId>,
    /// Its log agrees with the master's up to its end.
    matched: bool,
    leading: Option<Leading>,
    /// It was told to end, and has told so.
    leaves: bool,
}

#[derive(Debug, Clone, Default)]
struct Leading {
    in_sync: BTreeSet<BrokerId>,
    in_sync_epoch: i32,
    /// A set the controller was asked for and has not answered about.
    open: Option<BTreeSet<BrokerId>>,
    acked: BTreeMap<BrokerId, usize>,
    kept: usize,
    /// Where its log ended when it became master: all that was acknowledged before lies there.
    begin: usize,
}

struct World {
    bug: Bug,
    random: SmallRng,
    now: i64,
    groups: Groups,
    liveness: Liveness,
    replicas: BTreeMap<BrokerId, Replica>,
    /// Directions in which nothing passes; 0 is the controller.
    cut: BTreeSet<(BrokerId, BrokerId)>,
    acknowledged: BTreeSet<Message>,
    sent: u64,
}

const CONTROLLER: BrokerId = 0;

impl World {
    fn new(seed: u64, bug: Bug) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let count = *[2, 3, 3, 5].choose(&mut random).unwrap();
        let mut groups = Groups::default();
        for id in 1..=count {
            let (cluster, group, check_code) = ("c".into(), "g".into(), format!("a{id};{id}"));
            groups.apply(&Change::TakeId { cluster, group, id, check_code }).unwrap();
        }
        let up = || Replica { up: true, ..Replica::default() };
        Self {
            bug,
            random,
            now: 0,
            groups,
            liveness: Liveness::default(),
            replicas: (1..=count).map(|id| (id, up())).collect(),
            cut: BTreeSet::new(),
            acknowledged: BTreeSet::new(),
            sent: 0,
        }
    }

    fn group(&self) -> &Group {
        self.groups.get("g").unwrap()
    }

    fn passes(&self, from: BrokerId, to: BrokerId) -> bool {
        !self.cut.contains(&(from, to))
    }

    fn any(&mut self) -> BrokerId {
        let count = self.replicas.len() as i64;
        self.random.random_range(1..=count)
    }

    fn step(&mut self, faults: bool) -> Result<(), String> {
        self.now += self.random.random_range(0..300);
        let id = self.any();
        match self.random.random_range(0..if faults { 100 } else { 88 }) {
            0..20 => self.send(id),
            20..50 => self.copy(id),
            50..58 => self.sync(id),
            58..74 => self.beat(id),
            74..82 => self.ask_for_set(id),
            82..88 => self.elect(),
            88..90 => self.crash(id),
            90 => self.leave(id)?,
            91..95 => {
                let replica = self.replicas.get_mut(&id).unwrap();
                replica.up = true;
            }
            95..98 => {
                let from = self.random.random_range(0..=self.replicas.len() as i64);
                self.cut.insert((from, id));
                if self.random.random_bool(0.5) {
                    self.cut.insert((id, from));
                }
            }
            _ => self.cut.clear(),
        }
        self.check()
    }

    fn send(&mut self, id: BrokerId) {
        let replica = self.replicas.get_mut(&id).unwrap();
        if replica.up && replica.leading.is_some() {
            self.sent += 1;
            replica.log.push((replica.epoch, self.sent));
        }
    }

    fn sync(&mut self, id: BrokerId) {
        let replica = self.replicas.get_mut(&id).unwrap();
        if replica.up {
            replica.synced = replica.log.len();
        }
        self.acknowledge(id);
    }

    fn crash(&mut self, id: BrokerId) {
        let replica = self.replicas.get_mut(&id).unwrap();
        let log = replica.log[..replica.synced].to_vec();
        // It knows no master until the controller tells it of one, and no epoch it may lead.
        *replica = Replica { synced: log.len(), log, epoch: replica.epoch, ..Replica::default() };
        self.liveness.restarted("g", id);
    }

    /// A replica is told to end: the controller sees to it that another one leads and nobody waits for this one. Then it
    /// is gone.
    fn leave(&mut self, id: BrokerId) -> Result<(), String> {
        let up = self.replicas[&id].up;
        if !up || !self.passes(id, CONTROLLER) || !self.passes(CONTROLLER, id) {
            return Ok(());
        }
        self.replicas.get_mut(&id).unwrap().leaves = self.bug != Bug::KeepsWhoLeaves;
        self.beat(id);
        self.agree(Goal::Anybody);
        let alive = |id| self.liveness.alive("g", id, self.now);
        if let Some(change) = election::dismissal("g", self.group(), alive) {
            self.groups.apply(&change).unwrap();
        }
        let (group, now) = (self.group(), self.now);
        let can_lead = |other: &BrokerId| {
            let beat = self.liveness.alive("g", *other, now);
            *other != id && beat.is_some_and(|beat| !beat.leaves)
        };
        if group.master == Some(id) && group.in_sync.iter().any(can_lead) {
            return Err(format!("{id} is about to end, and still master: {group:?}"));
        }
        if group.master != Some(id) && group.in_sync.contains(&id) {
            return Err(format!("{id} is about to end, and waited for: {group:?}"));
        }
        self.sync(id);
        self.crash(id);
        Ok(())
    }

    /// The follower takes some of its master's log and says how far it is.
    fn copy(&mut self, id: BrokerId) {
        let follower = self.replicas[&id].clone();
        let Some(from) = follower.master.filter(|from| *from != id && follower.up) else { return };
        let master = self.replicas[&from].clone();
        let follows = master.leading.is_some() && master.epoch == follower.epoch;
        if !master.up || !follows || !self.passes(from, id) {
            return;
        }
        if !follower.matched && self.bug == Bug::TakesAcksOfAnOldEpoch {
            let leading = self.replicas.get_mut(&from).unwrap().leading.as_mut().unwrap();
            leading.acked.insert(id, follower.synced);
            self.acknowledge(from);
        }
        let copy = self.replicas.get_mut(&id).unwrap();
        if !copy.matched {
            let common = copy.log.iter().zip(&master.log).take_while(|(a, b)| a == b).count();
            copy.log.truncate(common);
            copy.synced = copy.synced.min(common);
            copy.matched = true;
        }
        let (at, some) = (copy.log.len(), self.random.random_range(0..4));
        copy.log.extend(master.log.iter().skip(at).take(some));
        if self.random.random_bool(0.7) {
            copy.synced = copy.log.len();
        }
        let end = if self.bug == Bug::AcksWhatIsNotSynced { copy.log.len() } else { copy.synced };
        if self.passes(id, from) {
            let leading = self.replicas.get_mut(&from).unwrap().leading.as_mut().unwrap();
            leading.acked.insert(id, end);
            self.acknowledge(from);
        }
    }

    /// What everybody has whose word is needed is acknowledged.
    fn acknowledge(&mut self, id: BrokerId) {
        let (bug, master) = (self.bug, self.replicas.get_mut(&id).unwrap());
        let synced = master.synced;
        let Some(leading) = master.leading.as_mut().filter(|_| master.up) else { return };
        let mut needed = leading.in_sync.clone();
        match (&leading.open, bug) {
            (None, _) | (_, Bug::AcksByOldSetOnly) => {}
            (Some(open), Bug::AcksByNewSetOnly) => needed.clone_from(open),
            (Some(open), _) => needed.extend(open),
        }
        needed.remove(&id);
        let acked = needed.iter().map(|id| leading.acked.get(id).copied().unwrap_or(0));
        let kept = acked.min().unwrap_or(synced).min(synced);
        if kept > leading.kept {
            self.acknowledged.extend(&master.log[leading.kept..kept]);
            leading.kept = kept;
        }
    }

    /// A heartbeat, and what its answer says.
    fn beat(&mut self, id: BrokerId) {
        let replica = &self.replicas[&id];
        if !replica.up || !self.passes(id, CONTROLLER) {
            return;
        }
        let group = self.group();
        // It leads no more after a crash: what it had in its last epoch may be gone.
        if group.master == Some(id) && group.epoch == replica.epoch && replica.leading.is_none() {
            self.liveness.restarted("g", id);
            self.agree(Goal::Anybody);
        }
        let replica = &self.replicas[&id];
        let beat = Heartbeat {
            address: String::new(),
            connection: 0,
            timeout_ms: 15_000,
            epoch: replica.log.last().map_or(0, |message| message.0),
            end: replica.synced as i64,
            priority: 0,
            keeps_in_sync: true,
            leaves: replica.leaves,
        };
        self.liveness.beat("g", id, beat, self.now);
        if self.group().epoch == 0 {
            self.agree(Goal::Asked(id));
        }
        if self.passes(CONTROLLER, id) {
            self.learn(id);
        }
    }

    fn learn(&mut self, id: BrokerId) {
        let group = self.group().clone();
        let replica = self.replicas.get_mut(&id).unwrap();
        if group.epoch > replica.epoch || (replica.master.is_none() && group.master != Some(id)) {
            replica.epoch = group.epoch;
            replica.master = group.master;
            replica.matched = false;
            replica.leading = (group.master == Some(id))
                .then(|| Leading { begin: replica.log.len(), ..Leading::default() });
        }
        if let Some(leading) = &mut replica.leading
            && group.epoch == replica.epoch
            && group.in_sync_epoch > leading.in_sync_epoch
        {
            leading.in_sync = group.in_sync;
            leading.in_sync_epoch = group.in_sync_epoch;
            leading.open = None;
        }
    }

    /// The master wants the set to be those who keep up, now and then also those who do not.
    fn ask_for_set(&mut self, id: BrokerId) {
        let early = self.bug == Bug::JoinsTooEarly;
        let replica = self.replicas.get_mut(&id).unwrap();
        let epoch = replica.epoch;
        let Some(leading) = replica.leading.as_mut().filter(|_| replica.up) else { return };
        let wanted = match &leading.open {
            // The answer was lost: ask for the same again, until it is known what became of it.
            Some(open) => open.clone(),
            None => {
                let mut wanted = BTreeSet::from([id]);
                for (other, acked) in &leading.acked {
                    let whole = *acked >= leading.kept.max(leading.begin) || early;
                    if whole && self.random.random_bool(0.8) {
                        wanted.insert(*other);
                    }
                }
                wanted
            }
        };
        if wanted == leading.in_sync {
            return;
        }
        leading.open = Some(wanted.clone());
        let in_sync_epoch = leading.in_sync_epoch;
        if !self.passes(id, CONTROLLER) {
            return;
        }
        let group = "g".to_owned();
        let change =
            Change::AlterInSync { group, master: Some(id), epoch, in_sync_epoch, in_sync: wanted };
        let _ = self.groups.apply(&change);
        if self.passes(CONTROLLER, id) && self.random.random_bool(0.7) {
            self.learn(id);
            self.acknowledge(id);
        }
    }

    /// The controller looks whether the master is there.
    fn elect(&mut self) {
        let group = self.group();
        if group.epoch > 0
            && group.master.is_none_or(|id| self.liveness.is_gone("g", id, 0, self.now))
        {
            self.agree(Goal::Anybody);
        } else if self.random.random_bool(0.05) {
            let id = self.any();
            self.agree(Goal::Designated(id));
        }
    }

    fn agree(&mut self, wish: Goal) {
        let group = self.group().clone();
        let anybody = self.bug == Bug::ElectsAnybody;
        let alive = |id| self.liveness.alive("g", id, self.now);
        let choice = election::choose(&group, alive, wish, anybody);
        if choice == Choice::Nobody && wish != Goal::Anybody {
            return;
        }
        if let Some(change) = election::change("g", &group, &choice) {
            self.groups.apply(&change).unwrap();
        }
    }

    fn check(&self) -> Result<(), String> {
        let leading = self.replicas.values().filter(|it| it.leading.is_some());
        let mut epochs: Vec<i32> = leading.map(|it| it.epoch).collect();
        epochs.sort_unstable();
        if let Some(twice) = epochs.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("epoch {} has two masters", twice[0]));
        }
        for id in &self.group().in_sync {
            let replica = &self.replicas[id];
            // Acknowledged messages are in the order of the log.
            let mut log = replica.log[..replica.synced].iter();
            if let Some(lost) =
                self.acknowledged.iter().find(|message| !log.any(|it| it == *message))
            {
                return Err(format!("replica {id} may become master and lacks {lost:?}"));
            }
        }
        Ok(())
    }

    /// Without faults everything is well again after a while.
    fn heal(&mut self) -> Result<(), String> {
        self.cut.clear();
        for replica in self.replicas.values_mut() {
            replica.up = true;
        }
        for _ in 0..2000 {
            self.step(false)?;
        }
        let before = self.acknowledged.len();
        for _ in 0..500 {
            self.step(false)?;
        }
        if self.acknowledged.len() == before {
            return Err(format!("nothing is acknowledged any more: {:?}", self.group()));
        }
        Ok(())
    }
}

fn run(seed: u64, bug: Bug) -> Result<(), String> {
    let mut world = World::new(seed, bug);
    for _ in 0..600 {
        world.step(true)?;
    }
    world.heal()
}

#[test]
fn whoever_may_become_master_has_all_that_was_acknowledged() {
    let seeds = std::env::var("FERROMQ_SEEDS").ok().and_then(|text| text.parse().ok());
    for seed in 0..seeds.unwrap_or(150) {
        if let Err(wrong) = run(seed, Bug::None) {
            panic!("seed {seed}: {wrong}");
        }
    }
}

#[test]
fn planted_bugs_are_found() {
    let bugs = [
        Bug::AcksByNewSetOnly,
        Bug::AcksByOldSetOnly,
        Bug::AcksWhatIsNotSynced,
        Bug::TakesAcksOfAnOldEpoch,
        Bug::JoinsTooEarly,
        Bug::ElectsAnybody,
        Bug::KeepsWhoLeaves,
    ];
    for bug in bugs {
        assert!((0..5000).any(|seed| run(seed, bug).is_err()), "{bug:?} is not noticed");
    }
}
