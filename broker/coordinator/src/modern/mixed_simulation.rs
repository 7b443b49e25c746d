//! Consumers that restart with another protocol, and lose responses, while the coordinator fails over.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::tests::{Stage, join};
use crate::heartbeats::*;
use crate::*;

const CLIENTS: usize = 4;
const PARTITIONS: i32 = 12;
const TOPIC: &str = "t0";

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Protocol {
    #[default]
    Eager,
    Cooperative,
    Consumer,
}

#[derive(Debug, Default)]
enum Step {
    #[default]
    Join,
    /// The leader has the assignments of all members.
    Sync(Vec<(String, Blob)>),
    Heartbeat,
}

#[derive(Debug, Default)]
struct Client {
    protocol: Protocol,
    id: String,
    instance: Option<String>,
    generation: i32,
    waited_in: Option<i32>,
    step: Step,
    owned: BTreeSet<i32>,
    /// The partitions that it has been told to give up, and still reads.
    revoking: BTreeSet<i32>,
}

struct World {
    stage: Stage,
    random: StdRng,
    clients: Vec<Client>,
    ids: usize,
    /// How often a running client has had to drop its partitions without a commit.
    losses: usize,
}

fn of_topic(numbers: &BTreeSet<i32>) -> Partitions {
    [(TOPIC.to_owned(), numbers.clone())].into()
}

fn profile(assignor: &str, instance: Option<String>, owned: &BTreeSet<i32>) -> Profile {
    let mut metadata = [&[0, 1, 0, 0, 0, 1, 0, 2], TOPIC.as_bytes(), &[0xff; 4]].concat();
    let listed = consumer::assignment(&of_topic(owned));
    metadata.extend(&listed[2..listed.len() - 4]);
    let protocols = vec![(assignor.to_owned(), Blob(metadata))];
    Profile { instance, session_ms: 30_000, rebalance_ms: 60_000, protocols, ..Profile::default() }
}

/// Like a cooperative assignor, it gives no member a partition that another one lists.
fn assign(members: &[MemberDescription]) -> Vec<(String, Blob)> {
    let owned = |member: &MemberDescription| {
        let protocols = vec![(String::new(), member.metadata.clone())];
        let profile = Profile { protocols, ..Profile::default() };
        consumer::subscription("consumer", &profile).unwrap().owned.remove(TOPIC).unwrap()
    };
    let share = |(at, member): (usize, &MemberDescription)| {
        let others = members.iter().filter(|other| other.id != member.id);
        let held = BTreeSet::from_iter(others.flat_map(owned));
        let own = (0..PARTITIONS).skip(at).step_by(members.len()).filter(|it| !held.contains(it));
        (member.id.clone(), Blob(consumer::assignment(&of_topic(&own.collect()))))
    };
    members.iter().enumerate().map(share).collect()
}

impl World {
    fn new(seed: u64) -> Self {
        let mut stage = Stage::new(Kind::Consumer, &[PARTITIONS]);
        stage.topics.get_mut(TOPIC).unwrap().id = TopicId(7);
        let client =
            |at: usize| Client { instance: (at == 0).then(|| "i".to_owned()), ..Client::default() };
        let clients = (0..CLIENTS).map(client).collect();
        Self { stage, random: StdRng::seed_from_u64(seed), clients, ids: 0, losses: 0 }
    }

    fn restart(&mut self, at: usize, protocol: Protocol) {
        let old = std::mem::take(&mut self.clients[at]);
        if old.protocol == Protocol::Consumer {
            let epoch = if old.instance.is_some() { Heartbeat::AWAY } else { Heartbeat::LEAVE };
            self.stage.beat(Heartbeat { member: old.id, epoch, ..Heartbeat::default() }).ok();
        } else if old.instance.is_none() {
            self.stage
                .ask(&Request::Leave(vec![Sender { member: old.id, ..Sender::default() }]))
                .ok();
        }
        self.clients[at] = Client { protocol, instance: old.instance, ..Client::default() };
    }

