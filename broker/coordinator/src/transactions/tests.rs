//! Single rules of transactional ids, and a simulation with zombies, late requests and failovers.

use protocol::level::Level;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

#[derive(Default)]
struct Broker {
    all: Transactions,
    log: Option<Vec<u8>>,
    now: Now,
}

impl Broker {
    fn send(&mut self, number: Option<u64>, request: Request) -> Result<Reply, Error> {
        let call = Call::Change {
            id: "p".into(),
            user: None,
            number,
            request: Box::new(request),
            receipt: None,
        };
        let reply = self.all.handle(&call, self.now);
        self.pass(0, 0);
        reply
    }

    fn pass(&mut self, wall_ms: i64, running_ms: i64) {
        self.now = Now {
            wall_ms: self.now.wall_ms + wall_ms,
            running_ms: self.now.running_ms + running_ms,
        };
        (0..2).for_each(|_| drop(self.all.tick(self.now)));
        if self.all.unsaved.pop_first().is_some() {
            self.log = self.all.get("p").map(|stored| stored.stored_value(Level::NEWEST));
        }
    }

    fn fail_over(&mut self) {
        (self.all, self.now.running_ms) = Default::default();
        if let Some(stored) = &self.log {
            self.all.restore(Transaction::decode("p", stored).unwrap(), self.now);
        }
    }
}

fn init(current: Option<Producer>, new_id: i64) -> Request {
    Request::Init { current, new_id, timeout_ms: 5000 }
}

fn add(producer: Producer, count: i32) -> Request {
    let partitions = Partitions {
        partitions: (0..count).map(|it| (it, None)).collect(),
        ..Partitions::default()
    };
    Request::Add { producer, topics: vec![("t".into(), partitions)], group: None }
}

fn near_the_last_epoch(left: i16) -> Broker {
    let id = "p".into();
    let producer = (0, i16::MAX - left);
    let stored =
        Transaction { id, producer, number: 1, timeout_ms: 5000, ..Transaction::default() };
    let mut broker = Broker { log: Some(encode(&stored)), ..Broker::default() };
    broker.fail_over();
    broker
}

#[test]
fn an_operator_aborts_only_an_undecided_transaction_and_fences_its_producer() {
    let mut broker = Broker::default();
    let producer = (7, 0);
    broker.send(None, init(None, 7)).unwrap();
    assert_eq!(broker.send(None, Request::Abort), Err(Error::InvalidState));

    broker.send(None, add(producer, 1)).unwrap();
    let mut committing = Broker { all: broker.all.clone(), ..Broker::default() };
    committing.send(None, Request::End { producer, commits: true }).unwrap();
    assert_eq!(committing.send(None, Request::Abort), Err(Error::InvalidState));

    let number = broker.all.get("p").unwrap().number;
    assert_eq!(broker.send(Some(number - 1), Request::Abort), Err(Error::Stale));
    assert_eq!(broker.send(Some(number), Request::Abort), Ok(Reply::Done));
    broker.fail_over();
    assert_eq!(broker.all.get("p").unwrap().state, State::PrepareAbort);
    assert_eq!(broker.send(None, Request::End { producer, commits: true }), Err(Error::Fenced));
}

#[test]
fn a_repeated_bump_has_the_same_result_also_when_the_epochs_are_used_up() {
    let mut broker = near_the_last_epoch(2);
    for (current, next) in [((0, 32765), (0, 32766)), ((0, 32766), (7, 0)), ((7, 0), (7, 1))] {
        for new_id in [7, 8] {
            assert_eq!(broker.send(None, init(Some(current), new_id)), Ok(Reply::Producer(next)));
        }
    }
    assert_eq!(broker.send(None, init(Some((0, 32766)), 9)), Err(Error::Fenced));
}

