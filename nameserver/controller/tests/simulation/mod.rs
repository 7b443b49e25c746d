//! A broker group under the real rules of the controller, with crashes, cut links, lost answers, and brokers that hand
//! over before they end. In the worlds with `ASYNC_FLUSH`, replicas also lose the end of their logs, by power cuts and by
//! restores from snapshots.
//!
//! The replicas are small models that keep to the rules of `docs/internals/replication.md`. Each planted bug breaks one of
//! them, and the simulation has to notice. `FERROMQ_SEEDS=1000000 cargo test -p controller --release --test main simulation::`
//! runs longer.

mod histories;

use std::collections::{BTreeMap, BTreeSet};

use controller::acknowledged::Acknowledged;
use controller::election::{self, Choice, Goal};
use controller::groups::{BrokerId, Change, Group, Groups};
use controller::liveness::{Beat, Heartbeat, Liveness};
use controller::recovery;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// While a change of the set is open, the master waits for the new set alone.
    AcksByNewSetOnly,
    /// While a change of the set is open, the master waits for the old set alone.
    AcksByOldSetOnly,
    /// A copy counts before it is on the disk.
    AcksWhatIsNotSynced,
    /// What a replica said of its log in an earlier epoch counts in the next.
    TakesAcksOfAnOldEpoch,
    /// A replica enters the set that has not all that was acknowledged.
    JoinsTooEarly,
    /// Whoever has the longest log becomes master, in sync or not.
    ElectsAnybody,
    /// Who is about to end is taken for the one who stays.
    KeepsWhoLeaves,
    /// A replica that has restarted does not report that it may have lost data.
    TrustsRestartedLog,
    /// A restarted replica counts as complete as soon as it follows a master.
    VerifiesTooEarly,
    /// An election does not wait for replicas that have left the in-sync set.
    AwaitsMembersOnly,
    /// A restarted replica leads although the election chose its predecessor.
    LeadsForPredecessor,
    /// A log still counts as intact after it has taken messages without a flush.
    StaysIntact,
    /// An election believes a snapshot of a volume, which claims to be intact.
    TrustsSnapshots,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flush {
    /// Only copies on disk count, so no crash loses an acknowledged message.
    Sync,
    Async,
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
    incarnation: u64,
    /// It has led, or has caught up with a master, since it started.
    verified: bool,
    /// Its store shows that it has lost nothing.
    intact: bool,
    /// Where the master's log ended when this replica connected.
    catches_up_at: usize,
    /// The epoch in which it knows the group to have no master.
    reported_in: Option<i32>,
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
    flush: Flush,
    /// An acknowledged message that a follower has truncated.
    truncated: Option<Message>,
    random: SmallRng,
    now: i64,
    groups: Groups,
    liveness: Liveness,
    positions: Acknowledged,
    replicas: BTreeMap<BrokerId, Replica>,
    /// Directions in which nothing passes; 0 is the controller.
    cut: BTreeSet<(BrokerId, BrokerId)>,
    acknowledged: BTreeSet<Message>,
    sent: u64,
}

const CONTROLLER: BrokerId = 0;

impl World {
    fn new(seed: u64, flush: Flush, bug: Bug) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let count = *[2, 3, 3, 5].choose(&mut random).unwrap();
        let mut groups = Groups::default();
        for id in 1..=count {
            let cluster = "c".into();
            let group = "g".into();
            let check_code = format!("a{id};{id}");
            groups.apply(&Change::TakeId { cluster, group, id, check_code }).unwrap();
        }
        let up = || Replica { up: true, ..Replica::default() };
        Self {
            bug,
            flush,
            truncated: None,
            random,
            now: 0,
            groups,
            liveness: Liveness::default(),
            positions: Acknowledged::default(),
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
            58..74 => _ = self.beat(id),
            74..82 => self.ask_for_set(id),
            82..88 => self.elect(),
            88..90 => self.crash(id),
            90 if self.random.random_bool(0.3) => {
                (1..=self.replicas.len() as i64).try_for_each(|id| self.leave(id))?;
            }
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
        let synced = self.replicas[&id].synced;
        let kept = match (self.flush, self.random.random_range(0..4)) {
            (Flush::Async, 0) => self.replicas[&id].log.len(),
            (Flush::Async, 1) => self.random.random_range(0..=synced),
            _ => synced,
        };
        self.stop(id, kept);
        // A copy of the files voids the claim. A snapshot of the volume has its own, and predates a heartbeat.
        if kept < synced {
            self.replicas.get_mut(&id).unwrap().intact =
                (kept as i64) < self.positions.position("g");
        }
        // A power cut closes no connection, so the last heartbeat counts until it times out.
        if self.random.random_bool(0.5) {
            self.liveness.restarted("g", id);
        }
    }