    fn run(&mut self, steps: usize, has_faults: bool) {
        for _ in 0..steps {
            self.stage.pass(500);
            if has_faults && self.random.random_bool(0.03) {
                self.stage.fail_over();
            }
            for at in 0..CLIENTS {
                self.stage.group.mixes_protocols = true;
                let is_lost = has_faults && self.random.random_bool(0.1);
                match self.clients[at].protocol {
                    _ if self.random.random_bool(0.3) => {}
                    Protocol::Consumer => self.beat(at, is_lost),
                    _ => self.classic_step(at, is_lost),
                }
                self.check_owners();
            }
        }
    }

    fn new_id(&mut self) -> String {
        self.ids += 1;
        format!("m{}", self.ids)
    }

    fn beat(&mut self, at: usize, is_lost: bool) {
        if self.clients[at].id.is_empty() {
            self.clients[at].id = self.new_id();
        }
        let client = &mut self.clients[at];
        client.owned = &client.owned - &std::mem::take(&mut client.revoking);
        let request = Heartbeat {
            epoch: client.generation,
            instance: client.instance.clone(),
            owned: Some([(TopicId(7), client.owned.clone())].into()),
            ..join(&client.id, &[TOPIC])
        };

        let Beat { epoch, assignment, .. } = self.stage.beat(request).unwrap();
        if !is_lost {
            let assigned = assignment.unwrap().into_values().next().unwrap_or_default();
            client.generation = epoch;
            client.revoking = &client.owned - &assigned;
            client.owned.extend(assigned);
        }
    }

    fn classic_step(&mut self, at: usize, is_lost: bool) {
        let new_id = self.new_id();
        let client = &mut self.clients[at];
        let sender = Sender {
            member: client.id.clone(),
            instance: client.instance.clone(),
            generation: client.generation,
        };
        let mut request = match &client.step {
            Step::Heartbeat => Request::Heartbeat(sender.clone()),
            Step::Sync(all) => Request::Sync { sender: sender.clone(), assignments: all.clone() },
            Step::Join => {
                client.owned = &client.owned - &std::mem::take(&mut client.revoking);
                client.owned.retain(|_| client.protocol == Protocol::Cooperative);
                Request::Join(Join {
                    member: client.id.clone(),
                    new_id,
                    confirms_id: true,
                    protocol_type: "consumer".into(),
                    profile: profile("any", client.instance.clone(), &client.owned),
                    waited_in: client.waited_in,
                    found: None,
                })
            }
        };

        let mut reply = self.stage.ask(&request);
        if let Ok(Reply::Lookup(_)) = reply {
            let found = self.stage.topics.clone();
            request = match request {
                Request::Join(join) => Request::Join(Join { found: Some(found), ..join }),
                _ => Request::HeartbeatWith(sender, found),
            };
            reply = self.stage.ask(&request);
        }

        match reply {
            _ if is_lost => {}
            Ok(Reply::Waiting { member, generation }) if matches!(client.step, Step::Join) => {
                (client.id, client.waited_in) = (member, Some(generation));
            }
            Ok(Reply::Joined { member, group }) => {
                (client.id, client.generation, client.waited_in) = (member, group.generation, None);
                client.step = Step::Sync(assign(&group.members));
            }
            Ok(Reply::Synced { assignment, .. }) => {
                let assigned = consumer::assigned(&assignment.0).remove(TOPIC).unwrap_or_default();
                client.revoking = &client.owned - &assigned;
                client.owned.extend(assigned);
                client.step = if client.revoking.is_empty() { Step::Heartbeat } else { Step::Join };
            }
            Ok(_) => {}
            Err(Error::MemberIdRequired(id)) => client.id = id,
            Err(Error::RebalanceInProgress) => client.step = Step::Join,
            Err(
                error @ (Error::UnknownMember | Error::IllegalGeneration | Error::FencedInstance),
            ) => {
                self.losses += usize::from(!client.owned.is_empty());
                client.id.retain(|_| error == Error::IllegalGeneration);
                (client.owned, client.revoking, client.step) = Default::default();
            }
            Err(error) => panic!("{client:?} has got {error:?}"),
        }
    }