#[test]
fn an_oversized_request_changes_nothing() {
    let mut broker = Broker::default();
    broker.send(None, init(None, 1)).unwrap();
    assert_eq!(broker.send(None, add((1, 0), 100_000)), Err(Error::TooLarge));
    assert_eq!(broker.all.pending().count(), 0);
}

#[test]
fn an_id_expires_only_when_it_is_idle_by_both_clocks() {
    let mut broker = Broker::default();
    broker.send(None, init(None, 1)).unwrap();
    broker.pass(EXPIRY_MS, 0);
    broker.send(None, add((1, 0), 1)).unwrap();
    broker.pass(EXPIRY_MS, 0);
    assert_eq!(broker.all.get("p").unwrap().state, State::Ongoing);
    (0..2).for_each(|_| broker.pass(0, IDLE_MIN_MS));
    broker.send(None, Request::Complete { loss: None }).unwrap();
    broker.pass(EXPIRY_MS - 1, IDLE_MIN_MS);
    assert!(broker.log.is_some());
    broker.pass(1, 0);
    assert!(broker.log.is_none());
}

/// A coordinator with an open transaction in partition 0 of `t`, and a receipt for it.
fn with_receipt() -> (Broker, Receipt) {
    let mut broker = Broker::default();
    broker.send(None, init(None, 1)).unwrap();
    broker.send(None, add((1, 0), 1)).unwrap();
    let topics = [("t".into(), [(0, [(u64::MAX, 2)].into())].into())].into();
    (broker, Receipt { id: "p".into(), producer: (1, 0), number: 2, offset_requests: 0, topics })
}

#[test]
fn a_receipt_for_lost_requests_fences_the_producer_and_is_shown_for_a_day() {
    let losses: [fn(&mut Receipt); 3] = [
        |it| it.number += 1,
        |it| it.offset_requests += 1,
        |it| drop(it.topics.insert("u".into(), it.topics["t"].clone())),
    ];
    for lose in losses {
        let (mut broker, mut receipt) = with_receipt();
        let end = || Request::End { producer: (1, 0), commits: true };
        assert!(
            !broker
                .all
                .receive(&Receipt { producer: (9, 0), number: 9, ..receipt.clone() }, broker.now)
        );
        assert!(broker.all.receive(&receipt, broker.now));
        broker.pass(0, 0);
        broker.fail_over();
        broker.all.await_receipts(broker.now);
        assert_eq!(broker.all.get("p").unwrap().topics["t"].acknowledged, receipt.topics["t"]);
        assert_eq!(broker.send(None, end()), Err(Error::Busy));
        lose(&mut receipt);
        broker.all.handle(&Call::Receipts(vec![receipt; 2]), broker.now).unwrap();
        broker.pass(0, 4 * RECEIPT_PERIOD_MS);
        assert_eq!(
            (broker.send(None, end()), broker.all.unreported.len()),
            (Err(Error::Fenced), 1)
        );
        broker.send(None, Request::Complete { loss: None }).unwrap();
        broker.send(None, init(Some((1, 0)), 2)).unwrap();
        broker.fail_over();
        assert_eq!(broker.all.pending().count(), 1);
        broker.pass(LOSS_MS, 0);
        assert_eq!(broker.all.pending().count(), 0);
    }
}

#[test]
fn orphaned_batches_follow_a_known_outcome_and_are_reported_unless_it_is_an_abort() {
    for (commits, producer, number, expected) in [
        (None, 1, 2, (Err(Error::Busy), 0)),
        (Some(false), 1, 2, (Ok(false), 0)),
        (Some(true), 1, 2, (Ok(true), 1)),
        (Some(true), 1, 3, (Ok(false), 1)),
        (Some(true), 9, 2, (Ok(false), 1)),
    ] {
        let (mut broker, _) = with_receipt();
        if let Some(commits) = commits {
            broker.send(None, Request::End { producer: (1, 0), commits }).unwrap();
            broker.send(None, Request::Complete { loss: None }).unwrap();
        }
        let orphan = Orphan { producer: (producer, 0), number, topic: "t".into(), partition: 0 };
        assert_eq!((broker.all.settle(&orphan, broker.now), broker.all.unreported.len()), expected);
    }
}

