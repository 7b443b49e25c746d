//! A seeded simulation of tasks, commits, lost answers and takeovers.
//!
//! A source task copies numbers to a shuffle with a random salt, like a function that is not deterministic. A stateful task
//! sums the salted numbers and writes each running total. Several owners of each task run at once, and are killed and
//! frozen at random. Requests are lost, refused or delivered late, and answers are lost.

use std::cell::RefCell;
use std::collections::HashMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const SEEDS: u64 = 10_000;
const INPUTS: u64 = 8;
const TASKS: [&str; 2] = ["source", "sum"];
/// Small limits, so that most commits need several appends.
const SMALL: Limits =
    Limits { group_bytes: 2 * (MESSAGE_OVERHEAD + 24), part_bytes: 150, deletions: 1 };

#[test]
fn every_input_takes_effect_exactly_once() {
    std::thread::scope(|scope| {
        for first in 0..2 {
            scope.spawn(move || {
                for seed in (first..SEEDS).step_by(2) {
                    assert_eq!(simulate(seed, true), Ok(()), "seed {seed}");
                }
            });
        }
    });
}

#[test]
fn the_simulation_fails_without_fencing() {
    let failures = (0..100).filter(|seed| simulate(*seed, false).is_err()).count();
    assert!(failures >= 20, "only {failures} of 100 seeds failed");
}

struct Request {
    expected: Option<i64>,
    values: Vec<(String, Bytes)>,
    messages: Vec<Message>,
}

struct Broker {
    random: SmallRng,
    fences: bool,
    /// The probability of each kind of fault.
    faults: f64,
    next_offset: i64,
    keys: HashMap<String, (i64, Bytes)>,
    topics: HashMap<String, Vec<u64>>,
    /// Requests that are still in the network, although their senders have given up.
    delayed: Vec<Request>,
}

impl Broker {
    fn fails(&mut self) -> bool {
        self.random.random_bool(self.faults)
    }

    fn apply(&mut self, request: Request) -> Result<i64, NotAppended> {
        let current = self.keys.get(&request.values[0].0).map(|(offset, _)| *offset);
        if self.fences && current != request.expected {
            return Err(NotAppended::Conflict);
        }
        self.next_offset += 1;
        for (key, value) in request.values {
            match value.is_empty() {
                true => self.keys.remove(&key),
                false => self.keys.insert(key, (self.next_offset, value)),
            };
        }
        for mut message in request.messages {
            self.topics.entry(message.topic).or_default().push(message.body.get_u64());
        }
        Ok(self.next_offset)
    }

    fn topic(&self, name: &str) -> &[u64] {
        self.topics.get(name).map_or(&[], Vec::as_slice)
    }
}

impl Log for &RefCell<Broker> {
    async fn append(
        &self,
        expected: Option<i64>,
        values: &[(String, Bytes)],
        messages: &[Message],
    ) -> Result<i64, NotAppended> {
        let bytes = values[1..].iter().map(|(_, value)| value.len());
        assert!(
            bytes.chain(messages.iter().map(Message::bytes)).sum::<usize>() <= SMALL.group_bytes
        );
        let request = Request { expected, values: values.to_vec(), messages: messages.to_vec() };
        network().await;
        let answer = {
            let mut broker = self.borrow_mut();
            if broker.fails() {
                Err(NotAppended::Refused("refused".into()))
            } else if broker.fails() {
                broker.delayed.push(request);
                Err(NotAppended::Unknown("the request is late".into()))
            } else if broker.fails() {
                let _ = broker.apply(request);
                Err(NotAppended::Unknown("the answer is lost".into()))
            } else {
                broker.apply(request)
            }
        };
        network().await;
        answer
    }

    async fn read(&self, key: &str) -> worker::Result<Option<(i64, Bytes)>> {
        network().await;
        let mut broker = self.borrow_mut();
        if broker.fails() { Err("no answer".into()) } else { Ok(broker.keys.get(key).cloned()) }
    }

    /// The queues move all the time. All brokers share one table, in which their keys differ.
    async fn leaders(&self, messages: &[Message]) -> Vec<Option<String>> {
        let has_moved = self.borrow_mut().random.random_bool(0.3);
        messages.iter().filter(|_| has_moved).map(|_| Some("other".to_owned())).collect()
    }

    fn at(&self, _: &str) -> Self {
        self
    }

    fn reject(&self, _: &Message, reason: &str) -> worker::Result<Message> {
        Err(reason.into())
    }

    async fn pause(&self, _: String) {
        network().await;
    }
}