    fn check_owners(&self) {
        let mut owners = BTreeMap::new();
        for (at, client) in self.clients.iter().enumerate() {
            for number in &client.owned {
                assert_eq!(owners.insert(number, at), None, "two owners: {:#?}", self.clients);
            }
        }
    }

    fn check_stable(&self) {
        let has_consumer = self.clients.iter().any(|it| it.protocol == Protocol::Consumer);
        let Description { kind, state, .. } = self.stage.group.describe(false);
        let expected = if has_consumer { Kind::Consumer } else { Kind::Classic };
        assert_eq!((kind, state), (expected, State::Stable), "{:#?}", self.clients);
        assert!(self.clients.iter().all(|client| client.owned.len() == 3), "{:#?}", self.clients);
        assert_eq!(self.stage.parts.is_empty(), !has_consumer);
    }
}

fn simulate(seed: u64) {
    println!("SEED={seed}");
    let protocols = [Protocol::Eager, Protocol::Cooperative, Protocol::Consumer];
    let has_faults = seed % 2 == 1;
    let mut world = World::new(seed);

    for _ in 0..30 {
        let at = world.random.random_range(0..CLIENTS);
        let protocol = protocols[world.random.random_range(0..3)];
        // As with Kafka, a static member that restarts between the two rebalances of a cooperative
        // assignor does not ask for the second one.
        if at == 0
            && world.clients[0].protocol == Protocol::Cooperative
            && protocol != Protocol::Consumer
        {
            continue;
        }
        world.stage.group.mixes_protocols = true;
        world.restart(at, protocol);
        // The next restart may meet any phase of the rebalance.
        let steps = world.random.random_range(0..20);
        world.run(steps, has_faults);

        if world.random.random_bool(0.3) {
            world.run(200, false);
            world.check_stable();
        }
    }
    assert!(has_faults || world.losses == 0, "{} losses", world.losses);
}

#[test]
fn no_partition_has_two_owners_while_members_change_their_protocol() {
    match std::env::var("SEED") {
        Ok(seed) => simulate(seed.parse().unwrap()),
        Err(_) => (0..30).for_each(simulate),
    }
}

#[test]
fn a_cooperative_member_keeps_its_generation_and_the_partitions_that_need_not_move() {
    let mut world = World::new(0);
    world.clients.iter_mut().for_each(|client| client.protocol = Protocol::Cooperative);
    world.run(100, false);
    let before = Vec::from_iter(world.clients.iter().map(|it| (it.generation, it.owned.clone())));

    world.restart(0, Protocol::Consumer);
    world.run(100, false);
    world.check_stable();
    let after = Vec::from_iter(world.clients.iter().map(|it| (it.generation, it.owned.clone())));
    assert_eq!(after[1..], before[1..]);

    let Client { id, generation, .. } = &world.clients[1];
    assert_eq!(world.stage.commit(id, *generation, "stored0", 0), Ok(Reply::Done));
    assert_eq!(world.stage.commit(id, generation + 1, "stored0", 0), Err(Error::IllegalGeneration));
}

#[test]
fn kafka_streams_mixes_with_no_other_protocol() {
    let streams = Request::Join(Join {
        new_id: "s".into(),
        protocol_type: "consumer".into(),
        profile: profile("stream", None, &BTreeSet::new()),
        ..Join::default()
    });
    let [mut classic, mut modern] = [(); 2].map(|()| Stage::new(Kind::Consumer, &[1]));
    classic.group.mixes_protocols = true;
    modern.group.mixes_protocols = true;

    classic.ask(&streams).unwrap();
    assert_eq!(classic.beat(join("m", &[TOPIC])), Err(Error::OtherKind(Kind::Classic)));
    modern.beat(join("m", &[TOPIC])).unwrap();
    assert_eq!(modern.ask(&streams), Err(Error::InconsistentProtocol));
}