#[test]
fn a_user_at_the_limit_blocks_no_other_user_and_loses_idle_ids_early() {
    let mut all = Transactions::default();
    all.owned.insert("greedy".into(), USER_IDS_MAX - 1);
    let claim = |all: &mut Transactions, id: &str, name: &str| {
        let user = User { name: name.into(), is_super: false, may_write: true };
        all.change(id, Some(&user), None, &init(None, 1), Now::default()).err()
    };
    let errors = ["a", "a", "b"].map(|id| claim(&mut all, id, "greedy"));
    assert_eq!(errors, [None, None, Some(Error::TooManyIds)]);
    assert_eq!(claim(&mut all, "b", "other"), None);
    assert_eq!(claim(&mut all, "b", "greedy"), Some(Error::TooManyIds));
    all.tick(Now { wall_ms: 0, running_ms: IDLE_MIN_MS });
    let errors = ["b", "c"].map(|id| claim(&mut all, id, "greedy"));
    assert_eq!(errors, [None, Some(Error::TooManyIds)]);
    assert_eq!(["greedy", "other"].map(|it| all.owned_by(it)), [USER_IDS_MAX, 0]);
}

#[test]
fn an_id_passes_to_another_writer_unless_its_transaction_is_ongoing() {
    use State::{CompleteAbort, CompleteCommit, Empty, Ongoing};

    let start = || init(None, 2);
    let commit = || Request::End { producer: (1, 0), commits: true };
    for (state, name, request, error, owner) in [
        (Empty, "writer", start(), None, "writer"),
        (CompleteCommit, "writer", start(), None, "writer"),
        (CompleteAbort, "writer", start(), None, "writer"),
        (CompleteCommit, "writer", add((1, 0), 1), None, "writer"),
        (CompleteCommit, "writer", add((1, 7), 1), Some(Error::Fenced), "first"),
        (CompleteCommit, "writer", commit(), None, "first"),
        (Ongoing, "writer", start(), Some(Error::NotOwner), "first"),
        (Ongoing, "writer", commit(), Some(Error::NotOwner), "first"),
        (Empty, "reader", start(), Some(Error::NotOwner), "first"),
        (CompleteCommit, "reader", add((1, 0), 1), Some(Error::NotOwner), "first"),
        (Ongoing, "first", start(), None, "first"),
        (Ongoing, "root", start(), None, "first"),
        (CompleteAbort, "root", start(), None, "first"),
        (CompleteAbort, "root", add((1, 0), 1), None, "root"),
        (CompleteCommit, "root", start(), None, "root"),
    ] {
        let stored = serde_json::json!({
            "id": "p", "owner": "first", "producer": [1, 0], "number": 1, "state": state,
        });
        let mut all = Transactions::default();
        all.restore(serde_json::from_value(stored).unwrap(), Now::default());

        let user =
            User { name: name.into(), is_super: name == "root", may_write: name == "writer" };
        let outcome = all.change("p", Some(&user), None, &request, Now::default());

        let found = (outcome.err(), all.get("p").unwrap().owner.as_deref());
        assert_eq!(found, (error, Some(owner)), "{state:?}, {name}, {request:?}");
    }
}

/// The replies that the coordinator has sent to proxies and clients.
#[derive(Default)]
struct History {
    producers: Vec<Producer>,
    writers: BTreeMap<u64, Producer>,
    wanted_commits: BTreeSet<(u64, Producer)>,
    decisions: BTreeMap<u64, bool>,
    completed: BTreeSet<u64>,
}

