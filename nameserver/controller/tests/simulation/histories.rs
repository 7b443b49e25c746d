//! A broker group whose logs come from several histories: conversions from fixed roles, brokers that run alone for a
//! while, new registrations that an operator carries out only in part, and controllers that lose their store.
//!
//! The controller's rules and the master's comparison of logs are the real ones. No log loses its end here.

use std::collections::BTreeSet;

use controller::election::{self, Choice, Goal};
use controller::groups::{BrokerId, Change, Group, Groups};
use controller::liveness::{Beat, Heartbeat, Liveness};
use controller::recovery;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use replication::frame::{Evidence, Hello, Mark, Offer, Start};
use replication::history::{self, Log};
use store::Epochs;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// An election takes every epoch for one that the controller has issued.
    ComparesForeignEpochs,
    /// A broker keeps its epochs when it obtains a new id.
    KeepsEpochs,
    /// A log that has no epoch in common with the master's is replaced.
    ReplacesUnseen,
    /// The controller accepts an id that earlier controllers have issued.
    IgnoresCheckCodes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    number: u32,
    /// The others hold the state of a broker.
    is_message: bool,
}

#[derive(Debug, Clone, Default)]
struct Machine {
    log: Vec<Record>,
    epochs: Epochs,
    /// The id and its check code.
    identity: Option<(BrokerId, String)>,
    process: Option<Process>,
}

#[derive(Debug, Clone, Default)]
struct Process {
    incarnation: u64,
    verified: bool,
    /// The registration of the group in which the process got its role, and the epoch.
    term: (u32, i32),
    /// The machine of the master. For the master itself, also the machines that follow it.
    master: Option<usize>,
    followers: BTreeSet<usize>,
    reported_in: Option<i32>,
}

struct World {
    bug: Bug,
    random: SmallRng,
    counter: u32,
    groups: Groups,
    liveness: Liveness,
    /// Counts how often the controllers have forgotten the group.
    registration: u32,
    machines: Vec<Machine>,
    acknowledged: BTreeSet<u32>,
    /// The part of them that the current registration of the group has acknowledged.
    owed: BTreeSet<u32>,
}

const NAME: &str = "g";

