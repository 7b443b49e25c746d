//! Brokers that fail, a network that is cut, and a controller whose answers are lost: nothing that was acknowledged
//! may be missing afterwards. The same world with a defect planted into it has to show it.
//!
//! `FERROMQ_SEEDS=100000 cargo test -p replication --test main -- simulation::` tries more of them.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use replication::InSync;
use replication::frame::{Hello, Offer, Start};
use replication::history::{Log, by_epochs};
use replication::replica_set::{Limits, Progress, ReplicaSet, Rule};
use store::{Epoch, Epochs};

/// What is wrong on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    None,
    /// While the set is changed, only members of the new one are waited for.
    NewSetOnly,
    /// Or only those of the old one, which the controller may have left behind.
    OldSetOnly,
    /// A message counts when it is received, and not on disk.
    ReceivedIsEnough,
    /// The controller lets a master of an epoch that is over change the set.
    OldEpochAccepted,
    /// An epoch in which nothing was written is not written down.
    EmptyEpochForgotten,
    /// A follower cuts off more than what its master does not have.
    CutTooFar,
    /// Whoever has what is safe in this epoch joins the set, though earlier masters promised more.
    OldPromisesForgotten,
}

type Entry = (i32, u64);

#[derive(Clone, Debug)]
enum Role {
    Waiting,
    Master { epoch: i32, set: Box<ReplicaSet>, sent: Vec<(u64, u64)> },
    Follower { master: i64, epoch: i32, connected: bool },
}

#[derive(Clone, Debug)]
struct Node {
    up: bool,
    log: Vec<Entry>,
    synced: u64,
    epochs: Epochs,
    role: Role,
}

struct World {
    random: StdRng,
    defect: Defect,
    now_ms: u64,
    nodes: BTreeMap<i64, Node>,
    /// Pairs between which nothing comes through, in this direction.
    cut: BTreeSet<(i64, i64)>,
    /// What the controller has agreed to.
    epoch: i32,
    master: i64,
    in_sync: InSync,
    acknowledged: Vec<u64>,
    next: u64,
}

fn end(node: &Node) -> u64 {
    node.log.len() as u64
}

impl World {
    fn new(seed: u64, defect: Defect) -> Self {
        let node = Node {
            up: true,
            log: Vec::new(),
            synced: 0,
            epochs: Epochs::default(),
            role: Role::Waiting,
        };
        let nodes: BTreeMap<i64, Node> = (1..=3).map(|id| (id, node.clone())).collect();
        let in_sync =
            InSync { members: nodes.keys().copied().collect(), epoch: 0, replicas: nodes.len() };
        let random = StdRng::seed_from_u64(seed);
        let cut = BTreeSet::new();
        let acknowledged = Vec::new();
        let mut world = Self {
            random,
            defect,
            now_ms: 0,
            nodes,
            cut,
            epoch: 0,
            master: 0,
            in_sync,
            acknowledged,
            next: 0,
        };
        world.elect();
        world
    }

    fn any(&mut self) -> i64 {
        self.random.random_range(1..=3)
    }

    fn reaches(&self, from: i64, to: i64) -> bool {
        self.nodes[&from].up && self.nodes[&to].up && !self.cut.contains(&(from, to))
    }

    fn step(&mut self) {
        self.now_ms += self.random.random_range(0..300);
        let a = self.any();
        let b = self.any();
        match self.random.random_range(0..1000) {
            0..300 => self.write(a),
            300..450 => self.flush(a),
            450..650 => self.copy(a, b),
            650..850 => self.acknowledge(a, b),
            850..900 => self.change_set(a),
            900..940 => self.connect(a),
            940..950 => self.crash(a),
            950..970 => self.nodes.get_mut(&a).unwrap().up = true,
            970..980 if a != b => drop(self.cut.insert((a, b))),
            980..995 => drop(self.cut.remove(&(a, b))),
            _ => self.elect(),
        }
    }