/// Lets other owners run.
async fn network() {
    let mut has_waited = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Runs a task until it has processed all inputs, as the real task loop does.
async fn own(broker: &RefCell<Broker>, task: &str) {
    loop {
        let owner = broker.borrow_mut().random.random::<u64>().to_string();
        let claimed = Journal::claim(broker, task.to_owned(), owner, 0, SMALL).await;
        let Ok(mut journal) = claimed else { continue };
        loop {
            match attempt(broker, task, &mut journal).await {
                Ok(()) => return,
                Err(Halt::Wait(reason))
                    if journal.report(Some(reason.clone()), Vec::new()).await.is_ok() => {}
                Err(_) => break,
            }
        }
    }
}

async fn attempt(
    broker: &RefCell<Broker>,
    task: &str,
    journal: &mut Journal<&RefCell<Broker>>,
) -> Result<(), Halt> {
    let stored = journal.resume().await?;
    let mut total = numbers(&stored).fold(0, u64::wrapping_add);
    let mut work = journal.checkpoint().work.clone();
    while work.counts.read < INPUTS {
        let (state, messages) = step(&mut broker.borrow_mut(), task, &mut work, &mut total);
        match messages.is_empty() {
            true => network().await,
            false => journal.commit(work.clone(), state, messages).await?,
        }
    }
    Ok(())
}

/// Processes a few inputs. The state is a list of numbers whose sum is the total.
fn step(
    broker: &mut Broker,
    task: &str,
    work: &mut Work,
    total: &mut u64,
) -> (StateWrite, Vec<Message>) {
    let mut changes = Vec::new();
    let mut messages = Vec::new();
    let available = if task == "source" { INPUTS } else { broker.topic("shuffle").len() as u64 };
    for input in
        work.counts.read..available.min(work.counts.read + broker.random.random_range(1..=4))
    {
        let (topic, value) = if task == "source" {
            ("shuffle", input << 16 | u64::from(broker.random.random::<u16>()))
        } else {
            let value = broker.topic("shuffle")[input as usize];
            changes.put_u64(value);
            *total = total.wrapping_add(value);
            ("totals", *total)
        };
        let topic = topic.to_owned();
        let body = value.to_be_bytes().to_vec().into();
        messages.push(Message { topic, queue: 0, properties: Vec::new(), body, origin: None });
        work.counts.read += 1;
    }
    let is_snapshot = task == "sum" && broker.random.random_bool(0.3);
    let mut bytes = if is_snapshot { total.to_be_bytes().to_vec() } else { changes };
    if task == "sum" && broker.random.random_bool(0.3) {
        // Zeros do not change the total, and the state then needs several appends.
        bytes.splice(..0, [0; 320]);
    }
    let write = if is_snapshot { StateWrite::Snapshot } else { StateWrite::Changes };
    (write(bytes.into()), messages)
}

fn numbers(mut bytes: &[u8]) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || bytes.try_get_u64().ok())
}

struct Owner<'b> {
    future: Pin<Box<dyn Future<Output = ()> + 'b>>,
    frozen_until: u32,
}

fn simulate(seed: u64, fences: bool) -> Result<(), String> {
    let mut random = SmallRng::seed_from_u64(seed);
    let broker = RefCell::new(Broker {
        random: SmallRng::seed_from_u64(random.random()),
        fences,
        faults: random.random_range(0.0..0.12),
        next_offset: 0,
        keys: HashMap::new(),
        topics: HashMap::new(),
        delayed: Vec::new(),
    });
    let start = |task| Owner { future: Box::pin(own(&broker, task)), frozen_until: 0 };
    let mut owners: Vec<Owner<'_>> = TASKS.into_iter().map(start).collect();
    for now in 0..random.random_range(50..250) {
        let index = random.random_range(0..owners.len().max(1));
        match random.random_range(0..100) {
            0..4 => owners.push(start(TASKS[random.random_range(0..2)])),
            4..6 if !owners.is_empty() => drop(owners.swap_remove(index)),
            6..8 if !owners.is_empty() => {
                owners[index].frozen_until = now + random.random_range(5..80)
            }
            8..14 => deliver_late(&mut broker.borrow_mut()),
            _ => {
                let owner = owners.get_mut(index).filter(|owner| owner.frozen_until <= now);
                if owner.is_some_and(poll) {
                    owners.swap_remove(index);
                }
            }
        }
    }
    // New owners finish the work. Then the frozen owners wake up, and the late requests arrive.
    broker.borrow_mut().faults = 0.0;
    for mut owner in TASKS.into_iter().map(start).chain(owners) {
        if !(0..10_000).any(|_| poll(&mut owner)) {
            return Err("an owner does not finish".into());
        }
    }
    while !broker.borrow().delayed.is_empty() {
        deliver_late(&mut broker.borrow_mut());
    }
    check(&broker.borrow())
}

/// Returns true if the owner has finished.
fn poll(owner: &mut Owner<'_>) -> bool {
    owner.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

fn deliver_late(broker: &mut Broker) {
    if !broker.delayed.is_empty() {
        let index = broker.random.random_range(0..broker.delayed.len());
        let request = broker.delayed.swap_remove(index);
        let _ = broker.apply(request);
    }
}

fn check(broker: &Broker) -> Result<(), String> {
    let shuffled = broker.topic("shuffle");
    if !shuffled.iter().map(|value| value >> 16).eq(0..INPUTS) {
        return Err(format!("the shuffle has {shuffled:x?}"));
    }
    let totals = shuffled.iter().scan(0, |total, value| {
        *total += value;
        Some(*total)
    });
    if !totals.eq(broker.topic("totals").iter().copied()) {
        return Err(format!("the totals of {shuffled:x?} are {:x?}", broker.topic("totals")));
    }
    let of_task = |task| keys(task, &serde_json::from_slice(&broker.keys[task].1).unwrap());
    let known: Vec<String> =
        TASKS.into_iter().flat_map(of_task).chain(TASKS.map(receipt_key)).collect();
    match broker.keys.keys().find(|key| !known.contains(key)) {
        Some(key) => Err(format!("no checkpoint refers to the key {key}")),
        None => Ok(()),
    }
}