impl World {
    fn new(seed: u64, bug: Bug) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let machines = vec![Machine::default(); random.random_range(2..=3)];
        let groups = Groups::default();
        let liveness = Liveness::default();
        let acknowledged = BTreeSet::new();
        let owed = BTreeSet::new();
        let counter = 0;
        let registration = 0;
        let mut world = Self {
            bug,
            random,
            counter,
            groups,
            liveness,
            registration,
            machines,
            acknowledged,
            owed,
        };
        if world.random.random_bool(0.7) {
            world.run_with_fixed_roles(0);
            for slave in 1..world.machines.len() {
                world.machines[slave] = world.machines[0].clone();
                let end = world.random.random_range(1..=world.machines[0].log.len());
                world.machines[slave].log.truncate(end);
            }
        }
        world
    }

    fn next(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    fn append(&mut self, at: usize, is_message: bool) -> u32 {
        let number = self.next();
        self.machines[at].log.push(Record { number, is_message });
        number
    }

    fn step(&mut self, faults: bool) -> Result<(), String> {
        let at = self.random.random_range(0..self.machines.len());
        match self.random.random_range(0..if faults { 1000 } else { 920 }) {
            0..400 => self.talk_to_controller(at)?,
            400..650 => self.copy(at)?,
            650..780 => self.send(at),
            780..860 => self.change_set(at),
            860..920 if self.machines[at].process.is_none() => {
                let incarnation = self.next().into();
                self.machines[at].process = Some(Process { incarnation, ..Process::default() });
            }
            860..920 => {}
            920..985 => self.stop(at),
            985..989 => self.run_with_fixed_roles(at),
            989..993 => self.lose_identity(at),
            993..996 => self.forget_group(),
            _ => self.register_again(),
        }
        Ok(())
    }

    fn stop(&mut self, at: usize) {
        if let Some(process) = self.machines[at].process.take() {
            self.liveness.closed(process.incarnation);
        }
    }

    /// The broker acknowledges messages as a master without a controller.
    fn run_with_fixed_roles(&mut self, at: usize) {
        self.stop(at);
        let now_ms = 1_800_000_000_000 + 1000 * i64::from(self.next());
        let Machine { log, epochs, .. } = &mut self.machines[at];
        *epochs = history::with_next_epoch(epochs, None, log.len() as u64, now_ms);
        self.append(at, false);
        for _ in 0..self.random.random_range(0..4) {
            let message = self.append(at, true);
            self.acknowledged.insert(message);
        }
    }

    /// An operator deletes the id, and may forget the epochs.
    fn lose_identity(&mut self, at: usize) {
        self.stop(at);
        self.machines[at].identity = None;
        if self.random.random_bool(0.5) {
            self.machines[at].epochs = Epochs::default();
        }
    }

    /// The controllers lose their store, or an operator removes the group. The brokers keep running.
    fn forget_group(&mut self) {
        (self.groups, self.liveness) = Default::default();
        self.registration += 1;
        self.owed.clear();
    }

    /// The procedure of the manual, in which an operator may miss a broker.
    fn register_again(&mut self) {
        self.forget_group();
        for at in 0..self.machines.len() {
            self.stop(at);
            if self.random.random_bool(0.7) {
                self.lose_identity(at);
            }
        }
    }

    fn group(&self) -> Option<&Group> {
        self.groups.get(NAME)
    }

    /// Obtains an id if the broker has none that the controller accepts.
    fn identify(&mut self, at: usize) -> Option<BrokerId> {
        let incarnation = self.machines[at].process.as_ref()?.incarnation;
        if let Some((id, code)) = &self.machines[at].identity {
            let code = (self.bug != Bug::IgnoresCheckCodes).then_some(code.as_str());
            let holder = self.liveness.alive(NAME, *id, 0).and_then(|beat| beat.incarnation);
            let group = self.group()?;
            if group.replicas.contains_key(id)
                && !group.has_reissued(*id, code)
                && holder.is_none_or(|holder| holder == incarnation)
            {
                return Some(*id);
            }
        }
        let id = self.group().map_or(1, |group| group.next_id);
        let check_code = format!("machine-{at};{}", self.next());
        let cluster = "c".into();
        let group = NAME.into();
        let machine = &mut self.machines[at];
        machine.identity = Some((id, check_code.clone()));
        machine.process = Some(Process { incarnation, ..Process::default() });
        if self.bug != Bug::KeepsEpochs {
            machine.epochs = Epochs::default();
        }
        self.groups.apply(&Change::TakeId { cluster, group, id, check_code }).unwrap();
        Some(id)
    }

    fn talk_to_controller(&mut self, at: usize) -> Result<(), String> {
        let Some(id) = self.identify(at) else { return Ok(()) };
        let Machine { log, epochs, process, .. } = &self.machines[at];
        let process = process.as_ref().unwrap();
        let group = self.group().unwrap();
        let (mut epoch, end) = (history::before_fixed_roles(epochs))
            .filter(|_| group.in_sync.contains(&id))
            .unwrap_or_else(|| (epochs.last().map_or(0, |it| it.number), log.len() as u64));
        if self.bug == Bug::ComparesForeignEpochs {
            epoch = epoch.min(group.epoch);
        }
        let beat = Heartbeat {
            connection: process.incarnation,
            epoch,
            end: end as i64,
            keeps_in_sync: true,
            incarnation: Some(process.incarnation),
            unverified: !process.verified,
            reported_in: process.reported_in,
            ..Heartbeat::default()
        };
        assert_ne!(self.liveness.beat(NAME, id, beat, 0), Beat::Duplicate);
        self.elect(id);
        self.learn(at, id)
    }

    fn elect(&mut self, asking: BrokerId) {
        let group = self.group().unwrap();
        let wish = Goal::Asked(asking);
        let alive = |id| self.liveness.alive(NAME, id, 0);
        let mut choice = election::choose(group, alive, wish, false);
        if choice == Choice::Nobody {
            choice = recovery::choose(group, alive, |_| None, wish, false);
        }
        if let Some(change) = election::change(NAME, group, &choice) {
            self.groups.apply(&change).unwrap();
        }
    }

    /// The machine that has obtained this id from the current controllers, or passes for it.
    fn machine_of(&self, id: BrokerId) -> Option<usize> {
        let incarnation = self.liveness.alive(NAME, id, 0)?.incarnation;
        let is_it = |it: &Machine| it.process.as_ref().map(|it| it.incarnation) == incarnation;
        self.machines.iter().position(is_it)
    }

    fn learn(&mut self, at: usize, id: BrokerId) -> Result<(), String> {
        let group = self.group().unwrap().clone();
        let term = (self.registration, group.epoch);
        let master = group.master.and_then(|id| self.machine_of(id));
        let Machine { log, epochs, process, .. } = &mut self.machines[at];
        let process = process.as_mut().unwrap();
        process.reported_in = group.master.is_none().then_some(group.epoch);
        if process.term == term && process.master == master {
            return Ok(());
        }
        (process.term, process.master, process.followers) = (term, master, BTreeSet::new());
        if group.master != Some(id) {
            return Ok(());
        }
        process.verified = true;
        *epochs = history::with_next_epoch(epochs, Some(group.epoch), log.len() as u64, 0);
        if let Some(lost) = self.owed.iter().find(|it| !has(&self.machines[at].log, **it)) {
            return Err(format!("machine {at} was elected without message {lost}: {group:?}"));
        }
        self.append(at, false);
        Ok(())
    }

    /// The master's process, if this machine runs the one that the current controllers have elected.
    fn leading(&self, at: usize) -> Option<&Process> {
        let term = (self.registration, self.group()?.epoch);
        self.machines[at].process.as_ref().filter(|it| it.master == Some(at) && it.term == term)
    }

    /// A follower connects if it must, and copies a part of the log.
    fn copy(&mut self, at: usize) -> Result<(), String> {
        let Some(Process { master: Some(from), term, .. }) = self.machines[at].process else {
            return Ok(());
        };
        if from == at || self.leading(from).is_none_or(|master| master.term != term) {
            return Ok(());
        }
        let master = self.machines[from].clone();
        let follower = &mut self.machines[at];
        let kept = match connect(follower, &master, term.1, self.bug) {
            None => return Ok(()),
            Some(Start::Cut(position)) => position as usize,
            Some(Start::Anew) => 0,
            Some(_) => follower.log.len(),
        };
        if let Some(lost) =
            follower.log.drain(kept..).find(|it| self.acknowledged.contains(&it.number))
        {
            return Err(format!("machine {at} has removed the acknowledged {lost:?}"));
        }
        if !master.log.starts_with(&follower.log) {
            return Err(format!("machine {at} continues a log that differs from the master's"));
        }
        follower.log.extend(master.log.iter().skip(kept).take(self.random.random_range(0..6)));
        follower.epochs = master.epochs;
        follower.epochs.truncate(follower.log.len() as u64);
        if follower.log.len() == master.log.len() {
            follower.process.as_mut().unwrap().verified = true;
            self.machines[from].process.as_mut().unwrap().followers.insert(at);
        }
        Ok(())
    }

    /// The machines that follow this master and have its whole log, with the master.
    fn complete(&self, at: usize) -> Option<BTreeSet<BrokerId>> {
        let master = self.leading(at)?;
        let is_complete = |other: &&usize| {
            let machine = &self.machines[**other];
            let follows =
                machine.process.as_ref().is_some_and(|it| it.verified && it.term == master.term);
            follows && machine.log == self.machines[at].log
        };
        let all = master.followers.iter().filter(is_complete).chain([&at]);
        Some(all.map(|at| self.machines[*at].identity.as_ref().unwrap().0).collect())
    }

    /// The master acknowledges its log if the whole in-sync set has it, and takes another message.
    fn send(&mut self, at: usize) {
        let Some(complete) = self.complete(at) else { return };
        if self.group().unwrap().in_sync.is_subset(&complete) {
            // The messages of earlier histories become this group's with the first acknowledgement.
            for record in self.machines[at].log.iter().filter(|it| it.is_message) {
                self.acknowledged.insert(record.number);
                self.owed.insert(record.number);
            }
        }
        self.append(at, true);
    }

    fn change_set(&mut self, at: usize) {
        let Some(in_sync) = self.complete(at) else { return };
        let Group { master, epoch, in_sync_epoch, .. } = *self.group().unwrap();
        let group = NAME.to_owned();
        let change = Change::AlterInSync { group, master, epoch, in_sync_epoch, in_sync };
        let _ = self.groups.apply(&change);
    }

    /// Once all brokers run, a group with a running member has a master, which accepts every log that it contains.
    fn heal(&mut self) -> Result<(), String> {
        for _ in 0..400 {
            self.step(false)?;
        }
        let Some(group) = self.group().cloned() else { return Ok(()) };
        let Some(master) = group.master.and_then(|id| self.machine_of(id)) else {
            // A replica whose id was deleted is awaited until the timeout.
            let is_whole = group.replicas.keys().all(|id| self.machine_of(*id).is_some());
            return if is_whole { Err(format!("no master is elected: {group:?}")) } else { Ok(()) };
        };
        let own = &self.machines[master];
        for (at, machine) in self.machines.iter().enumerate() {
            let is_contained = machine.log.iter().all(|it| !it.is_message || own.log.contains(it));
            if is_contained && connect(machine, own, group.epoch, self.bug).is_none() {
                return Err(format!("machine {at} is refused although it would lose nothing"));
            }
        }
        Ok(())
    }
}