impl History {
    fn check(&mut self, number: u64, request: &Request, reply: &Reply) {
        let all_complete = self.writers.keys().all(|it| self.completed.contains(it));
        if let Request::End { producer, commits: true } = request {
            self.wanted_commits.insert((number, *producer));
        }
        match (request, reply) {
            (_, Reply::Leased(all)) => {
                for it in all {
                    let commits = it.state == State::PrepareCommit;
                    assert_eq!(*self.decisions.entry(it.number).or_insert(commits), commits);
                    assert!(!commits || self.wanted_commits.contains(&(it.number, it.producer)));
                    assert!(
                        self.writers.get(&it.number).is_none_or(|writer| writer.0 == it.producer.0)
                    );
                    assert!(it.topics.contains_key("t") && !self.completed.contains(&it.number));
                }
            }
            (Request::Init { current, .. }, Reply::Producer(new)) => {
                assert!(all_complete && (current.is_some() || !self.producers.contains(new)));
                self.producers.push(*new);
            }
            (Request::Write { producer, .. }, Reply::Number(number)) => {
                assert!(
                    self.producers.last() == Some(producer) && !self.decisions.contains_key(number)
                );
                assert!(
                    self.writers
                        .insert(*number, *producer)
                        .map_or(all_complete, |it| it == *producer)
                );
            }
            (Request::End { commits, .. }, _) => {
                assert!(all_complete && self.decisions[&number] == *commits)
            }
            (Request::Renew, _) => assert!(!self.completed.contains(&number)),
            (Request::Complete { .. }, _) => assert!(self.completed.insert(number)),
            _ => {}
        }
    }
}

fn simulate(seed: u64) {
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut broker = near_the_last_epoch(20);
    let mut history = History::default();
    let mut clients = [(-1, -1); 2];
    let mut network = Vec::new();
    for step in 1..3000 {
        let client = usize::from(random.random_ratio(1, 8));
        let number = broker.all.get("p").unwrap().number;
        let producer = clients[client];
        let leased = history.decisions.keys().last().copied().unwrap_or(0);
        let (number, request) = match random.random_range(0..16) {
            0 => (number, init(random.random::<bool>().then_some(producer), step)),
            1..=3 => (number, add(producer, 1)),
            4..=7 => {
                (number, Request::Write { producer, topic: "t".into(), partition: 0, topic_id: 1 })
            }
            8..=10 => (number, Request::End { producer, commits: random.random() }),
            11 => (leased, Request::Renew),
            12 => (leased, Request::Release { problem: "down".into(), aborts: false }),
            _ => (leased, Request::Complete { loss: None }),
        };
        network.push((client, number, request));
        // Some requests are lost, and an earlier one arrives instead.
        let back = if random.random_ratio(1, 4) { random.random_range(1..30) } else { 1 };
        let (client, number, request) = network[network.len().saturating_sub(back)].clone();
        let is_numbered = !matches!(request, Request::Add { .. } | Request::Write { .. });
        if let Ok(reply) = broker.send(is_numbered.then_some(number), request.clone()) {
            history.check(number, &request, &reply);
            if let (Reply::Producer(new), true) = (reply, random.random_ratio(4, 5)) {
                clients[client] = new;
            }
        }
        match random.random_range(0..20) {
            0 => broker.fail_over(),
            1 => broker.pass(random.random_range(-9000..9000), random.random_range(0..9000)),
            2 => history.check(
                0,
                &Request::Renew,
                &broker.all.handle(&Call::Due, broker.now).unwrap(),
            ),
            _ => {}
        }
    }
    broker.pass(0, 5000);
    history.check(0, &Request::Renew, &broker.all.handle(&Call::Due, broker.now).unwrap());
    assert!(history.writers.keys().all(|it| history.decisions.contains_key(it)));
    assert!(
        history.decisions.values().filter(|it| **it).count() > 5
            && history.producers.last().unwrap().0 > 0
    );
}

#[test]
fn each_transaction_has_one_writer_and_one_outcome() {
    match std::env::var("SEED") {
        Ok(seed) => simulate(seed.parse().unwrap()),
        Err(_) => (0..40).for_each(simulate),
    }
}