    /// The master takes messages, and answers those that are safe.
    fn write(&mut self, id: i64) {
        let node = self.nodes.get_mut(&id).unwrap();
        let end = end(node);
        let synced = node.synced;
        let up = node.up;
        let Role::Master { epoch, set, sent } = &mut node.role else { return };
        if !up {
            return;
        }
        set.advanced(Progress { received: end, synced });
        let safe = set.safe();
        let done = sent.iter().take_while(|(end, _)| *end <= safe).count();
        self.acknowledged.extend(sent.drain(..done).map(|(_, message)| message));
        if set.lacks().is_none() {
            self.next += 1;
            node.log.push((*epoch, self.next));
            sent.push((end + 1, self.next));
        }
    }

    fn flush(&mut self, id: i64) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.up {
            node.synced = end(node);
        }
    }

    fn follows(&self, follower: i64, master: i64) -> bool {
        let Role::Master { epoch, .. } = &self.nodes[&master].role else { return false };
        let Role::Follower { master: of, epoch: known, connected } = &self.nodes[&follower].role
        else {
            return false;
        };
        *connected && *of == master && known == epoch && self.reaches(master, follower)
    }

    fn copy(&mut self, master: i64, follower: i64) {
        if !self.follows(follower, master) {
            return;
        }
        let count = self.random.random_range(1..5);
        let log = self.nodes[&master].log.clone();
        let epochs = self.nodes[&master].epochs.clone();
        let node = self.nodes.get_mut(&follower).unwrap();
        let from = node.log.len();
        node.log.extend(log.iter().skip(from).take(count));
        node.epochs = epochs;
        node.epochs.truncate(end(node));
    }

    fn acknowledge(&mut self, follower: i64, master: i64) {
        if !self.follows(follower, master) || !self.reaches(follower, master) {
            return;
        }
        let node = &self.nodes[&follower];
        let progress = Progress { received: end(node), synced: node.synced };
        let now_ms = self.now_ms;
        let node = self.nodes.get_mut(&master).unwrap();
        let own = Progress { received: end(node), synced: node.synced };
        if let Role::Master { set, .. } = &mut node.role {
            set.advanced(own);
            set.acked(follower, progress, now_ms).expect("a follower has nothing else");
        }
    }

    /// The master asks for another in-sync set; question and answer may be lost.
    fn change_set(&mut self, id: i64) {
        let now_ms = self.now_ms;
        let defect = self.defect;
        let asked: bool = self.random.random();
        let arrives: bool = self.random.random();
        let answered: bool = self.random.random();
        let node = self.nodes.get_mut(&id).unwrap();
        let Role::Master { epoch, set, .. } = &mut node.role else { return };
        let Some(wanted) = set.ask(now_ms).filter(|_: &BTreeSet<i64>| node.up && asked) else {
            return;
        };
        match defect {
            Defect::NewSetOnly => {
                set.agreed(InSync { members: wanted.clone(), ..set.in_sync().clone() }, now_ms);
            }
            Defect::OldSetOnly => set.refused(),
            _ => {}
        }
        if !arrives {
            return;
        }
        let is_current = *epoch == self.epoch || defect == Defect::OldEpochAccepted;
        let knows = set.in_sync().epoch == self.in_sync.epoch;
        let taken = is_current && (knows || defect == Defect::OldEpochAccepted);
        if taken {
            self.in_sync.members = wanted;
            self.in_sync.epoch += 1;
        }
        if answered && is_current {
            set.agreed(self.in_sync.clone(), now_ms);
        }
    }

    /// A follower reaches its master and gets a log that is a part of the master's.
    fn connect(&mut self, id: i64) {
        let Role::Follower { master, epoch, connected } = self.nodes[&id].role else { return };
        let leads =
            matches!(&self.nodes[&master].role, Role::Master { epoch: its, .. } if *its == epoch);
        if connected || !leads || !self.reaches(id, master) || !self.reaches(master, id) {
            return;
        }
        let theirs = self.nodes[&master].clone();
        let defect = self.defect;
        let node = self.nodes.get_mut(&id).unwrap();
        let hello = Hello {
            level: Default::default(),
            group: String::new(),
            id,
            master_epoch: epoch,
            min: 0,
            end: end(node),
            epochs: node.epochs.clone(),
            proves: false,
            address: String::new(),
            offer: Offer::Willing,
        };
        match by_epochs(&hello, Log { epochs: &theirs.epochs, min: 0, end: end(&theirs) }) {
            Start::GoOn => {}
            Start::Cut(position) => node.log.truncate(position as usize),
            Start::Anew => node.log.clear(),
            Start::Compare => unreachable!("all logs have one history"),
        }
        if defect == Defect::CutTooFar {
            node.log.truncate(node.log.len().saturating_sub(3));
        }
        node.synced = node.synced.min(end(node));
        node.epochs.truncate(end(node));
        assert!(theirs.log.starts_with(&node.log), "{id} has another log than {master}");
        node.role = Role::Follower { master, epoch, connected: true };
        let progress = Progress { received: end(node), synced: 0 };
        let now_ms = self.now_ms;
        if let Role::Master { set, .. } = &mut self.nodes.get_mut(&master).unwrap().role {
            set.joined(id, progress, now_ms);
        }
    }

    /// The power is cut: what is not on disk is gone.
    fn crash(&mut self, id: i64) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.up = false;
        node.log.truncate(node.synced as usize);
        node.epochs.truncate(node.synced);
        node.role = Role::Waiting;
        self.disconnect(id);
    }

    fn disconnect(&mut self, id: i64) {
        for (other, node) in &mut self.nodes {
            match &mut node.role {
                Role::Follower { master, connected, .. } if *master == id => *connected = false,
                Role::Master { set, .. } if *other != id => set.left(id),
                _ => {}
            }
        }
    }

    /// The controller, which reaches some, seals those of the in-sync set and chooses who has most.
    fn elect(&mut self) {
        let reached: Vec<i64> = self.in_sync.members.iter().copied().collect();
        let reached: Vec<i64> = reached
            .into_iter()
            .filter(|id| self.nodes[id].up && self.random.random_bool(0.8))
            .collect();
        for id in &reached {
            self.nodes.get_mut(id).unwrap().role = Role::Waiting;
            self.disconnect(*id);
        }
        let has = |id: &i64| {
            let node = &self.nodes[id];
            (node.epochs.last().map_or(0, |epoch| epoch.number), end(node))
        };
        // Any member has all that was acknowledged; who has most has the most of the rest.
        let chosen = reached.iter().copied().max_by_key(has);
        let Some(chosen) = chosen else { return };
        self.epoch += 1;
        self.master = chosen;
        self.in_sync.members = reached.into_iter().collect();
        self.in_sync.epoch += 1;
        let epoch = self.epoch;
        let defect = self.defect;
        let now_ms = self.now_ms;
        let node = self.nodes.get_mut(&chosen).unwrap();
        let start = end(node);
        let begun = Epoch { number: epoch, start };
        if defect == Defect::EmptyEpochForgotten
            && node.epochs.last().is_some_and(|last| last.start == start)
        {
            // What stock does: the next epoch is written down only where something lies between.
        } else {
            node.epochs.begin(begun).unwrap();
        }
        let synced = defect != Defect::ReceivedIsEnough;
        let limits = Limits { gone_max_ms: 3_000, ..Limits::default() };
        let rule = Rule::InSync { min: Some(1) };
        let begun_at = if defect == Defect::OldPromisesForgotten { 0 } else { start };
        let in_sync = self.in_sync.clone();
        let set = ReplicaSet::new(chosen, rule, synced, limits, in_sync, begun_at, now_ms);
        node.role = Role::Master { epoch, set: Box::new(set), sent: Vec::new() };
        self.disconnect(chosen);
    }

    /// Whoever the controller reaches learns whom to follow.
    fn tell(&mut self) {
        let epoch = self.epoch;
        let master = self.master;
        let id = self.any();
        if !self.nodes[&id].up || id == master || self.random.random() {
            return;
        }
        let node = self.nodes.get_mut(&id).unwrap();
        let known = match &node.role {
            Role::Waiting => 0,
            Role::Master { epoch, .. } | Role::Follower { epoch, .. } => *epoch,
        };
        if known < epoch {
            node.role = Role::Follower { master, epoch, connected: false };
            self.disconnect(id);
        }
    }

    /// What must hold at any time; the first thing that does not.
    fn wrong(&self) -> Option<String> {
        let lacks = |id: &i64| {
            let node = &self.nodes[id];
            let kept: BTreeSet<u64> =
                node.log[..node.synced as usize].iter().map(|(_, message)| *message).collect();
            self.acknowledged.iter().find(|message| !kept.contains(message)).copied()
        };
        for id in &self.in_sync.members {
            if let Some(message) = lacks(id) {
                return Some(format!("{id} may be elected and lacks message {message}"));
            }
        }
        let nodes: Vec<&Node> = self.nodes.values().collect();
        for (at, a) in nodes.iter().enumerate() {
            for b in &nodes[..at] {
                let common = a.epochs.common(end(a), &b.epochs, end(b)).unwrap_or(0) as usize;
                if a.log[..common] != b.log[..common] {
                    return Some(format!("two logs differ before {common}"));
                }
            }
        }
        None
    }
}