fn has(log: &[Record], number: u32) -> bool {
    log.iter().any(|record| record.number == number)
}

/// The handshake. Each record takes one position.
fn connect(follower: &Machine, master: &Machine, master_epoch: i32, bug: Bug) -> Option<Start> {
    let mut hello = Hello {
        level: Default::default(),
        group: NAME.to_owned(),
        id: 0,
        master_epoch,
        min: 0,
        end: follower.log.len() as u64,
        epochs: follower.epochs.clone(),
        proves: false,
        address: String::new(),
        offer: Offer::Willing,
    };
    let own = Log { epochs: &master.epochs, min: 0, end: master.log.len() as u64 };
    if bug == Bug::ReplacesUnseen {
        return Some(history::by_epochs(&hello, own));
    }

    let has = |mark: &Mark| {
        master.log.get(mark.position as usize).is_some_and(|it| it.number == mark.checksum)
    };
    let start = history::start(&hello, own, false, has);
    if start != Some(Start::Compare) {
        return start;
    }
    let last = |is_wanted: fn(&Record) -> bool| {
        let at = follower.log.iter().rposition(is_wanted)?;
        Some(Mark { position: at as u64, size: 1, checksum: follower.log[at].number })
    };
    let last_record = last(|_| true);
    let last_message = last(|record| record.is_message);
    hello.offer = Offer::Made(Evidence { last_record, last_message });
    history::start(&hello, own, false, has)
}

fn run(seed: u64, bug: Bug) -> Result<(), String> {
    let mut world = World::new(seed, bug);
    for _ in 0..800 {
        world.step(true)?;
    }
    world.heal()
}

#[test]
fn no_log_of_another_history_wins_an_election_or_loses_an_acknowledged_message() {
    for seed in 0..crate::simulation::seeds(1000) {
        if let Err(wrong) = run(seed, Bug::None) {
            panic!("seed {seed}: {wrong}");
        }
    }
}

#[test]
fn brokers_and_controllers_agree_on_the_epochs_of_fixed_roles() {
    assert_eq!(history::FIXED_EPOCH_MIN, controller::liveness::FIXED_EPOCH_MIN);
}

#[test]
fn planted_bugs_about_histories_are_found() {
    for bug in
        [Bug::ComparesForeignEpochs, Bug::KeepsEpochs, Bug::ReplacesUnseen, Bug::IgnoresCheckCodes]
    {
        assert!((0..5000).any(|seed| run(seed, bug).is_err()), "{bug:?} is not noticed");
    }
}
