//! Consumers that join, leave, crash and lose responses, while topics change and the coordinator
//! fails over.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::tests::{Stage, beat, join};
use crate::heartbeats::*;
use crate::*;

const CLIENTS: usize = 6;
const STEP_MS: i64 = 500;
const SUBSCRIPTIONS: [&[&str]; 4] = [&["t0", "t1", "t2"], &["t0"], &["t1", "t2"], &["t2", "t3"]];

/// A consumer that behaves like Java's.
#[derive(Default)]
struct Client {
    /// It is empty while the client is stopped.
    id: String,
    instance: Option<String>,
    subscription: usize,
    epoch: i32,
    owned: Assignment,
    /// An assignment that takes partitions, whose callback has not finished yet.
    revoking_to: Option<Assignment>,
    /// The next heartbeat has all fields, or only the owned partitions.
    sends_all: bool,
    sends_owned: bool,
}

struct World {
    stage: Stage,
    random: StdRng,
    assignor: Assignor,
    clients: Vec<Client>,
    /// The name of each topic that has ever existed.
    names: BTreeMap<TopicId, String>,
    /// The ownerships that have ended: member, epoch, topic and partition.
    former: Vec<(String, i32, String, i32)>,
    starts: usize,
}

fn flat(assignment: &Assignment) -> BTreeSet<(TopicId, i32)> {
    assignment
        .iter()
        .flat_map(|(id, numbers)| numbers.iter().map(|number| (*id, *number)))
        .collect()
}

impl World {
    fn new(seed: u64) -> Self {
        let stage = Stage::new(Kind::Consumer, &[7, 3, 5]);
        let client = |at: usize| Client {
            instance: (at < 2).then(|| format!("i{at}")),
            ..Client::default()
        };
        Self {
            names: stage.topics.iter().map(|(name, topic)| (topic.id, name.clone())).collect(),
            stage,
            random: StdRng::seed_from_u64(seed),
            assignor: if seed.is_multiple_of(4) { Assignor::Range } else { Assignor::Uniform },
            clients: (0..CLIENTS).map(client).collect(),
            former: Vec::new(),
            starts: 0,
        }
    }

    fn step(&mut self, has_faults: bool) {
        self.stage.pass(STEP_MS);
        if has_faults {
            self.disturb();
        }

        for at in 0..CLIENTS {
            if self.clients[at].id.is_empty() && (!has_faults || self.random.random_bool(0.05)) {
                self.starts += 1;
                self.clients[at].id = format!("m{}", self.starts);
            }
            if self.random.random_bool(0.4)
                && let Some(assignment) = self.clients[at].revoking_to.take()
            {
                self.adopt(at, assignment);
            }
            if !self.clients[at].id.is_empty() && self.random.random_bool(0.5) {
                self.heartbeat(at, has_faults);
            }
            self.checked_owners();
        }
    }

    fn disturb(&mut self) {
        let at = self.random.random_range(0..CLIENTS);
        let name = format!("t{}", self.random.random_range(0..4));
        match self.random.random_range(0..100) {
            0..2 => self.stop(at),
            2..5 if !self.clients[at].id.is_empty() => {
                let id = self.clients[at].id.clone();
                self.stop(at);
                // The coordinator may not know a client that has just started.
                self.stage.beat(beat(&id, Heartbeat::AWAY)).ok();
            }
            5..8 => {
                self.clients[at].subscription = self.random.random_range(0..SUBSCRIPTIONS.len());
                self.clients[at].sends_all = true;
            }
            8..10 => self.stage.fail_over(),
            13 => drop(self.stage.topics.remove(&name)),
            14..16 => {
                let id = TopicId(self.names.len() as u128);
                let partitions = self.random.random_range(1..8);
                self.names.insert(id, name.clone());
                let stored = name.replace('t', "stored");
                self.stage.topics.insert(name, Topic { id, stored, partitions });
            }
            16 => {
                self.stage.topics.entry(name).and_modify(|topic| topic.partitions += 1);
            }
            17 => self.stage.unreachable = [(name, [0, 2].into())].into(),
            18 => self.stage.unreachable.clear(),
            _ => self.check_former_owner(),
        }
    }

    fn stop(&mut self, at: usize) {
        self.adopt(at, Assignment::new());
        let Client { instance, subscription, .. } = std::mem::take(&mut self.clients[at]);
        self.clients[at] = Client { instance, subscription, ..Client::default() };
    }

    fn adopt(&mut self, at: usize, assignment: Assignment) {
        let client = &mut self.clients[at];
        for (id, number) in flat(&client.owned).difference(&flat(&assignment)) {
            self.former.push((client.id.clone(), client.epoch, self.names[id].clone(), *number));
        }
        client.owned = assignment;
        client.sends_owned = true;
    }