    /// The process ends, and its next start finds so many messages.
    fn stop(&mut self, id: BrokerId, kept: usize) {
        let replica = self.replicas.get_mut(&id).unwrap();
        let log = replica.log[..kept].to_vec();
        let incarnation = replica.incarnation + 1;
        let intact = replica.intact || (replica.verified && self.flush == Flush::Sync);
        *replica = Replica { synced: kept, log, incarnation, intact, ..Replica::default() };
    }

    /// The part of its log that counts as a copy.
    fn counted(&self, id: BrokerId) -> usize {
        let replica = &self.replicas[&id];
        if self.flush == Flush::Sync { replica.synced } else { replica.log.len() }
    }

    /// A replica is told to end: the controller sees to it that another one leads and nobody waits for this one. Then it
    /// is gone.
    fn leave(&mut self, id: BrokerId) -> Result<(), String> {
        let up = self.replicas[&id].up;
        if !up || !self.passes(id, CONTROLLER) || !self.passes(CONTROLLER, id) {
            return Ok(());
        }
        self.replicas.get_mut(&id).unwrap().leaves = self.bug != Bug::KeepsWhoLeaves;
        if !self.beat(id) {
            return Ok(());
        }
        self.agree(Goal::Anybody);
        let alive = |id| self.liveness.alive("g", id, self.now);
        if let Some(change) = election::dismissal("g", self.group(), alive) {
            self.groups.apply(&change).unwrap();
        }
        let group = self.group();
        let now = self.now;
        let can_lead = |other: &BrokerId| {
            let beat = self.liveness.alive("g", *other, now);
            *other != id && beat.is_some_and(|beat| !beat.leaves && !beat.unverified)
        };
        if group.master == Some(id) && group.in_sync.iter().any(can_lead) {
            return Err(format!("{id} is about to end, and still master: {group:?}"));
        }
        if group.master.is_some_and(|master| master != id) && group.in_sync.contains(&id) {
            return Err(format!("{id} is about to end, and waited for: {group:?}"));
        }
        self.sync(id);
        let replica = self.replicas.get_mut(&id).unwrap();
        replica.intact |= replica.verified;
        self.stop(id, self.replicas[&id].synced);
        self.liveness.restarted("g", id);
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
            let mut removed = copy.log.drain(common..);
            self.truncated = removed.find(|message| self.acknowledged.contains(message));
            drop(removed);
            copy.catches_up_at = master.log.len();
            copy.synced = copy.synced.min(common);
            copy.matched = true;
            copy.intact &= self.flush == Flush::Sync || self.bug == Bug::StaysIntact;
        }
        let at = copy.log.len();
        let some = self.random.random_range(0..4);
        copy.log.extend(master.log.iter().skip(at).take(some));
        copy.verified |= copy.log.len() >= copy.catches_up_at || self.bug == Bug::VerifiesTooEarly;
        if self.random.random_bool(if self.flush == Flush::Sync { 0.7 } else { 0.1 }) {
            copy.synced = copy.log.len();
        }
        let received = copy.log.len();
        let end = if self.bug == Bug::AcksWhatIsNotSynced { received } else { self.counted(id) };
        if self.passes(id, from) {
            let leading = self.replicas.get_mut(&from).unwrap().leading.as_mut().unwrap();
            leading.acked.insert(id, end);
            self.acknowledge(from);
        }
    }

    /// What everybody has whose word is needed is acknowledged.
    fn acknowledge(&mut self, id: BrokerId) {
        let synced = self.counted(id);
        let bug = self.bug;
        let master = self.replicas.get_mut(&id).unwrap();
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

    /// A heartbeat, and what its answer says. Returns whether the controller has accepted it.
    fn beat(&mut self, id: BrokerId) -> bool {
        let replica = &self.replicas[&id];
        if !replica.up || !self.passes(id, CONTROLLER) {
            return false;
        }
        let beat = Heartbeat {
            timeout_ms: 15_000,
            epoch: replica.log.last().map_or(0, |message| message.0),
            end: self.counted(id) as i64,
            confirmed: replica.leading.as_ref().map_or(0, |leading| leading.kept as i64),
            intact: replica.intact,
            keeps_in_sync: true,
            leaves: replica.leaves,
            incarnation: Some(replica.incarnation),
            unverified: !replica.verified && self.bug != Bug::TrustsRestartedLog,
            reported_in: replica.reported_in.filter(|_| replica.leading.is_none()),
            ..Heartbeat::default()
        };
        let is_master = self.group().is_master(id, beat.incarnation);
        if self.liveness.beat("g", id, beat.clone(), self.now) == Beat::Duplicate {
            return false;
        }
        if is_master {
            let group = self.groups.get("g").unwrap();
            self.liveness.note_limits("g", group, self.now);
            self.positions.note("g", group, &beat);
        }
        if self.group().epoch == 0 {
            self.agree(Goal::Asked(id));
        }
        if self.passes(CONTROLLER, id) {
            self.learn(id);
        }
        true
    }

    fn learn(&mut self, id: BrokerId) {
        let group = self.group().clone();
        let replica = self.replicas.get_mut(&id).unwrap();
        replica.reported_in = group.master.is_none().then_some(group.epoch);
        let leads = group.master == Some(id);
        let is_elected = group.is_master(id, Some(replica.incarnation));
        if leads && !is_elected && self.bug != Bug::LeadsForPredecessor {
            return;
        }
        if group.epoch > replica.epoch {
            replica.epoch = group.epoch;
            replica.master = group.master;
            replica.matched = false;
            replica.verified |= leads;
            replica.intact &= !leads || self.flush == Flush::Sync || self.bug == Bug::StaysIntact;
            replica.leading =
                leads.then(|| Leading { begin: replica.log.len(), ..Leading::default() });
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
        if group.epoch > 0 && self.liveness.lacks_master("g", group, 0, self.now) {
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
        let mut choice = election::choose(&group, alive, wish, anybody);
        if choice == Choice::Nobody {
            if wish != Goal::Anybody {
                return;
            }
            let limit = |id| match self.bug {
                Bug::AwaitsMembersOnly if !group.in_sync.contains(&id) => Some((0, 0)),
                _ => self.liveness.limit("g", id),
            };
            let position =
                if self.bug == Bug::TrustsSnapshots { 0 } else { self.positions.position("g") };
            let needs_no_wait = recovery::complete_member(&group, alive, position).is_some();
            choice = recovery::choose(&group, alive, limit, wish, needs_no_wait);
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
        if let Some(lost) = self.truncated {
            return Err(format!("a follower has truncated the acknowledged message {lost:?}"));
        }
        for id in self.group().in_sync.iter().filter(|_| self.flush == Flush::Sync) {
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

fn run(seed: u64, flush: Flush, bug: Bug) -> Result<(), String> {
    let mut world = World::new(seed, flush, bug);
    for _ in 0..600 {
        world.step(true)?;
    }
    world.heal()
}

fn seeds(default: u64) -> u64 {
    std::env::var("FERROMQ_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn run_seeds(flush: Flush, default: u64) {
    for seed in 0..seeds(default) {
        if let Err(wrong) = run(seed, flush, Bug::None) {
            panic!("seed {seed}: {wrong}");
        }
    }
}

#[test]
fn whoever_may_become_master_has_all_that_was_acknowledged() {
    run_seeds(Flush::Sync, 150);
}

#[test]
fn an_acknowledged_message_that_survives_on_any_replica_is_never_truncated() {
    run_seeds(Flush::Async, 300);
}

#[test]
fn planted_bugs_about_lost_tails_are_found() {
    for bug in [
        Bug::TrustsRestartedLog,
        Bug::VerifiesTooEarly,
        Bug::AwaitsMembersOnly,
        Bug::LeadsForPredecessor,
        Bug::StaysIntact,
        Bug::TrustsSnapshots,
    ] {
        let is_found = (0..5000).any(|seed| run(seed, Flush::Async, bug).is_err());
        assert!(is_found, "{bug:?} is not noticed");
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
        assert!(
            (0..5000).any(|seed| run(seed, Flush::Sync, bug).is_err()),
            "{bug:?} is not noticed"
        );
    }
}