/// Runs a world; what went wrong in it, if anything did.
fn run(seed: u64, defect: Defect, steps: usize) -> Option<String> {
    let mut world = World::new(seed, defect);
    for step in 0..steps {
        world.step();
        world.tell();
        if step % 8 == 0
            && let Some(wrong) = world.wrong()
        {
            return Some(wrong);
        }
    }
    // In the end everything works again, and all have the same.
    world.cut.clear();
    world.nodes.values_mut().for_each(|node| node.up = true);
    // An election finds nobody if none of the set is reached.
    let epoch = world.epoch;
    while world.epoch == epoch {
        world.elect();
    }
    for _ in 0..1000 {
        world.tell();
        for id in 1..=3 {
            world.connect(id);
            world.copy(world.master, id);
        }
    }
    let logs: BTreeSet<&Vec<Entry>> = world.nodes.values().map(|node| &node.log).collect();
    if logs.len() > 1 { Some("the logs stay different".into()) } else { world.wrong() }
}

fn seeds(default: u64) -> u64 {
    std::env::var("FERROMQ_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

#[test]
fn nothing_acknowledged_is_lost() {
    let mut acknowledged = 0;
    for seed in 0..seeds(150) {
        if let Some(wrong) = run(seed, Defect::None, 1500) {
            panic!("seed {seed}: {wrong}");
        }
        let mut world = World::new(seed, Defect::None);
        (0..300).for_each(|_| {
            world.step();
            world.tell();
        });
        acknowledged += world.acknowledged.len();
    }
    assert!(acknowledged > 300, "the world does something: {acknowledged}");
}

#[test]
fn every_planted_defect_is_found() {
    for defect in [
        Defect::NewSetOnly,
        Defect::OldSetOnly,
        Defect::ReceivedIsEnough,
        Defect::OldEpochAccepted,
        Defect::EmptyEpochForgotten,
        Defect::CutTooFar,
        Defect::OldPromisesForgotten,
    ] {
        let found = (0..1000).find(|seed| {
            std::panic::catch_unwind(|| run(*seed, defect, 1500)).map_or(true, |it| it.is_some())
        });
        assert!(found.is_some(), "{defect:?} is not noticed");
    }
}