    fn heartbeat(&mut self, at: usize, has_faults: bool) {
        let client = &mut self.clients[at];
        let mut request = beat(&client.id, client.epoch);
        if client.sends_all || client.epoch == Heartbeat::JOIN {
            request = join(&client.id, SUBSCRIPTIONS[client.subscription]);
            request.epoch = client.epoch;
            request.assignor = Some(self.assignor);
            client.sends_owned = true;
        }
        request.instance.clone_from(&client.instance);
        request.owned = client.sends_owned.then(|| client.owned.clone());

        // The coordinator fails before it has stored the outcome.
        if has_faults && self.random.random_bool(0.004) {
            let unsaved = Request::Beat(Kind::Consumer, request);
            self.stage.group.handle(&unsaved, self.stage.now_ms).ok();
            self.stage.fail_over();
            client.sends_all = true;
            return;
        }

        let reply = self.stage.beat(request);
        client.sends_owned = false;
        client.sends_all = has_faults && self.random.random_bool(0.15);
        match reply {
            // The response is lost.
            _ if client.sends_all => {}
            Ok(Beat { epoch, assignment, .. }) => {
                client.epoch = epoch;
                let Some(assignment) = assignment else { return };
                if flat(&client.owned).is_subset(&flat(&assignment)) && client.revoking_to.is_none()
                {
                    self.adopt(at, assignment);
                } else {
                    client.revoking_to = Some(assignment);
                }
            }
            // Its crashed predecessor still has a session.
            Err(Error::UnreleasedInstance) => {}
            Err(error) => panic!("the live member {} has got {error:?}", client.id),
        }
    }

    /// The client that reads each partition. There must not be two.
    fn checked_owners(&self) -> BTreeMap<(String, i32), usize> {
        let mut owners = BTreeMap::new();
        for (at, client) in self.clients.iter().enumerate() {
            for (id, number) in flat(&client.owned) {
                let name = &self.names[&id];
                let other = owners.insert((name.clone(), number), at);
                assert_eq!(other, None, "{name}/{number} has two owners");
            }
        }
        owners
    }

    /// A late commit of a former owner is refused once the partition has a new one.
    fn check_former_owner(&mut self) {
        let owners = self.checked_owners();
        for (member, epoch, name, number) in self.former.iter().rev().take(10) {
            let owner = owners.get(&(name.clone(), *number));
            if owner.is_some_and(|at| self.clients[*at].id != *member) {
                let reply =
                    self.stage.commit(member, *epoch, &name.replace('t', "stored"), *number);
                assert!(reply.is_err(), "{member} has committed {name}/{number}");
            }
        }
    }

    /// Each partition has a subscriber as its owner, and `uniform` can move none to an emptier one.
    fn check_outcome(&self) {
        let owners = self.checked_owners();
        let load = |at: usize| flat(&self.clients[at].owned).len();
        let mut expected = 0;

        for (name, topic) in &self.stage.topics {
            let subscribes =
                |at: &usize| SUBSCRIPTIONS[self.clients[*at].subscription].contains(&name.as_str());
            let Some(lowest) = (0..CLIENTS).filter(subscribes).map(load).min() else { continue };
            for number in 0..topic.partitions {
                let owner = owners[&(name.clone(), number)];
                assert!(subscribes(&owner) && self.clients[owner].owned.contains_key(&topic.id));
                assert!(self.assignor == Assignor::Range || load(owner) <= lowest + 1);
                expected += 1;
            }
        }
        assert_eq!(owners.len(), expected);
        assert_eq!(self.stage.group.describe(false).state, State::Stable);
    }
}

fn simulate(seed: u64) {
    println!("SEED={seed}");
    let mut world = World::new(seed);
    for _ in 0..1000 {
        world.step(true);
    }

    // This outlasts the sessions of crashed members.
    world.stage.unreachable.clear();
    for _ in 0..200 {
        world.step(false);
    }
    world.check_outcome();

    // A failover of a stable group takes no partition, and writes nothing.
    let ended = world.former.len();
    let writes = world.stage.writes;
    world.stage.fail_over();
    for _ in 0..40 {
        world.step(false);
    }
    assert_eq!((world.former.len(), world.stage.writes), (ended, writes));
}

#[test]
fn no_partition_has_two_owners_and_all_get_one_in_the_end() {
    match std::env::var("SEED") {
        Ok(seed) => simulate(seed.parse().unwrap()),
        Err(_) => (0..40).for_each(simulate),
    }
}
